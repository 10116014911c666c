//! Limits on callers with a weak token or none: job fields, host paths, metrics and connections.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::{Value, json};
use stead_testkit::lab::{Agent, eventually};
use stead_testkit::require_root;

use crate::STEAD;

const ACL: &str = "acl { enabled = true }\n";

/// An agent with ACLs, its management token, and a token that can submit jobs.
struct Guarded {
    agent: Agent,
    root: String,
    deployer: String,
}

fn connect(agent: &Agent, head: &str, body: &str) -> TcpStream {
    let address = agent.address().trim_start_matches("http://");
    let mut stream = agent.on(|| TcpStream::connect(address)).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    let length = body.len();
    let request = format!("{head}\r\nHost: x\r\nContent-Length: {length}\r\n\r\n{body}");
    stream.write_all(request.as_bytes()).unwrap();
    stream
}

/// Sends a request with the header line `header`. Returns the status and the whole response.
fn call(agent: &Agent, request: &str, header: &str, body: &str) -> (u16, String) {
    let mut text = String::new();
    let head = format!("{request} HTTP/1.1\r\n{header}\r\nConnection: close");
    connect(agent, &head, body).read_to_string(&mut text).unwrap();
    (text[9..12].parse().unwrap(), text)
}

impl Guarded {
    fn start(config: &str) -> Self {
        let agent = Agent::with(STEAD, &format!("{ACL}{config}"));
        let root = std::fs::read_to_string(agent.dir().join("data/server/management.token"));
        let mut this =
            Self { agent, root: root.unwrap().trim().to_owned(), deployer: String::new() };
        let policy = json!({"Name": "p", "Rules": "namespace \"default\" { policy = \"write\" }"});
        this.call("PUT /v1/acl/policy/p", &this.root, &policy);
        let token = json!({"Type": "client", "Policies": ["p"]});
        let token = this.json("PUT /v1/acl/token", &token);
        token["SecretID"].as_str().unwrap().clone_into(&mut this.deployer);
        this
    }

    fn call(&self, request: &str, token: &str, body: &Value) -> (u16, String) {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        call(&self.agent, request, &format!("X-Nomad-Token: {token}"), &body)
    }

    /// Sends a request with the management token, and returns its JSON response.
    fn json(&self, request: &str, body: &Value) -> Value {
        let (status, text) = self.call(request, &self.root, body);
        assert_eq!(status, 200, "{text}");
        serde_json::from_str(text.split_once("\r\n\r\n").unwrap().1).unwrap()
    }

    fn job(&self, id: &str) -> Value {
        self.json(&format!("GET /v1/job/{}", id.replace('/', "%2F")), &Value::Null)
    }

    fn submit(&self, token: &str, job: &Value) -> (u16, String) {
        self.call("PUT /v1/jobs", token, &json!({ "Job": job }))
    }

    /// Waits until an event of the task of `job` contains `text`.
    fn await_event(&self, job: &str, text: &str) {
        eventually(text, || {
            let allocs = self.json(&format!("GET /v1/job/{job}/allocations"), &Value::Null);
            allocs[0]["TaskStates"].to_string().contains(text).then_some(())
        });
    }
}

fn batch(id: &str, driver: &str, config: &Value) -> Value {
    let task = json!({"Name": "t", "Driver": driver, "Config": config});
    let group = json!({"Name": "g", "Tasks": [task], "RestartPolicy": {"Attempts": 0},
        "ReschedulePolicy": {"Attempts": 0}});
    json!({"ID": id, "Type": "batch", "TaskGroups": [group]})
}

fn trivial(id: &str) -> Value {
    batch(id, "raw_exec", &json!({"command": "/bin/true"}))
}

fn container(id: &str, image: &str) -> Value {
    let mut job = batch(id, "docker", &json!({ "image": image }));
    job["Meta"] = json!({"image": "oci:/nowhere"});
    job
}

#[test]
fn only_the_servers_create_child_jobs() {
    if !require_root() {
        return;
    }
    let cluster = Guarded::start("");
    let mut parent = trivial("db");
    parent["ParameterizedJob"] = json!({});
    assert_eq!(cluster.submit(&cluster.root, &parent).0, 200);
    for id in ["other", "db/dispatch-1-forged"] {
        let mut forged = trivial(id);
        (forged["ParentID"], forged["Dispatched"]) = (json!("db"), json!(true));
        forged["DispatchIdempotencyToken"] = json!("nightly");
        let (status, text) = cluster.submit(&cluster.deployer, &forged);
        assert!(status == 200 && text.contains("are ignored"), "{text}");
        let stored = cluster.job(id);
        let fields = ["ParentID", "Dispatched", "DispatchIdempotencyToken"].map(|it| &stored[it]);
        assert_eq!(json!(fields), json!(["", false, ""]));
    }
    // This ID is the variable path of the group `g`.
    let (status, text) = cluster.submit(&cluster.deployer, &trivial("db/g"));
    assert!(status != 200 && text.contains("could read the variable"), "{text}");

    // A real child can be inspected and submitted again.
    let dispatch = "PUT /v1/job/db/dispatch?idempotency_token=nightly";
    let id = cluster.json(dispatch, &json!({"Payload": "aGk="}))["DispatchedJobID"].clone();
    let mut child = cluster.job(id.as_str().unwrap());
    child["Priority"] = json!(51);
    let (status, text) = cluster.submit(&cluster.deployer, &child);
    assert!(status == 200 && !text.contains("are ignored"), "{text}");
    let stored = cluster.job(id.as_str().unwrap());
    let fields = ["ParentID", "Dispatched", "Payload", "Priority"].map(|it| &stored[it]);
    assert_eq!(json!(fields), json!(["db", true, "aGk=", 51]));
    child["Payload"] = json!("bm8=");
    assert_ne!(cluster.submit(&cluster.deployer, &child).0, 200);
}

