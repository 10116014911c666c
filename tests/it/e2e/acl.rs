//! ACL enforcement by a real agent.

use std::io::Read as _;
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Output;

use serde_json::{Value, json};
use stead_testkit::lab::{Agent, Namespace, eventually, job, task};
use stead_testkit::require_root;
use tokio_tungstenite::tungstenite::{self, Message};

use super::examples;
use crate::STEAD;

const ACL: &str = "acl {\n  enabled = true\n}\n";

fn combined_output(out: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&out.stdout), String::from_utf8_lossy(&out.stderr))
}

/// Asserts that the command succeeded, and returns its stdout.
#[track_caller]
fn success_output(out: &Output) -> String {
    assert!(out.status.success(), "{}", combined_output(out));
    String::from_utf8(out.stdout.clone()).unwrap()
}

/// Creates a policy and a token with that policy. Returns the token's secret.
fn token(agent: &Agent, name: &str, rules: &str) -> String {
    let file = agent.job(&format!("{name}.hcl"), rules);
    let applied = success_output(&agent.as_root(&["acl", "policy", "apply", name, &file]));
    assert_eq!(applied, format!("Successfully wrote \"{name}\" ACL policy!\n"));
    let args = ["acl", "token", "create", "-name", name, "-policy", name, "-json"];
    let created: Value = serde_json::from_str(&success_output(&agent.as_root(&args))).unwrap();
    created["SecretID"].as_str().unwrap().to_owned()
}

/// Writes a job with one shell task, and returns the file's path.
fn shell(agent: &Agent, name: &str, script: &str) -> String {
    let job = format!(
        r#"job "{name}" {{
  update {{
    min_healthy_time = "0s"
  }}
  group "app" {{
    task "main" {{
      driver = "raw_exec"
      config {{
        command = "/bin/sh"
        args    = ["-c", "{script}"]
      }}
    }}
  }}
}}
"#
    );
    agent.job(&format!("{name}.nomad.hcl"), &job)
}

