use std::collections::BTreeSet;
use std::path::PathBuf;

use stead_model::Deployment;

use super::*;

/// Returns a recorded Nomad response, or `None` if the recordings are absent.
fn recorded(step: &str) -> Option<Value> {
    let files = std::fs::read_dir(stead_testkit::conformance_path("api/recorded/plain")?).unwrap();
    let suffix = format!("-{step}.json");
    let of_step = |path: &PathBuf| {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        name.get(3..) == Some(suffix.as_str())
    };
    let path = files.filter_map(Result::ok).map(|entry| entry.path()).find(of_step).unwrap();
    let step: Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
    Some(step["body"].clone())
}

/// Collects the paths at which two values differ.
fn differences(ours: &Value, theirs: &Value, at: &str, found: &mut Vec<String>) {
    match (ours, theirs) {
        (Value::Object(ours), Value::Object(theirs)) => {
            let keys: BTreeSet<&String> = ours.keys().chain(theirs.keys()).collect();
            for key in keys {
                let at = format!("{at}.{key}");
                match (ours.get(key), theirs.get(key)) {
                    (Some(ours), Some(theirs)) => differences(ours, theirs, &at, found),
                    (Some(ours), None) => found.push(format!("{at}: unexpected: {ours}")),
                    (None, theirs) => found.push(format!("{at}: missing: {theirs:?}")),
                }
            }
        }
        (Value::Array(ours), Value::Array(theirs)) if ours.len() == theirs.len() => {
            for (i, (ours, theirs)) in ours.iter().zip(theirs).enumerate() {
                differences(ours, theirs, &format!("{at}[{i}]"), found);
            }
        }
        (ours, theirs) if ours.as_f64().is_some() && ours.as_f64() == theirs.as_f64() => {}
        (ours, theirs) if ours == theirs => {}
        (ours, theirs) => found.push(format!("{at}: expected {theirs}, got {ours}")),
    }
}

/// Decodes a recorded response into a model type, renders it and expects the same JSON. `known`
/// lists the keys that differ on purpose.
fn assert_round_trip<T: serde::de::DeserializeOwned>(
    step: &str,
    known: &[&str],
    render: impl Fn(&T) -> Value,
) {
    let Some(theirs) = recorded(step) else { return };
    let object: T = serde_json::from_value(theirs.clone()).unwrap();
    let mut found = Vec::new();
    differences(&render(&object), &theirs, step, &mut found);
    found.retain(|line| !known.iter().any(|known| line.contains(known)));
    assert!(found.is_empty(), "{}", found.join("\n"));
}

fn keys(value: &Value) -> BTreeSet<&str> {
    value.as_object().into_iter().flatten().map(|(key, _)| key.as_str()).collect()
}

#[test]
fn allocation_view_matches_nomad() {
    for step in ["alloc-read", "alloc-read-stopped", "service-alloc-read"] {
        // Allocations do not record the key that signs their identities.
        assert_round_trip(step, &["SigningKeyID"], alloc_view);
    }
}

#[test]
fn evaluation_view_matches_nomad() {
    assert_round_trip("job-evaluation-read", &[], eval_view);
    assert_round_trip("eval-read-failed", &[], eval_view);
}

#[test]
fn deployment_view_matches_nomad() {
    for step in ["deployment-canary", "deployment-successful", "deployment-failed"] {
        assert_round_trip::<Deployment>(step, &[], value);
    }
}

#[test]
fn node_view_matches_nomad() {
    assert_round_trip("node-read", &[], node_view);
}

#[test]
fn list_stubs_have_nomads_keys() {
    let (Some(alloc), Some(allocs)) =
        (recorded("alloc-read"), recorded("list-allocations-resources"))
    else {
        return;
    };
    let alloc: Allocation = serde_json::from_value(alloc).unwrap();
    let options = AllocStubOptions { resources: true, task_states: true };
    assert_eq!(keys(&alloc_stub(&alloc, options)), keys(&allocs[0]));
    let options = AllocStubOptions { resources: false, task_states: true };
    let allocs = recorded("list-allocations").unwrap();
    assert_eq!(keys(&alloc_stub(&alloc, options)), keys(&allocs[0]));

    let node: Node = serde_json::from_value(recorded("node-read").unwrap()).unwrap();
    let nodes = recorded("node-list").unwrap();
    let node = Arc::new(node);
    let stub = |options| value(&NodeStub { node: Arc::clone(&node), options });
    assert_eq!(keys(&stub(NodeStubOptions::default())), keys(&nodes[0]));
    let nodes = recorded("node-list-resources").unwrap();
    assert_eq!(keys(&stub(NodeStubOptions { resources: true, os: true })), keys(&nodes[0]));

    let job: Job = serde_json::from_value(recorded("job-read").unwrap()).unwrap();
    let jobs = recorded("job-list").unwrap();
    assert_eq!(keys(&job_stub(&job, None, false)), keys(&jobs[0]));
    let jobs = recorded("job-list-meta").unwrap();
    assert_eq!(keys(&job_stub(&job, None, true)), keys(&jobs[0]));
}
