//! Finds the access restrictions, dumps and automatic updates that a plan removes from services.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use stead_model::{Job, Service, job_meta};
use stead_routes::Settings;
use stead_routes::routes::Source;

use super::groups::tasks;
use crate::catalog::{HEADER_KEY, LOGIN_KEY};
use crate::{Diagnostic, Location};

/// Task keys, with their descriptions.
const SETTINGS: [(&str, &str); 2] = [
    (job_meta::DUMP_META, "dump command for backups"),
    (job_meta::UPDATE_META, "automatic update setting"),
];

/// Labels that restrict access, with their descriptions.
const RESTRICTIONS: [(&str, &str); 2] = [
    ("ingress.private", "restriction to private addresses"),
    ("ingress.client_cert", "check of client certificates"),
];

/// Returns the service blocks of a job, each with the name of its group or task.
fn services(job: &Job) -> impl Iterator<Item = (&String, &Service)> {
    let groups = job.task_groups.iter().map(|it| (&it.name, &it.services));
    let owners = groups.chain(tasks(job).map(|it| (&it.name, &it.services)));
    owners.flat_map(|(name, services)| services.iter().map(move |it| (name, it)))
}

fn tags(service: &Service) -> impl Iterator<Item = &str> {
    service.tags.iter().map(String::as_str)
}

fn has_option(service: &Service, key: &str) -> bool {
    let is_off =
        |value: &str| matches!(value.trim().to_ascii_lowercase().as_str(), "false" | "f" | "0");
    let mut pairs = tags(service).filter_map(|tag| tag.split_once('='));
    pairs.any(|(name, value)| name == key && (key == "ingress.client_cert" || !is_off(value)))
}

/// Returns the services with an open route, if the service or the route had a login.
pub(super) fn lost_logins(job: &Job, stored: &Job) -> BTreeSet<String> {
    let has_domain = |it: &Service| tags(it).any(|tag| tag.starts_with("ingress="));
    let mut found = lost_option(job, stored, "ingress.login");
    found.extend(lost_by(job, stored, |it| has_domain(it) && guards_domains(it), guards_domains));
    found
}

/// Whether a domain of the service has a login, or may get a restriction from Traefik's labels.
fn guards_domains(service: &Service) -> bool {
    let counts = |tag: &&str| {
        ["traefik.", "ingress.login", "ingress.public"].iter().any(|it| tag.starts_with(it))
    };
    let tags =
        tags(service).filter(counts).chain(["ingress=domain.invalid"]).map(str::to_owned).collect();
    let routes =
        stead_routes::routes(&Settings::default(), &[Source { tags, ..Source::default() }], &[]);
    routes.info.iter().any(|it| it.error.is_some() || !it.middlewares.is_empty())
}

fn lost_option(job: &Job, stored: &Job, key: &str) -> BTreeSet<String> {
    lost_by(job, stored, |it| has_option(it, key), |it| has_option(it, key))
}

fn lost_by(
    job: &Job,
    stored: &Job,
    had: impl Fn(&Service) -> bool,
    has: impl Fn(&Service) -> bool,
) -> BTreeSet<String> {
    let protected: Vec<_> = services(stored).filter(|it| had(it.1)).collect();
    let mut lost = BTreeSet::new();
    for (owner, service) in services(job).filter(|it| !has(it.1)) {
        let mut routes =
            tags(service).filter(|tag| tag.starts_with("ingress=") || tag.contains(".rule="));
        let was_protected = |route: &str| {
            protected
                .iter()
                .any(|it| it.1.name == service.name || tags(it.1).any(|tag| tag == route))
        };
        if routes.any(was_protected) {
            lost.insert(owner.clone());
        }
    }
    lost
}

pub(super) fn warnings(job: &Job, stored: &Job) -> Vec<Diagnostic> {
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
        let Some(new) = tasks(job).find(|task| task.name == old.name) else { continue };
        for (key, setting) in SETTINGS {
            if old.meta.contains_key(key) && !new.meta.contains_key(key) {
                let message = format!("`{}` loses its {setting}", old.name);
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
    use crate::deploy::remembered::decode_job;

    #[test]
    fn a_lost_restriction_gets_a_warning() {
        let job = |tag: &str| {
            let service = json!({"Name": "web", "Tags": ["ingress=a.test", tag]});
            decode_job(&json!({"TaskGroups": [{"Name": "web", "Services": [service]}]})).unwrap()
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
