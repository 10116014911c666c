//! The `volume` and `plugin` commands, and the example for Hetzner Cloud Volumes.

use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use serde_json::Value;
use stead_jobspec::{Source, parse_volume};
use stead_testkit::lab::{Agent, eventually};
use stead_testkit::{require_program, require_root};

use super::csi::harness::{AGENT_CONFIG, Lab, PLUGIN, User, volume_spec};
use super::examples::example;
use crate::STEAD;

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no `{part}` in:\n{text}");
    }
}

/// Runs a command that must exit with 1, and returns its stderr.
#[track_caller]
fn refused(agent: &Agent, args: &[&str]) -> String {
    let out = agent.cli(args);
    let error = String::from_utf8(out.stderr).unwrap();
    assert_eq!(out.status.code(), Some(1), "{args:?}: {error}");
    error
}

/// Creates the host volume `data` from the output of `volume init`. Returns its ID and path.
fn create_host_volume(agent: &Agent) -> (String, PathBuf) {
    agent.ok(&["volume", "init", "-type", "host"]);
    assert_has(&agent.ok(&["volume", "create", "volume.hcl"]), &["Created host volume data"]);
    let volume: Value =
        serde_json::from_str(&agent.ok(&["volume", "status", "-json", "data"])).unwrap();
    assert_eq!(volume["State"], "ready");
    (volume["ID"].as_str().unwrap().to_owned(), volume["HostPath"].as_str().unwrap().into())
}

/// Runs `stead` on a terminal, types `reply`, and returns the screen.
fn on_terminal(agent: &Agent, args: &str, reply: &str) -> String {
    let line = format!("{STEAD} {args}");
    let mut script = Command::new("script");
    script.args(["--quiet", "--command", &line, "/dev/null"]).env("STEAD_ADDR", agent.address());
    let mut script = script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut keyboard = script.stdin.take().unwrap();
    writeln!(keyboard, "{reply}").unwrap();
    String::from_utf8(script.wait_with_output().unwrap().stdout).unwrap()
}

#[test]
fn a_host_volume_is_found_by_name_and_its_data_is_deleted_only_on_confirmation() {
    if !require_root() || !require_program("script") {
        return;
    }
    let agent = Agent::start(STEAD);
    let (id, path) = create_host_volume(&agent);
    let file = path.join("file");
    std::fs::write(&file, vec![1; 3 << 20]).unwrap();
    assert_has(&agent.ok(&["volume", "status"]), &[&id[..8], "Used", "Limit", "3.0 MiB"]);
    for args in [&["volume", "status", &id[..4]][..], &["status", "data"], &["status", &id[..8]]] {
        assert_has(&agent.ok(args), &[&id, "Used      = 3.0 MiB", "Limit     = <none>"]);
    }
    assert_eq!(agent.ok(&["__complete", "volume", "delete", "dat"]), "data\tHost volume\n");
    assert_has(&agent.ok(&["node", "status", "-self", "-verbose"]), &[path.to_str().unwrap()]);
    let updated = agent.ok(&["volume", "create", "-id", "data", "volume.hcl"]);
    assert_has(&updated, &[&id]);

    assert_has(&refused(&agent, &["volume", "delete", "-yes", &id[..4]]), &["full name or ID"]);
    assert_has(&refused(&agent, &["volume", "delete", "data"]), &["holds data: 3.0 MiB", "-yes"]);
    assert_has(&on_terminal(&agent, "volume delete data", "n"), &["[y/N]", "not deleted"]);
    assert!(file.exists());
    assert_has(&on_terminal(&agent, "volume delete data", "y"), &["Successfully deleted"]);
    assert!(!path.exists());

    std::fs::remove_file(agent.dir().join("volume.hcl")).unwrap();
    let (_, path) = create_host_volume(&agent);
    std::fs::write(path.join("file"), "x").unwrap();
    agent.ok(&["volume", "delete", "-yes", "data"]);
    assert!(!path.exists());
}

