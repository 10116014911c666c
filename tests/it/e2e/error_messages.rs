//! Error messages and hints that users see when jobs and commands fail.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use stead_testkit::lab::{Agent, eventually};
use stead_testkit::require_root;

use crate::STEAD;

/// Returns a job with one task and no restart attempts.
fn job(name: &str, kind: &str, driver: &str, script: &str) -> String {
    format!(
        r#"
job "{name}" {{
  type = "{kind}"
  group "app" {{
    restart {{
      attempts = 0
      mode     = "fail"
    }}
    task "main" {{
      driver = "{driver}"
      config {{
        command = "/bin/sh"
        args    = ["-c", "{script}"]
      }}
      kill_signal  = "SIGTERM"
      kill_timeout = "2s"
      resources {{
        cpu    = 20
        memory = 16
      }}
    }}
  }}
}}
"#
    )
}

fn stderr(out: &std::process::Output) -> String {
    String::from_utf8_lossy(&out.stderr).into_owned()
}

#[test]
fn monitoring_a_deployment_reports_why_it_failed() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    let limits = r#"
  update {
    min_healthy_time  = "1s"
    healthy_deadline  = "2s"
    progress_deadline = "3s"
  }
  group "app" {"#;
    let text = job("broken", "service", "raw_exec", "exit 3").replace("group \"app\" {", limits);
    let out = agent.cli(&["job", "run", &agent.job("broken.hcl", &text)]);
    let shown = String::from_utf8_lossy(&out.stdout).into_owned();
    assert_eq!(out.status.code(), Some(1), "{shown}{}", stderr(&out));
    assert!(shown.contains("task \"main\": Terminated: Exit Code: 3"), "{shown}");
    assert!(stderr(&out).contains("hint: `stead alloc logs "), "{}", stderr(&out));
}

#[test]
fn stopping_a_job_during_its_deployment_succeeds() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    let text = job("young", "service", "raw_exec", "exec sleep 1000");
    agent.ok(&["job", "run", "-detach", &agent.job("young.hcl", &text)]);
    agent.alloc_with("young", "running");
    agent.ok(&["job", "stop", "young"]);
}

#[test]
fn logs_of_a_finished_task_are_found_by_job_name() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    let text = job("once", "batch", "raw_exec", "echo done");
    agent.ok(&["job", "run", "-detach", &agent.job("once.hcl", &text)]);
    agent.alloc_with("once", "complete");
    assert_eq!(agent.ok(&["alloc", "logs", "-job", "once"]), "done\n");
    let out = agent.cli(&["alloc", "status", "once"]);
    let expected = "No allocation(s) with prefix or id \"once\" found\nhint: `once` is a job; list its allocations with `stead job allocs once`\n";
    assert_eq!((out.status.code(), stderr(&out).as_str()), (Some(1), expected));
}

#[test]
fn tail_prints_whole_lines_when_following() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    let go = agent.dir().join("go");
    let script = format!(
        "echo one; echo two; until [ -e {} ]; do sleep 0.02; done; echo three; exec sleep 1000",
        go.display()
    );
    let text = job("talker", "service", "raw_exec", &script);
    agent.ok(&["job", "run", "-detach", &agent.job("talker.hcl", &text)]);
    let alloc = agent.alloc_with("talker", "running");
    let logs = ["alloc", "logs", "-stdout", "-tail", "-n", "1"];
    eventually("both lines are in the log", || {
        (agent.ok(&[&logs[..], &[&alloc]].concat()) == "two\n").then_some(())
    });
    let mut follower = Command::new(STEAD)
        .args(logs)
        .args(["-f", &alloc])
        .env("STEAD_ADDR", agent.address())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(follower.stdout.take().unwrap()).lines();
    assert_eq!(lines.next().unwrap().unwrap(), "two");
    std::fs::write(go, "").unwrap();
    assert_eq!(lines.next().unwrap().unwrap(), "three");
    agent.ok(&["job", "stop", "-detach", "talker"]);
    assert!(lines.next().is_none(), "the stream ends with the task");
    assert!(follower.wait().unwrap().success());
}

/// Returns the agent's zombie child processes.
fn zombies(agent: &Agent) -> Vec<String> {
    let threads = std::fs::read_dir(format!("/proc/{}/task", agent.pid())).unwrap().flatten();
    let children =
        threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("children")).ok());
    let stats = children.flat_map(|list| {
        let stat = |pid: &str| std::fs::read_to_string(format!("/proc/{pid}/stat")).ok();
        list.split_whitespace().filter_map(stat).collect::<Vec<_>>()
    });
    stats.filter(|stat| stat.contains(") Z ")).collect()
}

