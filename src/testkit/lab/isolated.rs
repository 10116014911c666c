//! An agent in a network namespace of its own, with a LAN neighbour, a public link and a busybox
//! image. The test runs in that namespace, so nothing that it sends reaches this machine's network.

use std::sync::atomic::{AtomicU8, Ordering};

use serde_json::{Value, json};

use super::handover::busybox_archive;
use super::{Agent, eventually};
use crate::network::harness::Namespace;

/// The host's address on the LAN.
pub(crate) const LAN: &str = "10.77.0.1";
/// The host's public address.
pub(crate) const PUBLIC: &str = "203.0.113.2";
/// The bridge's address.
pub(crate) const GATEWAY: &str = "172.31.0.1";

pub(crate) struct Isolated {
    pub(crate) agent: Agent,
    pub(crate) host: Namespace,
    /// A host on the LAN, with the address 10.77.0.2.
    pub(crate) neighbour: Namespace,
    /// The host's default gateway, on the public link.
    pub(crate) internet: Namespace,
}

/// Runs `test` with an agent that has the configuration `extra` and the image `web:1`.
pub(crate) fn with_agent(extra: &'static str, test: impl FnOnce(&mut Isolated) + Send + 'static) {
    static NUMBER: AtomicU8 = AtomicU8::new(0);
    if !stead_testkit::require_root() {
        return;
    }
    let (host, neighbour, internet) = (Namespace::new(), Namespace::new(), Namespace::new());
    host.connect("lan", &neighbour, "eth0");
    host.connect("wan", &internet, "eth0");
    neighbour.sh(&format!("ip addr add 10.77.0.2/24 dev eth0; ip route add default via {LAN}"));
    internet.sh(&format!("ip addr add 203.0.113.1/24 dev eth0; ip route add default via {PUBLIC}"));
    host.sh(&format!(
        "ip link set lo up; ip addr add {LAN}/24 dev lan; ip addr add {PUBLIC}/24 dev wan
         ip route add default via 203.0.113.1"
    ));
    host.clone().run(move || {
        // Agents share the runtime directory, in which the bridge's name keeps them apart.
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        let agent = Agent::with(&format!(
            "client {{\nbridge_network_name = \"own{}x{number}\"\n\
             bridge_network_subnet = \"172.31.0.0/24\"\n}}\n{extra}",
            std::process::id()
        ));
        let archive = agent.dir().join("web.tar");
        std::fs::write(&archive, busybox_archive(&json!({"Env": ["ORIGIN=store"]}))).unwrap();
        let loaded = agent.as_root(&["image", "load", archive.to_str().unwrap()]);
        assert!(loaded.status.success(), "{loaded:?}\n{}", agent.log());
        test(&mut Isolated { agent, host, neighbour, internet });
    });
}

/// Returns a `task` block that runs a shell script. `config` and `body` are added to its `config`
/// and to the task. A container's image is `web:1`, unless `config` sets one.
pub(crate) fn task(name: &str, driver: &str, config: &str, body: &str, script: &str) -> String {
    let needs_image = matches!(driver, "docker" | "podman") && !config.contains("image");
    let image = if needs_image { "image = \"web:1\"" } else { "" };
    format!(
        "task {name:?} {{\ndriver = {driver:?}\nkill_signal = \"SIGKILL\"\n{body}\n\
         config {{\n{image}\ncommand = \"/bin/busybox\"\nargs = [\"sh\", \"-c\", {script:?}]\n\
         {config}\n}}\nresources {{\ncpu = 10\nmemory = 32\n}}\n}}\n"
    )
}

/// Returns a script that serves `text` over HTTP at `address`, which may be only a port.
pub(crate) fn web_server(text: &str, address: &str) -> String {
    format!("cd $NOMAD_TASK_DIR; echo {text} >index.html; exec /bin/busybox httpd -f -p {address}")
}

