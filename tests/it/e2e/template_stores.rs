//! Templates that read the built-in Consul catalog, keys and Vault secrets.

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;

use serde_json::{Value, json};
use stead_testkit::lab::{Agent, eventually, job, task};
use stead_testkit::require_root;

use crate::STEAD;

const CONFIG: &str = r#"
acl { enabled = true }
client {
  template {
    vault_retry { max_backoff = "100ms" }
  }
}
"#;

/// The file that each function renders, and its template.
const TEMPLATES: [(&str, &str); 5] = [
    ("nomadVar", "{{ (nomadVar `nomad/jobs/front`).n }}"),
    ("key", "{{ key `app/n` }}"),
    ("ls", "{{ range ls `list` }}{{ .Value }}{{ end }}"),
    ("secret", "{{ with secret `kv/data/front` }}{{ .Data.data.n }}{{ end }}"),
    ("service", "{{ (index (service `v1.db`) 0).ServiceMeta.n }}"),
];

/// Its file lags behind the catalog, and the instance that it lists must outlive it.
const UPSTREAMS: &str = r#"template {
destination = "local/upstreams"
change_mode = "noop"
data = "[{{ range service `back` }}{{ .Name }}{{ end }}]"
wait { min = "200ms" }
}"#;

/// Sends a request over the admin socket, without the start-up time of a command.
fn request(agent: &Agent, method: &str, path: &str, body: &str) -> Value {
    let mut stream = UnixStream::connect(agent.dir().join("data/api.sock")).unwrap();
    let head = format!("{method} /v1/{path} HTTP/1.0\r\nContent-Length: {}", body.len());
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    assert_eq!(head.split(' ').nth(1), Some("200"), "{method} {path}: {response}");
    serde_json::from_str(body).unwrap_or_default()
}

/// Writes `value` where the template of `function` reads it.
fn write(agent: &Agent, function: &str, value: &str) {
    let (path, body) = match function {
        "nomadVar" => ("var/nomad/jobs/front", json!({"Items": {"n": value}}).to_string()),
        "key" => ("consul/kv/app/n", value.to_owned()),
        "ls" => ("consul/kv/list/n", value.to_owned()),
        "secret" => ("vault/secret/kv/front", json!({"Data": {"n": value}}).to_string()),
        _ => {
            let service = json!({"Service": "db", "Tags": ["v1"], "Meta": {"n": value}});
            let node = json!({"Node": "nas", "Address": "192.0.2.9"});
            ("consul/external/register", json!({"Node": node, "Service": service}).to_string())
        }
    };
    request(agent, "PUT", path, &body);
}

fn run(agent: &Agent, args: &[&str]) -> String {
    let out = agent.as_root(args);
    let text = String::from_utf8_lossy(&[out.stdout, out.stderr].concat()).into_owned();
    assert!(out.status.success(), "{args:?}: {text}");
    text
}

fn submit(agent: &Agent, name: &str, group: &str) -> String {
    run(agent, &["job", "run", "-detach", &agent.job("job.hcl", &job(name, "service", group))])
}

/// The only allocation of the job `front`.
struct Front {
    id: String,
    local: PathBuf,
}

impl Front {
    fn find(agent: &Agent) -> Self {
        let id = eventually("front is placed", || {
            Some(request(agent, "GET", "job/front/allocations", "")[0]["ID"].as_str()?.to_owned())
        });
        Self { local: agent.dir().join(format!("data/alloc/{id}/t/local")), id }
    }

    fn file(&self, name: &str) -> String {
        std::fs::read_to_string(self.local.join(name)).unwrap_or_default()
    }

    fn await_file(&self, name: &str, text: &str) {
        eventually(&format!("{name} has {text:.80}"), || (self.file(name) == text).then_some(()));
    }

    fn state(&self, agent: &Agent) -> Value {
        request(agent, "GET", &format!("allocation/{}", self.id), "")["TaskStates"]["t"].clone()
    }

    fn denials(&self, agent: &Agent) -> Vec<String> {
        let state = self.state(agent);
        let events = state["Events"].as_array().into_iter().flatten();
        let messages = events.filter_map(|event| event["DisplayMessage"].as_str());
        messages.filter(|text| text.contains("permission denied")).map(str::to_owned).collect()
    }
}

/// Checks that each function renders every new value.
fn follow_writes(agent: &Agent, front: &Front) {
    for round in 1..=11 {
        for (function, _) in TEMPLATES {
            write(agent, function, &round.to_string());
            front.await_file(function, &round.to_string());
        }
    }
}

/// Checks that an instance gets its stop signal only after the template has dropped it.
fn stop_an_instance(agent: &Agent, front: &Front) {
    let (upstreams, seen) = (front.local.join("upstreams"), front.local.join("seen"));
    let script = format!(
        "trap 'cp {} {}; exit' TERM; echo up >{1}; while :; do sleep 0.02; done",
        upstreams.display(),
        seen.display()
    );
    let back = task("t", "raw_exec", "", "service { name = \"back\" }", &script);
    submit(agent, "back", &back.replace("SIGKILL", "SIGTERM"));
    front.await_file("seen", "up\n");
    front.await_file("upstreams", "[back]");
    run(agent, &["job", "stop", "-detach", "back"]);
    let at_signal = eventually("the instance is signalled", || {
        Some(front.file("seen")).filter(|text| text.starts_with('['))
    });
    assert_eq!(at_signal, "[]");
}

#[test]
fn files_follow_the_catalog_keys_and_granted_secrets() {
    if !require_root() {
        return;
    }
    let mut agent = Agent::with(STEAD, CONFIG);
    let blocks = TEMPLATES.map(|(name, data)| {
        format!("template {{\ndestination = \"local/{name}\"\nchange_mode = \"noop\"\ndata = {data:?}\n}}")
    });
    let body = format!("vault {{}}\n{}\n{UPSTREAMS}", blocks.join("\n"));
    let allow = ["vault", "allow", "-job", "front", "nomad-workloads", "kv/front"];
    run(&agent, &allow);
    write(&agent, "secret", "0");
    let printed = submit(&agent, "front", &task("t", "raw_exec", "", &body, "exec sleep 600"));
    assert!(printed.contains("reads the key \"app/n\", which does not exist"), "{printed}");
    let front = Front::find(&agent);
    for (function, _) in TEMPLATES {
        write(&agent, function, "0");
    }
    eventually("front runs", || (front.state(&agent)["State"] == "running").then_some(()));
    follow_writes(&agent, &front);
    stop_an_instance(&agent, &front);

    agent.kill();
    agent.launch();
    let large = "x".repeat(512 << 10);
    write(&agent, "key", &large);
    front.await_file("key", &large);

    run(&agent, &["vault", "allow", "-replace", "-job", "front", "nomad-workloads", "kv/other"]);
    write(&agent, "secret", "revoked");
    let denial = eventually("the denial is reported", || front.denials(&agent).pop());
    assert!(denial.contains("stead vault allow"), "{denial}");
    assert_eq!(front.file("secret"), "11");
    run(&agent, &allow);
    front.await_file("secret", "revoked");
    let state = front.state(&agent);
    assert_eq!((&state["State"], &state["Restarts"]), (&json!("running"), &json!(0)));
}