#[test]
fn a_missing_executable_is_reported_and_does_not_block_shutdown() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    let missing = job("missing", "batch", "exec", "").replace("/bin/sh", "/no/such");
    agent.ok(&["job", "run", "-detach", &agent.job("missing.hcl", &missing)]);
    let failed = agent.alloc_with("missing", "failed");
    let shown = agent.ok(&["alloc", "status", &failed]);
    assert!(shown.contains("task main: `/no/such` does not exist in the task\n"), "{shown}");
    let text = job("app", "service", "exec", "trap 'exit 0' TERM; while :; do sleep 0.05; done");
    agent.ok(&["job", "run", "-detach", &agent.job("app.hcl", &text)]);
    let alloc = agent.alloc_with("app", "running");
    let out = agent.cli(&["alloc", "exec", &alloc, "no-such"]);
    let expected = "failed to exec into task: `no-such` not found in the task's PATH\n";
    assert_eq!((out.status.code(), stderr(&out).as_str()), (Some(1), expected));
    agent.ok(&["job", "stop", "-detach", "app"]);
    agent.alloc_with("app", "complete");
    let shown = agent.ok(&["alloc", "status", &alloc]);
    assert!(shown.contains("Exit Code: 0"), "the task exited cleanly: {shown}");
    eventually("the agent has no zombie children", || zombies(&agent).is_empty().then_some(()));
}

#[test]
fn server_configuration_sets_job_limits_and_scheduler_defaults() {
    if !require_root() {
        return;
    }
    let agent = Agent::with(
        STEAD,
        r#"
server {
  job_default_priority = 60
  job_max_priority     = 200
  job_max_count        = 2
  default_scheduler_config {
    scheduler_algorithm             = "spread"
    memory_oversubscription_enabled = true
    preemption_config {
      batch_scheduler_enabled = true
    }
  }
}
"#,
    );
    let config = eventually("the scheduler configuration is applied", || {
        let config = agent.api("/v1/operator/scheduler/configuration")["SchedulerConfig"].clone();
        (config["SchedulerAlgorithm"] == "spread").then_some(config)
    });
    assert_eq!(config["MemoryOversubscriptionEnabled"], true, "{config}");
    assert_eq!(config["PreemptionConfig"]["BatchSchedulerEnabled"], true, "{config}");
    assert_eq!(config["PreemptionConfig"]["SystemSchedulerEnabled"], true, "{config}");
    let text = job("small", "batch", "raw_exec", "true");
    agent.ok(&["job", "run", "-detach", &agent.job("small.hcl", &text)]);
    assert_eq!(agent.api("/v1/job/small")["Priority"], 60);
    for (place, with, expected) in [
        ("  type = ", "priority = 201", "must be between [1, 200]"),
        ("    task ", "count = 3", "job_max_count: 3 > 2"),
    ] {
        let text = text.replace(place, &format!("{with}\n{place}"));
        let out = agent.cli(&["job", "run", &agent.job("large.hcl", &text)]);
        assert!(!out.status.success() && stderr(&out).contains(expected), "{}", stderr(&out));
    }
}

#[test]
fn plan_warns_about_compose_style_volumes_and_ports() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    let config = "image   = \"oci:/nowhere:a\"\n        volumes = [\"dbdata:/data\", \"local/x:/x\"]\n        ports   = [\"8080:80\"]\n";
    let text = job("db", "service", "docker", "true")
        .replace("config {\n", &format!("config {{\n        {config}"));
    let out = agent.cli(&["job", "plan", &agent.job("db.hcl", &text)]);
    let text_out = format!("{}{}", String::from_utf8_lossy(&out.stdout), stderr(&out));
    assert!(
        text_out.contains("volume \"dbdata\" is inside the allocation directory"),
        "{text_out}"
    );
    assert!(text_out.contains("static = 8080") && !text_out.contains("local/x"), "{text_out}");
}

#[test]
fn a_job_cannot_take_the_agents_port() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    let (_, port) = agent.address().rsplit_once(':').unwrap();
    let network = format!(
        "network {{\n      mode = \"bridge\"\n      port \"api\" {{\n        static = {port}\n      }}\n    }}\n    restart {{"
    );
    let text = job("thief", "batch", "exec", "true").replace("restart {", &network);
    agent.ok(&["job", "run", "-detach", &agent.job("thief.hcl", &text)]);
    let alloc = agent.alloc_with("thief", "failed");
    let status = agent.ok(&["alloc", "status", &alloc]);
    assert!(status.contains(port) && status.contains("is in use by"), "{status}");
}
