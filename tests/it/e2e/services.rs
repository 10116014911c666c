//! Service registration, health checks, and deregistration before tasks are signalled.

use stead_testkit::lab::{Agent, eventually};
use stead_testkit::require_root;

use crate::STEAD;

/// An HTTP file server that prints its service's catalog entries when it receives SIGTERM.
const SERVER: &str = r#"
import http.server, os, signal, sys, urllib.request

def leave(*_):
    with urllib.request.urlopen(sys.argv[1] + "/v1/service/web") as answer:
        print("listed at the end: " + answer.read().decode(), flush=True)
    os._exit(0)

signal.signal(signal.SIGTERM, leave)
address = ("127.0.0.1", int(os.environ["NOMAD_PORT_http"]))
http.server.HTTPServer(address, http.server.SimpleHTTPRequestHandler).serve_forever()
"#;

fn agent() -> Agent {
    let agent = Agent::with(STEAD, "client {\n  network_interface = \"lo\"\n}\n");
    std::fs::write(agent.dir().join("server.py"), SERVER).unwrap();
    agent
}

/// Writes the job `web`, with an HTTP check on `path` and `more` appended to its group.
fn job(agent: &Agent, path: &str, more: &str) -> String {
    let program = agent.dir().join("server.py");
    // Allow for a slow start on a busy host, but use short deadlines when the check is meant to
    // fail.
    let (healthy, progress) = if path == "/" { ("30s", "31s") } else { ("3s", "4s") };
    let text = format!(
        r#"
job "web" {{
  update {{
    min_healthy_time  = "0s"
    healthy_deadline  = "{healthy}"
    progress_deadline = "{progress}"
  }}
  group "app" {{
    reschedule {{
      attempts  = 0
      unlimited = false
    }}
    network {{
      port "http" {{}}
    }}
    service {{
      name     = "web"
      provider = "nomad"
      port     = "http"
      tags     = ["on ${{node.unique.name}}", "for ${{NOMAD_GROUP_NAME}}"]
      check {{
        type     = "http"
        path     = "{path}"
        interval = "10s"
        timeout  = "1s"
      }}
      check {{
        name     = "inside"
        type     = "script"
        task     = "server"
        command  = "/bin/sh"
        args     = ["-c", "echo I am $NOMAD_TASK_NAME"]
        interval = "10s"
        timeout  = "5s"
      }}
    }}
    task "server" {{
      driver       = "raw_exec"
      kill_signal  = "SIGTERM"
      kill_timeout = "3s"
      config {{
        command = "python3"
        args    = ["{}", "{}"]
      }}
    }}
    {more}
  }}
}}
"#,
        program.display(),
        agent.address()
    );
    agent.job("web.hcl", &text)
}

/// Returns the catalog entries that the server printed on SIGTERM.
fn catalog_at_shutdown(agent: &Agent, alloc: &str) -> String {
    let log = agent.ok(&["alloc", "logs", "-task", "server", "-stdout", alloc]);
    log.lines().find(|line| line.starts_with("listed at the end: ")).unwrap().to_owned()
}

#[test]
fn a_service_is_registered_when_healthy_and_deregistered_before_its_signal() {
    if !require_root() {
        return;
    }
    let agent = agent();
    // The deployment succeeds well before the second check interval.
    agent.ok(&["job", "run", &job(&agent, "/", "")]);
    let alloc = agent.alloc_with("web", "running");
    let listed = agent.api("/v1/service/web");
    assert_eq!(listed[0]["AllocID"], alloc.as_str());
    assert_eq!(listed[0]["Address"], "127.0.0.1");
    assert_eq!(listed[0]["Tags"][1], "for app");
    let instances = agent.api("/v1/services/instances?namespace=*");
    assert_eq!(
        (&instances[0]["ID"], &instances[0]["Status"]),
        (&listed[0]["ID"], &"success".into())
    );
    assert_eq!(agent.api("/v1/services/instances?name=other"), serde_json::json!([]));
    let checks = agent.ok(&["alloc", "checks", &alloc]);
    assert_eq!(checks.matches("=  success").count(), 2, "{checks}");
    assert!(checks.contains("I am server"), "{checks}");
    assert!(agent.ok(&["service", "list"]).contains("web"));
    agent.ok(&["job", "stop", "web"]);
    agent.alloc_with("web", "complete");
    assert_eq!(catalog_at_shutdown(&agent, &alloc), "listed at the end: []");
    assert!(agent.ok(&["service", "list"]).contains("No service registrations found"));
}

