//! Our own tags: `ingress=HOST[,HOST…][/PATH] [OPTION…]`, `ingress.private`, `ingress.login`,
//! `ingress.client_cert` and `ingress.public`.
//!
//! Pure: no I/O, clock or randomness.

use super::{Guard, Kind, Router, Tags, Target, Upstream, default_cookie, priority_of, protocol};
use crate::front::ProxyProtocol;
use crate::host;
use crate::options::flag;
use crate::rule::Rule;
use crate::spelling::resembles_restriction;

/// Below every rule with a default priority, and above the usual catch-all with priority 1.
const WILDCARD_PRIORITY: i64 = 2;

/// Adds one route for each host in the value of an `ingress=` tag.
pub(super) fn add_routes(value: &str, tags: &mut Tags) {
    let mut words = value.split_whitespace();
    let address = words.next().unwrap_or_default();
    let (names, path) = address.split_at(address.find('/').unwrap_or(address.len()));
    let written = path.trim_end_matches('/');
    let path = plain_prefix(written);
    let (mut shared, mut upstream) = (Router::default(), Upstream::default());
    let mut hosts = Vec::new();
    for name in names.split(',') {
        match host::parse(name) {
            Ok(host) => hosts.push(host),
            Err(reason) if name.is_empty() => {
                shared.refuse(format!("{reason}; hint: put no space after a comma"));
            }
            Err(reason) => shared.refuse(reason),
        }
    }
    for word in words {
        if let Err(reason) = option(word, path, &mut shared, &mut upstream) {
            shared.has_unread_options = true;
            shared.refuse(reason);
        }
    }
    if hosts.is_empty() {
        let reason = shared.error.unwrap_or_default();
        tags.warnings.push(format!(
            "the tag \"ingress={}\" publishes nothing: {reason}",
            value.escape_debug()
        ));
        return;
    }
    if path != written {
        let reason =
            format!("invalid path {written:?}: expected one prefix such as /app, after all names");
        if path.is_empty() {
            shared.refuse_rule(reason);
        } else {
            shared.refuse(reason);
        }
    }
    shared.target = Target::Own(upstream);
    for host in hosts {
        let router = route(&shared, format!("{host}{written}"), host, path);
        match tags.routers.iter_mut().find(|other| other.name == router.name) {
            Some(other) => other.refuse("it is defined twice; hint: put all options in one tag"),
            None => tags.routers.push(router),
        }
        if tags.routers.len() > super::MAX_DEFINITIONS {
            return;
        }
    }
}

/// Returns the segments of `path` up to the first invalid one.
fn plain_prefix(path: &str) -> &str {
    let is_plain = |segment: &&str| {
        !matches!(*segment, "" | "." | "..")
            && segment.chars().all(|c| c.is_ascii_alphanumeric() || "-._~@:+".contains(c))
    };
    let plain = path.split('/').skip(1).take_while(is_plain);
    &path[..plain.map(|segment| segment.len() + 1).sum::<usize>()]
}

fn route(shared: &Router, mut name: String, host: String, path: &str) -> Router {
    if !shared.entry_points.is_empty() {
        name = format!("{name}@{}", shared.entry_points.join(","));
    }
    let mut priority = priority_of(&format!("Host(`{host}`)"));
    let is_wildcard = host.starts_with('*');
    let mut rule = Rule::Host(host);
    if !path.is_empty() {
        priority = priority_of(&format!("{rule} && PathPrefix(`{path}`)"));
        let below = vec![Rule::Path(path.to_owned()), Rule::PathPrefix(format!("{path}/"))];
        rule = Rule::And(vec![rule, Rule::Or(below)]);
    }
    if is_wildcard {
        priority = (WILDCARD_PRIORITY, path.len());
    }
    Router { name, text: rule.to_string(), rule: Some(rule), priority, ..shared.clone() }
}

