//! Scales task groups with a real agent, from its own metrics and from a real Prometheus.

use std::io::Read as _;
use std::net::TcpStream;
use std::process::Command;

use serde_json::{Value, json};
use stead_testkit::lab::{Agent, eventually};
use stead_testkit::{require_program, require_root};

use crate::STEAD;
use crate::e2e::prometheus::Prometheus;

const ENABLED: &str = "enabled = true\ndefault_evaluation_interval = \"300ms\"";

/// A quarter of the reservation is enough for two sessions, but not for three.
const SESSIONS_JOB: &str = r#"
job "web" {
  group "app" {
    scaling {
      min = 1
      max = 6
      policy {
        cooldown = "500ms"
        check "memory" {
          query = "avg_memory-allocated"
          strategy "target-value" {
            target = 25
          }
        }
        check "cpu" {
          source = "nomad-apm"
          query  = "max_cpu"
          strategy "target-value" {
            target = 1000
          }
        }
      }
    }
    update {
      health_check     = "task_states"
      min_healthy_time = "0s"
    }
    network {
      port "main" {}
    }
    service {
      name     = "web"
      provider = "nomad"
      port     = "main"
    }
    task "server" {
      driver = "raw_exec"
      config {
        command = "/usr/bin/python3"
        args    = ["-IS", "SCRIPT"]
      }
      resources {
        cpu    = 20
        memory = 208
      }
    }
  }
}"#;

/// Submits a job without processes, and returns the command's output.
fn run_mock(agent: &Agent, id: &str, group: &str) -> String {
    let text = format!(
        "job \"{id}\" {{\ngroup \"app\" {{\n{group}\nupdate {{\nmax_parallel = 0\n}}\n\
         task \"t\" {{\ndriver = \"mock_driver\"\nconfig {{\nrun_for = \"1h\"\n}}\n\
         resources {{\ncpu = 10\nmemory = 16\n}}\n}}\n}}\n}}\n"
    );
    let out = agent.as_root(&["job", "run", "-detach", &agent.job("mock.hcl", &text)]);
    assert!(out.status.success(), "{out:?}");
    String::from_utf8([out.stdout, out.stderr].concat()).unwrap()
}

/// Returns a `scaling` block whose policy wants `value` allocations.
fn fixed(value: i64, more: &str) -> String {
    let check = format!("check \"fixed\" {{\nstrategy \"fixed-value\" {{\nvalue = {value}\n}}\n}}");
    format!("scaling {{\nmin = 1\nmax = 4\npolicy {{\n{more}\n{check}\n}}\n}}")
}

fn status(agent: &Agent) -> Value {
    serde_json::from_slice(&agent.as_root(&["scaling", "status", "-json"]).stdout)
        .unwrap_or_default()
}

/// Waits until the policy's status satisfies `holds`, and returns it.
fn policy_with(agent: &Agent, name: &str, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
    let mut shown = Value::Null;
    eventually(&format!("{name} {what}"), || {
        let all = status(agent);
        let policy = all["Policies"].as_array()?.iter().find(|it| it["Name"] == name)?;
        if shown != policy["Explanation"] {
            shown = policy["Explanation"].clone();
            println!("{name}: {} {shown}", policy["Status"]);
        }
        holds(policy).then(|| policy.clone())
    })
}

fn steady_at(agent: &Agent, name: &str, count: i64) -> Value {
    let holds = |it: &Value| it["Status"] == "steady" && it["Count"] == count;
    policy_with(agent, name, &format!("is steady at {count}"), holds)
}

fn explains(agent: &Agent, name: &str, status: &str, text: &str) -> Value {
    let holds = |it: &Value| it["Status"] == status && it["Explanation"].to_string().contains(text);
    policy_with(agent, name, &format!("is {status}: {text}"), holds)
}

/// Returns the counts that the scaling events of the group `app` have set, oldest first.
fn counts(agent: &Agent, job: &str) -> Vec<i64> {
    let scale = agent.try_api_as_root(&format!("/v1/job/{job}/scale")).unwrap();
    let events = scale["TaskGroups"]["app"]["Events"].as_array().into_iter().flatten();
    events.rev().map(|event| event["Count"].as_i64().unwrap()).collect()
}

