//! Health, exposed paths, the transparent proxy, gateways and the CA, on two nodes without the
//! mesh, so that only Connect encrypts.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use stead_testkit::lab::{Nodes, eventually};
use stead_testkit::require_program;

use super::{await_healthy, curl};
use crate::STEAD;

/// Two instances that listen only on loopback. Each serves its index, and is healthy while the file
/// `health` exists.
const API: &str = r#"
job "api" {
  group "api" {
    count = 2
    constraint { distinct_hosts = true }
    network { mode = "bridge" }
    service {
      name = "${NOMAD_JOB_NAME}"
      port = "9001"
      connect {
        sidecar_service {}
      }
      check {
        type     = "http"
        path     = "/health"
        expose   = true
        interval = "1s"
        timeout  = "10s"
      }
    }
    task "main" {
      driver = "docker"
      config {
        image   = "web:1"
        init    = true
        command = "/bin/busybox"
        args    = ["sh", "-c", "cd /local; echo payload-$NOMAD_ALLOC_INDEX >who; echo ok >health; exec httpd -f -p 127.0.0.1:9001"]
      }
    }
  }
}"#;

/// A client in another namespace.
const CLIENT: &str = r#"
job "client" {
  namespace = "apps"
  ON
  group "client" {
    network { mode = "bridge" }
    service {
      name = "client"
      connect {
        sidecar_service {
          proxy {
            transparent_proxy {}
            upstreams {
              destination_name = "api"
              local_bind_port  = 8080
            }
            upstreams {
              destination_name = "absent"
              local_bind_port  = 8081
            }
          }
        }
        sidecar_task {
          resources { memory = 1000000 }
        }
      }
    }
    task "main" {
      driver = "docker"
      config {
        image   = "web:1"
        init    = true
        command = "/bin/busybox"
        args    = ["sleep", "1000"]
      }
    }
  }
}"#;

const GATEWAY: &str = r#"
job "edge" {
  ON
  group "edge" {
    service {
      name = "edge"
      connect {
        gateway {
          ingress {
            listener {
              port = 8081
              service { name = "api" }
            }
            listener {
              port     = 8082
              protocol = "http"
              service {
                name  = "api"
                hosts = ["api.example.com"]
                response_headers {
                  set { X-Through = "edge" }
                }
              }
              service { name = "absent" }
            }
            listener {
              port     = 8443
              protocol = "http"
              service {
                name = "api"
                tls { enabled = true }
              }
            }
          }
        }
      }
    }
  }
}"#;