fn option(word: &str, path: &str, to: &mut Router, upstream: &mut Upstream) -> Result<(), String> {
    let (key, value) = word.split_once('=').map_or((word, None), |(key, value)| (key, Some(value)));
    match (key.to_ascii_lowercase().as_str(), value) {
        ("private", _) => to.guard.private |= switch(key, value)?,
        ("public", _) => to.is_public = switch(key, value)?,
        ("login", _) => to.guard.login = login(value)?,
        ("client_cert", _) => to.guard.client_cert = Some(client_cert(value)?),
        ("strip", _) => {
            to.strip = (switch(key, value)? && !path.is_empty()).then(|| path.to_owned());
        }
        ("proxy_protocol", _) => {
            upstream.proxy_protocol = ProxyProtocol::parse(value.unwrap_or_default())?;
        }
        ("keep_slashes", _) => to.keep_slashes = switch(key, value)?,
        ("sticky", _) => {
            upstream.sticky_cookie = switch(key, value)?.then(|| default_cookie(path));
        }
        ("middlewares" | "middleware", Some(names)) => to.middlewares.extend(list(key, names)?),
        ("entrypoints" | "entrypoint", Some(names)) => to.entry_points.extend(list(key, names)?),
        ("scheme", Some(scheme)) => upstream.protocol = protocol(scheme)?,
        (_, None) if host::parse(word).is_ok() => {
            return Err(format!("unknown option {word:?}; hint: separate names with a comma"));
        }
        _ => {
            return Err(format!(
                "unknown option {word:?}: expected private, login, public, strip, sticky, \
                 middlewares=…, client_cert=…, proxy_protocol, keep_slashes, entrypoints=… or scheme=…"
            ));
        }
    }
    Ok(())
}

fn switch(key: &str, value: Option<&str>) -> Result<bool, String> {
    value
        .map_or(Some(true), flag)
        .ok_or_else(|| format!("invalid value of {key:?}: expected true or false"))
}

fn list(key: &str, text: &str) -> Result<Vec<String>, String> {
    let items: Vec<String> = text.split(',').map(|item| item.trim().to_owned()).collect();
    if items.iter().any(String::is_empty) {
        return Err(format!("the option {key:?} has an empty name; hint: write `{key}=a,b`"));
    }
    Ok(items)
}

fn client_cert(value: Option<&str>) -> Result<String, String> {
    let name = value.filter(|name| !name.is_empty()).map(str::to_ascii_lowercase);
    name.ok_or_else(|| "`client_cert` needs the name of a `tls_options` block".to_owned())
}

fn login(value: Option<&str>) -> Result<Option<Vec<String>>, String> {
    match value {
        None | Some("true") => Ok(Some(Vec::new())),
        Some("false") => Ok(None),
        Some(names) => list("login", names).map(Some),
    }
}

/// Applies the tags that start with `ingress.` to all routes of the service.
pub(super) fn guard_all(all: &[String], tags: &mut Tags) {
    let (mut guard, mut keep_slashes, mut error) = (Guard::default(), false, None);
    let mut is_public = false;
    for tag in all {
        let pair = tag.split_once('=').map(|(key, value)| (key, Some(value.trim())));
        let (key, value) = pair.unwrap_or((tag.as_str(), None));
        let result = match key.trim().to_ascii_lowercase().as_str() {
            "ingress.private" => switch(key, value).map(|is_on| guard.private |= is_on),
            "ingress.keep_slashes" => switch(key, value).map(|is_on| keep_slashes |= is_on),
            "ingress.public" => switch(key, value).map(|is_on| is_public |= is_on),
            "ingress.login" => login(value).and_then(|names| {
                let both = guard.login.as_ref().zip(names.as_ref());
                if both.is_some_and(|(a, b)| a != b && !a.is_empty() && !b.is_empty()) {
                    return Err("the service has two different logins; hint: remove one".to_owned());
                }
                guard.login = guard.login.take().max(names);
                Ok(())
            }),
            "ingress.client_cert" => client_cert(value).map(|name| guard.client_cert = Some(name)),
            "ingress" if matches!(value, Some("private" | "login")) => {
                Err(format!("invalid tag {tag:?}; hint: write a dot in place of `=`"))
            }
            other if other.starts_with("traefik.") => Ok(()),
            other if other.starts_with("ingress.") || resembles_restriction(other) => Err(format!(
                "unknown tag {key:?}: expected ingress.private, ingress.login, ingress.public, \
                 ingress.client_cert, ingress.keep_slashes or traefik.…"
            )),
            bare @ ("private" | "login") if value.is_none() => {
                let hint = format!("write \"ingress.{bare}\" to restrict them");
                let text = format!("the tag {tag:?} has no effect on routes; hint: {hint}");
                // Traefik's constraints select services by such tags.
                let is_open =
                    |it: &Router| it.kind == Kind::Own && !it.is_restricted() && !it.is_public;
                if tags.routers.iter().any(is_open)
                    && !all.iter().any(|it| it.starts_with("ingress."))
                {
                    Err(text)
                } else {
                    tags.warnings.push(text);
                    Ok(())
                }
            }
            _ => Ok(()),
        };
        error = error.or_else(|| result.err());
    }
    for router in &mut tags.routers {
        router.is_public |= is_public;
        router.keep_slashes |= keep_slashes;
        router.guard.add(&guard);
        if let Some(reason) = &error {
            router.refuse(reason.as_str());
        }
    }
    tags.guard = guard;
}
