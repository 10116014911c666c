//! A CSI volume on two nodes, with the plugin of `tests/csi-plugin`.

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use stead_testkit::lab::{Agent, Lan, client_of, eventually};

use crate::STEAD;
use crate::e2e::csi::harness::{
    AGENT_CONFIG, MountGuard, PLUGIN, User, plugin_job, unmount_all, volume_spec,
};
use crate::e2e::csi_plugin::{self, Backend};

/// Kills the agent and its tasks, and unmounts its volumes.
fn cut_power(client: &mut Agent) {
    client.kill();
    for alloc in std::fs::read_dir(client.dir().join("data/client/tasks")).unwrap() {
        let run = alloc.unwrap().path().join("main/run.json");
        let mut record: Value = serde_json::from_slice(&std::fs::read(&run).unwrap()).unwrap();
        for process in ["shim", "task"] {
            let pid = i32::try_from(record[process]["pid"].as_i64().unwrap()).unwrap();
            kill(Pid::from_raw(pid), Signal::SIGKILL).unwrap_or_default();
        }
        record["boot_id"] = "another".into();
        std::fs::write(&run, record.to_string()).unwrap();
    }
    unmount_all(&client.dir().join("data/client/csi"));
}

/// Returns the names of the nodes to which the backend has attached its only volume.
fn attached(backend: &Backend) -> Vec<String> {
    let state = backend.state();
    let volumes = state["volumes"].as_object().into_iter().flatten();
    let nodes = volumes.filter_map(|(_, volume)| volume["attached"].as_object());
    nodes.flat_map(|nodes| nodes.keys().cloned()).collect()
}

#[test]
fn the_volume_of_a_lost_node_follows_its_job_to_another_node() {
    let Some(image) = csi_plugin::archive() else { return };
    let Some(lan) = Lan::with_node_loss(STEAD) else { return };
    let backend = Backend::new();
    let server = lan.server();
    let config = client_of(&server.ip) + AGENT_CONFIG;
    // Declared first, so that they check for mounts after the agents have stopped.
    let _mounts;
    let mut clients = [lan.agent("client", &config), lan.agent("client", &config)];
    _mounts = clients.each_ref().map(|client| MountGuard(client.dir().to_owned()));
    clients.iter_mut().for_each(Agent::spawn);
    server.wait_for_nodes("ready", 2);
    for client in &clients {
        client.load_image(&image);
    }
    server.run_job("plugin.hcl", &plugin_job(&backend, "monolith", &[]));
    eventually("both plugins are healthy", || {
        let plugin = server.api(&format!("/v1/plugin/csi/{PLUGIN}"));
        (plugin["NodesHealthy"] == 2 && plugin["ControllersHealthy"] == 2).then_some(())
    });
    std::fs::write(server.dir().join("volume.hcl"), volume_spec("data", "")).unwrap();
    server.ok(&["volume", "create", "volume.hcl"]);
    server.run_job("db.hcl", &User::new("db", "data").text());
    let sh = |alloc: &Value, script: &str| {
        server.ok(&[
            "alloc",
            "exec",
            alloc["ID"].as_str().unwrap(),
            "/bin/busybox",
            "sh",
            "-c",
            script,
        ])
    };
    let old = server.await_alloc("db", "running");
    sh(&old, "echo kept > /data/file && /bin/busybox sync -f /data/file");
    let old_node = old["NodeName"].as_str().unwrap();
    assert_eq!(attached(&backend), [old_node]);

    backend.set_fault("ControllerUnpublishVolume", "fail FailedPrecondition the server is locked");
    let number = |client: &Agent| client.ip.rsplit('.').next().unwrap().to_owned();
    cut_power(clients.iter_mut().find(|client| old_node.ends_with(&number(client))).unwrap());
    eventually("the status names the cause", || {
        server.ok(&["volume", "status", "data"]).contains("the server is locked").then_some(())
    });
    let new = server.await_alloc("db", "pending");
    assert_eq!(attached(&backend), [old_node], "the volume is attached to one node at a time");
    backend.clear_fault("ControllerUnpublishVolume");
    assert_eq!(server.await_alloc("db", "running")["ID"], new["ID"]);
    assert_eq!(sh(&new, "/bin/busybox cat /data/file"), "kept\n");
    assert_eq!(attached(&backend), [new["NodeName"].as_str().unwrap()]);

    // The node returns, and does not take the volume back.
    clients.iter_mut().filter(|client| !client.is_running()).for_each(Agent::spawn);
    server.wait_for_nodes("ready", 2);
    assert_eq!(sh(&new, "echo more >> /data/file && /bin/busybox cat /data/file"), "kept\nmore\n");
    server.ok(&["job", "stop", "-detach", "db"]);
    eventually("the volume is detached", || attached(&backend).is_empty().then_some(()));
}