#[test]
fn an_unhealthy_service_fails_its_deployment() {
    if !require_root() {
        return;
    }
    let agent = agent();
    let out = agent.cli(&["job", "run", &job(&agent, "/nope", "")]);
    assert!(!out.status.success(), "{}", String::from_utf8_lossy(&out.stdout));
    let alloc = agent.allocs("web").remove(0);
    assert_eq!(alloc["DeploymentStatus"]["Healthy"], false);
    let status = agent.ok(&["alloc", "status", alloc["ID"].as_str().unwrap()]);
    assert!(
        status.contains("Services not healthy by deadline: service: \"web\" check"),
        "{status}"
    );
}

#[test]
fn a_service_is_deregistered_when_its_leader_task_exits() {
    if !require_root() {
        return;
    }
    let agent = agent();
    let boss = r#"
    task "boss" {
      driver       = "raw_exec"
      leader       = true
      kill_timeout = "3s"
      restart {
        attempts = 0
        mode     = "fail"
      }
      config {
        command = "/bin/sh"
        args    = ["-c", "until [ -e $NOMAD_ALLOC_DIR/data/end ]; do sleep 0.05; done"]
      }
    }
"#;
    agent.ok(&["job", "run", &job(&agent, "/", boss)]);
    let alloc = agent.alloc_with("web", "running");
    assert_eq!(agent.api("/v1/service/web").as_array().unwrap().len(), 1);
    // The task may exit before the exec command does.
    agent.cli(&[
        "alloc",
        "exec",
        "-task",
        "boss",
        &alloc,
        "/bin/sh",
        "-c",
        "touch $NOMAD_ALLOC_DIR/data/end",
    ]);
    eventually("the server has printed the catalog", || {
        let log = agent.cli(&["alloc", "logs", "-task", "server", "-stdout", &alloc]).stdout;
        String::from_utf8_lossy(&log).contains("listed at the end").then_some(())
    });
    assert_eq!(catalog_at_shutdown(&agent, &alloc), "listed at the end: []");
}

#[test]
fn a_service_without_a_provider_is_registered() {
    if !require_root() {
        return;
    }
    let agent = agent();
    let job = agent.job(
        "old.hcl",
        r#"
job "old" {
  update {
    min_healthy_time = "0s"
  }
  group "g" {
    network {
      port "http" {}
    }
    service {
      name = "old"
      port = "http"
    }
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sleep"
        args    = ["1h"]
      }
    }
  }
}
"#,
    );
    agent.ok(&["job", "run", &job]);
    assert_eq!(agent.api("/v1/service/old")[0]["JobID"], "old");
}

#[test]
fn agent_downtime_does_not_fail_a_deployment() {
    if !require_root() {
        return;
    }
    let mut agent = agent();
    let path = job(&agent, "/", "");
    let text = std::fs::read_to_string(&path).unwrap();
    let hurried = [("\"0s\"", "\"3s\""), ("\"30s\"", "\"12s\""), ("\"31s\"", "\"13s\"")];
    let text = hurried.iter().fold(text, |text, (from, to)| text.replace(from, to));
    agent.ok(&["job", "run", "-detach", &agent.job("web.hcl", &text)]);
    agent.alloc_with("web", "running");
    agent.kill();
    // This has to wait for time to pass, because no agent is running to observe.
    let killed = std::time::Instant::now();
    eventually("both deadlines have passed", || (killed.elapsed().as_secs() >= 13).then_some(()));
    agent.launch();
    let status = eventually("the deployment has finished", || {
        Some(agent.api("/v1/job/web/deployment")["Status"].clone()).filter(|is| is != "running")
    });
    assert_eq!(status, "successful");
}
