//! Templates in running tasks, including a real nginx whose upstreams are re-rendered during
//! rollouts.

use stead_testkit::lab::{Agent, eventually};
use stead_testkit::require_root;

use super::traffic::{during, get};
use crate::STEAD;

const SERVER: &str = r#"
import http.server, os, signal

signal.signal(signal.SIGTERM, lambda *_: os._exit(0))

class Version(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(os.environ["VERSION"].encode())
    def log_message(self, *_):
        pass

address = ("127.0.0.1", int(os.environ["NOMAD_PORT_http"]))
http.server.ThreadingHTTPServer(address, Version).serve_forever()
"#;

fn app(agent: &Agent, version: u32) -> String {
    let program = agent.dir().join("server.py");
    let text = format!(
        r#"
job "app" {{
  update {{
    canary           = 1
    auto_promote     = true
    min_healthy_time = "0s"
  }}
  group "app" {{
    shutdown_delay = "1s"
    network {{
      port "http" {{}}
    }}
    service {{
      name     = "app"
      provider = "nomad"
      port     = "http"
      check {{
        type     = "http"
        path     = "/"
        interval = "1s"
        timeout  = "1s"
      }}
    }}
    task "server" {{
      driver      = "raw_exec"
      kill_signal = "SIGTERM"
      env {{
        VERSION = "{version}"
      }}
      config {{
        command = "python3"
        args    = ["{}"]
      }}
    }}
  }}
}}
"#,
        program.display()
    );
    agent.job("app.hcl", &text)
}

const FRONT: &str = r#"
job "front" {
  group "nginx" {
    network {
      port "http" {}
    }
    service {
      name     = "front"
      provider = "nomad"
      port     = "http"
    }
    task "nginx" {
      driver      = "raw_exec"
      kill_signal = "SIGQUIT"
      template {
        destination   = "local/nginx.conf"
        change_mode   = "signal"
        change_signal = "SIGHUP"
        data          = <<-END
          daemon off;
          error_log stderr;
          pid {{ env "NOMAD_TASK_DIR" }}/nginx.pid;
          events {}
          http {
            access_log off;
            upstream app {
              {{ range nomadService "app" }}
              server {{ .Address }}:{{ .Port }};
              {{ else }}
              server 127.0.0.1:9;
              {{ end }}
            }
            server {
              listen 127.0.0.1:{{ env "NOMAD_PORT_http" }};
              location / { proxy_pass http://app; }
            }
          }
        END
      }
      config {
        command = "nginx"
        args    = ["-e", "stderr", "-c", "${NOMAD_TASK_DIR}/nginx.conf"]
      }
    }
  }
}
"#;

#[test]
fn rollout_behind_nginx_drops_no_requests() {
    if !require_root() {
        return;
    }
    let mut agent = Agent::with(STEAD, "client {\n  network_interface = \"lo\"\n}\n");
    std::fs::write(agent.dir().join("server.py"), SERVER).unwrap();
    agent.ok(&["job", "run", &app(&agent, 0)]);
    let front = agent.job("front.hcl", FRONT);
    agent.ok(&["job", "run", &front]);
    let listed = agent.api("/v1/service/front");
    let address = format!("127.0.0.1:{}", listed[0]["Port"]);
    eventually("nginx responds", || get(&address));

    let seen = during(&address, || {
        for version in 1..=4 {
            if version == 3 {
                agent.kill();
                agent.launch();
            }
            agent.ok(&["job", "run", &app(&agent, version)]);
            let is_new = |body: String| (body == version.to_string()).then_some(());
            eventually("the new version responds", || get(&address).and_then(is_new));
        }
    });
    let (requests, failed) = (seen.requests, &seen.failed);
    println!(
        "{} of {requests} requests failed while the service was replaced 4 times",
        failed.len()
    );
    assert!(failed.is_empty(), "of {requests}: {failed:#?}\n{}", agent.log());
}

/// Template `a` has a change script that blocks until the test creates the file `go`.
const SLOW: &str = r#"
job "slow" {
  group "g" {
    task "t" {
      driver = "raw_exec"
      config {
        command = "/bin/sleep"
        args    = ["1h"]
      }
      template {
        destination = "local/a"
        data        = "{{ with nomadVar \"nomad/jobs/slow\" }}{{ .k }}{{ end }}"
        change_mode = "script"
        change_script {
          command = "/bin/sh"
          args    = ["-c", "touch $NOMAD_TASK_DIR/begun; while [ ! -e $NOMAD_TASK_DIR/go ]; do sleep 0.05; done"]
          timeout = "1m"
        }
      }
      template {
        destination = "local/b"
        data        = "{{ with nomadVar \"nomad/jobs/slow/g\" }}{{ .k }}{{ end }}"
        change_mode = "noop"
      }
    }
  }
}
"#;

#[test]
fn a_slow_change_script_does_not_block_other_templates() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    let (a, b) = ("nomad/jobs/slow", "nomad/jobs/slow/g");
    for path in [a, b] {
        agent.ok(&["var", "put", path, "k=old"]);
    }
    agent.ok(&["job", "run", "-detach", &agent.job("slow.hcl", SLOW)]);
    let alloc = agent.alloc_with("slow", "running");
    let local = agent.dir().join(format!("data/alloc/{alloc}/t/local"));
    agent.ok(&["var", "put", "-force", a, "k=new"]);
    eventually("the script runs", || local.join("begun").exists().then_some(()));
    agent.ok(&["var", "put", "-force", b, "k=new"]);
    let is_new = || std::fs::read_to_string(local.join("b")).is_ok_and(|text| text == "new");
    eventually("the other template is re-rendered", || is_new().then_some(()));
    std::fs::write(local.join("go"), "").unwrap();
}

/// The task keeps running with its old file, but the deployment that changed the template fails.
#[test]
fn a_deployment_fails_whose_template_cannot_be_rendered() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    let job = |text: &str| {
        let text = format!(
            r#"
job "reader" {{
  update {{
    min_healthy_time  = "10ms"
    healthy_deadline  = "2s"
    progress_deadline = "6s"
  }}
  group "g" {{
    task "t" {{
      driver = "raw_exec"
      config {{
        command = "sleep"
        args    = ["1000"]
      }}
      template {{
        destination   = "local/x"
        change_mode   = "signal"
        change_signal = "SIGCONT"
        data          = "{text}"
      }}
    }}
  }}
}}
"#
        );
        agent.cli(&["job", "run", &agent.job("reader.hcl", &text)])
    };
    let first = job("one");
    assert!(first.status.success(), "{}", String::from_utf8_lossy(&first.stderr));
    let id = agent.alloc_with("reader", "running");
    let refused = job("{{ index (parseJSON `[]`) 3 }}");
    let stdout = String::from_utf8_lossy(&refused.stdout);
    assert_eq!(refused.status.code(), Some(1), "{stdout}");
    let status = agent.ok(&["alloc", "status", &id]);
    assert!(status.contains("Template not rendered by healthy_deadline of 2s"), "{status}");
    assert_eq!(agent.ok(&["alloc", "fs", &id, "t/local/x"]), "one");
    assert!(job("two").status.success());
    assert_eq!(agent.ok(&["alloc", "fs", &id, "t/local/x"]), "two");
}
