//! Sends the same requests to a real Consul and to the listener, and compares the responses.

use std::path::Path;

use serde_json::{Value, json};
use stead_testkit::lab::{eventually, with_agent};

use super::{Daemon, ENABLED, get, send};
use crate::STEAD;

const NAS: &str = r#"{"node": "nas", "Address": "10.0.0.9", "NodeMeta": {"rack": "1"},
    "Service": {"Service": "smb", "Tags": ["a", "b"], "Port": 445, "Meta": {"v": "3"}},
    "Check": {"Name": "ping", "ServiceID": "smb", "Status": "warning"}}"#;
const WEB: &str = r#"{"Name": "web", "Port": 80, "Checks": [{"TTL": "1h"}, {"TTL": "1h"}]}"#;

const REQUESTS: &[(&str, &str, &str)] = &[
    ("PUT", "catalog/register", NAS),
    ("GET", "catalog/service/smb", ""),
    ("GET", "catalog/service/SMB?tag=a&tag=b", ""),
    ("GET", "catalog/service/smb?tag=c", ""),
    ("GET", "catalog/service/smb?filter=ServiceMeta.v==3", ""),
    ("GET", "catalog/service/", ""),
    ("GET", "catalog/services?node-meta=rack:1", ""),
    ("GET", "catalog/nodes?node-meta=rack:1", ""),
    ("GET", "catalog/node/nas", ""),
    ("GET", "catalog/node/missing", ""),
    ("GET", "catalog/node-services/nas", ""),
    ("GET", "catalog/datacenters", ""),
    ("GET", "catalog/nodes?index=x", ""),
    ("GET", "health/service/smb", ""),
    ("GET", "health/service/smb?passing", ""),
    ("GET", "health/service/smb?filter=a%20in%20Service.Tags", ""),
    ("GET", "health/service/smb?filter=Service.Port!=445", ""),
    ("GET", "health/service/missing", ""),
    ("GET", "health/connect/smb", ""),
    ("GET", "health/checks/smb", ""),
    ("GET", "health/node/nas", ""),
    ("GET", "health/state/warning", ""),
    ("PUT", "catalog/deregister", r#"{"Node": "nas", "ServiceID": "smb"}"#),
    ("PUT", "catalog/deregister", r#"{"Node": "missing"}"#),
    ("GET", "health/node/nas", ""),
    ("PUT", "agent/service/register", WEB),
    ("PUT", "agent/check/pass/service:web:1?note=fine", ""),
    ("GET", "agent/checks?filter=ServiceID==web", ""),
    ("GET", "agent/services?filter=Service==web", ""),
    ("PUT", "agent/service/deregister/web", ""),
    ("GET", "kv/?keys", ""),
    ("PUT", "kv/a/b?flags=7", "one"),
    ("PUT", "kv/a/b?cas=0", "two"),
    ("PUT", "kv/a/c/d?cas=0", ""),
    ("GET", "kv/a/b", ""),
    ("GET", "kv/a/b?raw", ""),
    ("GET", "kv/a", ""),
    ("GET", "kv/a?recurse", ""),
    ("GET", "kv/a/?keys&separator=/", ""),
    ("GET", "kv/x?keys", ""),
    ("GET", "kv/", ""),
    ("POST", "kv/a", ""),
    ("DELETE", "kv/a/b?cas=1", ""),
    ("DELETE", "kv/missing?cas=5", ""),
    ("DELETE", "kv/a?recurse", ""),
    ("GET", "kv/?recurse", ""),
];

/// Removes indexes, and the fields that a Go client cannot tell from absent ones.
fn normalize(value: &mut Value) {
    if let Some(fields) = value.as_object_mut() {
        fields.values_mut().for_each(normalize);
        let is_empty = |value: &Value| value.is_null() || *value == json!({});
        fields.retain(|name, value| !name.ends_with("Index") && !is_empty(value));
    } else if let Some(items) = value.as_array_mut() {
        items.iter_mut().for_each(normalize);
    }
}

fn responses() -> Vec<Value> {
    let response = |(method, path, body): &(&str, &str, &str)| {
        let reply = if *method == "GET" { get(path) } else { send(method, path, body) };
        let mut body = serde_json::from_str(&reply.body).unwrap_or_else(|_| json!(reply.body));
        normalize(&mut body);
        // Consul returns these tags in random order.
        if path.starts_with("catalog/services") {
            body["smb"].as_array_mut().unwrap().sort_by_key(Value::to_string);
        }
        json!({ "status": reply.status, "blocks": reply.index > 0, "body": body })
    };
    REQUESTS.iter().map(response).collect()
}

fn real_responses(program: &Path, dir: &Path, name: &str) -> Vec<Value> {
    let settings = "disable_update_check = true";
    let args = ["agent", "-dev", "-bind", "127.0.0.1", "-node", name, "-hcl", settings];
    let _consul = Daemon::start(program, dir, &args);
    eventually("Consul has a leader", || get("catalog/service/consul").json().get(0).map(drop));
    responses()
}

#[test]
fn responses_equal_those_of_a_real_consul() {
    let Some(consul) = stead_testkit::conda_program("consul") else { return };
    with_agent(STEAD, ENABLED, move |test| {
        let name = get("agent/self").json()["Config"]["NodeName"].as_str().unwrap().to_owned();
        let dir = test.agent.dir().to_owned();

        let real = test.neighbour.run(move || real_responses(&consul, &dir, &name));
        let pairs = REQUESTS.iter().zip(responses().into_iter().zip(real));
        let differences: Vec<_> = pairs
            .filter(|(_, (own, real))| own != real)
            .map(|((method, path, _), (own, real))| format!("{method} {path}\n {own}\n {real}"))
            .collect();
        assert!(differences.is_empty(), "stead, then Consul:\n{}", differences.join("\n"));
    });
}
