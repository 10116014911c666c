//! Upgrades and downgrades the agent in place, and checks that tasks, state and files are
//! unaffected.

use stead_testkit::lab::Agent;
use stead_testkit::require_root;

use super::examples::{example, image};
use super::traffic::get;
use crate::STEAD;

const JOB: &str = r#"
job "stays" {
  group "app" {
    count = 2
    network {
      port "web" {}
    }
    service {
      name     = "stays"
      port     = "web"
      provider = "nomad"
    }
    task "exec" {
      driver = "exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo begun; exec sleep 1000"]
      }
    }
    task "raw" {
      driver = "raw_exec"
      template {
        destination = "local/word"
        data        = "{{ with nomadVar \"nomad/jobs/stays\" }}{{ .word }}{{ end }}"
        change_mode = "noop"
      }
      config {
        command = "/bin/sh"
        args    = ["-c", "echo begun; exec sleep 1000"]
      }
    }
  }
}
"#;

/// Returns the user-visible state of the jobs: task start times, logs, exec output and service
/// ports.
fn observed(agent: &Agent) -> Vec<String> {
    let mut observed = Vec::new();
    for job in ["app", "stays"] {
        for alloc in agent.allocs(job) {
            let id = alloc["ID"].as_str().unwrap();
            for (task, state) in alloc["TaskStates"].as_object().unwrap() {
                let logs = agent.ok(&["alloc", "logs", "-stdout", id, task]);
                let command = ["alloc", "exec", "-task", task, id, "/bin/busybox", "echo", "here"];
                let exec_output = agent.ok(&command);
                let (state, since) = (&state["State"], &state["StartedAt"]);
                observed.push(format!("{id} {task} {state} {since} {logs:?} {exec_output:?}"));
            }
        }
        let services = agent.api(&format!("/v1/service/{job}"));
        let ports = services.as_array().unwrap().iter().map(|one| one["Port"].as_u64().unwrap());
        for port in ports {
            let responds = job == "stays" || get(&format!("127.0.0.1:{port}")).is_some();
            observed.push(format!("{job} at {port}: {responds}"));
        }
    }
    observed.push(agent.ok(&["var", "get", "-item", "word", "nomad/jobs/stays"]));
    observed.sort();
    observed
}

#[test]
fn upgrade_and_downgrade_preserve_tasks_and_state() {
    alternate_with("0.2.0");
}

#[test]
fn upgrade_and_downgrade_preserve_tasks_and_state_of_0_3_0() {
    alternate_with("0.3.0");
}

fn alternate_with(version: &str) {
    let Some(before) = crate::released::binary(version) else { return };
    if !require_root() {
        return;
    }
    let mut agent = Agent::start(STEAD);
    let now = agent.program.clone();
    agent.ok(&["var", "put", "nomad/jobs/stays", "word=one"]);
    agent.ok(&["job", "run", &agent.job("stays.hcl", JOB)]);
    agent.ok(&["job", "run", "-var", image(), &example("app.hcl")]);
    let first = observed(&agent);
    assert_eq!(first.len(), 11, "{first:#?}");
    for (turn, program) in [&before, &now, &before, &now].into_iter().enumerate() {
        agent.terminate();
        agent.program.clone_from(program);
        agent.launch();
        assert_eq!(observed(&agent), first, "after turn {turn}, {}", program.display());
        // The next binary must be able to read this binary's writes.
        let name = format!("turn-{turn}");
        let job =
            JOB.replace("\"stays\"", &format!("\"{name}\"")).replace("count = 2", "count = 0");
        agent.ok(&["job", "run", "-detach", &agent.job("turn.hcl", &job)]);
        let known = agent.ok(&["operator", "api", "/v1/jobs?prefix=turn-"]);
        let known: serde_json::Value = serde_json::from_str(&known).unwrap();
        assert_eq!(known.as_array().unwrap().len(), turn + 1, "{known}");
    }
}
