//! Turns a job that Nomad stores back into the job that was submitted.
//!
//! Nomad's servers add constraints, identities and Connect tasks that describe their own cluster.
//! stead's admission adds the ones that stead needs.
//!
//! Pure: no I/O, clock or randomness.

use serde_json::Value;
use stead_api::diff::{self, DiffType};

use crate::api::{items, text};
use crate::check::admit;

/// Fields that the servers set.
const SERVER_FIELDS: [&str; 11] = [
    "CreateIndex",
    "JobModifyIndex",
    "ModifyIndex",
    "NomadTokenID",
    "Region",
    "Stable",
    "Status",
    "StatusDescription",
    "SubmitTime",
    "Version",
    "VersionTag",
];

/// Fields that the servers set in a scaling policy.
const SCALING_FIELDS: [&str; 3] = ["CreateIndex", "ID", "ModifyIndex"];

/// Prefixes of the attributes on which Nomad adds constraints, with the operator that it uses.
const IMPLIED_CONSTRAINTS: [(&str, &str); 9] = [
    ("${attr.consul.grpc}", ">"),
    ("${attr.consul.", "semver"),
    ("${attr.vault.", "semver"),
    ("${attr.nomad.version}", "semver"),
    ("${attr.nomad.service_discovery}", "="),
    ("${attr.nomad.bridge.hairpin_mode}", "="),
    ("${attr.os.signals}", "set_contains"),
    ("${attr.plugins.cni.version.", "semver"),
    ("${attr.plugins.secrets.", "is_set"),
];

/// Returns `job` as a stopped job without the servers' additions. Anything that `source`, the text
/// of its job file, mentions is kept.
pub(crate) fn as_submitted(mut job: Value, source: &str) -> Value {
    remove(&mut job, &SERVER_FIELDS);
    let Some(fields) = job.as_object_mut() else { return job };
    fields.insert("Stop".to_owned(), true.into());
    restore_integers(&mut job);
    for group in elements(&mut job, "TaskGroups") {
        strip(group, source);
        if group["PreventRescheduleOnLost"] == false {
            remove(group, &["PreventRescheduleOnLost"]);
        }
        if let Some(policy) = group.get_mut("Scaling") {
            remove(policy, &SCALING_FIELDS);
        }
        retain(group, "Tasks", |task| !is_connect_task(task));
        for task in elements(group, "Tasks") {
            strip_task(task, source);
        }
    }
    job
}

fn strip_task(task: &mut Value, source: &str) {
    strip(task, source);
    for policy in elements(task, "ScalingPolicies") {
        remove(policy, &SCALING_FIELDS);
    }
    let is_for_vault = |identity: &Value| text(&identity["Name"]).starts_with("vault_");
    let logs_in = items(&task["Identities"]).iter().any(is_for_vault);
    if let Some(block) = task.get_mut("Vault") {
        // Nomad ignores the policies of a task that logs in with an identity.
        if logs_in {
            remove(block, &["Policies"]);
        }
        // Nomad 1.x sets this default in every mode.
        if block["ChangeSignal"] == "SIGHUP" && block["ChangeMode"] != "signal" {
            remove(block, &["ChangeSignal"]);
        }
    }
    retain(task, "Identities", |identity| !is_implied_identity(identity, source));
}