/// Returns a job with one group, whose failed allocations are not replaced.
pub(crate) fn job(name: &str, kind: &str, group: &str) -> String {
    format!(
        "job {name:?} {{\ntype = {kind:?}\ngroup \"g\" {{\nrestart {{\nattempts = 0\n}}\n\
         reschedule {{\nattempts = 0\nunlimited = false\n}}\n{group}\n}}\n}}\n"
    )
}

/// Returns the page that `from` gets from `address`, if it gets one within a second.
pub(crate) fn page(from: &Namespace, address: &str) -> Option<String> {
    let text =
        from.sh(&format!("timeout 1 /bin/busybox wget -Y off -qO- http://{address}/ || true"));
    Some(text.trim().to_owned()).filter(|text| !text.is_empty())
}

/// Waits until `from` gets the page `text` from `address`.
pub(crate) fn await_page(from: &Namespace, address: &str, text: &str) {
    eventually(&format!("{address} serves {text}"), || page(from, address).filter(|it| it == text));
}

impl Isolated {
    /// Submits a job, and returns what the command printed.
    pub(crate) fn submit(&self, name: &str, kind: &str, group: &str) -> String {
        let file = self.agent.job(&format!("{name}.hcl"), &job(name, kind, group));
        let out = self.agent.cli(&["job", "run", "-detach", &file]);
        let text = String::from_utf8_lossy(&[out.stdout, out.stderr].concat()).into_owned();
        assert!(out.status.success(), "{text}");
        text
    }

    /// Waits until the newest allocation of a job has one of `statuses`, and returns it.
    pub(crate) fn newest(&self, name: &str, statuses: &[&str]) -> Value {
        eventually(&format!("{name} is one of {statuses:?}"), || {
            let newest = self.agent.allocs(name).into_iter().next();
            newest.filter(|alloc| statuses.iter().any(|status| alloc["ClientStatus"] == *status))
        })
    }

    /// Runs a service job, and returns the ID of its allocation once all tasks have started.
    pub(crate) fn service(&self, name: &str, group: &str) -> String {
        self.submit(name, "service", group);
        self.started(name)
    }

    /// Waits until all tasks of a job's newest allocation have started, and returns its ID.
    pub(crate) fn started(&self, name: &str) -> String {
        eventually(&format!("the tasks of {name} have started"), || {
            let alloc = self.newest(name, &["running", "failed"]);
            assert_eq!(alloc["ClientStatus"], "running", "{}", alloc["TaskStates"]);
            let mut states = alloc["TaskStates"].as_object()?.values();
            states.all(|task| task["State"] != "pending").then(|| id(&alloc))
        })
    }

    /// Runs a batch job, and returns the output of its task `t`, or the events if it fails.
    pub(crate) fn batch(&self, name: &str, group: &str) -> Result<String, String> {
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
    pub(crate) fn exec(&self, alloc: &str, task: &str, script: &str) -> String {
        let command = ["alloc", "exec", "-task", task, alloc, "/bin/busybox", "sh", "-c", script];
        String::from_utf8_lossy(&self.agent.cli(&command).stdout).trim().to_owned()
    }

    /// Waits until a task gets the page `text` from `address`.
    pub(crate) fn await_page_in(&self, alloc: &str, task: &str, address: &str, text: &str) {
        let script = format!("timeout 1 wget -Y off -qO- http://{address}/");
        eventually(&format!("task {task} gets {text} from {address}"), || {
            (self.exec(alloc, task, &script) == text).then_some(())
        });
    }

    /// Replaces `old` with `new` in the agent's configuration, and restarts the agent.
    pub(crate) fn reconfigure(&mut self, old: &str, new: &str) {
        let path = self.agent.dir().join("agent.hcl");
        std::fs::write(&path, std::fs::read_to_string(&path).unwrap().replace(old, new)).unwrap();
        self.agent.terminate();
        self.agent.launch();
    }
}

pub(crate) fn id(alloc: &Value) -> String {
    alloc["ID"].as_str().unwrap().to_owned()
}
