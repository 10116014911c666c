//! An agent with a LAN neighbour, a public link and a busybox image. The test runs on its host.

use serde_json::{Value, json};

use super::agent::printed;
use super::api::newest_first;
use super::{Agent, Namespace, busybox_archive, eventually, id, job};
use crate::require_root;

/// The host's address on the LAN.
pub const LAN: &str = "10.77.0.1";
/// The host's public address.
pub const PUBLIC: &str = "203.0.113.2";
/// The bridge's address.
pub const GATEWAY: &str = "172.31.0.1";

const BRIDGE: &str =
    "client {\nbridge_network_name = \"own0\"\nbridge_network_subnet = \"172.31.0.0/24\"\n}\n";

/// An agent and the hosts around it.
#[derive(Debug)]
pub struct Isolated {
    /// The server and client.
    pub agent: Agent,
    /// The host of the agent and the test.
    pub host: Namespace,
    /// A host on the LAN, with the address 10.77.0.2.
    pub neighbour: Namespace,
    /// The host's default gateway, on the public link.
    pub internet: Namespace,
}

/// Runs `test` with an agent that has the configuration `extra` and the image `web:1`. Records a
/// skip instead unless run as root.
pub fn with_agent(stead: &str, extra: &str, test: impl FnOnce(&mut Isolated) + Send) {
    if !require_root() {
        return;
    }
    let (host, neighbour, internet) = (Namespace::new(), Namespace::new(), Namespace::new());
    host.connect("lan", &neighbour, "eth0");
    host.connect("wan", &internet, "eth0");
    neighbour.sh(&format!("ip addr add 10.77.0.2/24 dev eth0; ip route add default via {LAN}"));
    internet.sh(&format!("ip addr add 203.0.113.1/24 dev eth0; ip route add default via {PUBLIC}"));
    host.sh(&format!(
        "ip addr add {LAN}/24 dev lan; ip addr add {PUBLIC}/24 dev wan
         ip route add default via 203.0.113.1"
    ));
    host.clone().run(move || {
        let agent = Agent::with(stead, &format!("{BRIDGE}{extra}"));
        agent.load_image(&busybox_archive(&json!({"Env": ["ORIGIN=store"]})));
        test(&mut Isolated { agent, host, neighbour, internet });
    });
}

/// Returns the page that `from` gets from `address`, if it gets one within a second.
pub fn page(from: &Namespace, address: &str) -> Option<String> {
    // Only a failed request or a timeout means that there is no page.
    let text = from.sh(&format!(
        "timeout 1 /bin/busybox wget -Y off -qO- http://{address}/ || [ $? = 1 -o $? = 124 ]"
    ));
    Some(text.trim().to_owned()).filter(|text| !text.is_empty())
}

/// Waits until `from` gets the page `text` from `address`.
pub fn await_page(from: &Namespace, address: &str, text: &str) {
    eventually(&format!("{address} serves {text}"), || page(from, address).filter(|it| it == text));
}

impl Isolated {
    /// Submits a job, and returns what the command printed.
    pub fn submit(&self, name: &str, kind: &str, group: &str) -> String {
        let file = self.agent.job(&format!("{name}.hcl"), &job(name, kind, group));
        let out = self.agent.cli(&["job", "run", "-detach", &file]);
        let text = printed(&out);
        assert!(out.status.success(), "{text}");
        text
    }

    /// Waits until the newest allocation of a job has one of `statuses`, and returns it.
    pub fn newest(&self, name: &str, statuses: &[&str]) -> Value {
        let path = format!("/v1/job/{name}/allocations");
        self.agent.watch(&path, &format!("{name} is one of {statuses:?}"), |allocs| {
            let newest = newest_first(allocs).into_iter().next();
            newest.filter(|alloc| statuses.iter().any(|status| alloc["ClientStatus"] == *status))
        })
    }

    /// Runs a service job, and returns the ID of its allocation once all tasks have started.
    pub fn service(&self, name: &str, group: &str) -> String {
        self.submit(name, "service", group);
        self.started(name)
    }

    /// Waits until all tasks of a job's newest allocation have started, and returns its ID.
    pub fn started(&self, name: &str) -> String {
        eventually(&format!("the tasks of {name} have started"), || {
            let alloc = self.newest(name, &["running", "failed"]);
            assert_eq!(alloc["ClientStatus"], "running", "{}", alloc["TaskStates"]);
            let mut states = alloc["TaskStates"].as_object()?.values();
            states.all(|task| task["State"] != "pending").then(|| id(&alloc))
        })
    }

    /// Runs a batch job, and returns the output of its task `t`, or the events if it fails.
    pub fn batch(&self, name: &str, group: &str) -> Result<String, String> {
        self.submit(name, "batch", group);
        let alloc = self.newest(name, &["complete", "failed"]);
        let logs = |stream| {
            let out = self.agent.cli(&["alloc", "logs", stream, &id(&alloc), "t"]);
            String::from_utf8_lossy(&out.stdout).into_owned()
        };
        if alloc["ClientStatus"] == "complete" {
            return Ok(logs("-stdout"));
        }
        Err(format!("{} {}", alloc["TaskStates"], logs("-stderr")))
    }

    /// Runs a script in a task, and returns its output.
    pub fn exec(&self, alloc: &str, task: &str, script: &str) -> String {
        self.agent.exec(alloc, task, script)
    }

    /// Waits until a task gets the page `text` from `address`.
    pub fn await_page_in(&self, alloc: &str, task: &str, address: &str, text: &str) {
        let script = format!("timeout 1 wget -Y off -qO- http://{address}/");
        eventually(&format!("task {task} gets {text} from {address}"), || {
            (self.exec(alloc, task, &script) == text).then_some(())
        });
    }

    /// Replaces `old` with `new` in the agent's configuration, and restarts the agent.
    pub fn reconfigure(&mut self, old: &str, new: &str) {
        let path = self.agent.dir().join("agent.hcl");
        std::fs::write(&path, std::fs::read_to_string(&path).unwrap().replace(old, new)).unwrap();
        self.agent.terminate();
        self.agent.launch();
    }
}