#[test]
fn only_root_needs_no_token() {
    if !require_root() {
        return;
    }
    let mut agent = Agent::with(STEAD, ACL);
    let denied = agent.cli(&["job", "status"]);
    let text = combined_output(&denied);
    assert!(!denied.status.success() && text.contains("403 (Permission denied)"), "{text}");
    assert!(text.contains("hint: requires `list-jobs` in namespace `default`"), "{text}");
    assert!(success_output(&agent.as_root(&["acl", "token", "self"])).contains("= management"));

    let server = agent.dir().join("data/server");
    let file = server.join("management.token");
    assert_eq!(std::fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    let secret = std::fs::read_to_string(file).unwrap();
    success_output(&agent.cli(&["node", "status", "-token", secret.trim()]));

    // Tools written for Nomad bootstrap their own token, which works once.
    assert!(success_output(&agent.cli(&["acl", "bootstrap"])).contains("Bootstrap Token"));
    let again = combined_output(&agent.cli(&["acl", "bootstrap"]));
    let index = again.split("reset index: ").nth(1).and_then(|rest| rest.split(')').next());
    std::fs::write(server.join("acl-bootstrap-reset"), index.unwrap()).unwrap();
    success_output(&agent.cli(&["acl", "bootstrap"]));
    assert!(!server.join("acl-bootstrap-reset").exists());

    let reader = token(&agent, "reader", "namespace \"default\" { policy = \"read\" }");
    agent.kill();
    agent.launch();
    success_output(&agent.cli(&["job", "status", "-token", &reader]));
    agent.fails(&["node", "status", "-token", &reader], "Permission denied");
    assert!(!agent.log().contains(&reader) && !agent.log().contains(secret.trim()));
}

#[test]
fn root_in_a_container_is_not_host_root() {
    if !require_root() {
        return;
    }
    let agent = Agent::with(STEAD, ACL);
    let port = agent.address().rsplit(':').next().unwrap();
    let image = format!("image = {:?}", examples::busybox());
    let job = format!(
        r#"
job "intruder" {{
  type = "batch"
  group "g" {{
    restart {{
      attempts = 0
      mode     = "fail"
    }}
    task "t" {{
      driver = "container"
      env {{
        B = "/bin/busybox"
      }}
      config {{
        {image}
        command = "/bin/busybox"
        # Its own would not lead it to the agent at all.
        network_mode = "host"
        args    = ["sh", "-c", "cd /local; $B mkfifo f; $B nc 127.0.0.1 {port} < f & exec 3> f; printf 'PUT /v1/acl/bootstrap HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: 0\r\n\r\n' >&3; wait"]
      }}
    }}
  }}
}}"#
    );
    success_output(&agent.as_root(&["job", "run", "-detach", &agent.job("intruder.hcl", &job)]));
    let text = eventually("the task has received a response", || {
        let allocs = agent.try_api_as_root("/v1/job/intruder/allocations")?;
        let alloc = allocs.get(0).filter(|alloc| alloc["ClientStatus"] == "complete")?;
        Some(success_output(&agent.as_root(&["alloc", "logs", alloc["ID"].as_str()?])))
    });
    assert!(text.starts_with("HTTP/1.1 403 ") && !text.contains("SecretID"), "{text}");
    assert!(success_output(&agent.cli(&["acl", "bootstrap"])).contains("Bootstrap Token"));
}

/// Runs a job whose check sends a PUT request to a port of its host, and returns the status.
fn status_of_check(agent: &Agent, name: &str, port: &str, path: &str) -> u64 {
    let group = format!(
        "service {{\nname = {name:?}\naddress = \"127.0.0.1\"\nport = {port:?}\ncheck {{\n\
         type = \"http\"\nmethod = \"PUT\"\npath = {path:?}\ninterval = \"1s\"\ntimeout = \"20s\"\n}}\n}}\n{}",
        task("t", "raw_exec", "", "", "exec sleep 999")
    );
    let file = agent.job("check.hcl", &job(name, "service", &group));
    success_output(&agent.as_root(&["job", "run", "-detach", &file]));
    eventually("the check has a response", || {
        let allocs = agent.try_api_as_root(&format!("/v1/job/{name}/allocations"))?;
        let path = format!("/v1/allocation/{}/checks", allocs[0]["ID"].as_str()?);
        let checks = agent.try_api_as_root(&path)?;
        checks.as_object()?.values().next()?["StatusCode"].as_u64().filter(|code| *code != 0)
    })
}

#[test]
fn no_request_for_a_job_or_another_caller_counts_as_roots() {
    if !require_root() {
        return;
    }
    let agent = Agent::with(STEAD, ACL);
    let port = agent.address().rsplit(':').next().unwrap();
    assert_eq!(status_of_check(&agent, "check", port, "/v1/acl/bootstrap"), 401);
    let curl = format!("curl -s --noproxy '*' -X PUT {}/v1/acl/bootstrap", agent.address());
    let out = agent.dir().join("response");
    let child = task("t", "raw_exec", "", "", &format!("{curl} -o {}", out.display()));
    let file = agent.job("child.hcl", &job("child", "batch", &child));
    success_output(&agent.as_root(&["job", "run", "-detach", &file]));
    let response = || std::fs::read_to_string(&out).ok().filter(|text| !text.is_empty());
    assert!(eventually("the task has a response", response).starts_with("Permission denied"));
    let host = Namespace::current();
    assert!(
        host.sh(&format!("{curl} -H 'X-Forwarded-For: 192.0.2.1'"))
            .starts_with("Permission denied")
    );
    assert!(host.sh(&curl).contains("Bootstrap Token"));
}

#[test]
fn a_check_changes_nothing_while_acls_are_disabled() {
    if !require_root() {
        return;
    }
    let agent = Agent::with(STEAD, "consul {\nbuiltin_api {\nenabled = true\n}\n}");
    let port = agent.address().rsplit(':').next().unwrap();
    assert_eq!(status_of_check(&agent, "api", port, "/v1/system/gc"), 401);
    assert_eq!(status_of_check(&agent, "keys", "8500", "/v1/kv/a"), 403);
}

/// Runs `exec` as a browser does, sending the token in the first WebSocket message instead of a
/// header.
fn exec_in_browser(agent: &Agent, alloc: &str, token: &str) -> String {
    let address = agent.address().trim_start_matches("http://");
    let command = "%5B%22echo%22%2C%22in%20it%22%5D";
    let path = format!("v1/client/allocation/{alloc}/exec?task=main&command={command}");
    let url = format!("ws://{address}/{path}&ws_handshake=true");
    let stream = TcpStream::connect(address).unwrap();
    let (mut socket, _) = tungstenite::client(url, stream).unwrap();
    let handshake = json!({ "version": 1, "auth_token": token });
    socket.send(Message::text(handshake.to_string())).unwrap();
    let mut text = String::new();
    while let Ok(message) = socket.read() {
        text += message.to_text().unwrap_or_default();
    }
    text
}

#[test]
fn exec_requires_the_exec_capabilities() {
    if !require_root() {
        return;
    }
    let agent = Agent::with(STEAD, ACL);
    let job = shell(&agent, "web", "exec sleep 600");
    let writer = token(&agent, "writer", "namespace \"default\" { policy = \"write\" }");
    let rules =
        r#"namespace "default" { capabilities = ["read-job", "alloc-exec", "alloc-node-exec"] }"#;
    let operator = token(&agent, "operator", rules);
    agent.fails(&["job", "run", "-token", &operator, &job], "Permission denied");
    success_output(&agent.cli(&["job", "run", "-token", &writer, &job]));
    let path = "/v1/job/web/allocations";
    let allocs = success_output(&agent.as_root(&["operator", "api", path]));
    let allocs: Value = serde_json::from_str(&allocs).unwrap();
    let alloc = allocs[0]["ID"].as_str().unwrap();

    // A `raw_exec` task has no isolation, so `write` alone is not enough.
    for (token, works) in [(&operator, true), (&writer, false), (&String::new(), false)] {
        let text = exec_in_browser(&agent, alloc, token);
        let echoed = text.contains("aW4gaXQK");
        assert!(echoed == works && (works || text.contains("Permission denied")), "{text}");
    }
    let exec = ["alloc", "exec", "-token", &operator, alloc, "echo", "in it"];
    assert_eq!(success_output(&agent.cli(&exec)), "in it\n");
    success_output(&agent.cli(&["job", "stop", "-purge", "-token", &writer, "web"]));
}

/// Starts a streaming command and waits for its first output.
fn start_streaming(agent: &Agent, token: &str, args: &[&str]) -> std::process::Child {
    eventually(&format!("{args:?} produces output"), || {
        let mut listener = std::process::Command::new(STEAD)
            .args(args)
            .env("NOMAD_ADDR", agent.address())
            .env("NOMAD_TOKEN", token)
            .stdin(std::process::Stdio::null())
            .stdout(std::process::Stdio::piped())
            .stderr(std::process::Stdio::null())
            .spawn()
            .unwrap();
        let mut first = [0; 5];
        let first_read = listener.stdout.as_mut().unwrap().read_exact(&mut first);
        if first_read.is_err() {
            listener.wait().unwrap();
        }
        first_read.is_ok().then_some(listener)
    })
}

#[test]
fn streams_close_when_their_token_is_deleted() {
    if !require_root() {
        return;
    }
    let agent = Agent::with(STEAD, ACL);
    let job = shell(&agent, "talker", "while :; do echo more; sleep 0.1; done");
    success_output(&agent.as_root(&["job", "run", "-detach", &job]));
    let rules = "namespace \"default\" { capabilities = [\"list-jobs\", \"read-job\", \"read-logs\", \"alloc-exec\", \"alloc-node-exec\"] }";
    let reader = token(&agent, "reader", rules);
    let talks = "while :; do echo more; sleep 0.1; done";
    let logs = ["alloc", "logs", "-f", "-stdout", "-job", "talker"];
    let exec = ["alloc", "exec", "-t=false", "-i=false", "-job", "talker", "/bin/sh", "-c", talks];
    let mut listeners = [&logs[..], &exec].map(|args| start_streaming(&agent, &reader, args));
    for listener in &mut listeners {
        assert!(listener.try_wait().unwrap().is_none());
    }
    let tokens = success_output(&agent.as_root(&["acl", "token", "list", "-json"]));
    let tokens: Value = serde_json::from_str(&tokens).unwrap();
    let own = tokens.as_array().unwrap().iter().find(|token| token["Name"] == "reader").unwrap();
    success_output(&agent.as_root(&[
        "acl",
        "token",
        "delete",
        own["AccessorID"].as_str().unwrap(),
    ]));
    for mut listener in listeners {
        // This blocks forever unless the agent closes the stream.
        let mut rest = Vec::new();
        listener.stdout.take().unwrap().read_to_end(&mut rest).unwrap();
        assert!(!listener.wait().unwrap().success(), "the stream must end with an error");
    }
}