const STICKY_JOB: &str = r#"
job "db" {
  group "g" {
    volume "v" {
      type   = "host"
      source = "data"
      sticky = true
    }
    task "t" {
      driver = "exec"
      config {
        command = "/bin/sleep"
        args    = ["3600"]
      }
      volume_mount {
        volume      = "v"
        destination = "/data"
      }
    }
  }
}
"#;

#[test]
fn claims_and_mounts_of_a_host_volume_are_listed() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    let (id, _) = create_host_volume(&agent);
    agent.ok(&["job", "run", "-detach", &agent.job("db.hcl", STICKY_JOB)]);
    let alloc = agent.alloc_with("db", "running");
    assert_has(&agent.ok(&["alloc", "status", &alloc]), &["Host Volumes:", "data    /data"]);
    assert_has(&agent.ok(&["volume", "status", "data"]), &[&alloc[..8]]);
    let claim = eventually("the group has a claim", || {
        let claim = agent.ok(&["volume", "claim", "list", "-t", "{{range .}}{{.ID}}{{end}}"]);
        Some(claim.trim().to_owned()).filter(|claim| !claim.is_empty())
    });
    assert_has(&agent.ok(&["volume", "claim", "list", "-job", "db"]), &[&claim[..8], &id[..8]]);
    assert_has(&agent.ok(&["volume", "claim", "list", "-job", "web"]), &["No task group"]);

    agent.ok(&["job", "stop", "-detach", "db"]);
    agent.alloc_with("db", "complete");
    assert_has(&refused(&agent, &["volume", "claim", "delete", &claim[..8]]), &["-yes"]);
    agent.ok(&["volume", "claim", "delete", "-y", &claim[..8]]);
    assert_has(&agent.ok(&["volume", "claim", "list"]), &["No task group"]);
}

#[test]
fn a_specification_is_checked_and_selects_its_namespace() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    let spec = |more: &str| {
        agent.job("v.hcl", &format!("type = \"host\"\nname = \"a\"\nplugin_id = \"mkdir\"\n{more}"))
    };
    let error = refused(&agent, &["volume", "create", &spec("capacity_max = \"ten\"")]);
    assert_has(&error, &["v.hcl:4,16-21: Invalid capacity_max", "\"10GiB\"", "^^^^^"]);
    assert_eq!(agent.api("/v1/volumes?type=host"), serde_json::json!([]));

    agent.ok(&["namespace", "apply", "prod"]);
    let out = agent.cli(&["volume", "create", &spec("namespace = \"prod\"\nnode_pol = \"x\"")]);
    let warning = String::from_utf8(out.stderr).unwrap();
    assert!(out.status.success(), "{warning}");
    assert_has(&warning, &["warning: v.hcl:5,1-9", "Did you mean \"node_pool\"?"]);
    assert_has(&refused(&agent, &["volume", "status", "a"]), &["no volumes with prefix or ID"]);
    agent.ok(&["volume", "delete", "-namespace", "*", "a"]);
}

