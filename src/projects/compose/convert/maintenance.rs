//! Converts the `x-stead-…` keys of a project and its services to `meta` keys of the same names.

use std::collections::BTreeMap;

use serde_json::Value as Json;
use stead_model::update_policy as policy;
use stead_model::{duration, job_meta, sleep, standby};
use stead_sys::sort::CollectMap as _;

use super::Context;
use super::hcl::Value;
use super::values::Values;
use crate::catalog::LOGIN_KEY;
use crate::project::Service;

/// The key of the job, and that at the top level of the file.
pub(crate) const HOLD_RISKS: (&str, &str) = (job_meta::HOLD_RISKS_META, "x-stead-hold-risks");

/// Returns the `meta` entries of the service's task.
pub(super) fn meta(
    cx: &mut Context<'_>,
    service: &Service,
    values: &mut Values,
) -> Vec<(String, Value)> {
    let mut meta = Vec::from_iter(super::socket::default_meta(cx, service));
    for (name, extension) in &service.extensions {
        let Some(rest) = name.strip_prefix("x-stead-").filter(|_| name != LOGIN_KEY) else {
            continue;
        };
        let (key, value) = (format!("stead_{}", rest.replace('-', "_")), text(&extension.value));
        match check(&key, &value) {
            Ok(()) if key == job_meta::DUMP_META => meta.push((key, values.script(&value))),
            Ok(()) => meta.push((key, value.into())),
            Err(expected) => {
                let hint = format!("expected {expected}");
                cx.error(&extension.location, format!("invalid value of `{name}`"), &hint);
            }
        }
    }
    meta
}

/// Returns the `meta` entries of the job that request a standby copy.
pub(super) fn standby_meta(cx: &mut Context<'_>) -> Vec<(String, Value)> {
    let project = cx.project;
    let given = || {
        let keys = standby::ALL_KEYS.into_iter();
        keys.filter_map(|(key, name)| Some((key, name, project.extensions.get(name)?)))
    };
    let meta: BTreeMap<_, _> =
        given().map(|(key, _, it)| (key.to_owned(), text(&it.value))).collect_map();
    if let Err(invalid) = standby::Settings::parse(&meta)
        && let Some((_, name, extension)) = given().find(|it| it.0 == invalid.key)
    {
        let hint = format!("expected {}", invalid.expected);
        cx.error(&extension.location, format!("invalid value of `{name}`"), &hint);
    }
    meta.into_iter().map(|(key, value)| (key, value.into())).collect()
}

/// Returns the `meta` entries of the job that let it sleep, or hold its changes.
pub(super) fn policy_meta(cx: &mut Context<'_>) -> Vec<(String, Value)> {
    let (project, mut meta) = (cx.project, Vec::new());
    for (key, name) in sleep::KEYS.into_iter().chain([HOLD_RISKS]) {
        let Some(extension) = project.extensions.get(name) else { continue };
        let value = text(&extension.value);
        if let Err(expected) = check(key, &value) {
            let hint = format!("expected {expected}");
            cx.error(&extension.location, format!("invalid value of `{name}`"), &hint);
        }
        meta.push((key.to_owned(), value.into()));
    }
    meta
}

pub(super) fn text(value: &Json) -> String {
    match value {
        Json::String(text) => text.clone(),
        Json::Array(items) => items.iter().map(text).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}

/// Fails with a description of the expected value.
fn check(key: &str, value: &str) -> Result<(), &'static str> {
    match key {
        job_meta::BACKUP_META if !matches!(value, "true" | "false" | "live") => {
            Err("`true`, `false` or `live`")
        }
        job_meta::DUMP_TIMEOUT_META if duration::parse(value).is_err() => {
            Err("a duration such as `1h`")
        }
        _ if key.starts_with(policy::KEY) => policy::check_value(key, value),
        _ => job_meta::check(key, value),
    }
}
