//! Finds the access restrictions, dumps and automatic updates that a plan removes from services.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use serde_json::Value;
use stead_routes::Settings;
use stead_routes::routes::Source;

use super::groups::list;
use crate::catalog::{HEADER_KEY, LOGIN_KEY};
use crate::{Diagnostic, Location};

/// Task keys, with their descriptions.
const SETTINGS: [(&str, &str); 2] = [
    ("stead_backup_dump", "dump command for backups"),
    ("stead_auto_update", "automatic update setting"),
];

/// Labels that restrict access, with their descriptions.
const RESTRICTIONS: [(&str, &str); 2] = [
    ("ingress.private", "restriction to private addresses"),
    ("ingress.client_cert", "check of client certificates"),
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

fn has_option(service: &Value, key: &str) -> bool {
    let is_off =
        |value: &str| matches!(value.trim().to_ascii_lowercase().as_str(), "false" | "f" | "0");
    let mut pairs = tags(service).filter_map(|tag| tag.split_once('='));
    pairs.any(|(name, value)| name == key && (key == "ingress.client_cert" || !is_off(value)))
}

/// Returns the services with an open route, if the service or the route had a login.
pub(super) fn lost_logins(job: &Value, stored: &Value) -> BTreeSet<String> {
    let has_domain = |it: &Value| tags(it).any(|tag| tag.starts_with("ingress="));
    let mut found = lost_option(job, stored, "ingress.login");
    found.extend(lost_by(job, stored, |it| has_domain(it) && guards_domains(it), guards_domains));
    found
}

/// Whether a domain of the service has a login, or may get a restriction from Traefik's labels.
fn guards_domains(service: &Value) -> bool {
    let counts = |tag: &&str| {
        ["traefik.", "ingress.login", "ingress.public"].iter().any(|it| tag.starts_with(it))
    };
    let tags =
        tags(service).filter(counts).chain(["ingress=domain.invalid"]).map(str::to_owned).collect();
    let routes =
        stead_routes::routes(&Settings::default(), &[Source { tags, ..Source::default() }], &[]);
    routes.info.iter().any(|it| it.error.is_some() || !it.middlewares.is_empty())
}

fn lost_option(job: &Value, stored: &Value, key: &str) -> BTreeSet<String> {
    lost_by(job, stored, |it| has_option(it, key), |it| has_option(it, key))
}

fn lost_by(
    job: &Value,
    stored: &Value,
    had: impl Fn(&Value) -> bool,
    has: impl Fn(&Value) -> bool,
) -> BTreeSet<String> {
    let protected: Vec<_> = services(stored).filter(|it| had(it.1)).collect();
    let mut lost = BTreeSet::new();
    for (owner, service) in services(job).filter(|it| !has(it.1)) {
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
        let hint =
            format!("to keep the login, set `{LOGIN_KEY}` or Traefik's middlewares as before");
        found.push(Diagnostic::warning(&Location::default(), message).with_hint(hint));
    }
    for (key, restriction) in RESTRICTIONS {
        for service in lost_option(job, stored, key) {
            let message = format!("`{service}` loses its {restriction}");
            let hint = format!("to keep it, set the label `{key}` as before");
            found.push(Diagnostic::warning(&Location::default(), message).with_hint(hint));
        }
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_lost_restriction_gets_a_warning() {
        let job = |tag: &str| {
            let service = json!({"Name": "web", "Tags": ["ingress=a.test", tag]});
            json!({"TaskGroups": [{"Name": "web", "Services": [service]}]})
        };
        for (old, new, count) in [
            ("ingress.private=true", "", 1),
            ("ingress.private=true", "ingress.private=false", 1),
            ("ingress.private=false", "", 0),
            ("traefik.http.routers.a.middlewares=auth@file", "", 1),
            ("traefik.http.routers.a.middlewares=auth@file", "ingress.login=true", 0),
            ("traefik.http.routers.a.rule=Host(`a.test`)", "", 0),
            ("ingress.client_cert=a", "", 1),
            ("ingress.client_cert=a", "ingress.client_cert=b", 0),
        ] {
            assert_eq!(warnings(&job(new), &job(old)).len(), count, "{old} to {new}");
        }
    }
}
