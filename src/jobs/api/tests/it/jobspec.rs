//! Compares job decoding and admission with `conformance/jobspec`.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;
use stead_api::admission::{AdmissionContext, admit};
use stead_api::job::Job;
use stead_testkit::conformance_path;

/// Returns every recorded `job run -output`, with its name.
pub(crate) fn outputs() -> Vec<(String, Value)> {
    let Some(dir) = conformance_path("jobspec/ok") else { return Vec::new() };
    let mut paths: Vec<PathBuf> = fs::read_dir(dir).unwrap().map(|e| e.unwrap().path()).collect();
    paths.sort();
    paths
        .into_iter()
        .filter_map(|path| {
            let name = path.file_name()?.to_str()?.strip_suffix(".json")?.to_owned();
            let kind = Path::new(&name).extension().and_then(|kind| kind.to_str());
            let input = matches!(kind, Some("in" | "vars"));
            (!input)
                .then(|| (name, serde_json::from_str(&fs::read_to_string(path).unwrap()).unwrap()))
        })
        .collect()
}

#[test]
fn jobs_round_trip() {
    let outputs = outputs();
    for (name, output) in &outputs {
        let (job, dropped) = Job::decode(output.clone()).unwrap();
        assert!(dropped.is_empty(), "{name}: {dropped:?}");
        let written = serde_json::to_value(&job).unwrap();
        assert_eq!(written, output["Job"], "{name}");
    }
    println!("{} of {} jobs round-trip", outputs.len(), outputs.len());
}

/// Fields whose keys are user-defined and keep their case.
const FREE: &[&str] = &[
    "Config",
    "Meta",
    "CanaryMeta",
    "Env",
    "Policy",
    "Volumes",
    "GetterOptions",
    "GetterHeaders",
    "Header",
    "TaggedAddresses",
    "Args",
    "EnvoyGatewayBindAddresses",
    "Add",
    "Set",
];

fn lowercase_keys(value: &Value) -> Value {
    match value {
        Value::Object(map) => map
            .iter()
            .map(|(key, value)| {
                let free = FREE.contains(&key.as_str());
                (key.to_lowercase(), if free { value.clone() } else { lowercase_keys(value) })
            })
            .collect(),
        Value::Array(items) => items.iter().map(lowercase_keys).collect(),
        other => other.clone(),
    }
}

#[test]
fn the_case_of_keys_does_not_matter() {
    for (name, output) in outputs() {
        let (job, _) = Job::decode(lowercase_keys(&output)).unwrap();
        assert_eq!(serde_json::to_value(&job).unwrap(), output["Job"], "{name}");
    }
}

fn ignore(job: &mut Value) {
    for key in ["CreateIndex", "ModifyIndex", "JobModifyIndex", "SubmitTime", "Status"] {
        job.as_object_mut().unwrap().remove(key);
    }
    for group in job["TaskGroups"].as_array_mut().into_iter().flatten() {
        ignore_policy(&mut group["Scaling"]);
        for task in group["Tasks"].as_array_mut().into_iter().flatten() {
            for policy in task["ScalingPolicies"].as_array_mut().into_iter().flatten() {
                ignore_policy(policy);
            }
        }
    }
}

fn ignore_policy(policy: &mut Value) {
    if let Some(policy) = policy.as_object_mut() {
        for key in ["ID", "CreateIndex", "ModifyIndex"] {
            policy.remove(key);
        }
    }
}

/// Intended differences from Nomad: job, path and reason.
const DIFFERENT: &[(&str, &str, &str)] = &[
    ("accepted-volume-type", "Volumes", "an empty map is written as null, as everywhere else"),
    (
        "logs-forms",
        "LogConfig.Disabled",
        "`enabled = false` disables logs; Nomad's servers discard it",
    ),
    ("consul-vault", "Vault \"default\" not enabled", "only other Vault clusters are rejected"),
    ("secrets", "accepted", "the built-in store takes the place of Vault"),
    ("gateway-ingress", "accepted", "Nomad tries to reach Consul"),
    ("gateway-ingress-tls", "accepted", "Nomad tries to reach Consul"),
    ("gateway-terminating-mesh", "rejected", "Nomad tries to reach Consul"),
    ("multiregion", "rejected", "both reject the job, but Nomad checks the regions first"),
];