/// Runs a script in the client's task.
fn in_client(lab: &Nodes, script: &str) -> String {
    let exec = ["alloc", "exec", "-namespace", "apps", "-task", "main", "-job", "client"];
    let output = lab.server().cli(&[&exec[..], &["/bin/busybox", "sh", "-c", script]].concat());
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

/// Returns the distinct results of eight requests to `address`.
fn responders(lab: &Nodes, address: &str) -> BTreeSet<String> {
    let get = format!("wget -qO- http://{address}/who || echo failed");
    let output = in_client(lab, &format!("for i in 1 2 3 4 5 6 7 8; do {get}; done"));
    output.lines().map(str::to_owned).collect()
}

fn await_responders(lab: &Nodes, address: &str, expected: &[&str]) {
    eventually(&format!("{address} responds with {expected:?}"), || {
        responders(lab, address).iter().eq(expected).then_some(())
    });
}

fn api_alloc(lab: &Nodes, index: usize) -> Value {
    let allocs = lab.server().api("/v1/job/api/allocations");
    let mut allocs = allocs.as_array().unwrap().iter();
    let found = allocs.find(|alloc| alloc["Name"] == format!("api.api[{index}]")).unwrap();
    lab.server().api(&format!("/v1/allocation/{}", found["ID"].as_str().unwrap()))
}

/// The exposed port serves only its path, and the sidecar's port nothing without a certificate.
fn check_ports(lab: &Nodes) {
    let alloc = api_alloc(lab, 0);
    let get = |label: &str, scheme: &str, path: &str| {
        let mut ports = alloc["AllocatedResources"]["Shared"]["Ports"].as_array().unwrap().iter();
        let port = ports.find(|it| it["Label"].as_str().unwrap().starts_with(label)).unwrap();
        let url =
            format!("{scheme}://{}:{}{path}", port["HostIP"].as_str().unwrap(), port["Value"]);
        curl(lab.server(), &["-k", &url])
    };
    assert_eq!(get("svc_", "http", "/health"), "ok");
    assert!(!get("svc_", "http", "/who").contains("payload"));
    assert_eq!(get("connect-proxy-", "http", "/who"), "");
    assert_eq!(get("connect-proxy-", "https", "/who"), "");
}

/// A node gets a certificate only for a service of its own allocation.
fn check_signing(lab: &Nodes) {
    let (own, other) = (api_alloc(lab, 0), api_alloc(lab, 1));
    let (_, csr) = stead_connect::identity::new_request().unwrap();
    let sign = |alloc: &Value, service: &str| {
        let body = json!({ "alloc_id": alloc["ID"], "service": service, "csr": csr }).to_string();
        let node = own["NodeID"].as_str().unwrap();
        let url = format!("http://127.0.0.1:4646/v1/node-call/connect/sign?caller={node}");
        curl(lab.server(), &["-X", "PUT", "--data-binary", &body, &url])
    };
    assert!(sign(&own, "api").contains("BEGIN CERTIFICATE"));
    assert!(sign(&own, "client").contains("does not run"));
    assert!(sign(&other, "api").contains("does not run"));
}

fn check_gateway(lab: &Nodes) {
    let (server, at) = (lab.server(), &lab.nodes[1].ip);
    server.run_job("edge.hcl", &GATEWAY.replace("ON", &lab.on(1)));
    let tcp = || curl(server, &[&format!("http://{at}:8081/who")]);
    eventually("the TCP listener responds", || tcp().starts_with("payload").then_some(()));
    let http = |host: &str| {
        curl(server, &["-i", "-H", &format!("Host: {host}"), &format!("http://{at}:8082/who")])
    };
    let response = http("api.example.com");
    assert!(response.contains("payload") && response.contains("x-through: edge"), "{response}");
    assert!(http("other.example.com").starts_with("HTTP/1.1 404"));
    assert!(http("absent.ingress.consul").starts_with("HTTP/1.1 502"));
    let root = server.dir().join("root.pem");
    std::fs::write(&root, server.ok(&["ingress", "ca"])).unwrap();
    let (name, root) = ("api.ingress.consul:8443", root.to_str().unwrap());
    let (resolve, url) = (format!("{name}:{at}"), format!("https://{name}/who"));
    eventually("the TLS listener responds", || {
        let response = curl(server, &["--cacert", root, "--resolve", &resolve, &url]);
        response.starts_with("payload").then_some(())
    });
    let routes = server.ok(&["ingress", "status"]);
    let is_ready = |line: &&str| line.starts_with("default/api@") && line.ends_with("ready");
    assert_eq!(routes.lines().filter(is_ready).count(), 3, "{routes}");

    // The gateway has its own identity.
    server.ok(&["connect", "intention", "create", "-deny", "edge", "api"]);
    eventually("the intention blocks the gateway", || tcp().is_empty().then_some(()));
    assert!(!responders(lab, "127.0.0.1:8080").contains("failed"));
    server.ok(&["connect", "intention", "delete", "edge", "api"]);

    // A replacement gets new sockets, even at the same address.
    let old = lab.started("edge");
    server.ok(&["alloc", "stop", "-detach", &old]);
    eventually("the gateway is replaced", || (lab.started("edge") != old).then_some(()));
    eventually("the new gateway responds", || tcp().starts_with("payload").then_some(()));
}

fn check_invalid_intentions(lab: &Nodes) {
    let stderr = |args: &[&str]| {
        let output = lab.server().cli(&[&["connect", "intention"], args].concat());
        (output.status.success(), String::from_utf8(output.stderr).unwrap())
    };
    for (args, is_success, expected) in [
        (["create", "*/web", "api"], false, "invalid service \"*/web\""),
        (["delete", "web", "api"], false, "no intention from default/web to default/api"),
        (["check", "*", "api"], false, "expected a name"),
        (["create", "client", "api"], true, "no job has the Connect service default/client"),
    ] {
        let found = stderr(&args);
        assert!(found.0 == is_success && found.1.contains(expected), "{args:?}: {found:?}");
    }
    let (_, notes) = stderr(&["check", "wbe", "api"]);
    assert!(notes.contains("no job has the Connect service default/wbe"), "{notes}");
}

#[test]
fn upstreams_and_gateways_reach_only_healthy_instances_over_mutual_tls() {
    if !require_program("tcpdump") || !require_program("curl") {
        return;
    }
    let Some(lab) = Nodes::start(STEAD, 2, "mesh {\nenabled = false\n}\n") else { return };
    let (server, both) = (lab.server(), ["payload-0", "payload-1"]);
    server.ok(&["namespace", "apply", "apps"]);
    server.run_job("api.hcl", API);
    server.run_job("client.hcl", &CLIENT.replace("ON", &lab.on(1)));
    await_healthy(server, "api", 2);
    let upstreams = &await_healthy(server, "client", 1)["Upstreams"];
    assert_eq!([&upstreams[0]["Status"], &upstreams[1]["Status"]], ["missing", "ready"]);
    assert_eq!(in_client(&lab, "echo $NOMAD_UPSTREAM_ADDR_api"), "127.0.0.1:8080");

    let capture = lab.capture();
    await_responders(&lab, "127.0.0.1:8080", &both);
    await_responders(&lab, "api.virtual.consul", &both);
    let between_sidecars = "tcp and not port 4647";
    eventually("the capture has connections", || capture.packets(between_sidecars).pop());
    assert!(!capture.contains("payload") && !capture.contains("GET /who"));
    drop(capture);
    check_ports(&lab);
    check_signing(&lab);
    check_gateway(&lab);
    check_invalid_intentions(&lab);

    lab.exec(0, api_alloc(&lab, 0)["ID"].as_str().unwrap(), "main", "rm /local/health");
    await_healthy(server, "api", 1);
    await_responders(&lab, "127.0.0.1:8080", &["payload-1"]);
    server.ok(&["connect", "intention", "create", "-deny", "apps/*", "api"]);
    await_responders(&lab, "api.virtual.consul", &["failed"]);
}
