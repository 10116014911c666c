//! Sticky ephemeral disks on one node.

use stead_testkit::lab::{Agent, eventually};
use stead_testkit::require_root;

use super::examples;
use super::killed::killed_at;
use crate::STEAD;

const JOB: &str = r#"
job "notes" {
  type = "TYPE"
  group "app" {
    update {
      min_healthy_time = "10ms"
    }
    restart {
      attempts = 0
    }
    ephemeral_disk {
      sticky = true
    }
    task "main" {
      driver       = "docker"
      kill_timeout = "10ms"
      config {
        IMAGE
        command = "/bin/busybox"
        args    = ["sh", "-c", "echo WORD >>/alloc/data/seen; echo WORD >>/local/seen; exec /bin/busybox sleep 600"]
        MORE
      }
      resources {
        cpu    = 10
        memory = 20
      }
    }
  }
}
"#;

fn submit(agent: &Agent, kind: &str, word: &str, more: &str) {
    let image = format!("image = {:?}", examples::busybox());
    let text = JOB.replace("TYPE", kind).replace("WORD", word).replace("MORE", more);
    agent.ok(&["job", "run", "-detach", &agent.job("notes.hcl", &text.replace("IMAGE", &image))]);
}

/// Returns the lines of both files of the running allocation, once the last one is `word`.
fn seen(agent: &Agent, word: &str) -> Option<String> {
    let alloc = agent.find_alloc("notes", "running")?;
    let id = alloc["ID"].as_str()?;
    let read = |path| String::from_utf8(agent.cli(&["alloc", "fs", id, path]).stdout).ok();
    let (shared, local) = (read("alloc/data/seen")?, read("main/local/seen")?);
    let words: Vec<&str> = shared.lines().collect();
    (shared == local && words.last() == Some(&word)).then(|| words.join(" "))
}

fn update(agent: &Agent, kind: &str, word: &str) -> String {
    submit(agent, kind, word, "");
    eventually(&format!("version {word} has written"), || seen(agent, word))
}

#[test]
fn data_survives_updates_and_a_version_that_cannot_start() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    assert_eq!(update(&agent, "service", "one"), "one");
    assert_eq!(update(&agent, "service", "two"), "one two");
    let status = agent.ok(&["alloc", "status", &agent.alloc_with("notes", "running")]);
    assert!(status.contains("Moved the data of allocation"), "{status}");

    submit(&agent, "service", "broken", "entrypoint = [\"/missing\"]");
    agent.alloc_with("notes", "failed");
    agent.ok(&["system", "gc"]);
    assert_eq!(update(&agent, "service", "three"), "one two three");

    agent.ok(&["job", "stop", "-purge", "notes"]);
    assert_eq!(update(&agent, "system", "four"), "four");
    assert_eq!(update(&agent, "system", "five"), "four five");
}

#[test]
fn data_survives_an_agent_kill_at_every_step() {
    if !require_root() {
        return;
    }
    let mut agent = Agent::start(STEAD);
    let mut expected = update(&agent, "service", "0");
    for step in 1.. {
        let word = step.to_string();
        let act = |agent: &Agent| submit(agent, "service", &word, "");
        let is_reached = killed_at(&mut agent, step, act, |agent| seen(agent, &word).is_some());
        agent.launch();
        expected = format!("{expected} {word}");
        assert_eq!(eventually("the update has written", || seen(&agent, &word)), expected);
        if !is_reached {
            assert!(step > 3, "too few commits were observed for a meaningful test");
            break;
        }
    }
}
