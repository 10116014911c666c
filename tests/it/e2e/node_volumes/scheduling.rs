//! Jobs on dynamic host volumes: waiting for them, access modes, namespaces and `per_alloc`.

use serde_json::json;
use stead_testkit::lab::{Agent, eventually};
use stead_testkit::require_root;

use super::api::create;
use super::{agent_with, assert_has, entries, output_text, task, volume};

/// Submits a service whose instances each create a file in the volume and then sleep. `request` is
/// added to the `volume` block. Returns the command's output.
fn serve(agent: &Agent, namespace: &str, job: &str, count: u8, request: &str) -> String {
    let mount = "volume_mount {\nvolume = \"v\"\ndestination = \"/data\"\n}";
    let script = "touch /data/$NOMAD_JOB_ID$NOMAD_ALLOC_INDEX || true; sleep 600";
    let text = format!(
        "job \"{job}\" {{\nnamespace = \"{namespace}\"\ngroup \"g\" {{\ncount = {count}\n\
         volume \"v\" {{\ntype = \"host\"\nsource = \"data\"\n{request}\n}}\n{}}}\n}}\n",
        task("t", "", mount, script)
    );
    let out = agent.cli(&["job", "run", "-detach", &agent.job("job.hcl", &text)]);
    assert!(out.status.success(), "{}", output_text(&out));
    output_text(&out)
}

fn wait_until_blocked(agent: &Agent, namespace: &str, job: &str, reason: &str) {
    eventually(&format!("{job} is blocked by {reason:?}"), || {
        let status = agent.ok(&["job", "status", "-namespace", namespace, job]);
        status.contains(reason).then_some(())
    });
}

#[test]
fn jobs_wait_for_their_volume_and_for_its_single_writer() {
    if !require_root() {
        return;
    }
    let agent = agent_with("");
    let single = "access_mode = \"single-node-single-writer\"\nattachment_mode = \"file-system\"";
    assert_has(&serve(&agent, "default", "first", 1, single), "stead volume create");
    wait_until_blocked(&agent, "default", "first", "missing compatible host volumes: data");
    let modes = json!({"AccessMode": "single-node-single-writer", "AttachmentMode": "file-system"});
    create(&agent, &json!({"Name": "data", "RequestedCapabilities": [modes]}));
    let data = volume(&agent, "data", "ready");
    let writer = agent.alloc_with("first", "running");
    assert_has(&data.delete(&agent, ""), &format!("in use by allocations: [{writer}]"));

    assert!(!serve(&agent, "default", "second", 1, single).contains("no effect"));
    wait_until_blocked(&agent, "default", "second", "it allows one writer, which is job `first`");
    serve(&agent, "default", "reader", 1, &format!("{single}\nread_only = true"));
    agent.alloc_with("reader", "running");
    serve(&agent, "default", "modeless", 1, "");
    wait_until_blocked(&agent, "default", "modeless", "no capability for single-node-writer");
    agent.ok(&["namespace", "apply", "other"]);
    serve(&agent, "other", "stranger", 1, single);
    wait_until_blocked(&agent, "other", "stranger", "not in the job's namespace");

    eventually("the first job writes", || (entries(&data.path) == ["first0"]).then_some(()));
    agent.ok(&["job", "stop", "-detach", "first"]);
    eventually("the second job writes", || {
        (entries(&data.path) == ["first0", "second0"]).then_some(())
    });
}

#[test]
fn per_alloc_gives_each_instance_its_static_or_dynamic_volume() {
    if !require_root() {
        return;
    }
    let disk = tempfile::tempdir().unwrap();
    let path = disk.path().display();
    let agent =
        agent_with(&format!("client {{\nhost_volume \"data[0]\" {{\npath = \"{path}\"\n}}\n}}"));
    assert!(!serve(&agent, "default", "db", 2, "per_alloc = true").contains("per_alloc"));
    wait_until_blocked(&agent, "default", "db", "missing compatible host volumes: data[1]");
    create(&agent, &json!({"Name": "data[1]"}));
    let second = volume(&agent, "data[1]", "ready");
    eventually("each instance writes its own volume", || {
        (entries(disk.path()) == ["db0"] && entries(&second.path) == ["db1"]).then_some(())
    });
    let users = agent.api(&format!("/v1/volume/host/{}", second.id))["Allocations"].take();
    assert_eq!((users.as_array().unwrap().len(), &users[0]["Name"]), (1, &json!("db.g[1]")));
}
