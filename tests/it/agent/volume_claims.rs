//! A job stays on the node that has its host volume data.

use stead_testkit::lab::{Agent, Cluster, Lan, SLEEPER, client_of, eventually};

use crate::STEAD;

/// Starts a client with its own directory for the volume `data`.
fn client_with_volume(lan: &Lan, server: &Agent, dir: &tempfile::TempDir) -> Agent {
    let volume =
        format!("client {{\n  host_volume \"data\" {{ path = \"{}\" }}\n", dir.path().display());
    let config = client_of(&server.ip).replacen("client {\n", &volume, 1);
    let mut client = lan.agent("client", &config);
    client.spawn();
    client
}

#[test]
fn a_purged_job_waits_for_the_node_with_its_data_until_it_is_released() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let disks = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let server = lan.server();
    let _other = client_with_volume(&lan, &server, &disks[0]);
    let client = client_with_volume(&lan, &server, &disks[1]);
    let cluster = Cluster { server, client };
    let server = &cluster.server;
    server.wait_for_nodes("ready", 2);
    let volume =
        "volume \"data\" {\n      type = \"host\"\n      source = \"data\"\n    }\n    task";
    let job = SLEEPER.replacen("task", volume, 1);
    server.run_job("sleeper.hcl", &job);
    let first = server.await_alloc("sleeper", "running");
    let (node, name) = (first["NodeID"].as_str().unwrap(), first["NodeName"].as_str().unwrap());

    server.ok(&["job", "stop", "-purge", "sleeper"]);
    eventually("the allocation is garbage-collected", || {
        server.ok(&["system", "gc"]);
        server.api("/v1/allocations").as_array()?.is_empty().then_some(())
    });
    server.ok(&["node", "eligibility", "-disable", node]);
    server.run_job("sleeper.hcl", &job);
    let status = eventually("the job says why it waits", || {
        Some(server.ok(&["job", "status", "sleeper"])).filter(|text| text.contains("Failure"))
    });
    for expected in [&format!("`data` on {name}"), "Host Volume Claims"] {
        assert!(status.contains(expected), "{status}");
    }
    let hints = server.cli(&["job", "status", "sleeper"]).stderr;
    assert!(String::from_utf8_lossy(&hints).contains("job release-volumes"));

    let other = server.cli(&["job", "release-volumes", "-volume", "other", "sleeper"]);
    assert!(String::from_utf8_lossy(&other.stderr).contains("nothing was released"));
    assert!(server.ok(&["job", "release-volumes", "-node", name, "sleeper"]).contains("app[0]"));
    let moved = server.await_alloc("sleeper", "running");
    assert_ne!(moved["NodeID"], node);
    assert_eq!(server.api("/v1/job/sleeper/volume-claims")[0]["NodeID"], moved["NodeID"]);
}
