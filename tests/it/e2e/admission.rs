//! Job admission, and flags that preserve or inspect the registered job.

use stead_testkit::lab::{Agent, eventually};
use stead_testkit::require_root;

use super::examples;
use super::traffic::get;
use crate::STEAD;

fn job(namespace: &str, task: &str, driver: &str) -> String {
    format!(
        r#"
job "app" {{
  namespace = "{namespace}"
  update {{
    max_parallel = 0
  }}
  group "app" {{
    count = 1
    task "{task}" {{
      driver = "{driver}"
      config {{
        command = "/bin/sleep"
        args    = ["1000"]
      }}
      resources {{
        cpu    = 10
        memory = 16
      }}
    }}
  }}
}}
"#
    )
}

fn assert_rejected(agent: &Agent, args: &[&str], expected: &str) {
    let out = agent.cli(args);
    let message = String::from_utf8_lossy(&out.stderr).into_owned();
    assert!(!out.status.success() && message.contains(expected), "{message}");
}

#[test]
fn task_names_cannot_traverse_directories() {
    let agent = Agent::start(STEAD);
    for name in ["..", ".", "a/b"] {
        let file = agent.job("app.hcl", &job("default", name, "raw_exec"));
        assert_rejected(&agent, &["job", "run", &file], "validation failed: 1 error");
    }
}

#[test]
fn namespace_driver_limits_also_apply_to_reverts() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    agent.ok(&["namespace", "apply", "team"]);
    let run = |driver: &str| {
        let file = agent.job("app.hcl", &job("team", "main", driver));
        // The namespace in the job file takes precedence over the flag.
        agent.cli(&["job", "run", "-detach", "-namespace", "default", &file])
    };
    assert!(run("raw_exec").status.success() && run("exec").status.success());
    let limits = r#"{"Name": "team", "Capabilities": {"DisabledTaskDrivers": ["raw_exec"]}}"#;
    agent.ok(&["operator", "api", "-X", "PUT", "/v1/namespace/team", limits]);
    let message = "used task driver \"raw_exec\" is not allowed in namespace \"team\"";
    assert!(String::from_utf8_lossy(&run("raw_exec").stderr).contains(message));
    assert_rejected(&agent, &["job", "revert", "-namespace", "team", "app", "0"], message);
    assert!(agent.ok(&["job", "status", "-namespace", "team", "app"]).contains("app"));
}

#[test]
fn preserve_counts_keeps_a_scaled_count() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    let file = agent.job("app.hcl", &job("default", "main", "raw_exec"));
    agent.ok(&["job", "run", "-detach", &file]);
    agent.ok(&["job", "scale", "-detach", "app", "app", "2"]);
    let count = || agent.api("/v1/job/app")["TaskGroups"][0]["Count"].clone();
    agent.ok(&["job", "run", "-detach", "-preserve-counts", &file]);
    assert_eq!(count(), 2);
    agent.ok(&["job", "run", "-detach", &file]);
    assert_eq!(count(), 1);
    assert_rejected(&agent, &["job", "scale", "-check-index", "1", "app", "3"], "job modify index");
    let index = agent.api("/v1/job/app")["JobModifyIndex"].to_string();
    agent.ok(&["job", "scale", "-detach", "-check-index", &index, "app", "3"]);
    assert_eq!(count(), 3);
    let history = agent.ok(&["job", "history", "-diff-version", "0", "-version", "1", "app"]);
    assert!(history.contains("+/- Count: \"1\" => \"2\""), "{history}");
    let full = agent.ok(&["job", "history", "-full", "-version", "0", "app"]);
    assert!(full.contains("\"Driver\": \"raw_exec\""), "{full}");
}

