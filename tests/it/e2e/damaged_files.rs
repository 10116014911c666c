//! Damaged and missing files in the data directory: the agent and `doctor` name the file, and the
//! steps that they name lead back to a working agent.

use std::fs;
use std::path::Path;

use stead_testkit::lab::{Agent, eventually};
use stead_testkit::require_root;

use crate::STEAD;

/// Returns a stopped agent that has stored the variable `a`.
fn stopped_agent() -> Agent {
    let mut agent = Agent::start(STEAD);
    agent.ok(&["var", "put", "a", "k=v"]);
    agent.terminate();
    agent
}

fn config(agent: &Agent) -> String {
    agent.dir().join("agent.hcl").display().to_string()
}

/// Returns the error of an agent that must fail to start.
fn startup_error(agent: &Agent) -> String {
    let out = agent.cli(&["agent", "-config", &config(agent)]);
    assert!(!out.status.success());
    String::from_utf8(out.stderr).unwrap()
}

/// Returns the findings of `doctor` on the data directory, as `severity: text` lines.
fn findings(agent: &Agent) -> String {
    let out = agent.cli(&["doctor", "-json", "-config", &config(agent)]);
    let all: Vec<serde_json::Value> = serde_json::from_slice(&out.stdout).unwrap();
    let data = all.iter().filter(|finding| finding["Check"] == "data");
    let lines: Vec<_> = data.map(|one| format!("{}: {}", one["State"], one["Found"])).collect();
    lines.join("\n").replace('"', "")
}

fn remove_database(path: &Path) {
    for suffix in ["", "-wal", "-shm"] {
        drop(fs::remove_file(format!("{}{suffix}", path.display())));
    }
}

#[test]
fn each_damaged_database_is_named_and_can_be_moved_aside() {
    if !require_root() {
        return;
    }
    let mut agent = stopped_agent();
    assert!(findings(&agent).starts_with("good"), "{}", findings(&agent));
    for file in ["server/state.db", "client/client.db", "server/raft.db"] {
        let path = agent.dir().join("data").join(file);
        remove_database(&path);
        fs::write(&path, "not a database ".repeat(1000)).unwrap();
        let named = format!("{} is damaged", path.display());
        let error = startup_error(&agent);
        assert!(error.contains(&named), "{error}");
        assert!(error.contains(&format!("move {}*", path.display())), "{error}");
        assert!(findings(&agent).contains(&format!("bad: {named}")), "{}", findings(&agent));

        remove_database(&path);
        agent.launch();
        assert_eq!(agent.ok(&["var", "get", "-item", "k", "a"]), "v", "{file}");
        agent.ok(&["var", "put", "-force", "b", "k=v"]);
        assert!(findings(&agent).starts_with("good"), "{}", findings(&agent));
        agent.terminate();
    }
    assert!(agent.log().contains("client.db is missing or empty"), "{}", agent.log());
    assert!(agent.log().contains("rebuilt the missing raft.db"), "{}", agent.log());

    // The rebuilt log has no history, so the state cannot be rebuilt from it.
    let server = agent.dir().join("data/server");
    remove_database(&server.join("state.db"));
    let error = startup_error(&agent);
    assert!(error.contains("state.db is missing") && error.contains("snapshot restore"), "{error}");
    fs::remove_dir_all(server).unwrap();
}

#[test]
fn a_lost_key_file_is_reported_until_it_is_restored() {
    if !require_root() {
        return;
    }
    let mut agent = stopped_agent();
    let (key, backup) =
        (agent.dir().join("data/server/key-encryption.key"), agent.dir().join("key"));
    fs::rename(&key, &backup).unwrap();
    assert!(findings(&agent).contains("key-encryption.key is missing"), "{}", findings(&agent));
    agent.launch();
    let report =
        "key-encryption.key was lost and has been replaced; variables that cannot be decrypted: 1";
    eventually("the loss is logged", || agent.log().contains(report).then_some(()));
    assert!(findings(&agent).contains(report), "{}", findings(&agent));
    agent.terminate();

    fs::rename(&backup, &key).unwrap();
    agent.launch();
    assert_eq!(agent.ok(&["var", "get", "-item", "k", "a"]), "v");
    assert!(findings(&agent).starts_with("good"), "{}", findings(&agent));
}

#[test]
fn tasks_can_be_stopped_despite_an_invalid_configuration() {
    let mut agent = Agent::start(STEAD);
    let job = r#"job "j" {
  group "g" {
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo $$ > ${NOMAD_ALLOC_DIR}/../../../pid; exec sleep 1000"]
      }
    }
  }
}"#;
    agent.ok(&["job", "run", "-detach", &agent.job("j.hcl", job)]);
    let pid = eventually("the task has written its PID", || {
        fs::read_to_string(agent.dir().join("data/pid")).ok().filter(|text| text.ends_with('\n'))
    });
    agent.alloc_with("j", "running");
    agent.terminate();
    let (config, defaults) =
        (config(&agent), agent.dir().join("defaults.hcl").display().to_string());
    let valid = fs::read_to_string(&config).unwrap();
    fs::write(&config, format!("{valid}client {{")).unwrap();
    let out = agent.cli(&["agent", "-config", &defaults, "-config", &config, "-end-tasks"]);
    fs::write(&config, valid).unwrap();
    assert!(out.status.success(), "{out:?}");
    let command_line = fs::read(format!("/proc/{}/cmdline", pid.trim())).unwrap_or_default();
    assert!(command_line.is_empty(), "the task still runs");
}
