//! Cleanup of mounts, bridges and processes when tasks or the agent stop.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use stead_testkit::lab::{Agent, eventually};
use stead_testkit::require_root;

use crate::STEAD;

const ALLOC_COUNT: usize = 20;

/// Tasks that take half a second to exit, each in its own network namespace.
const SLOW: &str = r#"
job "slow" {
  type = "batch"
  group "app" {
    count = 20
    ephemeral_disk {
      size = 10
    }
    network {
      mode = "bridge"
      port "http" {}
    }
    task "main" {
      driver = "raw_exec"
      logs {
        max_files     = 1
        max_file_size = 1
      }
      config {
        command = "/bin/sh"
        args    = ["-c", "trap 'sleep 0.5; exit 0' INT; while :; do sleep 0.1; done"]
      }
      resources {
        cpu    = 1
        memory = 10
      }
    }
  }
}
"#;

#[test]
fn shutdown_while_tasks_are_stopping_leaves_nothing_behind() {
    if !require_root() {
        return;
    }
    let mut agent = Agent::start(STEAD);
    agent.ok(&["job", "run", "-detach", &agent.job("slow.hcl", SLOW)]);
    eventually("all allocations are running", || {
        let mut allocs = agent.allocs("slow");
        allocs.retain(|alloc| alloc["ClientStatus"] == "running");
        (allocs.len() == ALLOC_COUNT).then_some(())
    });
    let (dir, host) = (agent.runtime_dir(), agent.namespace.clone());
    let has_bridge = || host.sh("ip -o link").contains(": stead0:");
    assert!(dir.exists() && has_bridge());
    agent.ok(&["job", "stop", "-detach", "slow"]);
    eventually("all allocations are stopping", || {
        let is_signalled = |alloc: &serde_json::Value| {
            let events = alloc["TaskStates"]["main"]["Events"].as_array();
            events.is_some_and(|events| events.iter().any(|event| event["Type"] == "Killing"))
        };
        agent.allocs("slow").iter().all(is_signalled).then_some(())
    });
    agent.terminate();
    let mounts = std::fs::read_to_string("/proc/mounts").unwrap();
    for place in [dir.to_str().unwrap(), agent.dir().to_str().unwrap()] {
        let left: Vec<&str> = mounts.lines().filter(|line| line.contains(place)).collect();
        assert!(left.is_empty(), "{left:#?}");
    }
    assert!(!dir.exists(), "{}", dir.display());
    assert!(!has_bridge());
}

#[test]
fn kill_timeout_is_enforced_while_the_agent_is_down() {
    if !require_root() {
        return;
    }
    let job = r#"
job "deaf" {
  group "app" {
    task "main" {
      driver       = "raw_exec"
      kill_timeout = "3s"
      config {
        command = "/bin/sh"
        args    = ["-c", "trap '' INT TERM; echo $$; exec sleep 600"]
      }
    }
  }
}
"#;
    let mut agent = Agent::start(STEAD);
    agent.ok(&["job", "run", "-detach", &agent.job("deaf.hcl", job)]);
    let alloc = agent.alloc_with("deaf", "running");
    let pid: u32 = eventually("the task ignores signals", || {
        agent.ok(&["alloc", "logs", &alloc]).trim().parse().ok()
    });
    agent.ok(&["job", "stop", "-detach", "deaf"]);
    eventually("the task has been signalled", || {
        agent.ok(&["alloc", "status", &alloc]).contains("Killing").then_some(())
    });
    agent.kill();
    eventually("the task is killed", || {
        (!Path::new(&format!("/proc/{pid}")).exists()).then_some(())
    });
    agent.launch();
    assert_eq!(agent.alloc_with("deaf", "complete"), alloc);
    assert!(agent.ok(&["alloc", "status", &alloc]).contains("Exit Code: 137"));
}

/// Starts a `-dev` agent with its temporary files in `dir`.
fn dev_agent(dir: &Path, agent: &Agent) -> Child {
    let config = dir.join("trial.hcl");
    std::fs::write(&config, "plugin \"raw_exec\" {\n  config {\n    enabled = true\n  }\n}\n")
        .unwrap();
    let log = File::options().create(true).append(true).open(dir.join("trial.log")).unwrap();
    let mut command = Command::new(&agent.program);
    command.args(["agent", "-dev", "-config"]).arg(config).env("TMPDIR", dir);
    command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap()
}

#[test]
fn a_dev_agent_cleans_up_after_a_killed_one() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    let address = "http://127.0.0.1:4646";
    let dir = agent.dir().join("tmp");
    std::fs::create_dir(&dir).unwrap();
    let job = r#"
job "left" {
  group "app" {
    task "main" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo $$ > ${NOMAD_ALLOC_DIR}/pid; exec sleep 600"]
      }
    }
  }
}
"#;
    let job = agent.job("left.hcl", job);
    let dev_dirs = || {
        let entries = std::fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().path());
        entries.filter(|path| path.is_dir()).collect::<Vec<_>>()
    };
    let mut first = dev_agent(&dir, &agent);
    eventually("the job is accepted", || {
        let run = agent.cli(&["job", "run", "-detach", "-address", address, &job]);
        run.status.success().then_some(())
    });
    let pid = eventually("the task is running", || {
        let allocs = std::fs::read_dir(dev_dirs().first()?.join("alloc")).ok()?;
        let mut pids = allocs.map(|alloc| alloc.unwrap().path().join("alloc/pid"));
        let text = std::fs::read_to_string(pids.next()?).ok()?;
        text.ends_with('\n').then(|| PathBuf::from("/proc").join(text.trim()))
    });
    first.kill().unwrap();
    first.wait().unwrap();
    assert!(pid.exists() && dev_dirs().len() == 1);

    let mut second = dev_agent(&dir, &agent);
    eventually("the second dev agent is ready", || {
        agent.cli(&["node", "status", "-address", address]).status.success().then_some(())
    });
    let log = std::fs::read_to_string(dir.join("trial.log")).unwrap();
    assert!(!pid.exists() && dev_dirs().len() == 1, "{log}");
    let second_pid = Pid::from_raw(i32::try_from(second.id()).unwrap());
    kill(second_pid, Signal::SIGTERM).unwrap();
    second.wait().unwrap();
    assert!(dev_dirs().is_empty(), "{log}");
}
