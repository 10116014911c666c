//! The job that both backends must render alike, and access to the tasks of test jobs.

use serde_json::{Value, json};
use stead_testkit::lab::{Agent, eventually};

/// Reads KV v2 below `secret` and KV v1 below `old`, in templates and a `secret` block.
pub(super) const APP: &str = r#"
vault {
  role = "my_app"
}
secret "db" {
  provider = "vault"
  path     = "secret/data/app/db"
  config {
    engine = "kv_v2"
  }
}
env {
  PASSWORD = "${secret.db.password}"
}
template {
  destination = "local/out"
  change_mode = "noop"
  data        = <<EOT
{{ with secret "secret/data/app/db" }}{{ .Data.data | toJSON }} v{{ .Data.metadata.version }}{{ end }}
{{ with secret "secret/app/db" }}{{ .Data.data.port }} {{ index .Data.data.hosts 1 }}{{ end }}
{{ with secret "secret/metadata/app/db" }}{{ .Data.current_version }}{{ end }}
{{ with secret "old/app" }}{{ range $k, $v := .Data }}{{ $k }}={{ $v }} {{ end }}{{ .LeaseDuration }}{{ end }}
{{ secrets "secret/app" }} {{ secrets "secret/metadata/app/" }} {{ secrets "secret/app/none" }}
{{ env "PASSWORD" }}
EOT
}
"#;

/// Returns the secrets of [`APP`], by mount and path.
pub(super) fn secrets(password: &str) -> [(&'static str, &'static str, Value); 3] {
    let db = json!({ "password": password, "port": 5432, "hosts": ["a", "b"], "tls": true });
    [
        ("secret", "app/db", db),
        ("secret", "app/more/key.pem", json!({ "pem": "x" })),
        ("old", "app", json!({ "user": "ä b", "retries": 3 })),
    ]
}

/// Returns the file of [`APP`] for a version of its first secret. The task started with `first`.
pub(super) fn rendered(password: &str, version: u32) -> String {
    format!(
        "{{\"hosts\":[\"a\",\"b\"],\"password\":\"{password}\",\"port\":5432,\"tls\":true}} \
         v{version}\n5432 b\n{version}\nretries=3 user=ä b 2764800\n[db more/] [db more/] []\nfirst\n"
    )
}

/// Returns a job whose task `t` sleeps. `job` and `task` are added to these blocks.
pub(super) fn job(name: &str, job: &str, task: &str) -> String {
    format!(
        "job {name:?} {{\n{job}\ngroup \"g\" {{\ntask \"t\" {{\ndriver = \"raw_exec\"\n{task}\n\
         config {{\ncommand = \"/bin/sh\"\nargs = [\"-c\", \"trap 'echo hup >local/hup' HUP; \
         echo $VAULT_TOKEN >local/token; sleep 600 & wait; wait\"]\n}}\n\
         resources {{\ncpu = 10\nmemory = 16\n}}\n}}\n}}\n}}\n"
    )
}

/// Returns a `template` block that renders `text` to `local/<name>` without notifying the task.
pub(super) fn template(name: &str, text: &str) -> String {
    format!(
        "template {{\ndestination = \"local/{name}\"\nchange_mode = \"noop\"\ndata = {text:?}\n}}\n"
    )
}

/// Returns whether a command succeeded, and everything that it printed.
pub(super) fn outcome(output: std::process::Output) -> (bool, String) {
    (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

/// Runs a command as the operator, asserts success, and returns everything that it printed.
pub(super) fn run(agent: &Agent, args: &[&str]) -> String {
    let (is_ok, text) = outcome(agent.as_root(args));
    assert!(is_ok, "stead {args:?}: {text}");
    text
}

pub(super) fn api(agent: &Agent, path: &str) -> Value {
    agent.try_api_as_root(path).unwrap()
}

/// The task `t` of an allocation.
pub(super) struct Task {
    pub(super) alloc: String,
}

impl Task {
    /// Waits for the allocation of the job whose ID starts with `prefix`.
    pub(super) fn of(agent: &Agent, prefix: &str) -> Self {
        eventually(&format!("{prefix} has an allocation"), || {
            let allocs = api(agent, "/v1/allocations?namespace=*");
            let name = |it: &Value| {
                format!("{}/{}", it["Namespace"].as_str().unwrap(), it["JobID"].as_str().unwrap())
            };
            let found = allocs.as_array()?.iter().find(|it| name(it).starts_with(prefix))?;
            Some(Self { alloc: found["ID"].as_str()?.to_owned() })
        })
    }

    pub(super) fn state(&self, agent: &Agent) -> Value {
        api(agent, &format!("/v1/allocation/{}", self.alloc))["TaskStates"]["t"].take()
    }

    /// Returns a file of the task's directory, unless it is missing or empty.
    pub(super) fn file(&self, agent: &Agent, path: &str) -> Option<String> {
        let path = agent.dir().join(format!("data/alloc/{}/t/{path}", self.alloc));
        std::fs::read_to_string(path).ok().filter(|text| !text.is_empty())
    }

    pub(super) fn await_file(&self, agent: &Agent, path: &str, expected: &str) {
        eventually(&format!("{path} is {expected:?}"), || {
            self.file(agent, path).filter(|text| text == expected)
        });
    }

    pub(super) fn await_event(&self, agent: &Agent, text: &str) {
        eventually(&format!("an event contains {text:?}"), || {
            self.state(agent)["Events"].to_string().contains(text).then_some(())
        });
    }

    /// Waits until the task runs after the given number of restarts.
    pub(super) fn await_running(&self, agent: &Agent, restarts: u64) {
        eventually(&format!("the task runs after {restarts} restarts"), || {
            let state = self.state(agent);
            (state["State"] == "running" && state["Restarts"] == restarts).then_some(())
        });
    }
}
