//! Tests of a client-only agent that joins a remote server and is reached through it.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Stdio;

use stead_testkit::lab::{Agent, Cluster, Lan, SLEEPER, client_of, eventually};

use crate::STEAD;

#[test]
fn client_only_agent_runs_jobs_and_is_reached_through_a_server() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let cluster = Cluster::new(&lan);
    let (server, client) = (&cluster.server, &cluster.client);
    let restart = "restart {\n      delay = \"100ms\"\n    }\n    task";
    server.run_job("sleeper.hcl", &SLEEPER.replacen("task", restart, 1));
    let alloc = server.alloc_with("sleeper", "running");
    assert!(
        client.dir().join("data/alloc").join(&alloc).exists(),
        "the allocation is on the client"
    );
    assert!(!server.dir().join("data/alloc").exists(), "the server has no allocations");

    eventually("stdout is readable through the server", || {
        (server.ok(&["alloc", "logs", "-stdout", &alloc]) == "out\n").then_some(())
    });
    eventually("stderr is readable through the server", || {
        (server.cli(&["alloc", "logs", "-stderr", &alloc]).stdout == b"err\n").then_some(())
    });
    let out = server.cli(&[
        "alloc",
        "exec",
        "-i=false",
        &alloc,
        "/bin/sh",
        "-c",
        "ip -4 -o addr; exit 7",
    ]);
    let shown = String::from_utf8_lossy(&out.stdout);
    assert!(shown.contains(&client.ip) && !shown.contains(&server.ip), "{shown}");
    assert_eq!(out.status.code(), Some(7));
    assert_eq!(piped(server, &alloc, &["cat"], b"to and fro\n"), b"to and fro\n");

    assert!(server.ok(&["alloc", "fs", &alloc]).contains("main/"));
    let pid = server.ok(&["alloc", "fs", &alloc, "alloc/pid"]);
    let process = format!("/proc/{}", pid.trim());
    assert!(std::path::Path::new(&process).exists(), "{process}");
    server.fails(&["alloc", "fs", &alloc, "alloc/none"], "alloc/none");
    let secret = client.dir().join("data/alloc").join(&alloc).join("main/secrets/word");
    std::fs::write(secret, "hush").unwrap();
    server.fails(&["alloc", "fs", &alloc, "main/secrets/word"], "secret file prohibited");
    let stats = server.api(&format!("/v1/client/allocation/{alloc}/stats"));
    assert!(stats["Tasks"]["main"].is_object(), "{stats}");

    let node = server.api("/v1/nodes")[0]["ID"].as_str().unwrap().to_owned();
    let stats = server.api(&format!("/v1/client/stats?node_id={node}"));
    assert!(stats["Memory"]["Total"].as_u64() > Some(0), "{stats}");
    let whose = server.cli(&["operator", "api", "/v1/client/stats"]);
    let output = [whose.stdout, whose.stderr].concat();
    assert!(String::from_utf8_lossy(&output).contains("select a node"), "a server has no node");

    assert_eq!(server.api("/v1/agent/health").get("client"), None);
    let health = client.cli(&["operator", "api", "/v1/agent/health?type=client"]);
    assert!(health.status.success() && String::from_utf8_lossy(&health.stdout).contains("client"));

    server.ok(&["alloc", "signal", "-s", "SIGINT", &alloc]);
    eventually("the task restarted after the signal", || {
        let again = server.cli(&["alloc", "fs", &alloc, "alloc/pid"]);
        let again = String::from_utf8_lossy(&again.stdout).into_owned();
        (!again.trim().is_empty() && again != pid).then_some(())
    });
}

/// Runs `command` in the task with `input` on stdin and returns its stdout.
pub(super) fn piped(server: &Agent, alloc: &str, command: &[&str], input: &[u8]) -> Vec<u8> {
    let args = [&["alloc", "exec", "-i", "-t=false", alloc], command].concat();
    server.on(|| {
        let mut session =
            server.command(&args).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        session.stdin.take().unwrap().write_all(input).unwrap();
        session.wait_with_output().unwrap().stdout
    })
}

#[test]
fn node_keeps_running_through_a_server_restart() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let mut cluster = Cluster::new(&lan);
    cluster.server.run_job("sleeper.hcl", SLEEPER);
    let alloc = cluster.server.alloc_with("sleeper", "running");
    let file = cluster.client.dir().join("data/alloc").join(&alloc).join("alloc/pid");
    let pid = eventually("the task wrote its pid", || {
        std::fs::read_to_string(&file).ok().filter(|text| text.ends_with('\n'))
    });
    cluster.server.kill();
    cluster
        .client
        .wait_for_log(&["failed to fetch assigned allocations", "server at 10.88.0.1:4647"]);
    cluster.server.spawn();
    cluster.server.wait_for_leader();
    let server = &cluster.server;
    server.wait_for_nodes("ready", 1);
    eventually("its files are served again", || {
        (server.cli(&["alloc", "fs", &alloc, "alloc/pid"]).stdout == pid.as_bytes()).then_some(())
    });
    let out = server.cli(&["alloc", "exec", "-i=false", &alloc, "/bin/sh", "-c", "echo again"]);
    assert_eq!(out.stdout, b"again\n");
    assert_eq!(
        server.await_alloc("sleeper", "running")["ID"],
        alloc.as_str(),
        "the allocation is unchanged"
    );
    assert!(
        std::path::Path::new(&format!("/proc/{}", pid.trim())).exists(),
        "its process is still running"
    );

    server.run_job("second.hcl", &SLEEPER.replace("\"sleeper\"", "\"second\""));
    let second = server.alloc_with("second", "running");
    eventually("the new allocation's log is readable", || {
        (server.ok(&["alloc", "logs", "-stdout", &second]) == "out\n").then_some(())
    });
    server.ok(&["job", "stop", "-detach", "sleeper"]);
    server.await_alloc("sleeper", "complete");
}

