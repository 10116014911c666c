//! Saving and restoring snapshots, and the effect of a restore on running allocations.

use std::path::Path;

use stead_testkit::lab::{Agent, eventually};
use stead_testkit::require_root;

use crate::STEAD;

/// Server configuration under which a node soon contacts a restored server.
const FAST_HEARTBEATS: &str =
    "server {\n  min_heartbeat_ttl = \"500ms\"\n  heartbeat_grace = \"10m\"\n}";
/// The same, for a snapshot with a node that is gone.
const NODE_LOSS: &str = "server {\n  min_heartbeat_ttl = \"500ms\"\n  heartbeat_grace = \"4s\"\n}";

/// A job whose task records its PID on each start.
const NOTES: &str = r#"
job "notes" {
  group "app" {
    task "main" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo $$ >> ${NOMAD_ALLOC_DIR}/starts; exec sleep 1000"]
      }
      resources {
        cpu    = 20
        memory = 16
      }
    }
  }
}
"#;

fn run(agent: &Agent, name: &str) -> String {
    let text = NOTES.replace("\"notes\"", &format!("\"{name}\""));
    let path = agent.job(&format!("{name}.hcl"), &text);
    agent.ok(&["job", "run", "-detach", &path]);
    agent.alloc_with(name, "running")
}

/// Returns the PID of each start of the allocation's task, in order.
fn starts(agent: &Agent, alloc: &str) -> Vec<String> {
    let file = agent.dir().join("data/alloc").join(alloc).join("alloc/starts");
    eventually("the task has recorded its PID", || {
        let text = std::fs::read_to_string(&file).ok().filter(|text| text.ends_with('\n'))?;
        Some(text.lines().map(str::to_owned).collect())
    })
}

/// A killed task whose shim is gone remains a zombie until init reaps it.
fn is_alive(pid: &str) -> bool {
    crate::driver::support::is_running(pid.parse().unwrap())
}

fn write(agent: &Agent, name: &str, text: &str) -> String {
    agent.job(name, text)
}

#[test]
fn a_snapshot_moves_jobs_and_variables_to_another_host() {
    if !require_root() {
        return;
    }
    let old = Agent::start(STEAD);
    run(&old, "notes");
    old.ok(&["var", "put", "nomad/jobs/notes", "password=plain-text-of-an-item"]);
    let passphrase = write(&old, "passphrase", "a long walk\n");
    let file = old.dir().join("backup.snap").display().to_string();
    old.ok(&["operator", "snapshot", "save", "-passphrase-file", &passphrase, &file]);
    let again = old.cli(&["operator", "snapshot", "save", &file]);
    assert!(String::from_utf8_lossy(&again.stderr).contains("already exists"));
    let shown = old.ok(&["operator", "snapshot", "inspect", &file]);
    assert!(
        shown.contains("jobs") && shown.contains("encrypted with the snapshot's passphrase"),
        "{shown}"
    );
    let state = old.ok(&["operator", "snapshot", "state", &file]);
    let state: serde_json::Value = serde_json::from_str(&state).unwrap();
    assert_eq!(state["Jobs"][0]["ID"], "notes");
    assert!(!state.to_string().contains("plain-text-of-an-item"), "variables stay encrypted");

    let mut new = Agent::with(STEAD, NODE_LOSS);
    run(&new, "own");
    let assert_rejected = |args: &[&str], expected: &str| {
        let out = new.cli(&[&["operator", "snapshot", "restore"], args].concat());
        let err = String::from_utf8_lossy(&out.stderr).into_owned();
        assert!(!out.status.success() && err.contains(expected), "{err}");
        assert!(
            new.ok(&["job", "status", "own"]).contains("running"),
            "a rejected restore changes nothing"
        );
    };
    assert_rejected(&[&file], "this server has a different key");
    let wrong = write(&new, "wrong", "a long talk");
    assert_rejected(&["-passphrase-file", &wrong, &file], "the passphrase is wrong");
    let mut corrupt = std::fs::read(&file).unwrap();
    let middle = corrupt.len() / 2;
    corrupt[middle] ^= 1;
    let corrupt_file = new.dir().join("snapshot");
    std::fs::write(&corrupt_file, corrupt).unwrap();
    assert_rejected(
        &["-passphrase-file", &passphrase, &corrupt_file.display().to_string()],
        "snapshot",
    );

    new.ok(&["operator", "snapshot", "restore", "-passphrase-file", &passphrase, &file]);
    let password = new.ok(&["var", "get", "-item", "password", "nomad/jobs/notes"]);
    assert_eq!(password, "plain-text-of-an-item");
    new.fails(&["job", "status", "own"], "No job");
    let own = new.api("/v1/agent/self")["stats"]["client"]["node_id"].clone();
    let moved = eventually("the job runs on the new host", || {
        let allocs = new.allocs("notes");
        let here = allocs.iter().find(|a| a["NodeID"] == own && a["ClientStatus"] == "running")?;
        Some(here["ID"].as_str().unwrap().to_owned())
    });
    assert_eq!(starts(&new, &moved).len(), 1);
    new.ok(&["var", "put", "nomad/jobs/notes", "-force", "password=new"]);
    // No server has a record of the job `own` any more, so its task keeps running and a node event
    // reports it.
    let event = "Tasks from a previous cluster are still running";
    eventually("a node event reports the orphaned tasks", || {
        new.ok(&["node", "status", "-self", "-verbose"]).contains(event).then_some(())
    });
    new.terminate();
    let config = new.dir().join("agent.hcl").display().to_string();
    new.ok(&["agent", "-config", &config, "-end-tasks"]);
}

