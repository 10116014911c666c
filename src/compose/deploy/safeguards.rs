//! Finds the logins, dumps and automatic updates that a plan removes from services that stay.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use serde_json::Value;

use super::groups::list;
use crate::catalog::{HEADER_KEY, LOGIN_KEY};
use crate::{Diagnostic, Location};

/// Task keys, with their descriptions.
const SETTINGS: [(&str, &str); 2] = [
    ("stead_backup_dump", "dump command for backups"),
    ("stead_auto_update", "automatic update setting"),
];

fn name(object: &Value) -> &str {
    object["Name"].as_str().unwrap_or_default()
}

fn tasks(job: &Value) -> impl Iterator<Item = &Value> {
    list(job, "TaskGroups").iter().flat_map(|group| list(group, "Tasks"))
}

/// Returns the service blocks of a job, each with the name of its group or task.
fn services(job: &Value) -> impl Iterator<Item = (&str, &Value)> {
    let owners = list(job, "TaskGroups").iter().chain(tasks(job));
    owners.flat_map(|owner| list(owner, "Services").iter().map(move |it| (name(owner), it)))
}

fn tags(service: &Value) -> impl Iterator<Item = &str> {
    list(service, "Tags").iter().filter_map(Value::as_str)
}

fn has_login(service: &Value) -> bool {
    tags(service).any(|tag| tag.starts_with("ingress.login="))
}

/// Returns the services with an open route, if the service or the route had a login.
pub(super) fn lost_logins(job: &Value, stored: &Value) -> BTreeSet<String> {
    let protected: Vec<_> = services(stored).filter(|it| has_login(it.1)).collect();
    let mut lost = BTreeSet::new();
    for (owner, service) in services(job).filter(|it| !has_login(it.1)) {
        let mut routes =
            tags(service).filter(|tag| tag.starts_with("ingress=") || tag.contains(".rule="));
        let was_protected = |route: &str| {
            protected
                .iter()
                .any(|it| name(it.1) == name(service) || tags(it.1).any(|tag| tag == route))
        };
        if routes.any(was_protected) {
            lost.insert(owner.to_owned());
        }
    }
    lost
}

pub(super) fn warnings(job: &Value, stored: &Value) -> Vec<Diagnostic> {
    let mut found = Vec::new();
    for service in lost_logins(job, stored) {
        let message =
            format!("`{service}` loses its login: anyone who reaches its address can open it");
        let hint = format!("to keep the login, set `{LOGIN_KEY}` as before");
        found.push(Diagnostic::warning(&Location::default(), message).with_hint(hint));
    }
    for old in tasks(stored) {
        let Some(new) = tasks(job).find(|task| name(task) == name(old)) else { continue };
        for (key, setting) in SETTINGS {
            if old["Meta"][key].is_string() && new["Meta"][key].is_null() {
                let message = format!("`{}` loses its {setting}", name(old));
                let key = key.replace('_', "-");
                let hint =
                    format!("to keep it, copy `x-{key}` or `{HEADER_KEY}` from the previous file");
                found.push(Diagnostic::warning(&Location::default(), message).with_hint(hint));
            }
        }
    }
    found
}