#[test]
fn nomad_flags_used_by_scripts_work() {
    let agent = Agent::start(STEAD);
    let text = job("default", "main", "mock_driver")
        .replacen("job", "variable \"size\" {\n  type = number\n}\njob", 1)
        .replace("count = 1", "count = var.size")
        .replace("args    = [\"1000\"]", "")
        .replace("command = \"/bin/sleep\"", "run_for = \"1h\"");
    let file = agent.job("app.hcl", &text);
    agent.ok(&["job", "run", "-detach", "-var", "size=1", &file]);
    let source = agent.ok(&["job", "inspect", "-hcl", "-with-vars", "app"]);
    assert!(source.starts_with("\nvariable") && source.contains("\nsize = \"1\""), "{source}");
    let dry = ["operator", "api", "-dryrun", "-H", "X-A: it's", "-X", "PUT", "/v1/jobs"];
    let expected_curl = format!("curl -X PUT -H 'X-A: it'\\''s' '{}/v1/jobs'\n", agent.address());
    assert_eq!(agent.ok(&dry), expected_curl);
    agent.ok(&["operator", "api", "-H", "X-A: b", "/v1/jobs"]);
    let id = agent.api("/v1/nodes")[0]["ID"].as_str().unwrap().to_owned();
    let drain = ["node", "drain", "-enable", "-detach", "-m", "why", "-meta", "ticket=7", &id];
    agent.ok(&drain);
    let kept = &agent.api(&format!("/v1/node/{id}"))["LastDrain"]["Meta"];
    assert_eq!(*kept, serde_json::json!({ "message": "why", "ticket": "7" }));
    agent.ok(&["operator", "scheduler", "set-config", "-pause-eval-broker=true"]);
    let deleted = agent.ok(&["eval", "delete", "-yes", "-filter", "JobID == \"app\""]);
    assert!(deleted.starts_with("Successfully deleted "), "{deleted}");
    let config = agent.ok(&["operator", "autopilot", "get-config", "-t", "{{.MaxTrailingLogs}}"]);
    assert_eq!(config.trim(), "250");
}

#[test]
fn ports_are_published_without_a_group_network_mode() {
    if !require_root() {
        return;
    }
    let (agent, port) = (Agent::start(STEAD), 8080);
    let image = format!("image = {:?}", examples::busybox());
    let text = format!(
        r#"
job "plain" {{
  group "web" {{
    network {{
      port "http" {{
        static = {port}
        to     = 8080
      }}
    }}
    task "httpd" {{
      driver = "docker"
      template {{
        destination = "local/index.html"
        data        = "on {{{{ env \"attr.kernel.name\" }}}}"
      }}
      config {{
        {image}
        entrypoint  = [""]
        command     = "busybox"
        args        = ["httpd", "-f", "-p", "8080", "-h", "/local"]
        ports       = ["http"]
        extra_hosts = ["host.docker.internal:host-gateway"]
      }}
      resources {{
        cpu    = 20
        memory = 32
      }}
    }}
  }}
}}
"#
    );
    agent.ok(&["job", "run", "-detach", &agent.job("plain.hcl", &text)]);
    let address = format!("127.0.0.1:{port}");
    assert_eq!(eventually("the published port responds", || get(&address)), "on linux");
    let alloc = agent.alloc_with("plain", "running");
    let hosts = agent.ok(&["alloc", "exec", "-i=false", &alloc, "busybox", "cat", "/etc/hosts"]);
    assert!(hosts.contains(".1\thost.docker.internal"), "{hosts}");
}

#[test]
fn without_acls_a_job_can_read_any_variable() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    agent.ok(&["var", "put", "shared/db", "host=db.lan"]);
    let template = r#"
      template {
        destination = "local/db"
        data        = "{{ with nomadVar \"shared/db\" }}{{ .host }}{{ end }}"
      }
      resources {"#;
    let text = job("default", "main", "raw_exec").replacen("      resources {", template, 1);
    agent.ok(&["job", "run", "-detach", &agent.job("app.hcl", &text)]);
    let alloc = agent.alloc_with("app", "running");
    assert_eq!(agent.ok(&["alloc", "fs", &alloc, "main/local/db"]), "db.lan");
}
