//! Named and sticky volumes keep their jobs on one of two nodes.

use serde_json::{Value, json};
use stead_testkit::lab::{Agent, Cluster, Lan, busybox_archive, client_of, eventually};

use crate::STEAD;

/// Starts a server and two clients with the image `web:1`.
fn two_nodes(lan: &Lan) -> (Agent, Cluster) {
    let mut server = lan.agent("server", "server {\n  enabled = true\n}");
    server.spawn();
    server.wait_for_leader();
    let start = || {
        let mut client = lan.agent("client", &client_of(&server.ip));
        client.spawn();
        client
    };
    let (other, client) = (start(), start());
    let cluster = Cluster { server, client };
    cluster.server.wait_for_nodes("ready", 2);
    for client in [&other, &cluster.client] {
        client.load_image(&busybox_archive(&json!({})));
    }
    (other, cluster)
}

/// Returns a service that appends its name to `/data/log` and sleeps. `group`, `task` and `config`
/// are added to those blocks.
fn job(name: &str, group: &str, task: &str, config: &str) -> String {
    format!(
        r#"job "{name}" {{
  group "app" {{
    {group}
    task "main" {{
      driver      = "docker"
      kill_signal = "SIGKILL"
      {task}
      config {{
        image        = "web:1"
        network_mode = "none"
        command      = "/bin/busybox"
        args         = ["sh", "-c", "echo {name} >> /data/log; exec /bin/busybox sleep 600"]
        {config}
      }}
      resources {{
        cpu    = 20
        memory = 32
      }}
    }}
  }}
}}
"#
    )
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

/// Waits until the log in the only volume of `node` is `expected`. Returns the volume's API path.
fn wait_for_log(server: &Agent, node: &Value, expected: &str) -> String {
    eventually(&format!("the volume's log is {expected:?}"), || {
        let list = server.api(&format!("/v1/volumes?type=host&node_id={}", text(node)));
        let path = format!("/v1/volume/host/{}", list[0]["ID"].as_str()?);
        let log = std::fs::read_to_string(format!("{}/log", text(&server.api(&path)["HostPath"])));
        (log.ok()? == expected).then_some(path)
    })
}

fn purge(server: &Agent, job: &str) {
    server.ok(&["job", "stop", "-purge", "-detach", job]);
    eventually("the allocations are garbage-collected", || {
        server.ok(&["system", "gc"]);
        server.api("/v1/allocations").as_array()?.is_empty().then_some(())
    });
}

/// Waits until the job's status shows `reason`, and checks that it comes with `hint`.
fn wait_until_blocked(server: &Agent, job: &str, reason: &str, hint: &str) {
    eventually(&format!("{job} is blocked by {reason:?}"), || {
        server.ok(&["job", "status", job]).contains(reason).then_some(())
    });
    let hints = String::from_utf8(server.cli(&["job", "status", job]).stderr).unwrap();
    assert!(hints.contains(hint), "{hints}");
}

#[test]
fn a_named_volume_pins_every_job_of_its_namespace_until_it_is_deleted() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let (_other, cluster) = two_nodes(&lan);
    let server = &cluster.server;
    let mount = "volume_driver = \"local\"\nvolumes = [\"shared:/data\"]";
    server.run_job("a.hcl", &job("a", "", "", mount));
    let first = server.await_alloc("a", "running");
    let node = &first["NodeID"];
    wait_for_log(server, node, "a\n");
    purge(server, "a");

    server.ok(&["node", "eligibility", "-disable", text(node)]);
    server.run_job("b.hcl", &job("b", "", "", mount));
    let reason =
        format!("named volume is on another node: `shared` on {}", text(&first["NodeName"]));
    wait_until_blocked(server, "b", &reason, "stead volume delete");
    server.ok(&["node", "eligibility", "-enable", text(node)]);
    let volume = wait_for_log(server, node, "a\nb\n");

    server.ok(&["node", "drain", "-enable", "-force", "-yes", "-detach", text(node)]);
    wait_until_blocked(server, "b", &reason, "stead volume delete");
    server.await_alloc("b", "complete");
    server.ok(&["operator", "api", "-X", "DELETE", &volume]);
    let moved = server.await_alloc("b", "running");
    assert_ne!(moved["NodeID"], *node);
    wait_for_log(server, &moved["NodeID"], "b\n");
}

#[test]
fn a_sticky_group_waits_for_its_volume_until_the_claim_is_deleted() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let (_other, cluster) = two_nodes(&lan);
    let server = &cluster.server;
    // Each request selects a node that lacks the name.
    let spec = json!({"Volume": {"Name": "data"}}).to_string();
    let create = || server.cli(&["operator", "api", "/v1/volume/host/create", &spec]);
    assert!(create().status.success() && create().status.success());
    assert!(String::from_utf8_lossy(&create().stderr).contains("2 nodes had existing volume"));
    let request = "volume \"v\" {\ntype = \"host\"\nsource = \"data\"\nsticky = true\n}";
    let job = job("db", request, "volume_mount {\nvolume = \"v\"\ndestination = \"/data\"\n}", "");
    server.run_job("db.hcl", &job);
    let node = server.await_alloc("db", "running")["NodeID"].take();
    let volume = wait_for_log(server, &node, "db\n");
    purge(server, "db");

    server.ok(&["node", "eligibility", "-disable", text(&node)]);
    server.run_job("db.hcl", &job);
    wait_until_blocked(
        server,
        "db",
        "sticky host volume is on another node",
        "volume claim delete",
    );
    assert_eq!(server.api("/v1/volumes/claims?job_id=other"), json!([]));
    let claim = server.api("/v1/volumes/claims?job_id=db&volume_name=data")[0].take();
    assert!(volume.ends_with(text(&claim["VolumeID"])), "{claim}");
    let path = format!("/v1/volumes/claim/{}", text(&claim["ID"]));
    server.ok(&["operator", "api", "-X", "DELETE", &path]);
    let moved = server.await_alloc("db", "running");
    assert_ne!(moved["NodeID"], node);
    wait_for_log(server, &moved["NodeID"], "db\n");
    assert_eq!(server.api("/v1/volumes/claims")[0]["AllocID"], moved["ID"]);
}
