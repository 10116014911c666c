//! Workload identity: tokens, the task API socket and secrets.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::Value;
use stead_testkit::lab::{Agent, eventually};
use stead_testkit::require_root;

use super::variables::find_secret;
use crate::STEAD;

/// Python script that calls the task API with and without its token, and writes the responses to a
/// file.
const PROBE_SCRIPT: &str = r#"
import http.client, json, os, socket

class Task(http.client.HTTPConnection):
    def connect(self):
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.connect(os.environ["NOMAD_UNIX_ADDR"].removeprefix("unix://"))

def ask(path, token, method="GET"):
    connection = Task("task")
    connection.request(method, path, headers={"X-Nomad-Token": token} if token else {})
    answer = connection.getresponse()
    return [answer.status, answer.read().decode()]

token = os.environ["NOMAD_TOKEN"]
told = {
    "token": token,
    "aws": open(os.environ["NOMAD_SECRETS_DIR"] + "/nomad_aws.jwt").read(),
    "password": os.environ["PASSWORD"],
    "nobody": ask("/v1/var/nomad/jobs/asker", None),
    "forged": ask("/v1/var/nomad/jobs/asker", token[:-4] + "AAAA"),
    "own": ask("/v1/var/nomad/jobs/asker", token),
    "other": ask("/v1/var/other", token),
    "list": ask("/v1/vars", token),
    "services": ask("/v1/services", token),
    "ui": ask("/ui/login", token),
    "jobs": ask("/v1/jobs", token),
    "purge": ask("/v1/job/asker?purge=true", token, "DELETE"),
}
with open(os.environ["NOMAD_TASK_DIR"] + "/told.tmp", "w") as file:
    json.dump(told, file)
os.rename(os.environ["NOMAD_TASK_DIR"] + "/told.tmp", os.environ["NOMAD_TASK_DIR"] + "/told")
"#;