#[test]
fn token_secrets_are_encrypted_in_a_snapshot_and_valid_after_restore() {
    if !require_root() {
        return;
    }
    let with_acls = || Agent::with(STEAD, "acl {\n  enabled = true\n}");
    let (old, new) = (with_acls(), with_acls());
    let as_root = |agent: &Agent, args: &[&str]| {
        let out = agent.as_root(args);
        assert!(out.status.success(), "{out:?}");
        String::from_utf8(out.stdout).unwrap()
    };
    let created = as_root(&old, &["acl", "token", "create", "-type", "management", "-json"]);
    let created: serde_json::Value = serde_json::from_str(&created).unwrap();
    let secret = created["SecretID"].as_str().unwrap();
    let passphrase = write(&old, "passphrase", "a long walk\n");
    let file = old.dir().join("backup.snap").display().to_string();
    as_root(&old, &["operator", "snapshot", "save", "-passphrase-file", &passphrase, &file]);
    let state = as_root(&old, &["operator", "snapshot", "state", &file]);
    assert!(state.contains("sealed:") && !state.contains(secret), "{state}");
    let of_node = std::fs::read_to_string(old.dir().join("data/client/secret-id")).unwrap();
    assert!(!state.contains(of_node.trim()), "the node secret is not in the snapshot: {state}");

    let policy = write(&old, "backup.hcl", r#"operator { capabilities = ["snapshot-save"] }"#);
    as_root(&old, &["acl", "policy", "apply", "backup", &policy]);
    let backup =
        as_root(&old, &["acl", "token", "create", "-policy", "backup", "-t", "{{.SecretID}}"]);
    let other = old.dir().join("other.snap").display().to_string();
    let save = ["operator", "snapshot", "save", "-token", backup.trim()];
    // `snapshot-save` alone cannot export the keys.
    old.fails(
        &[&save[..], &["-passphrase-file", &passphrase, &other]].concat(),
        "Permission denied",
    );
    old.ok(&[&save[..], &[&other]].concat());

    let with_token = ["var", "list", "-token", secret];
    new.fails(&with_token, "token");
    as_root(&new, &["operator", "snapshot", "restore", "-passphrase-file", &passphrase, &file]);
    new.ok(&with_token);
}

#[test]
fn tasks_survive_server_data_loss_and_are_adopted_after_restore() {
    if !require_root() {
        return;
    }
    let mut agent = Agent::with(STEAD, FAST_HEARTBEATS);
    let alloc = run(&agent, "notes");
    let replaced = run(&agent, "replaced");
    let file = agent.dir().join("backup.snap").display().to_string();
    agent.ok(&["var", "put", "a", "k=v"]);
    agent.ok(&["operator", "snapshot", "save", &file]);
    let (before, old) = (starts(&agent, &alloc), starts(&agent, &replaced));
    agent.kill();
    let server = agent.dir().join("data/server");
    let key = agent.dir().join("kept.key").display().to_string();
    std::fs::copy(server.join("key-encryption.key"), &key).unwrap();
    std::fs::remove_dir_all(&server).unwrap();
    agent.launch();
    assert_eq!(agent.api("/v1/jobs"), serde_json::json!([]), "are unknown to the servers");
    // The new allocation replaces the one from the previous cluster.
    let resubmitted = run(&agent, "replaced");
    assert_ne!(resubmitted, replaced);
    assert!(!is_alive(&old[0]), "the old task is stopped before its replacement starts");
    assert!(is_alive(&before[0]), "a job that was not resubmitted keeps running");

    agent.ok(&["operator", "snapshot", "restore", "-passphrase-file", &key, &file]);
    assert_eq!(agent.alloc_with("notes", "running"), alloc);
    assert_eq!(agent.ok(&["var", "get", "-item", "k", "a"]), "v");
    assert_eq!(starts(&agent, &alloc), before, "the task was not restarted");
    assert!(is_alive(&before[0]));
    agent.ok(&["job", "stop", "-detach", "notes"]);
    eventually("the adopted task is stopped", || (!is_alive(&before[0])).then_some(()));
}

#[test]
fn restore_after_server_data_loss_reverts_later_changes() {
    if !require_root() {
        return;
    }
    let mut agent = Agent::with(STEAD, FAST_HEARTBEATS);
    let (old, stopped) = (run(&agent, "notes"), run(&agent, "stopped"));
    let file = agent.dir().join("backup.snap").display().to_string();
    let passphrase = write(&agent, "passphrase", "a long walk\n");
    agent.ok(&["operator", "snapshot", "save", "-passphrase-file", &passphrase, &file]);
    agent.ok(&["job", "stop", "-detach", "-purge", "stopped"]);
    let changed = agent.job("changed.hcl", &NOTES.replace("1000", "2000"));
    agent.ok(&["job", "run", "-detach", &changed]);
    eventually("both tasks have exited", || {
        let ends = |id: &str| !is_alive(&starts(&agent, id)[0]);
        (ends(&old) && ends(&stopped)).then_some(())
    });
    let changed = agent.alloc_with("notes", "running");
    let pid = starts(&agent, &changed).remove(0);
    agent.kill();
    std::fs::remove_dir_all(agent.dir().join("data/server")).unwrap();
    agent.launch();
    agent.ok(&["operator", "snapshot", "restore", "-passphrase-file", &passphrase, &file]);
    // If the agent was killed before it had journaled the end, the old allocation runs again.
    for job in ["notes", "stopped"] {
        eventually(&format!("{job} runs again"), || {
            let runs = agent.allocs(job).into_iter().find(|a| a["ClientStatus"] == "running")?;
            let id = runs["ID"].as_str().filter(|id| *id != changed)?;
            let file = agent.dir().join("data/alloc").join(id).join("alloc/starts");
            std::fs::read_to_string(file).ok()?.lines().any(is_alive).then_some(())
        });
    }
    eventually("the task that is not in the snapshot has exited", || {
        (!is_alive(&pid)).then_some(())
    });
}

#[test]
fn tasks_are_not_duplicated_after_total_data_loss() {
    if !require_root() {
        return;
    }
    let mut agent = Agent::with(STEAD, NODE_LOSS);
    let alloc = run(&agent, "notes");
    let before = starts(&agent, &alloc).remove(0);
    let file = agent.dir().join("backup.snap").display().to_string();
    let passphrase = write(&agent, "passphrase", "a long walk\n");
    agent.ok(&["operator", "snapshot", "save", "-passphrase-file", &passphrase, &file]);
    agent.kill();
    // Simulate a replaced disk: the next agent has no record of earlier tasks.
    let data = agent.dir().join("data");
    let mounts = std::fs::read_to_string("/proc/mounts").unwrap();
    for mount in mounts.lines().rev().filter_map(|line| line.split(' ').nth(1)) {
        if Path::new(mount).starts_with(&data) {
            nix::mount::umount2(mount, nix::mount::MntFlags::MNT_DETACH).unwrap();
        }
    }
    std::fs::remove_dir_all(&data).unwrap();
    assert!(is_alive(&before));
    agent.launch();
    assert!(!is_alive(&before), "{}", agent.log());
    agent.ok(&["operator", "snapshot", "restore", "-passphrase-file", &passphrase, &file]);
    let node = agent.api("/v1/agent/self")["stats"]["client"]["node_id"].clone();
    let again = eventually("the job runs again", || {
        let allocs = agent.allocs("notes");
        let here = allocs.iter().find(|a| a["NodeID"] == node && a["ClientStatus"] == "running")?;
        Some(here["ID"].as_str().unwrap().to_owned())
    });
    assert_eq!(starts(&agent, &again).len(), 1);
}

#[test]
fn restore_restarts_stopped_jobs_and_stops_newer_ones() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    let batch = NOTES.replace("\"notes\" {", "\"count\" {\n  type = \"batch\"");
    agent.ok(&["job", "run", "-detach", &agent.job("count.hcl", &batch)]);
    let jobs = [("notes", run(&agent, "notes")), ("count", agent.alloc_with("count", "running"))];
    let file = agent.dir().join("backup.snap").display().to_string();
    agent.ok(&["operator", "snapshot", "save", &file]);
    for (job, _) in &jobs {
        agent.ok(&["job", "stop", "-detach", job]);
        agent.alloc_with(job, "complete");
    }
    let since = run(&agent, "since");
    let pid = starts(&agent, &since).remove(0);
    agent.ok(&["operator", "snapshot", "restore", &file]);
    for (job, stopped) in jobs {
        let again = eventually(&format!("{job} runs again"), || {
            let runs = agent.allocs(job).into_iter().find(|a| a["ClientStatus"] == "running")?;
            Some(runs["ID"].as_str().unwrap().to_owned()).filter(|id| *id != stopped)
        });
        assert_eq!(starts(&agent, &again).len(), 1);
    }
    eventually("the task that is not in the snapshot has exited", || {
        (!is_alive(&pid)).then_some(())
    });
}

