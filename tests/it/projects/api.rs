//! A client of the project `shop`.

use std::process::Command;

use serde_json::{Value, json};
use stead_testkit::lab::{Agent, eventually};

pub(super) const FILE: &str = "# a comment
services:
  web:
    image: web:1
    command: [/bin/busybox, sleep, '9999']
    stop_signal: SIGKILL
    restart: always
    environment:
      PASSWORD: ${PASSWORD}
    volumes: [data:/data]
volumes:
  data:
";
pub(super) const VARIABLE: &str = "var/nomad/jobs/shop/web";

/// Sends requests to the admin socket, as root unless it has a token.
pub(super) struct Shop<'a> {
    pub(super) agent: &'a Agent,
    pub(super) token: String,
}

pub(super) fn text(file: &str) -> Value {
    json!({ "SetFiles": { "compose.yaml": file } })
}

pub(super) fn password(value: &str) -> Value {
    json!({ "SetValues": { "PASSWORD": value } })
}

impl<'a> Shop<'a> {
    pub(super) fn new(agent: &'a Agent) -> Self {
        Self { agent, token: String::new() }
    }

    /// Creates the project from [`FILE`], and waits until it runs.
    pub(super) fn create(agent: &'a Agent, value: &str) -> Self {
        let (shop, mut edit) = (Self::new(agent), text(FILE));
        edit["SetValues"] = json!({ "PASSWORD": value });
        shop.save(&edit);
        shop.await_output("echo -n up", "up");
        shop
    }

    pub(super) fn curl(&self, method: &str, path: &str, body: &Value) -> Command {
        let mut curl = Command::new("curl");
        curl.args(["-s", "--noproxy", "*", "-w", "%{http_code}", "-X", method, "--unix-socket"]);
        curl.arg(self.agent.socket()).args(["-H", &format!("X-Nomad-Token: {}", self.token)]);
        if !body.is_null() {
            let file = self.agent.dir().join("body.json");
            std::fs::write(&file, body.to_string()).unwrap();
            curl.args(["--data-binary", &format!("@{}", file.display())]);
        }
        curl.arg(format!("http://localhost/v1/{path}"));
        curl
    }

    pub(super) fn send(&self, method: &str, path: &str, body: &Value) -> (u16, String) {
        let mut text =
            String::from_utf8(self.curl(method, path, body).output().unwrap().stdout).unwrap();
        (text.split_off(text.len() - 3).parse().unwrap(), text)
    }

    #[track_caller]
    pub(super) fn ok(&self, method: &str, path: &str, body: &Value) -> Value {
        let (status, text) = self.send(method, path, body);
        assert!((200..300).contains(&status), "{method} {path}: {status} {text}");
        serde_json::from_str(&text).unwrap_or_default()
    }

    #[track_caller]
    pub(super) fn get(&self, path: &str) -> Value {
        self.ok("GET", path, &Value::Null)
    }

    #[track_caller]
    pub(super) fn save(&self, edit: &Value) -> Value {
        self.ok("PUT", "project/shop", edit)
    }

    #[track_caller]
    pub(super) fn refuses(&self, edit: &Value, expected: &str) {
        let (status, text) = self.send("PUT", "project/shop", edit);
        assert!((400..500).contains(&status) && text.contains(expected), "{status} {text}");
    }

    /// Returns the plan's lines, such as `delete value A`, and then its warnings.
    #[track_caller]
    pub(super) fn plan(&self, edit: &Value) -> String {
        let plan = self.ok("PUT", "project/shop/plan", edit);
        assert_eq!(plan["Errors"], json!([]));
        let line = |it: &Value| {
            ["Effect", "Subject", "Name"].map(|key| it[key].as_str().unwrap()).join(" ")
        };
        let lines: Vec<String> = plan["Lines"].as_array().unwrap().iter().map(line).collect();
        format!("{}\n{}", lines.join("\n"), plan["Warnings"])
    }

    pub(super) fn definition(&self) -> Value {
        self.get("project/shop?reveal=true")["Definition"].take()
    }

    /// Waits until a script in the service prints `expected`.
    #[track_caller]
    pub(super) fn await_output(&self, script: &str, expected: &str) {
        let command = ["alloc", "exec", "-job", "shop", "/bin/busybox", "sh", "-c", script];
        eventually(&format!("`{script}` prints {expected:?}"), || {
            (self.agent.as_root(&command).stdout == expected.as_bytes()).then_some(())
        });
    }

    /// Waits until the service and the record have this password, and agree with the job.
    #[track_caller]
    pub(super) fn await_password(&self, value: &str) {
        self.await_output("printf %s \"$PASSWORD\"", value);
        eventually("the record follows", || {
            (self.definition()["Values"]["PASSWORD"] == value).then_some(())
        });
        assert_eq!(self.get("project/shop")["Notices"], json!([]));
    }
}