#[test]
fn admission_matches_nomad() {
    let Some(dir) = conformance_path("jobspec/registered") else { return };
    let mut differences = Vec::new();
    let outputs = outputs();
    for (name, output) in &outputs {
        let (job, dropped) = Job::decode(output.clone()).unwrap();
        let admitted = admit(job, &dropped, &AdmissionContext::default());
        let recorded = fs::read_to_string(dir.join(format!("{name}.json"))).ok();
        let mut found = Vec::new();
        match (admitted, recorded) {
            (Ok((job, warnings)), Some(recorded)) => {
                let mut recorded: Value = serde_json::from_str(&recorded).unwrap();
                let mut ours = serde_json::to_value(&job).unwrap();
                ignore(&mut ours);
                ignore(&mut recorded["Job"]);
                differ("Job", &recorded["Job"], &ours, &mut found);
                let expected = recorded["Warnings"].as_str().unwrap_or_default().trim_end();
                let ours = warnings.nomad.warnings();
                if ours.trim_end() != expected {
                    found.push(format!("warnings: {expected}\n   ours: {ours}"));
                }
            }
            (Err(error), None) => {
                let text = fs::read_to_string(dir.join(format!("{name}.txt"))).unwrap();
                let expected = text.split_once('\n').unwrap().1;
                let ours = error.to_string();
                if ours.trim_end() != expected.trim_end() {
                    found.push(format!("rejected with\n{ours}instead of\n{expected}"));
                }
            }
            (Ok(_), None) => found.push("accepted".to_owned()),
            (Err(error), Some(_)) => found.push(format!("rejected: {error}")),
        }
        for (_, path, _) in DIFFERENT.iter().filter(|(job, _, _)| job == name) {
            let before = found.len();
            found.retain(|difference| !difference.contains(path));
            assert!(
                found.len() < before,
                "{name}: {path} no longer differs; remove it from the list"
            );
        }
        differences.extend(found.iter().map(|d| format!("{name}: {d}")));
    }
    let listed = DIFFERENT.len();
    println!("{} jobs, {listed} known differences, {} others", outputs.len(), differences.len());
    assert!(differences.is_empty(), "\n{}", differences.join("\n"));
}

#[test]
fn registered_jobs_can_be_resubmitted_unchanged() {
    let Some(dir) = conformance_path("jobspec/registered") else { return };
    let mut differences = Vec::new();
    for (name, _) in outputs() {
        let Ok(recorded) = fs::read_to_string(dir.join(format!("{name}.json"))) else { continue };
        let mut recorded: Value = serde_json::from_str(&recorded).unwrap();
        let (job, dropped) = Job::decode(recorded["Job"].clone()).unwrap();
        assert!(dropped.is_empty(), "{name}: {dropped:?}");
        let (job, _) = admit(job, &dropped, &AdmissionContext::default()).unwrap();
        // Round-trip through the storage encoding.
        let stored = stead_model::sparse_json::text(&job).unwrap();
        let stored: stead_model::Job = serde_json::from_str(&stored).unwrap();
        assert_eq!(stored, job, "{name}");
        let mut ours = serde_json::to_value(&job).unwrap();
        ignore(&mut ours);
        ignore(&mut recorded["Job"]);
        let mut found = Vec::new();
        differ("Job", &recorded["Job"], &ours, &mut found);
        found.retain(|difference| !difference.ends_with("{} became null"));
        differences.extend(found.iter().map(|d| format!("{name}: {d}")));
    }
    assert!(differences.is_empty(), "\n{}", differences.join("\n"));
}

/// Collects the paths at which two values differ.
pub(crate) fn differ(path: &str, theirs: &Value, ours: &Value, found: &mut Vec<String>) {
    match (theirs, ours) {
        (Value::Object(a), Value::Object(b)) => {
            let keys: std::collections::BTreeSet<&String> = a.keys().chain(b.keys()).collect();
            for key in keys {
                match (a.get(key), b.get(key)) {
                    (Some(a), Some(b)) => differ(&format!("{path}.{key}"), a, b, found),
                    (Some(a), None) => found.push(format!("{path}.{key}: missing {a}")),
                    (None, Some(b)) => found.push(format!("{path}.{key}: additional {b}")),
                    (None, None) => {}
                }
            }
        }
        (Value::Array(a), Value::Array(b)) if a.len() == b.len() => {
            for (i, (a, b)) in a.iter().zip(b).enumerate() {
                differ(&format!("{path}[{i}]"), a, b, found);
            }
        }
        (a, b) if a == b || a.is_number() && a.as_f64() == b.as_f64() => {}
        (a, b) => found.push(format!("{path}: {a} became {b}")),
    }
}