/// Turns whole numbers such as `22.0`, which Nomad writes for those in a `config`, into integers.
fn restore_integers(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(restore_integers),
        Value::Object(fields) => fields.values_mut().for_each(restore_integers),
        Value::Number(number) if number.is_f64() => {
            // A float is displayed without an exponent, and without a fraction if it has none.
            let whole = number.as_f64().and_then(|float| float.to_string().parse::<i64>().ok());
            if let Some(whole) = whole {
                *number = whole.into();
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Removes the additions that groups and tasks share.
fn strip(block: &mut Value, source: &str) {
    retain(block, "Constraints", |constraint| {
        let target = text(&constraint["LTarget"]);
        let is_implied = |(prefix, operator): &(&str, &str)| {
            target.starts_with(prefix) && constraint["Operand"] == *operator
        };
        !IMPLIED_CONSTRAINTS.iter().any(is_implied)
            || source.contains(target.trim_matches(['$', '{', '}']))
    });
    for service in elements(block, "Services") {
        let name = text(&service["Identity"]["Name"]);
        if name.starts_with("consul-service")
            && !is_visible(&service["Identity"])
            && !source.to_lowercase().contains("identity")
        {
            service["Identity"] = Value::Null;
        }
    }
}

fn is_implied_identity(identity: &Value, source: &str) -> bool {
    let name = text(&identity["Name"]);
    (name.starts_with("vault_") || name.starts_with("consul_"))
        && !is_visible(identity)
        && !source.contains(name)
}

fn is_visible(identity: &Value) -> bool {
    identity["Env"] == true || identity["File"] == true
}

fn is_connect_task(task: &Value) -> bool {
    let kind = text(&task["Kind"]);
    kind.starts_with("connect-") && !kind.starts_with("connect-native")
}

fn elements<'a>(block: &'a mut Value, key: &str) -> impl Iterator<Item = &'a mut Value> + use<'a> {
    block.get_mut(key).and_then(Value::as_array_mut).into_iter().flatten()
}

fn remove(block: &mut Value, names: &[&str]) {
    if let Some(fields) = block.as_object_mut() {
        fields.retain(|name, _| !names.contains(&name.as_str()));
    }
}

fn retain(block: &mut Value, key: &str, keep: impl FnMut(&Value) -> bool) {
    if let Some(list) = block.get_mut(key).and_then(Value::as_array_mut) {
        list.retain(keep);
    }
}

/// Returns whether two jobs have the same specification, whether they run or not.
pub(crate) fn is_same(a: &Value, b: &Value) -> bool {
    let admitted = |job: &Value| admit(as_submitted(job.clone(), "")).ok().map(|(job, _)| job);
    let (Some(a), Some(b)) = (admitted(a), admitted(b)) else { return false };
    diff::between(Some(&a), Some(&b)).kind == DiffType::None
}

/// Returns whether a task of the job has a `vault` block.
pub(crate) fn uses_vault(job: &Value) -> bool {
    let mut tasks = items(&job["TaskGroups"]).iter().flat_map(|group| items(&group["Tasks"]));
    tasks.any(|task| task["Vault"].is_object())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn stored() -> Value {
        let constraint = |target, operator| json!({ "LTarget": target, "Operand": operator, "RTarget": ">= 1.8.0" });
        json!({
            "ID": "web", "Region": "eu", "Version": 7, "Stop": false,
            "TaskGroups": [{
                "Name": "web",
                "Constraints": [
                    constraint("${attr.consul.version}", "semver"),
                    constraint("${attr.vault.version}", "semver"),
                    constraint("${attr.kernel.version}", "semver"),
                ],
                "PreventRescheduleOnLost": false,
                "Scaling": { "ID": "of-nomad", "Min": 1, "Max": 3 },
                "Services": [{ "Name": "web", "Identity": { "Name": "consul-service_web" } }],
                "Tasks": [{
                    "Name": "web", "Driver": "docker", "Config": { "image": "a", "shm_size": 64.0 },
                    "Vault": { "ChangeMode": "restart", "ChangeSignal": "SIGHUP" },
                    "Identities": [{ "Name": "vault_default" }, { "Name": "consul_default" }],
                }, { "Name": "connect-proxy-web", "Kind": "connect-proxy:web" }],
            }],
        })
    }

    #[test]
    fn only_additions_that_the_file_lacks_are_removed() {
        let job = as_submitted(stored(), "attribute = attr.vault.version, name = vault_default");
        assert_eq!((&job["Stop"], job.get("Region")), (&json!(true), None));
        let group = &job["TaskGroups"][0];
        let targets: Vec<_> =
            items(&group["Constraints"]).iter().map(|one| text(&one["LTarget"])).collect();
        assert_eq!(targets, ["${attr.vault.version}", "${attr.kernel.version}"]);
        assert!(group["Services"][0]["Identity"].is_null());
        assert_eq!(items(&group["Tasks"]).len(), 1);
        assert_eq!(group.get("PreventRescheduleOnLost"), None);
        assert_eq!(group["Scaling"], json!({ "Min": 1, "Max": 3 }));
        assert_eq!(group["Tasks"][0]["Config"]["shm_size"].as_u64(), Some(64));
        assert_eq!(group["Tasks"][0]["Vault"], json!({ "ChangeMode": "restart" }));
        assert_eq!(group["Tasks"][0]["Identities"], json!([{ "Name": "vault_default" }]));
    }

    #[test]
    fn comparison_ignores_the_state_and_not_the_specification() {
        let mut other = as_submitted(stored(), "");
        assert!(is_same(&stored(), &other));
        other["TaskGroups"][0]["Count"] = 2.into();
        assert!(!is_same(&stored(), &other));
    }
}