#[test]
fn csi_volumes_plugins_and_snapshots_are_shown() {
    let Some(lab) = Lab::new() else { return };
    let agent = &lab.agent;
    let flags = ["-topology=zone=a", "-secret=token=hunter2"];
    lab.run_plugin("monolith", &flags);
    assert_has(&agent.ok(&["plugin", "status"]), &[PLUGIN, "test.csi.stead", "1/1"]);
    let plugin = agent.ok(&["status", "-verbose", PLUGIN]);
    assert_has(&plugin, &["CREATE_DELETE_SNAPSHOT", "STAGE_UNSTAGE_VOLUME", "zone=a"]);
    assert_eq!(agent.ok(&["__complete", "plugin", "status", ""]), "disks\tCSI plugin\n");

    let user = User::new("web", "data");
    let plan = agent.cli(&["job", "plan", &agent.job("web.hcl", &user.text())]);
    let plan = String::from_utf8([plan.stdout, plan.stderr].concat()).unwrap();
    assert_has(&plan, &["missing CSI Volume data", "stead volume create"]);

    let more = "secrets { token = \"hunter2\" }\nmount_options { mount_flags = [\"noatime\"] }";
    assert_has(&lab.volume("create", &volume_spec("data", more)), &["Created external volume"]);
    let alloc = lab.run(user);
    let status = agent.ok(&["status", "data"]);
    assert_has(&status, &["16 MiB", "zone=a", "attached", "flags: [REDACTED]", &alloc[..8]]);
    assert!(!status.contains("hunter2"), "{status}");
    assert_has(&agent.ok(&["alloc", "status", &alloc]), &["CSI Volumes:", "data    /data"]);
    assert_has(&agent.ok(&["node", "status", "-self"]), &["CSI Volumes     = data"]);
    let listed = agent.ok(&["volume", "status", "-type", "csi", "-verbose"]);
    assert_has(&listed, &["single-node-writer", "External ID", "vol-"]);

    for name in ["a", "b"] {
        agent.ok(&["volume", "snapshot", "create", "-parameter", "k=v", "data", name]);
    }
    assert_eq!(lab.backend.calls("CreateSnapshot")[0]["request"]["parameters"]["k"], "v");
    let list = ["volume", "snapshot", "list", "-per-page=1", "-secret=token=hunter2"];
    assert_has(&refused(agent, &list[..4]), &["secret \"token\" is missing"]);
    let first = agent.cli(&list);
    let note = String::from_utf8(first.stderr).unwrap();
    let token = note.split_whitespace().last().unwrap();
    let second = agent.ok(&[&list[..], &["-page-token", token]].concat());
    let first = String::from_utf8(first.stdout).unwrap();
    assert!(first != second && [&first, &second].map(|page| page.lines().count()) == [2, 2]);
    let error = refused(agent, &["volume", "delete", "-secret", "hunter2", "data"]);
    assert!(error.contains("key=value") && !error.contains("hunter2"), "{error}");

    lab.stop("web");
    lab.wait_until_released("data");
    assert_has(&refused(agent, &["volume", "delete", "dat"]), &["full name or ID"]);
    assert_has(&refused(agent, &["volume", "deregister", "-force", "data"]), &["-yes"]);
    assert_has(&on_terminal(agent, "volume delete data", "n"), &["[y/N]", "not deleted"]);
    agent.fails(&["volume", "delete", "-yes", "data"], "in use by the stopped job web");
    assert_has(&on_terminal(agent, "volume delete -force data", "y"), &["has no trash"]);
    assert_eq!(lab.backend.state()["volumes"], serde_json::json!({}));
}

/// Only validates the files: running the jobs would contact Hetzner and Docker Hub.
#[test]
fn the_hetzner_example_is_valid_and_consistent() {
    let agent = Agent::with(STEAD, AGENT_CONFIG);
    let file = |name: &str| example(&format!("hetzner-csi/{name}"));
    let jobs = ["controller.nomad.hcl", "node.nomad.hcl", "redis.nomad.hcl"];
    let [controller, node, redis] = jobs.map(|name| {
        let path = file(name);
        agent.ok(&["job", "validate", &path]);
        let job: Value =
            serde_json::from_str(&agent.ok(&["job", "run", "-output", &path])).unwrap();
        job["Job"]["TaskGroups"][0].clone()
    });
    let source = Source::new("data.volume.hcl", std::fs::read(file("data.volume.hcl")).unwrap());
    let spec = parse_volume(&source).unwrap();
    assert!(spec.warnings.is_empty(), "{:?}", spec.warnings);
    for (group, kind) in [(&controller, "controller"), (&node, "node")] {
        let plugin = &group["Tasks"][0]["CSIPluginConfig"];
        assert_eq!(plugin["ID"], spec.volume["PluginID"]);
        assert_eq!(plugin["Type"], kind);
    }
    let (request, offered) = (&redis["Volumes"]["data"], &spec.volume["RequestedCapabilities"][0]);
    assert_eq!(request["Source"], spec.volume["ID"]);
    for mode in ["AccessMode", "AttachmentMode"] {
        assert_eq!(request[mode], offered[mode]);
    }
}
