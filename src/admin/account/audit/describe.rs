//! Decides whether a request is recorded, and fills in the names of its phrase.

use std::cell::LazyCell;

use http::Method;
use serde_json::Value;
use stead_feature::Context;
use stead_http::audit::{Attempt, Channel, Event};
use stead_model::{JobKey, project};
use stead_sys::text::excerpt;

use super::wording::{
    ANY_METHOD, DELETES, READS, REPORTED_BY_FEATURE, UNRECORDED, WITH_DRY_RUN, WRITES,
};

/// Returns the event of a request, without its caller and its result.
pub(super) fn event(cx: &Context, request: &Attempt<'_>) -> Option<Event> {
    let (phrase, is_read) = phrase(request)?;
    let body = LazyCell::new(|| serde_json::from_slice::<Value>(request.body).unwrap_or_default());
    if WITH_DRY_RUN.contains(&request.pattern) && body["DryRun"] == true {
        return None;
    }
    let namespace = match request.param("namespace") {
        _ if request.pattern == "failovers" => field(&body, "Namespace"),
        None if phrase.contains("{.Job.ID}") => field(&body, "Job.Namespace"),
        given => given.unwrap_or_default().to_owned(),
    };
    let namespace = if namespace.is_empty() { "default" } else { namespace.as_str() };
    let mut action = String::new();
    for (position, part) in phrase.split(['{', '}']).enumerate() {
        let text = match part.split_at_checked(1) {
            _ if position % 2 == 0 => part.to_owned(),
            Some((".", path)) => excerpt(&field(&body, path)),
            Some(("?", key)) => excerpt(request.param(key).unwrap_or_default()),
            _ => object(cx, part, namespace, &request.id()),
        };
        if let Some(start) = action.strip_suffix(" job ").filter(|_| position % 2 == 1) {
            action = format!("{start} {} ", job_noun(cx, &JobKey::new(namespace, text.as_str())));
        } else if part == "alloc" && text.starts_with("app ") {
            action = action.replacen(" task ", " service ", 1);
        }
        action += &text;
    }
    let mut action = action.split_whitespace().collect::<Vec<_>>().join(" ");
    if !matches!(namespace, "default" | "*") {
        action = format!("{action} in namespace {}", excerpt(namespace));
    }
    let mut event = Event::new("", action);
    event.is_read = is_read;
    Some(event)
}

/// Returns the phrase, and whether the request only reads.
fn phrase(request: &Attempt<'_>) -> Option<(String, bool)> {
    let pattern = request.pattern;
    let find = |table: &[(&str, &str)]| {
        let row = table.iter().find(|(key, _)| is_match(key, request));
        row.map(|(_, phrase)| (*phrase).to_owned())
    };
    if let Some(phrase) = find(ANY_METHOD) {
        return Some((phrase, false));
    }
    if request.method == Method::GET {
        // The UI also reads values to list their keys or to compare them. It marks those it shows.
        let is_hidden = matches!(pattern, "var/**" | "project/*")
            && request.channel == Channel::Ui
            && request.param("shown").is_none();
        return find(READS).filter(|_| !is_hidden).map(|phrase| (phrase, true));
    }
    let is_listed = |keys: &[&str]| keys.iter().any(|key| is_match(key, request));
    let is_delete = request.method == Method::DELETE;
    if pattern.is_empty()
        || pattern == "jobs/statuses"
        || (!is_delete && is_listed(UNRECORDED) && !is_listed(&["var/**?lock-acquire"]))
        || (!request.has_token && is_listed(REPORTED_BY_FEATURE))
    {
        return None;
    }
    // A path can contain a secret, so a route without a phrase is named by its pattern.
    let phrase = find(if is_delete { DELETES } else { WRITES });
    Some((phrase.unwrap_or_else(|| format!("Call {} /v1/{pattern}", request.method)), false))
}

/// Matches `pattern`, `pattern?flag` with Nomad's spellings of true, `pattern?name=value`,
/// `pattern?name=*`, or `pattern#Field` for a body in which the field is not null.
fn is_match(key: &str, request: &Attempt<'_>) -> bool {
    let Some(rest) = key.strip_prefix(request.pattern) else { return false };
    if let Some(name) = rest.strip_prefix('#') {
        return serde_json::from_slice::<Value>(request.body).is_ok_and(|it| !it[name].is_null());
    }
    let Some(condition) = rest.strip_prefix('?') else { return rest.is_empty() };
    match condition.split_once('=') {
        Some((name, "*")) => request.param(name).is_some_and(|value| !value.is_empty()),
        Some((name, value)) => request.param(name) == Some(value),
        None => matches!(
            request.param(condition),
            Some("" | "1" | "t" | "T" | "true" | "True" | "TRUE")
        ),
    }
}

/// Returns the names or the number at a dotted path. Keys match in any case, as in the API.
fn field(value: &Value, path: &str) -> String {
    let (key, rest) = path.split_once('.').unwrap_or((path, ""));
    let parts: Vec<String> = match value {
        Value::Object(all) if !path.is_empty() => {
            let named = all.iter().filter(|(name, _)| name.eq_ignore_ascii_case(key));
            named.map(|(_, inner)| field(inner, rest)).collect()
        }
        Value::Array(all) => all.iter().take(10).map(|inner| field(inner, path)).collect(),
        Value::String(text) if path.is_empty() => return text.clone(),
        Value::Number(number) if path.is_empty() => return number.to_string(),
        _ => Vec::new(),
    };
    parts.join(", ")
}

/// Returns `app` for a project, or else `job`. A client has no state, and knows no project.
fn job_noun(cx: &Context, key: &JobKey) -> &'static str {
    let is_app = cx.server.as_ref().is_some_and(|server| {
        let state = server.state();
        let is_stored = state.variable(&project::record_key(key)).is_some();
        state.job(key).map_or(is_stored, |job| project::is_project(job))
    });
    if is_app { "app" } else { "job" }
}

/// Returns the name of the object in the path. An unknown ID is shortened, since it may be a secret
/// that was given by mistake.
fn object(cx: &Context, kind: &str, namespace: &str, id: &str) -> String {
    if kind == "name" {
        return id.to_owned();
    }
    let job = |key: &JobKey| format!("{} {}", job_noun(cx, key), key.id);
    let name = cx.server.as_ref().and_then(|server| {
        let state = server.state();
        match kind {
            "alloc" => state.alloc(&id.into()).map(|it| job(&it.job_key())),
            "deployment" => {
                state.deployment(&id.into()).map(|it| format!("of {}", job(&it.job_key())))
            }
            "node" => state.node(&id.into()).map(|it| excerpt(&it.name)),
            "role" => state.acl_role(id).map(|it| excerpt(&it.name)),
            "token" => state.acl_token(id).map(|it| excerpt(&it.name)),
            "volume" => state.host_volume(namespace, id).map(|it| excerpt(&it.name)),
            _ => None,
        }
    });
    let noun = if kind == "alloc" { "allocation " } else { "" };
    name.filter(|name| !name.is_empty()).unwrap_or_else(|| format!("{noun}{id:.8}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_field_is_a_name_and_never_a_whole_object() {
        let body = json!({ "job": { "id": "web", "Env": { "A": "secret" } }, "Jobs": ["a", "b"] });
        assert_eq!(field(&body, "Job.ID"), "web");
        assert_eq!(field(&body, "Jobs"), "a, b");
        for path in ["Job", "Job.Env", "Job.ID.More", "Other"] {
            assert_eq!(field(&body, path), "", "{path}");
        }
    }
}