#[test]
fn an_empty_server_restores_a_snapshot_without_its_key_apart_from_the_secrets() {
    if !require_root() {
        return;
    }
    let (old, receiver) = (Agent::start(STEAD), crate::alerts::receiver::Receiver::start());
    let file = old.dir().join("nightly.snap").display().to_string();
    old.ok(&["alert", "add", "webhook", &receiver.url()]);
    old.ok(&["var", "put", "nomad/jobs/notes", "password=one"]);
    let template = "template {\ndestination = \"local/a\"\n\
        data = \"{{ with nomadVar \\\"nomad/jobs/notes\\\" }}{{ .password }}{{ end }}\"\n}\nresources {";
    let job = old.job("notes.hcl", &NOTES.replace("resources {", template));
    old.ok(&["job", "run", "-detach", &job]);
    for name in [&file, &format!("{file}.2")] {
        old.ok(&["operator", "snapshot", "save", name]);
    }
    let notices = || receiver.alerts().iter().filter(|it| it["Subject"] == "snapshots").count();
    eventually("the owner gets a notice", || (notices() > 0).then_some(()));

    let new = Agent::with(STEAD, NODE_LOSS);
    let output = new.as_root(&["operator", "snapshot", "restore", &file]);
    let warning = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && warning.contains("nomad/jobs/notes"), "{warning}");
    let waiting = eventually("the job waits on the new node", || {
        let all = new.api("/v1/job/notes/allocations");
        let waits = |it: &&serde_json::Value| it["TaskStates"].to_string().contains("Missing");
        Some(all.as_array()?.iter().find(waits)?["ID"].as_str()?.to_owned())
    });
    new.ok(&["var", "put", "nomad/jobs/notes", "password=two"]);
    assert_eq!(new.alloc_with("notes", "running"), waiting);

    // It now has something to lose.
    let output = new.as_root(&["operator", "snapshot", "restore", &file]);
    assert!(String::from_utf8_lossy(&output.stderr).contains("this server has a different key"));
    assert_eq!(notices(), 1);

    let key = old.dir().join("data/server/key-encryption.key").display().to_string();
    new.ok(&["operator", "snapshot", "restore", "-passphrase-file", &key, &file]);
    new.alloc_with("notes", "lost");
    assert_ne!(new.alloc_with("notes", "running"), waiting);
    assert_eq!(new.api("/v1/var/nomad/jobs/notes")["Items"]["password"], "one");

    // Both nodes have the name of this host.
    let [lost, own] =
        [&old, &new].map(|it| it.api("/v1/agent/self")["stats"]["client"]["node_id"].clone());
    new.fails(&["node", "remove", "-yes", own.as_str().unwrap()], "is also a server");
    new.ok(&["node", "remove", "-yes", lost.as_str().unwrap()]);
}
