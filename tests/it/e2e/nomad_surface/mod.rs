//! The less common routes and commands of Nomad, checked on one agent with ACLs, through stead's CLI
//! and Nomad's.

mod api;
mod cli;
mod nomad_cli;

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Output;

use serde_json::{Value, json};
use stead_testkit::lab::{Agent, eventually, with_agent};

use crate::STEAD;

/// The value of an environment variable and of a variable, which no dump may contain.
const SECRET: &str = "hunter2-correct-horse";

const JOB: &str = r#"
job "cache" {
  namespace = "team"
  update {
    min_healthy_time = "0s"
  }
  group "store" {
    scaling {
      min = 0
      max = 3
    }
    count = 1
    task "keeper" {
      driver      = "raw_exec"
      kill_signal = "SIGKILL"
      env {
        PASSWORD = "hunter2-correct-horse"
      }
      config {
        command = "/bin/sh"
        args    = ["-c", "echo kept >../alloc/data/file; echo hidden >secrets/file; echo started; exec sleep 9999"]
      }
      action "greet" {
        command = "/bin/sh"
        args    = ["-c", "echo hello from $NOMAD_TASK_NAME; echo aside >&2; exit 4"]
      }
    }
  }
}
"#;

/// An agent that runs [`JOB`].
struct Fixture<'a> {
    agent: &'a Agent,
    /// A management token.
    root: String,
    alloc: String,
}

fn text(output: &Output) -> String {
    format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    )
}

impl Fixture<'_> {
    /// Runs a command line as root, and returns its exit code and all its output.
    fn run(&self, line: &str) -> (i32, String) {
        let output = self.agent.as_root(&line.split(' ').collect::<Vec<_>>());
        (output.status.code().unwrap(), text(&output))
    }

    #[track_caller]
    fn ok(&self, line: &str) -> String {
        let (code, output) = self.run(line);
        assert_eq!(code, 0, "{line}: {output}");
        output
    }

    #[track_caller]
    fn fails(&self, line: &str, reason: &str) {
        let (code, output) = self.run(line);
        assert!(code != 0 && output.contains(reason), "{line}: {code}: {output}");
    }

    /// Sends a request below `/v1/`, and returns the status and the body.
    fn request(&self, token: &str, line: &str, body: &Value) -> (u16, String) {
        let (method, path) = line.split_once(' ').unwrap();
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let mut stream = TcpStream::connect(&self.agent.address()["http://".len()..]).unwrap();
        let head = format!("X-Nomad-Token: {token}\r\nContent-Length: {}", body.len());
        write!(stream, "{method} /v1/{path} HTTP/1.0\r\nHost: localhost\r\n{head}\r\n\r\n{body}")
            .unwrap();
        let mut response = Vec::new();
        stream.read_to_end(&mut response).unwrap();
        let response = String::from_utf8_lossy(&response);
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        (head[9..12].parse().unwrap(), body.to_owned())
    }

    /// Sends a request with the management token, and returns its JSON.
    #[track_caller]
    fn json(&self, line: &str, body: &Value) -> Value {
        let (status, text) = self.request(&self.root, line, body);
        assert_eq!(status, 200, "{line}: {text}");
        serde_json::from_str(&text).unwrap_or_default()
    }

    /// Returns the secret of a new token with these rules.
    fn token(&self, name: &str, rules: &str) -> String {
        self.json(&format!("PUT acl/policy/{name}"), &json!({ "Name": name, "Rules": rules }));
        let token = self.json("PUT acl/token", &json!({ "Type": "client", "Policies": [name] }));
        token["SecretID"].as_str().unwrap().to_owned()
    }
}

#[test]
fn less_common_routes_and_commands_work() {
    with_agent(STEAD, "acl {\n  enabled = true\n}\n", |isolated| {
        let agent = &isolated.agent;
        let root =
            std::fs::read_to_string(agent.dir().join("data/server/management.token")).unwrap();
        let mut fixture = Fixture { agent, root: root.trim().to_owned(), alloc: String::new() };
        fixture.ok("namespace apply team");
        fixture.ok(&format!("var put -namespace team cache/login password={SECRET}"));
        let submitted = fixture.ok(&format!("job run -detach -ui {}", agent.job("cache.hcl", JOB)));
        assert!(submitted.contains("/ui/jobs/cache@team"), "{submitted}");
        assert!(!submitted.contains("no effect in this version: action"), "{submitted}");
        fixture.alloc = eventually("the task has started", || {
            let allocs = fixture.json("GET job/cache/allocations?namespace=team", &Value::Null);
            let id = allocs[0]["ID"].as_str()?;
            let is_running = allocs[0]["TaskStates"]["keeper"]["State"] == "running";
            let has_started =
                is_running && fixture.run(&format!("alloc logs {id}")).1.contains("started");
            has_started.then(|| id.to_owned())
        });
        api::check(&fixture);
        cli::check(&fixture);
        nomad_cli::check(&fixture);
        api::stop_records_reschedule(&fixture);
    });
}
