//! Updates of a service with a static port on one node.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use stead_testkit::lab::{Agent, busybox_archive, eventually};
use stead_testkit::require_root;

use super::traffic::{during, get};
use crate::STEAD;

/// Serves `<version> <host port variable>`, and is healthy once `local/ready` exists.
const JOB: &str = r#"
variable "version" {}
variable "image" {}
variable "port" {}
variable "ready" { default = "ready" }
variable "canary" { default = 0 }
variable "overlap" { default = "true" }

job "web" {
  meta {
    stead_update_overlap = var.overlap
  }
  update {
    canary           = var.canary
    min_healthy_time = "0s"
  }
  group "app" {
    network {
      mode = "bridge"
      port "http" {
        static = var.port
        to     = 80
      }
    }
    service {
      name        = "web"
      provider    = "nomad"
      port        = "http"
      canary_tags = ["canary"]
      check {
        type     = "http"
        path     = "/ready"
        interval = "1s"
        timeout  = "1s"
      }
    }
    task "server" {
      driver = "docker"
      config {
        image   = var.image
        command = "/bin/busybox"
        args = ["sh", "-c", <<-EOF
          cd /local; echo -n ${var.version} $NOMAD_HOST_PORT_http >index.html; : >${var.ready}
          exec /bin/busybox httpd -f -p $NOMAD_PORT_http
        EOF
        ]
        init = true
      }
      resources {
        cpu    = 20
        memory = 32
      }
    }
  }
}
"#;

/// An agent that runs [`JOB`].
struct Web {
    agent: Agent,
    port: u16,
}

impl Web {
    /// Deploys version 0. Returns `None` without root.
    fn start(variables: &[&str]) -> Option<Self> {
        if !require_root() {
            return None;
        }
        let web = Self { agent: Agent::start(STEAD), port: 8080 };
        web.agent.load_image(&busybox_archive(&json!({})));
        web.agent.job("web.hcl", JOB);
        web.submit(0, "web:1", variables);
        web.wait_until_settled(0);
        Some(web)
    }

    fn submit(&self, version: u32, image: &str, variables: &[&str]) {
        let image = format!("image={image}");
        let own = [format!("version={version}"), format!("port={}", self.port), image];
        let all = own.iter().map(String::as_str).chain(variables.iter().copied());
        let flags = all.flat_map(|variable| ["-var", variable]);
        let args = ["job", "run", "-detach"].into_iter().chain(flags).chain(["web.hcl"]);
        self.agent.ok(&args.collect::<Vec<_>>());
    }

    fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    fn body(&self, version: u32) -> String {
        format!("{version} {}", self.port)
    }

    fn wait_until_served(&self, version: u32) {
        eventually(&format!("version {version} is served"), || {
            get(&self.address()).filter(|body| *body == self.body(version))
        });
    }

    /// Waits until `version` is served by the only allocation that has not ended.
    fn wait_until_settled(&self, version: u32) {
        self.wait_until_served(version);
        eventually("the deployment is over and one allocation is left", || {
            let allocs = self.agent.allocs("web");
            let live = allocs.iter().filter(|alloc| alloc["ClientStatus"] == "running");
            let is_over = self.agent.api("/v1/job/web/deployment")["Status"] != "running";
            (live.count() == 1 && is_over).then_some(())
        });
    }

    /// Waits until the allocation of a job version has `status`, and returns its ID.
    fn alloc(&self, version: u32, status: &str) -> String {
        eventually(&format!("version {version} is {status}"), || {
            let matches =
                |one: &Value| one["JobVersion"] == version && one["ClientStatus"] == status;
            Some(self.agent.allocs("web").into_iter().find(matches)?["ID"].as_str()?.to_owned())
        })
    }

    fn instances(&self) -> Vec<Value> {
        self.agent.api("/v1/service/web").as_array().unwrap().clone()
    }

    fn restart_agent(&mut self) {
        self.agent.kill();
        self.agent.launch();
    }
}

#[test]
fn no_request_fails_during_twenty_updates() {
    let Some(web) = Web::start(&[]) else { return };
    let began = Instant::now();
    let report = during(&web.address(), || {
        for version in 1..=20 {
            web.submit(version, "web:1", &[]);
            eventually("the deployment is successful", || {
                let deployment = web.agent.api("/v1/job/web/deployment");
                (deployment["JobVersion"] == version && deployment["Status"] == "successful")
                    .then_some(())
            });
            assert_eq!(get(&web.address()), Some(web.body(version)));
            assert!(web.instances().iter().any(|instance| instance["Port"] == web.port));
        }
        web.wait_until_settled(20);
    });
    let (requests, failed, elapsed) = (report.requests, report.failed.len(), began.elapsed());
    eprintln!("20 updates in {elapsed:.1?}: {failed} of {requests} requests failed");
    assert_eq!(report.failed, [""; 0]);
    assert_eq!(report.first.len(), 21, "{:?}", report.first.keys());
}

