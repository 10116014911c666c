//! `alloc exec` sessions and followed logs.

use std::io::{Read as _, Write as _};
use std::process::{Command, Stdio};

use stead_testkit::lab::{Agent, eventually};
use stead_testkit::require_root;

use crate::STEAD;

const SLEEPER: &str = r#"
job "sleeper" {
  group "app" {
    task "main" {
      driver = "raw_exec"
      config {
        command = "/bin/sleep"
        args    = ["100000"]
      }
    }
  }
}
"#;

/// Starts an agent with one idle allocation, and returns both.
fn sleeper() -> (Agent, String) {
    let agent = Agent::start(STEAD);
    agent.ok(&["job", "run", "-detach", &agent.job("sleeper.hcl", SLEEPER)]);
    let alloc = agent.alloc_with("sleeper", "running");
    (agent, alloc)
}

fn session(agent: &Agent, args: &[&str]) -> Command {
    let mut command = Command::new(STEAD);
    command.args(["alloc", "exec"]).args(args).env("STEAD_ADDR", agent.address());
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    command
}

#[test]
fn exec_command_is_killed_when_the_client_disconnects() {
    if !require_root() {
        return;
    }
    let (agent, alloc) = sleeper();
    let script = "echo $$; exec sleep 100000";
    let mut client =
        session(&agent, &["-i=false", &alloc, "/bin/sh", "-c", script]).spawn().unwrap();
    let mut pid = String::new();
    let mut output = client.stdout.take().unwrap();
    while !pid.ends_with('\n') {
        let mut byte = [0];
        output.read_exact(&mut byte).unwrap();
        pid.push(char::from(byte[0]));
    }
    let process = format!("/proc/{}", pid.trim());
    assert!(std::path::Path::new(&process).exists());
    client.kill().unwrap();
    client.wait().unwrap();
    eventually("the command has exited", || {
        (!std::path::Path::new(&process).exists()).then_some(())
    });
}

#[test]
fn exec_streams_input_and_output_concurrently() {
    if !require_root() {
        return;
    }
    let (agent, alloc) = sleeper();
    // Larger than all buffers along the path combined.
    let sent: Vec<u8> = (0..4_u32 << 20).flat_map(u32::to_le_bytes).collect();
    let mut client = session(&agent, &["-t=false", &alloc, "cat"]).spawn().unwrap();
    let mut input = client.stdin.take().unwrap();
    let out = std::thread::scope(|scope| {
        scope.spawn(|| {
            input.write_all(&sent).unwrap();
            drop(input);
        });
        client.wait_with_output().unwrap()
    });
    assert!(out.status.success() && out.stdout == sent, "received {} bytes", out.stdout.len());
}

#[test]
fn following_a_log_fails_when_the_agent_stops() {
    if !require_root() {
        return;
    }
    let (mut agent, alloc) = sleeper();
    let log = agent.dir().join(format!("data/alloc/{alloc}/alloc/logs/main.stdout.0"));
    std::fs::write(log, "x").unwrap();
    let mut follow = Command::new(STEAD);
    follow.args(["alloc", "logs", "-f", "-stdout", &alloc]).env("STEAD_ADDR", agent.address());
    let mut follower = follow.stdout(Stdio::piped()).spawn().unwrap();
    follower.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    agent.terminate();
    let status = follower.wait().unwrap();
    agent.launch();
    assert!(!status.success());
}
