//! Commands that change nothing or less than expected, and failed runs of batch jobs.

use stead_testkit::lab::{Agent, eventually};

use crate::STEAD;

/// Returns a job with one mock task that is neither restarted nor rescheduled.
fn job(name: &str, settings: &str, config: &str) -> String {
    format!(
        r#"
job "{name}" {{
  {settings}
  group "app" {{
    restart {{
      attempts = 0
    }}
    reschedule {{
      attempts  = 0
      unlimited = false
    }}
    task "main" {{
      driver = "mock_driver"
      config {{
        {config}
      }}
    }}
  }}
}}
"#
    )
}

const QUICK: &str = "update {\n min_healthy_time = \"0s\"\n }";
const NIGHTLY: &str = "type = \"batch\"\n periodic {\n crons = [\"0 3 1 1 *\"]\n }";
const FOREVER: &str = "run_for = \"1h\"";

/// Runs a command line and asserts that its stderr contains each of `expected`.
#[track_caller]
fn says(agent: &Agent, line: &str, expected: &[&str]) {
    let out = agent.cli(&line.split(' ').collect::<Vec<_>>());
    let stderr = String::from_utf8_lossy(&out.stderr);
    assert_eq!(stderr.is_empty(), expected.is_empty(), "{line}: {stderr}");
    for text in expected {
        assert!(stderr.contains(text), "{line}: expected {text:?} in {stderr}");
    }
}

#[test]
fn job_commands_that_change_nothing_name_the_one_that_would() {
    let agent = Agent::start(STEAD);
    agent.job("web.hcl", &job("web", QUICK, FOREVER));
    agent.ok(&["job", "run", "web.hcl"]);
    says(&agent, "job run web.hcl", &["is unchanged", "`stead job restart web`"]);
    says(&agent, "job eval web", &["changed nothing"]);
    says(&agent, "job scale web 1", &["already has the count 1"]);
    says(&agent, "job scale web 2", &[]);
    says(&agent, "job start web", &["is not stopped", "`stead job restart web`"]);
    says(&agent, "job promote web", &["no canaries", "hint: "]);
    says(&agent, "job revert web 1", &["current version", "`stead job history web`"]);
    says(&agent, "job stop web", &[]);
    says(&agent, "job stop web", &["already stopped", "`stead job stop -purge web`"]);
    says(&agent, "job scale web 3", &["the job is stopped", "`stead job start web`"]);
    let alloc = agent.alloc_with("web", "complete");
    says(&agent, &format!("alloc stop {alloc}"), &["already complete"]);
    eventually("all have stopped", || {
        agent.allocs("web").iter().all(|alloc| alloc["ClientStatus"] == "complete").then_some(())
    });
    says(&agent, "job restart web", &["`stead job start web`"]);
    says(&agent, "var purge absent", &["did not exist"]);
}

#[test]
fn hint_for_a_finished_batch_job_runs_it_again() {
    let agent = Agent::start(STEAD);
    agent.job("once.hcl", &job("once", "type = \"batch\"", "run_for = \"1ms\""));
    agent.ok(&["job", "run", "once.hcl"]);
    agent.alloc_with("once", "complete");
    says(
        &agent,
        "job run once.hcl",
        &["has already run", "`stead job stop once` and `stead job start"],
    );
    agent.ok(&["job", "stop", "once"]);
    agent.ok(&["job", "start", "once"]);
    assert_eq!(agent.allocs("once").len(), 2);
}

#[test]
fn draining_the_only_node_says_that_jobs_stay_down() {
    let agent = Agent::start(STEAD);
    agent.ok(&["job", "run", &agent.job("web.hcl", &job("web", QUICK, FOREVER))]);
    says(&agent, "node drain -disable -self", &["is not draining"]);
    says(&agent, "node drain -monitor -self", &["is not draining"]);
    says(&agent, "node eligibility -enable -self", &["already eligible"]);
    says(
        &agent,
        "node drain -enable -self",
        &["no other node", "drain -disable", "placement: web"],
    );
    says(&agent, "job status web", &["`stead node drain -disable NODE`"]);
    says(&agent, "node drain -disable -self", &[]);
    agent.alloc_with("web", "running");
    agent.job("far.hcl", &job("far", "datacenters = [\"attic\"]", FOREVER));
    says(&agent, "job run far.hcl", &["set `datacenters`"]);
    assert!(agent.ok(&["job", "status", "far"]).contains("node is in dc1, job allows attic"));
}

#[test]
fn failed_launch_is_visible_by_the_name_of_its_periodic_job() {
    let agent = Agent::start(STEAD);
    let script = "command = \"/bin/sh\"\n args = [\"-c\", \"echo no space; exit 3\"]";
    let text = job("backup", NIGHTLY, script).replace("mock_driver", "raw_exec");
    if !stead_testkit::require_root() {
        return;
    }
    agent.ok(&["job", "run", &agent.job("backup.hcl", &text)]);
    says(&agent, "job run backup.hcl", &["`stead job periodic force backup`"]);
    agent.ok(&["job", "periodic", "force", "backup"]);
    eventually("the launch has failed", || {
        agent.ok(&["job", "status", "backup"]).contains("dead (failed)").then_some(())
    });
    says(&agent, "job status backup", &["Most recent failure", "Exit Code: 3"]);
    assert_eq!(agent.ok(&["alloc", "logs", "-job", "backup"]), "no space\n");
    agent.ok(&["job", "stop", "-purge", "backup"]);
    assert_eq!(agent.ok(&["job", "status"]), "No running jobs\n");
}

#[test]
fn stopping_a_periodic_job_names_the_launches_that_continue() {
    let agent = Agent::start(STEAD);
    agent.ok(&["job", "run", &agent.job("sync.hcl", &job("sync", NIGHTLY, FOREVER))]);
    agent.ok(&["job", "periodic", "force", "sync"]);
    says(&agent, "job stop sync", &["were not stopped", "`stead job stop sync/periodic-"]);
    says(&agent, "job stop -purge sync", &["`stead job stop -purge sync/periodic-"]);
}
