//! A real database on a named volume.

use stead_testkit::lab::{Agent, eventually};
use stead_testkit::{prebuilt, require_root};

use super::volume;
use crate::STEAD;

const JOB: &str = r#"
job "db" {
  group "db" {
    update {
      min_healthy_time = "10ms"
    }
    task "postgres" {
      driver       = "docker"
      kill_timeout = "30s"
      config {
        image         = "postgres:test"
        network_mode  = "none"
        volume_driver = "local"
        volumes       = ["pgdata:/var/lib/postgresql/data"]
      }
      env {
        RELEASE = "VERSION"
      }
    }
  }
}
"#;

/// Waits until the database of `version` accepts connections, adds a row and returns all rows.
fn insert(agent: &Agent, version: &str, row: &str) -> String {
    let sql = format!(
        "create table if not exists t (v text primary key); \
         insert into t values ('{row}') on conflict do nothing; \
         select string_agg(v, ' ' order by v) from t"
    );
    let script = format!("[ $RELEASE = {version} ] && psql -qAt -c \"{sql}\"");
    eventually("the database responds", || {
        let alloc = agent.alloc_with("db", "running");
        let out = agent.cli(&["alloc", "exec", "-i=false", &alloc, "/bin/sh", "-c", &script]);
        out.status.success().then(|| String::from_utf8(out.stdout).unwrap().trim().to_owned())
    })
}

#[test]
fn postgresql_keeps_its_data_across_an_update_a_purge_and_a_reboot() {
    let Some(image) = prebuilt("postgres.tar").filter(|_| require_root()) else { return };
    let mut agent = Agent::start(STEAD);
    agent.ok(&["image", "load", image.to_str().unwrap()]);
    let deploy = |agent: &Agent, version| {
        agent.ok(&[
            "job",
            "run",
            "-detach",
            &agent.job("db.hcl", &JOB.replace("VERSION", version)),
        ]);
    };
    deploy(&agent, "1");
    assert_eq!(insert(&agent, "1", "a"), "a");
    let id = volume(&agent, "pgdata", "ready").id;

    deploy(&agent, "2");
    assert_eq!(insert(&agent, "2", "b"), "a b");
    let allocs = agent.allocs("db");
    let time = |at: usize, field: &str| {
        let events = allocs[at]["TaskStates"]["postgres"]["Events"].as_array().unwrap();
        events.iter().find(|event| event["Type"] == field).unwrap()["Time"].as_i64().unwrap()
    };
    assert!(time(1, "Terminated") < time(0, "Started"), "two servers ran on the same data");

    agent.ok(&["job", "stop", "-purge", "-detach", "db"]);
    agent.ok(&["system", "gc"]);
    deploy(&agent, "3");
    assert_eq!(insert(&agent, "3", "c"), "a b c");

    agent.terminate_for_host_shutdown();
    agent.launch();
    assert_eq!(insert(&agent, "3", "d"), "a b c d");
    assert_eq!(volume(&agent, "pgdata", "ready").id, id);
}
