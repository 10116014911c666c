//! Web servers in the lab, and requests between them.

use serde_json::Value;
use stead_testkit::lab::{Nodes, eventually, job, page, task};

/// The text that every server responds with.
pub(super) const PAYLOAD: &str = "payload-of-a-task";
/// Size of the page `big`, which needs many packets of the full size.
const BIG_BYTES: usize = 300_000;

/// Returns a script that serves [`PAYLOAD`] and the page `big` on `port`.
pub(super) fn serve(port: u16) -> String {
    format!(
        "cd $NOMAD_TASK_DIR; echo {PAYLOAD} >index.html; yes {PAYLOAD} | head -c {BIG_BYTES} >big; \
         exec /bin/busybox httpd -f -p {port}"
    )
}

/// A container that serves port 80, which its node publishes as 8080. The service with the name of
/// its job has its bridge address.
pub(super) struct App {
    pub node: usize,
    pub alloc: String,
    pub name: String,
}

impl App {
    /// Runs an app on each node, with the names `app0`, `app1` and so on.
    pub(super) fn on_each_node(lab: &Nodes) -> Vec<Self> {
        let names: Vec<String> = (0..lab.nodes.len()).map(|node| format!("app{node}")).collect();
        for (node, name) in names.iter().enumerate() {
            let group = format!(
                "{}network {{\nmode = \"bridge\"\nport \"http\" {{\nstatic = 8080\nto = 80\n}}\n}}\n\
                 service {{\nname = {name:?}\nprovider = \"nomad\"\nport = \"80\"\n\
                 address_mode = \"alloc\"\n}}\n{}",
                lab.on(node),
                task("t", "docker", "", "", &serve(80))
            );
            lab.server().run_job("app.hcl", &job(name, "service", &group));
        }
        let app = |(node, name): (usize, String)| Self { node, alloc: lab.started(&name), name };
        names.into_iter().enumerate().map(app).collect()
    }

    /// Returns the address of the app on its bridge.
    pub(super) fn address(&self, lab: &Nodes) -> String {
        eventually("the service is registered", || {
            let instances = lab.server().api(&format!("/v1/service/{}", self.name));
            instances[0]["Address"].as_str().map(str::to_owned)
        })
    }

    /// Runs a script in the app's container, and returns its output.
    pub(super) fn sh(&self, lab: &Nodes, script: &str) -> String {
        lab.exec(self.node, &self.alloc, "t", script)
    }

    /// Waits until the app receives both pages from `target` in full.
    pub(super) fn await_reply(&self, lab: &Nodes, target: &str) {
        let get = format!("timeout 5 wget -Y off -qO- http://{target}");
        let (script, expected) =
            (format!("{get}/; {get}/big | wc -c"), format!("{PAYLOAD}\n{BIG_BYTES}"));
        eventually(&format!("{} reaches {target}", self.name), || {
            (self.sh(lab, &script) == expected).then_some(())
        });
    }
}

/// Returns whether the host of `node` gets a page from `target` within a second.
pub(super) fn host_reaches(lab: &Nodes, node: usize, target: &str) -> bool {
    page(&lab.nodes[node].namespace, target).is_some_and(|text| text.contains(PAYLOAD))
}

/// Returns the part of a node in the JSON of `mesh status`, or null.
pub(super) fn node_of(lab: &Nodes, status: &Value, node: usize) -> Value {
    let mut nodes = status["Nodes"].as_array().into_iter().flatten();
    nodes.find(|it| it["NodeName"] == lab.name(node)).cloned().unwrap_or_default()
}

/// Replaces text in the configuration of a node, whose agent must be restarted.
pub(super) fn reconfigure(lab: &Nodes, node: usize, old: &str, new: &str) {
    let path = lab.nodes[node].dir().join("agent.hcl");
    let text = std::fs::read_to_string(&path).unwrap();
    assert!(text.contains(old), "{text}");
    std::fs::write(path, text.replace(old, new)).unwrap();
}