/// Opens three sessions on the server that was the `index`th to start, from 0.
fn add_load(agent: &Agent, index: usize) -> Vec<TcpStream> {
    let session = || {
        let services = agent.api("/v1/service/web");
        let mut services = services.as_array()?.clone();
        services.sort_by_key(|it| it["CreateIndex"].as_u64());
        let server = services.get(index)?;
        let port = u16::try_from(server["Port"].as_u64()?).ok()?;
        let mut stream = TcpStream::connect((server["Address"].as_str()?, port)).ok()?;
        stream.read_exact(&mut [0]).ok().map(|()| stream)
    };
    (0..3).map(|_| eventually("a session is open", session)).collect()
}

#[test]
fn a_group_follows_its_load_without_oscillating() {
    if !require_root() || !require_program("python3") {
        return;
    }
    // The page cache counts towards the task that fills it.
    let import = ["-ISc", "import mmap, socket, threading, encodings.idna"];
    assert!(Command::new("/usr/bin/python3").args(import).status().unwrap().success());
    let agent = Agent::with(STEAD, &format!("autoscaler {{\n{ENABLED}\n}}"));
    let script = agent.job("sessions.py", include_str!("sessions.py"));
    agent.ok(&[
        "job",
        "run",
        "-detach",
        &agent.job("web.hcl", &SESSIONS_JOB.replace("SCRIPT", &script)),
    ]);
    // Waits for `count`, and then for evaluations that span two cooldowns.
    let holds_at = |count: i64| {
        let first = steady_at(&agent, "web/app", count)["EvaluatedAt"].as_i64().unwrap();
        let is_later = |it: &Value| it["EvaluatedAt"].as_i64() > Some(first + 1_000_000_000);
        assert_eq!(policy_with(&agent, "web/app", "is evaluated again", is_later)["Count"], count);
    };
    steady_at(&agent, "web/app", 1);

    let first = add_load(&agent, 0);
    holds_at(2);
    let second = add_load(&agent, 1);
    holds_at(3);
    let shown = agent.ok(&["scaling", "status", "web"]);
    for text in ["3 (min 1, max 6)", "memory (deciding)", "for a target of 25", "History"] {
        assert!(shown.contains(text), "{shown}");
    }
    drop(second);
    holds_at(2);
    drop(first);
    holds_at(1);

    assert_eq!(counts(&agent, "web"), [2, 3, 2, 1]);
    let policy = steady_at(&agent, "web/app", 1);
    assert_eq!(policy["History"].as_array().unwrap().len(), 4, "{policy}");
    assert!(policy["Checks"][1]["Value"].is_number(), "{policy}");
    eventually("one allocation runs", || {
        let allocs = agent.allocs("web");
        (allocs.iter().filter(|it| it["ClientStatus"] == "running").count() == 1).then_some(())
    });
}

/// Scales `consumer` with the allocations of `producer`, as Prometheus has scraped them.
const FOLLOWER: &str = r#"
scaling "follower" {
  enabled = true
  min     = 1
  max     = 2
  policy {
    cooldown = "500ms"
    check "busy" {
      source       = "prometheus"
      query        = "sum(nomad_nomad_job_summary_running{exported_job=\"producer\"})"
      query_window = "2s"
      group        = "load"
      strategy "threshold" {
        lower_bound           = 2
        delta                 = 1
        within_bounds_trigger = 2
      }
    }
    check "idle" {
      source       = "prometheus"
      query        = "sum(nomad_nomad_job_summary_running{exported_job=\"producer\"})"
      query_window = "instant"
      group        = "load"
      strategy "threshold" {
        upper_bound           = 2
        percentage            = -50
        within_bounds_trigger = 1
      }
    }
    target "nomad-target" {
      Job   = "consumer"
      Group = "app"
    }
  }
}"#;

