//! `operator debug`: the archive's layout, and that no secret reaches it.

use std::collections::BTreeMap;
use std::fs;
use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use stead_testkit::lab::{Agent, eventually};

use crate::STEAD;

const CONFIG: &str = r#"
acl { enabled = true }
consul { token = "MARKER-consul" }
vault { token = "MARKER-vault" }
client { meta { password = "MARKER-node-meta" } }
"#;

const JOB: &str = r#"
job "leaky" {
  meta { password = "MARKER-job-meta" }
  group "running" {
    service {
      name = "web"
      tags = ["basicauth=MARKER-tag"]
    }
    task "t" {
      driver = "raw_exec"
      env { PLAIN = "MARKER-env" }
      config {
        command = "/bin/sh"
        args    = ["-c", "exec sleep 600", "MARKER-argument"]
      }
      template {
        destination = "local/env"
        env         = true
        data        = "A=MARKER-template\nB={{ with nomadVar \"nomad/jobs/leaky\" }}{{ .k }}{{ end }}"
      }
    }
  }
  group "failing" {
    restart { attempts = 0 }
    task "t" {
      driver = "raw_exec"
      config { command = "/bin/true" }
      artifact {
        source = "http://user:MARKER-url@127.0.0.1:1/a?signature=MARKER-query"
        headers { Authorization = "MARKER-header" }
      }
    }
  }
  group "idle" {
    count = 0
    task "t" {
      driver = "docker"
      config {
        image = "127.0.0.1:1/a"
        auth {
          username = "user"
          password = "MARKER-registry"
        }
      }
    }
  }
}
"#;

fn root(agent: &Agent, args: &[&str]) -> String {
    let out = agent.as_root(args);
    assert!(out.status.success(), "{args:?}: {out:?}");
    String::from_utf8(out.stdout).unwrap()
}

/// Starts an agent with a log file, and with a secret in its environment.
fn start() -> Agent {
    let mut agent = Agent::with(STEAD, CONFIG);
    let (config, wrapper) = (agent.dir().join("agent.hcl"), agent.dir().join("wrapper"));
    let log_file = format!("log_file = \"{}/\"\n", agent.dir().display());
    fs::write(&config, fs::read_to_string(&config).unwrap() + &log_file).unwrap();
    let script =
        format!("#!/bin/sh\nPLAIN=MARKER-agent-env exec {} \"$@\"\n", agent.program.display());
    fs::write(&wrapper, script).unwrap();
    fs::set_permissions(&wrapper, fs::Permissions::from_mode(0o755)).unwrap();
    agent.terminate();
    agent.program = wrapper;
    agent.launch();
    agent
}

fn only_entry(dir: &Path) -> PathBuf {
    let entries: Vec<_> = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    assert_eq!(entries.len(), 1, "{entries:?}");
    entries[0].clone()
}

/// Returns the files by their path below the archive's directory.
fn unpack(archive: &Path) -> BTreeMap<String, String> {
    let mut archive =
        tar::Archive::new(flate2::read::GzDecoder::new(fs::File::open(archive).unwrap()));
    let entries = archive.entries().unwrap().map(Result::unwrap).map(|mut entry| {
        let (path, mut text) = (entry.path().unwrap().display().to_string(), String::new());
        entry.read_to_string(&mut text).unwrap();
        (path.split_once('/').unwrap_or_default().1.to_owned(), text)
    });
    entries.collect()
}

fn check_archive() {
    let (agent, out) = (start(), tempfile::tempdir().unwrap());
    let token = fs::read_to_string(agent.dir().join("data/server/management.token")).unwrap();
    let debug = Command::new(STEAD)
        .args(["operator", "debug", "-duration=2m", "-interval=200ms", "-log-file-export=true"])
        .args(["-event-topic=all", "-event-index=1", "-vault-token=MARKER-flag"])
        .args(["-address", agent.address(), "-token", token.trim()])
        .current_dir(&out)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    eventually("both monitors are attached", || {
        (agent.log().matches("log monitor attached").count() == 2).then_some(())
    });
    let created = root(&agent, &["acl", "token", "create", "-type=management", "-json"]);
    let created: serde_json::Value = serde_json::from_str(&created).unwrap();
    root(&agent, &["var", "put", "nomad/jobs/leaky", "k=MARKER-variable"]);
    root(&agent, &["job", "run", "-detach", &agent.job("leaky.hcl", JOB)]);
    let dir = only_entry(out.path());
    eventually("the capture has a running and a failed allocation", || {
        let events = fs::read_to_string(dir.join("cluster/eventstream.json")).ok()?;
        let has = |status: &str| events.contains(&format!("\"ClientStatus\":\"{status}\""));
        let mut lists = fs::read_dir(dir.join("interval")).ok()?.flatten();
        let is_listed = lists.any(|it| {
            fs::read_to_string(it.path().join("allocations.json"))
                .is_ok_and(|it| it.contains("failed"))
        });
        (has("running") && has("failed") && is_listed).then_some(())
    });
    kill(Pid::from_raw(debug.id().cast_signed()), Signal::SIGINT).unwrap();
    let output = debug.wait_with_output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(!String::from_utf8_lossy(&output.stderr).contains("failed to capture"), "{output:?}");

    let archive = only_entry(out.path());
    assert_eq!(fs::metadata(&archive).unwrap().permissions().mode() & 0o077, 0);
    let files = unpack(&archive);
    for (name, text) in &files {
        for secret in ["MARKER", token.trim(), created["SecretID"].as_str().unwrap()] {
            assert_eq!(text.lines().find(|line| line.contains(secret)), None, "{name}");
        }
    }
    for (start, end, expected) in [
        ("cluster/", "agent-self.json", "NodeName"),
        ("cluster/", "eventstream.json", "JobRegistered"),
        ("interval/", "jobs.json", "leaky"),
        ("server/", "agent-host.json", "\"PLAIN\": \"<redacted>\""),
        ("client/", "monitor.log", "task failed"),
        ("client/", "monitor_export.log", "stead is running"),
        ("index", ".json", "interval/0000/nodes.json"),
    ] {
        let mut named =
            files.iter().filter(|(name, _)| name.starts_with(start) && name.ends_with(end));
        assert!(named.any(|(_, text)| text.contains(expected)), "{start}{end} lacks {expected}");
    }
}

#[test]
fn archive_has_nomads_layout_and_no_secrets() {
    if stead_testkit::require_root() {
        check_archive();
    }
}
