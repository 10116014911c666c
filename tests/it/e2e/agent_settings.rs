//! Reload, log files, response headers, version retention and the drain on shutdown.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use stead_testkit::lab::{Agent, eventually};

use crate::STEAD;

const JOB: &str = r#"
job "web" {
  meta { revision = "REVISION" }
  update { max_parallel = 0 }
  group "g" {
    count = COUNT
    task "t" {
      driver = "mock_driver"
      config { run_for = "1h" }
    }
  }
}
"#;

fn run_job(agent: &Agent, revision: u32, count: u32) {
    let text = JOB.replace("REVISION", &revision.to_string()).replace("COUNT", &count.to_string());
    agent.ok(&["job", "run", "-detach", &agent.job("web.hcl", &text)]);
}

/// Returns a function that sets the end of the agent's configuration file.
fn editor(agent: &Agent) -> impl Fn(&str) + use<> {
    let path = agent.dir().join("agent.hcl");
    let base = fs::read_to_string(&path).unwrap();
    move |more| fs::write(&path, format!("{base}\n{more}")).unwrap()
}

fn reload(agent: &Agent) -> Value {
    let body = agent.ok(&["operator", "api", "-X", "PUT", "/v1/agent/reload"]);
    serde_json::from_str(&body).unwrap_or_default()
}

fn headers(url: &str) -> String {
    let out = Command::new("curl").args(["-sS", "-o/dev/null", "-D-", url]).output().unwrap();
    String::from_utf8(out.stdout).unwrap().to_lowercase()
}

#[test]
fn reload_applies_what_it_can_and_names_the_rest() {
    let agent = Agent::start(STEAD);
    let (edit, log) = (editor(&agent), agent.dir().join("logs/agent.log"));
    assert_eq!(reload(&agent), Value::Null);
    let logging = format!("log_level = \"debug\"\nlog_file = {:?}\n", log.to_str().unwrap());
    edit(&format!("{logging}client {{ meta {{ rack.row = 7 }} node_class = \"big\" }}"));
    let report = reload(&agent);
    assert_eq!(report["Reloaded"], json!(["client.meta.rack.row", "log_file", "log_level"]));
    assert_eq!(report["RestartRequired"], json!(["client.node_class"]));
    assert_eq!(agent.api("/v1/agent/self")["config"]["LogLevel"], "DEBUG");
    let node = format!("/v1/node/{}", agent.api("/v1/nodes")[0]["ID"].as_str().unwrap());
    eventually("the servers have the metadata", || {
        (agent.api(&node)["Meta"]["rack.row"] == "7").then_some(())
    });
    agent.cli(&["job", "status", "-region", "elsewhere"]);
    let exported = agent.ok(&["monitor", "export", "-on-disk"]);
    assert!(exported.contains("[WARN]  ") && exported.contains("client.node_class"), "{exported}");
    assert!(exported.contains("[DEBUG] "), "{exported}");

    edit("log_level = \"warn\"\nnope = 1");
    let failed = agent.cli(&["operator", "api", "-X", "PUT", "/v1/agent/reload"]);
    let error = String::from_utf8([failed.stdout, failed.stderr].concat()).unwrap();
    assert!(error.contains("agent.hcl:") && error.contains("`nope`"), "{error}");
    assert_eq!(agent.api("/v1/agent/self")["config"]["LogLevel"], "DEBUG");

    // As `logrotate` does.
    edit(&logging.replace("debug", "info"));
    fs::rename(&log, log.with_extension("1")).unwrap();
    kill(Pid::from_raw(agent.pid().cast_signed()), Signal::SIGHUP).unwrap();
    eventually("the log file is reopened", || {
        fs::read_to_string(&log).ok().filter(|text| text.contains("reloaded the configuration"))
    });

    // A monitor gets debug lines, which the agent's own log still lacks.
    let mut monitor = Command::new(STEAD)
        .args(["monitor", "-log-level", "debug", "-address", agent.address()])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(monitor.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert!(lines.any(|line| line.contains("log monitor attached")));
    agent.cli(&["job", "status", "-region", "nowhere"]);
    reload(&agent);
    let seen: Vec<String> = lines.take_while(|line| !line.contains("reloaded")).collect();
    monitor.kill().unwrap();
    monitor.wait().unwrap();
    assert!(
        seen.iter().any(|line| line.contains("[DEBUG] ") && line.contains("nowhere")),
        "{seen:?}"
    );
    assert!(!(agent.log() + &fs::read_to_string(&log).unwrap()).contains("nowhere"));
}

#[test]
fn headers_and_version_retention_follow_the_configuration() {
    let mut agent = Agent::with(
        STEAD,
        "http_api_response_headers {\nX-Frame-Options = \"SAMEORIGIN\"\nX-Lab = \"1\"\n\
         Access-Control-Allow-Origin = \"https://a.example\"\n}",
    );
    let api = headers(&format!("{}/v1/regions", agent.address()));
    assert!(api.contains("x-lab: 1") && api.contains("origin: https://a.example"), "{api}");
    let ui = headers(&format!("{}/ui/", agent.address()));
    assert!(ui.contains("x-lab: 1") && ui.contains("x-frame-options: deny"), "{ui}");
    assert!(!ui.contains("access-control") && !ui.contains("sameorigin"), "{ui}");

    let (edit, mut revision) = (editor(&agent), 0);
    for (setting, expected) in [("server { job_tracked_versions = 2 }", 2), ("", 6)] {
        edit(setting);
        agent.terminate();
        agent.launch();
        for _ in 0..expected + 2 {
            revision += 1;
            run_job(&agent, revision, 0);
        }
        let versions = agent.api("/v1/job/web/versions");
        assert_eq!(versions["Versions"].as_array().unwrap().len(), expected, "{setting}");
    }
}

#[test]
fn node_drains_on_shutdown_only_with_a_leave_setting() {
    let mut agent = Agent::with(STEAD, "client { drain_on_shutdown { deadline = \"30s\" } }");
    run_job(&agent, 1, 1);
    let first = agent.alloc_with("web", "running");
    agent.terminate();
    agent.launch();
    assert_eq!(agent.alloc_with("web", "running"), first);
    assert_eq!(agent.api("/v1/nodes")[0]["LastDrain"], Value::Null);

    editor(&agent)("leave_on_terminate = true");
    reload(&agent);
    agent.terminate();
    assert!(agent.log().contains("the node was drained"), "{}", agent.log());
    agent.launch();
    assert_eq!(agent.alloc_with("web", "complete"), first);
    assert_ne!(agent.alloc_with("web", "running"), first, "the node is eligible again");
}
