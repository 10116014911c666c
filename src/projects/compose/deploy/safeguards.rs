//! Finds the access restrictions, dumps and automatic updates that a plan removes from services.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use stead_model::{Job, job_meta};
use stead_routes::audience::{self, Check, Opening};
use stead_routes::routes::Source;

use super::groups::tasks;
use crate::catalog::HEADER_KEY;
use crate::{Diagnostic, Location};

/// Task keys, with their descriptions.
const SETTINGS: [(&str, &str); 2] = [
    (job_meta::DUMP_META, "dump command for backups"),
    (job_meta::UPDATE_META, "automatic update setting"),
];

/// Returns the addresses at which `job` admits more clients than the `stored` one, by group.
pub fn openings(stored: &Job, job: &Job) -> Vec<Opening> {
    let [old, new] = [stored, job].map(|job| {
        let mut all = Vec::new();
        for group in &job.task_groups {
            all.extend(group.all_services().map(|it| Source {
                job: group.name.clone(),
                name: it.name.clone(),
                tags: it.tags.clone(),
                ..Source::default()
            }));
        }
        all
    });
    audience::openings(&old, &new)
}

/// Returns the services with an open route, if the service or the route had a login.
pub(super) fn lost_logins(job: &Job, stored: &Job) -> BTreeSet<String> {
    let is_login = |it: &Opening| !it.is_widened && it.lost.as_ref().is_some_and(Check::is_login);
    openings(stored, job).into_iter().filter(is_login).map(|it| it.owner).collect()
}

pub(super) fn warnings(job: &Job, stored: &Job) -> Vec<Diagnostic> {
    let mut found = Vec::new();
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
    fn a_lost_restriction_is_an_opening() {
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
            assert_eq!(openings(&job(old), &job(new)).len(), count, "{old} to {new}");
        }
    }
}