/// A host program with its own root and network namespace, and a published port.
const SITE: &str = r#"
job "site" {
  group "app" {
    network {
      mode = "bridge"
      port "http" {
        to = 8000
      }
    }
    task "main" {
      driver = "exec"
      config {
        command = "/usr/bin/python3"
        args    = ["-m", "http.server", "-d", "${NOMAD_TASK_DIR}", "8000"]
      }
      resources {
        cpu    = 50
        memory = 64
      }
    }
  }
}
"#;

#[test]
fn a_port_of_a_client_is_reached_from_the_servers_machine() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let cluster = Cluster::new(&lan);
    let (server, client) = (&cluster.server, &cluster.client);
    server.run_job("site.hcl", SITE);
    let alloc = server.alloc_with("site", "running");
    let shown = server.api(&format!("/v1/allocation/{alloc}"));
    let port = &shown["AllocatedResources"]["Shared"]["Ports"][0];
    assert_eq!(port["HostIP"], client.ip.as_str(), "{shown}");
    let port = u16::try_from(port["Value"].as_u64().unwrap()).unwrap();
    let response = eventually("the port is reachable from the server", || {
        server.on(|| {
            let mut stream = TcpStream::connect((client.ip.as_str(), port)).ok()?;
            stream.write_all(b"GET / HTTP/1.0\r\n\r\n").ok()?;
            let mut response = String::new();
            stream.read_to_string(&mut response).ok()?;
            Some(response).filter(|response| !response.is_empty())
        })
    });
    assert!(response.starts_with("HTTP/1.0 200"), "{response}");
    eventually("the task logs the request", || {
        let log = server.cli(&["alloc", "logs", "-stderr", &alloc]);
        String::from_utf8_lossy(&log.stdout).contains("\"GET / HTTP/1.0\" 200").then_some(())
    });
    let inside = server.cli(&["alloc", "exec", "-i=false", &alloc, "/bin/sh", "-c", "ls /proc"]);
    assert!(inside.status.success(), "{}", String::from_utf8_lossy(&inside.stderr));
}

#[test]
fn bind_sources_are_looked_up_on_the_client() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let server = lan.server();
    let volumes = "\nplugin \"docker\" {\n  config {\n    volumes { enabled = true }\n  }\n}";
    let mut client = lan.agent("client", &(client_of(&server.ip) + volumes));
    client.spawn();
    server.wait_for_nodes("ready", 1);
    let (file, dir) = (server.dir().join("job.hcl"), client.dir().display());
    let job = format!(
        "job \"j\" {{\ntask \"t\" {{\ndriver = \"docker\"\nconfig {{\nimage = \"unused\"\n\
         volumes = [\"{dir}/agent.hcl:/a\", \"{dir}/missing.hcl:/b\"]\n}}\n}}\n}}\n"
    );
    std::fs::write(&file, job).unwrap();
    let warnings = eventually("the missing source is reported", || {
        let printed = server.ok(&["job", "validate", &file.to_string_lossy()]);
        printed.contains("missing.hcl").then_some(printed)
    });
    assert!(!warnings.contains("agent.hcl"), "{warnings}");
}

#[test]
fn client_only_agent_drains_itself_on_shutdown() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let mut cluster = Cluster::new(&lan);
    cluster.server.run_job("sleeper.hcl", SLEEPER);
    let first = cluster.server.await_alloc("sleeper", "running")["ID"].clone();
    let path = cluster.client.dir().join("agent.hcl");
    let drain = "leave_on_terminate = true\nclient { drain_on_shutdown { force = true } }";
    std::fs::write(&path, std::fs::read_to_string(&path).unwrap() + drain).unwrap();
    cluster.client.ok(&["operator", "api", "-X", "PUT", "/v1/agent/reload"]);
    cluster.client.terminate();
    assert_eq!(cluster.server.await_alloc("sleeper", "complete")["ID"], first);
    assert_eq!(cluster.server.api("/v1/nodes")[0]["SchedulingEligibility"], "ineligible");
    cluster.client.spawn();
    assert_ne!(cluster.server.await_alloc("sleeper", "running")["ID"], first);
    // The lab stops the client without a drain.
    std::fs::write(&path, std::fs::read_to_string(&path).unwrap().replace(drain, "")).unwrap();
    cluster.client.ok(&["operator", "api", "-X", "PUT", "/v1/agent/reload"]);
}