#[test]
fn policy_files_scale_a_group_from_prometheus() {
    if !require_root() || !require_program("prometheus") {
        return;
    }
    let (dir, port) = (tempfile::tempdir().unwrap(), 9090);
    let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
    let agent = Agent::with(
        STEAD,
        &format!(
            "autoscaler {{\n{ENABLED}\npolicy_dir = \"{}\"\napm \"prometheus\" {{\n\
         driver = \"prometheus\"\nconfig = {{\naddress = \"http://127.0.0.1:{port}\"\n}}\n}}\n}}",
            dir.path().display()
        ),
    );
    run_mock(&agent, "producer", "count = 2");
    run_mock(&agent, "consumer", "count = 1");
    write("follower.hcl", FOLLOWER);
    explains(&agent, "follower", "failing", "failed to reach Prometheus");
    let _prometheus = Prometheus::scraping(&agent, port);

    for (name, query) in
        [("syntax", "sum("), ("absent", "no_such_metric"), ("many", "{job='stead'}")]
    {
        let strategy = json!({ "pass-through": {} });
        let check = json!({ "source": "prometheus", "query": query, "strategy": strategy });
        let target = json!({ "nomad": { "Job": "producer", "Group": "app", "dry-run": true } });
        let policy = json!({ "check": { "c": check }, "target": target });
        let file = json!({ "scaling": { name: { "enabled": true, "max": 9, "policy": policy } } });
        write(&format!("{name}.json"), &file.to_string());
    }
    write("twice.hcl", FOLLOWER);
    let rival = FOLLOWER.replace("\"follower\"", "\"rival\"");
    write("other.hcl", &rival.replace("producer", "absent"));
    write("typo.hcl", "scaling \"typo\" {\n  max = \n}\n");
    explains(&agent, "follower", "steady", "the maximum is 2");
    explains(&agent, "syntax", "failing", "Prometheus rejected the query");
    explains(&agent, "absent", "failing", "no series");
    explains(&agent, "many", "failing", "hint: aggregate");
    let shown = agent.ok(&["scaling", "status"]);
    for text in [
        "typo.hcl:2,",
        "rival: the policy \"follower\" has the same target",
        "name is already used",
    ] {
        assert!(shown.contains(text), "{shown}");
    }

    agent.ok(&["job", "scale", "-detach", "producer", "app", "1"]);
    steady_at(&agent, "follower", 1);
    assert_eq!(counts(&agent, "consumer"), [2, 1]);
    assert_eq!(counts(&agent, "producer"), [1]);
}

#[test]
fn the_autoscaler_acts_only_when_enabled_and_keeps_its_cooldown_after_a_crash() {
    if !require_root() {
        return;
    }
    let mut agent = Agent::with(STEAD, "acl {\nenabled = true\n}");
    let warning = run_mock(&agent, "web", &fixed(3, "cooldown = \"1h\""));
    assert!(warning.contains("scaling policy: not evaluated by stead"), "{warning}");
    explains(&agent, "web/app", "inactive", "the autoscaler is disabled");
    assert!(counts(&agent, "web").is_empty());

    let path = agent.dir().join("agent.hcl");
    let config = std::fs::read_to_string(&path).unwrap();
    std::fs::write(path, format!("{config}autoscaler {{\n{ENABLED}\n}}\n")).unwrap();
    agent.terminate();
    agent.launch();
    steady_at(&agent, "web/app", 3);
    agent.kill();
    agent.launch();
    run_mock(&agent, "web", &format!("count = 3\n{}", fixed(2, "cooldown = \"1h\"")));
    let waiting = explains(&agent, "web/app", "cooldown", "from 3 to 2 after the cooldown");
    let changed = waiting["History"][0]["Time"].as_i64().unwrap();
    assert_eq!(waiting["CooldownUntil"], changed + 3_600_000_000_000);
    assert_eq!(counts(&agent, "web"), [3]);

    let warning =
        run_mock(&agent, "dry", &fixed(9, "colldown = 1\ntarget \"nomad\" { dry-run = true }"));
    assert!(warning.contains("unknown key `colldown` is ignored"), "{warning}");
    explains(&agent, "dry/app", "inactive", "dry run: would scale from 1 to 4");
    assert!(counts(&agent, "dry").is_empty());
    let warning = run_mock(&agent, "bad", &fixed(2, "cooldown = 5"));
    assert!(warning.contains("not evaluated: invalid cooldown `5`"), "{warning}");
    explains(&agent, "bad/app", "invalid", "invalid cooldown `5`");

    let rules = agent.job("rules.hcl", "namespace \"other\" {\npolicy = \"read\"\n}\n");
    assert!(agent.as_root(&["acl", "policy", "apply", "other", &rules]).status.success());
    let token = agent.as_root(&["acl", "token", "create", "-policy", "other", "-json"]);
    let token: Value = serde_json::from_slice(&token.stdout).unwrap();
    let as_reader = ["scaling", "status", "-token", token["SecretID"].as_str().unwrap()];
    agent.fails(&as_reader, "Permission denied");
    let shown = agent.ok(&[&as_reader[..], &["-namespace", "*"]].concat());
    assert_eq!(shown.trim(), "No policies found");
}