fn job(agent: &Agent) -> String {
    let program = agent.dir().join("ask.py");
    std::fs::write(&program, PROBE_SCRIPT).unwrap();
    let text = format!(
        r#"
job "asker" {{
  type = "batch"
  group "app" {{
    task "main" {{
      driver = "raw_exec"
      identity {{
        env = true
      }}
      identity {{
        name = "aws"
        aud  = ["sts.amazonaws.com"]
        file = true
        ttl  = "1h"
      }}
      secret "db" {{
        provider = "nomad"
        path     = "nomad/jobs/asker"
      }}
      env {{
        PASSWORD = "${{secret.db.password}}"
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
    agent.job("asker.hcl", &text)
}

/// Decodes one segment of a JWT.
fn part(token: &str, number: usize) -> Value {
    let part = token.split('.').nth(number).unwrap();
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).unwrap()).unwrap()
}

#[test]
fn a_workload_token_grants_access_to_the_tasks_own_variables() {
    if !require_root() {
        return;
    }
    let agent = Agent::with(STEAD, "server {\n  oidc_issuer = \"https://box.example\"\n}\n");
    agent.ok(&["var", "put", "nomad/jobs/asker", "password=open sesame"]);
    agent.ok(&["var", "put", "other", "password=of others"]);
    let run = agent.ok(&["job", "run", &job(&agent)]);
    assert!(!run.contains("no effect"), "{run}");
    let alloc = agent.alloc_with("asker", "complete");
    let file = format!("data/alloc/{alloc}/main/local/told");
    let results = std::fs::read_to_string(agent.dir().join(file)).unwrap();
    let results: Value = serde_json::from_str(&results).unwrap();

    assert_eq!(results["password"], "open sesame");
    assert_eq!(results["nobody"], serde_json::json!([401, "Unauthorized"]));
    assert_eq!(results["forged"], serde_json::json!([403, "Forbidden"]));
    assert!(
        results["own"][0] == 200 && results["own"][1].as_str().unwrap().contains("open sesame")
    );
    for refused in ["other", "jobs", "purge"] {
        let detail = if refused == "purge" { ": the task API socket is read-only" } else { "" };
        let message = format!("Permission denied{detail}");
        assert_eq!(results[refused], serde_json::json!([403, message]), "{refused}");
    }
    let list: Value = serde_json::from_str(results["list"][1].as_str().unwrap()).unwrap();
    let paths: Vec<&Value> = list.as_array().unwrap().iter().map(|one| &one["Path"]).collect();
    assert_eq!(paths, ["nomad/jobs/asker"]);
    assert_eq!(results["services"][0], 200);
    assert_eq!(results["ui"][0], 404, "the task socket does not serve the web UI");

    let keys = agent.api("/.well-known/jwks.json");
    for (token, algorithm) in [("token", "EdDSA"), ("aws", "RS256")] {
        let token = results[token].as_str().unwrap();
        let (header, claims) = (part(token, 0), part(token, 1));
        assert_eq!(header["alg"], algorithm);
        let known = keys["keys"].as_array().unwrap();
        assert!(known.iter().any(|key| key["kid"] == header["kid"] && key["alg"] == algorithm));
        assert_eq!(claims["nomad_allocation_id"], alloc);
        assert_eq!(claims["iss"], "https://box.example");
    }
    let discovery = agent.api("/.well-known/openid-configuration");
    assert_eq!(discovery["jwks_uri"], "https://box.example/.well-known/jwks.json");
    // The secret appears in neither the job, the allocation nor the agent's log.
    for path in ["/v1/job/asker".to_owned(), format!("/v1/allocation/{alloc}")] {
        assert!(!agent.api(&path).to_string().contains("sesame"), "{path}");
    }
    assert!(!agent.log().contains("sesame"));
    eventually("the secrets directory is empty", || {
        let secrets = agent.dir().join(format!("data/alloc/{alloc}/main/secrets"));
        std::fs::read_dir(secrets).unwrap().next().is_none().then_some(())
    });
}

const SECRET: &str = "plain-text-of-a-secret-91c2";

const HOLDERS: &str = r#"
job "holders" {
  update {
    min_healthy_time = "0s"
  }
  group "app" {
    task "exec" {
      driver = "exec"
      identity {
        env = true
      }
      secret "db" {
        provider = "nomad"
        path     = "nomad/jobs/holders"
      }
      env {
        PASSWORD = "${secret.db.password}"
      }
      config {
        command = "/bin/sh"
        args    = ["-c", "[ -S /secrets/api.sock ] && echo $PASSWORD > /secrets/seen; sleep 1000"]
      }
    }
    task "raw" {
      driver = "raw_exec"
      template {
        data        = "PASSWORD={{ with nomadVar \"nomad/jobs/holders\" }}{{ .password }}{{ end }}"
        destination = "secrets/env"
        env         = true
      }
      config {
        command = "/bin/sh"
        args    = ["-c", "echo $PASSWORD > $NOMAD_SECRETS_DIR/seen; sleep 1000"]
      }
    }
  }
}
"#;

#[test]
fn task_secrets_are_never_written_to_disk() {
    if !require_root() {
        return;
    }
    let mut agent = Agent::start(STEAD);
    agent.ok(&["var", "put", "nomad/jobs/holders", &format!("password={SECRET}")]);
    let file = agent.job("holders.hcl", HOLDERS);
    agent.ok(&["job", "run", &file]);
    let alloc = agent.alloc_with("holders", "running");
    let dir = agent.dir().join("data/alloc").join(&alloc);
    for task in ["exec", "raw"] {
        let seen = dir.join(task).join("secrets/seen");
        eventually("the task has its secret", || {
            std::fs::read_to_string(&seen).ok().filter(|text| *text == format!("{SECRET}\n"))
        });
    }
    assert_secret_not_leaked(&agent);
    // A restarted agent can still build the task's environment for `exec`.
    agent.kill();
    agent.launch();
    for task in ["exec", "raw"] {
        let results =
            agent.ok(&["alloc", "exec", "-task", task, &alloc, "/bin/sh", "-c", "echo $PASSWORD"]);
        assert_eq!(results, format!("{SECRET}\n"));
    }
    assert_secret_not_leaked(&agent);
}

/// Asserts that the secret is only in the tasks' environments, which only root and the tasks can
/// read.
fn assert_secret_not_leaked(agent: &Agent) {
    let mut places = find_secret(agent, SECRET);
    places.retain(|place| !place.ends_with("/environ"));
    assert_eq!(places, Vec::<String>::new());
}