#[test]
fn an_image_at_a_host_path_needs_the_operator() {
    if !require_root() {
        return;
    }
    let cluster = Guarded::start("");
    let (status, text) = cluster.submit(&cluster.deployer, &container("a", "oci:/nowhere"));
    assert!(status != 200 && text.contains("needs a management token"), "{text}");
    for (id, image) in [("b", "${NOMAD_META_image}"), ("c", "docker://oci:/nowhere")] {
        assert_eq!(cluster.submit(&cluster.deployer, &container(id, image)).0, 200);
        cluster.await_event(id, "volumes { enabled = true }");
    }
    assert_eq!(cluster.submit(&cluster.root, &container("d", "oci:/nowhere")).0, 200);
    cluster.await_event("d", "failed to open `/nowhere`");

    let policy = json!({"Name": "p", "Rules": "node { policy = \"write\" }"});
    assert_eq!(cluster.call("PUT /v1/acl/policy/p", &cluster.root, &policy).0, 200);
    let (route, body) =
        ("PUT /v1/client/images/pull", json!({"Reference": "https://oci:/nowhere"}));
    let statuses = [&cluster.deployer, &cluster.root].map(|it| cluster.call(route, it, &body).0);
    assert_eq!(statuses, [403, 404]);
}

#[test]
fn enabled_volumes_or_old_defaults_allow_images_at_host_paths() {
    if !require_root() {
        return;
    }
    let volumes = "plugin \"docker\" {\n config {\n volumes { enabled = true }\n }\n}\n";
    for (config, is_warned) in [(volumes, false), ("safe_defaults = false\n", true)] {
        let cluster = Guarded::start(config);
        let (status, text) = cluster.submit(&cluster.deployer, &container("a", "oci:/nowhere"));
        assert_eq!((status, text.contains("safe_defaults")), (200, is_warned), "{text}");
        cluster.submit(&cluster.deployer, &container("b", "${NOMAD_META_image}"));
        for id in ["a", "b"] {
            cluster.await_event(id, "failed to open `/nowhere`");
        }
    }
}

#[test]
fn metrics_need_a_token_from_other_hosts_unless_they_are_public() {
    if !require_root() {
        return;
    }
    let proxied = "X-Forwarded-For: 203.0.113.9";
    let status = |agent: &Agent, header: &str| call(agent, "GET /v1/metrics", header, "").0;
    let Guarded { agent, deployer, .. } = Guarded::start("");
    assert_eq!((status(&agent, "Accept: */*"), status(&agent, proxied)), (200, 403));
    let with_token = |token| status(&agent, &format!("{proxied}\r\nAuthorization: Bearer {token}"));
    assert_eq!((with_token(deployer.as_str()), with_token("wrong")), (200, 403));
    for config in ["telemetry { public_metrics = true }\n", "safe_defaults = false\n"] {
        assert_eq!(
            status(&Agent::with(STEAD, &format!("{ACL}{config}")), proxied),
            200,
            "{config}"
        );
    }
}

#[test]
fn callers_without_a_token_cannot_lock_out_others() {
    if !require_root() {
        return;
    }
    let (_, hard) =
        nix::sys::resource::getrlimit(nix::sys::resource::Resource::RLIMIT_NOFILE).unwrap();
    nix::sys::resource::setrlimit(nix::sys::resource::Resource::RLIMIT_NOFILE, hard, hard).unwrap();
    let cluster = Guarded::start("");
    let (agent, query) = (&cluster.agent, "GET /v1/vars?index=999999&wait=1m");
    let index = cluster.json("PUT /v1/var/a", &json!({"Items": {"k": "1"}}))["ModifyIndex"].clone();
    let head = format!("GET /v1/var/a?index={index} HTTP/1.1\r\nX-Nomad-Token: {}", cluster.root);
    let mut watcher = connect(agent, &format!("{head}\r\nConnection: close"), "");
    let _waiting: Vec<TcpStream> =
        (0..200).map(|_| connect(agent, &format!("{query} HTTP/1.1"), "")).collect();
    eventually("blocking queries without a token are rejected", || {
        let probe = call(agent, "GET /v1/vars?index=999999&wait=1ms", "Accept: */*", "");
        (probe.0 == 429).then_some(())
    });
    let _idle: Vec<TcpStream> =
        (0..2100).map(|_| connect(agent, "GET /v1/regions HTTP/1.1", "")).collect();
    cluster.json("PUT /v1/var/a", &json!({"Items": {"k": "2"}}));
    let mut text = String::new();
    watcher.read_to_string(&mut text).unwrap();
    assert!(text.contains(r#""k":"2""#), "the oldest connection has a token, so it stays: {text}");
}