#[test]
fn the_port_moves_after_health_and_open_connections_finish_across_agent_restarts() {
    let Some(mut web) = Web::start(&[]) else { return };
    let old = web.alloc(0, "running");
    let report = during(&web.address(), || {
        web.submit(1, "web:1", &["ready=waiting"]);
        let new = web.alloc(1, "running");
        web.restart_agent();
        // The old instance would pass the check, so a failure shows that the new one is probed.
        eventually("the new instance fails its check", || {
            web.agent.ok(&["alloc", "checks", &new]).contains("404").then_some(())
        });
        assert_eq!(web.instances().len(), 1);
        let mut open = TcpStream::connect(web.address()).unwrap();
        open.write_all(b"GET / HTTP/1.0\r\n").unwrap();

        let local = web.agent.dir().join("data/alloc").join(&new).join("server/local");
        std::fs::write(local.join("ready"), "").unwrap();
        web.wait_until_served(1);
        web.restart_agent();
        web.wait_until_served(1);
        assert_eq!(web.alloc(0, "running"), old);
        let mut response = String::new();
        open.write_all(b"\r\n").unwrap();
        open.read_to_string(&mut response).unwrap();
        assert!(response.ends_with(&web.body(0)), "{response}");
        drop(open);
        web.wait_until_settled(1);
        web.restart_agent();
        assert_eq!(web.instances()[0]["AllocID"], new.as_str());
    });
    assert_eq!(report.failed, [""; 0]);
    // The agent relays `::1` itself, from a socket that has moved with the port.
    if std::net::TcpListener::bind("[::1]:0").is_ok() {
        web.submit(2, "web:1", &[]);
        web.wait_until_settled(2);
        assert_eq!(get(&format!("[::1]:{}", web.port)), Some(web.body(2)));
    }
}

#[test]
fn no_request_fails_when_the_agent_is_killed_in_any_phase() {
    let Some(mut web) = Web::start(&[]) else { return };
    let report = during(&web.address(), || {
        let moments = [("standby", 0), ("standby", 40), ("switching", 0), ("draining", 0), ("", 0)];
        for (version, (phase, delay_ms)) in (1..).zip(moments) {
            web.submit(version, "web:1", &[]);
            eventually("the phase is reached or has passed", || {
                let new = web.agent.allocs("web").remove(0);
                let new = web.agent.api(&format!("/v1/allocation/{}", new["ID"].as_str()?));
                let now = new["Handover"]["Phase"].as_str().unwrap_or_default();
                (new["Job"]["Version"] == version && (now == phase || now.is_empty())).then_some(())
            });
            // The delay selects the moment of the kill. Nothing waits for it.
            std::thread::park_timeout(Duration::from_millis(delay_ms));
            web.restart_agent();
            web.wait_until_settled(version);
        }
    });
    assert_eq!(report.failed, [""; 0]);
}

#[test]
fn a_successor_that_never_becomes_healthy_leaves_the_old_one_serving() {
    let Some(web) = Web::start(&[]) else { return };
    let report = during(&web.address(), || {
        web.submit(1, "web:1", &["ready=never"]);
        web.alloc(1, "running");
        let deployment = web.agent.api("/v1/job/web/deployment");
        web.agent.ok(&["deployment", "fail", "-detach", deployment["ID"].as_str().unwrap()]);
        web.alloc(1, "complete");
        web.wait_until_settled(0);
    });
    assert_eq!(report.failed, [""; 0]);
    assert_eq!(report.first.into_keys().collect::<Vec<_>>(), [web.body(0)]);
}

#[test]
fn a_canary_is_reachable_on_its_own_port_and_takes_the_static_one_at_promotion() {
    let Some(mut web) = Web::start(&["canary=1"]) else { return };
    let report = during(&web.address(), || {
        web.submit(1, "web:1", &["canary=1"]);
        let canary = eventually("the canary is registered", || {
            web.instances().into_iter().find(|instance| instance["Tags"][0] == "canary")
        });
        let hidden = format!("127.0.0.1:{}", canary["Port"]);
        web.restart_agent();
        eventually("the canary responds", || get(&hidden).filter(|body| *body == web.body(1)));
        assert_eq!(get(&web.address()), Some(web.body(0)));
        eventually("the canary is promoted", || {
            web.agent.cli(&["job", "promote", "-detach", "web"]).status.success().then_some(())
        });
        web.wait_until_settled(1);
        assert_eq!(web.instances()[0]["Port"], web.port);
        assert_eq!(get(&hidden), None);
    });
    assert_eq!(report.failed, [""; 0]);
}

#[test]
fn without_overlap_the_image_is_pulled_before_the_old_instance_stops() {
    let Some(mut web) = Web::start(&["overlap=false"]) else { return };
    let old = web.alloc(0, "running");
    let report = during(&web.address(), || {
        // No registry listens on this port.
        web.submit(1, "127.0.0.1:1/web:2", &["overlap=false"]);
        let failed = web.alloc(1, "failed");
        let status = web.agent.ok(&["alloc", "status", &failed]);
        assert!(status.contains("the previous allocation keeps running"), "{status}");
    });
    assert_eq!(report.failed, [""; 0]);

    web.submit(2, "web:2", &["overlap=false"]);
    web.restart_agent();
    web.wait_until_settled(2);
    let time = |id: &str, field: &str| {
        let alloc = web.agent.api(&format!("/v1/allocation/{id}"));
        alloc["TaskStates"]["server"][field].as_str().unwrap().parse::<jiff::Timestamp>().unwrap()
    };
    assert!(time(&old, "FinishedAt") <= time(&web.alloc(2, "running"), "StartedAt"));
}
