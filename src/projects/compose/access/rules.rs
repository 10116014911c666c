//! The keys and labels of one service that decide where its routes lead and who may pass.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use stead_routes::audience::openings;
use stead_routes::routes::Source;
use stead_routes::rule::{Rule, parse_http};

use crate::catalog::LOGIN_KEY;
use crate::convert::routes::{OPTION_LABELS, has_traefik_tags, is_traefik_label, login_key};
use crate::project::{Extension, Port, Protocol, Service};
use crate::{Location, Project, Text};

/// Values by label. `x-stead-login` and the published ports have keys of their own.
pub type Rules = BTreeMap<String, String>;

pub(super) const LOGIN_LABEL: &str = "ingress.login";
/// The restrictions that need no other label.
pub(super) const GUARDS: [&str; 4] =
    [LOGIN_KEY, LOGIN_LABEL, "ingress.private", "ingress.client_cert"];
const PORT_PREFIX: &str = "port ";
const PUBLIC_KEY: &str = "x-stead-public";
const PUBLIC: &str = "public";
/// Number of differing rules that [`narrowed`] tries.
const MAX_TRIED: usize = 64;

pub(super) fn of(project: &Project, service: &Service) -> Rules {
    let mut rules = Rules::new();
    for (key, text) in service.labels.iter().chain(&service.deploy.labels) {
        // The job shows a value from a variable only if it is a part of a route.
        let is_shown = || !text.has_variables() || has_traefik_tags(service);
        if let Some(option) = OPTION_LABELS.iter().find(|it| it.eq_ignore_ascii_case(key)) {
            rules.insert((*option).to_owned(), text.as_str().to_owned());
        } else if is_traefik_label(key) && is_shown() {
            rules.insert(key.clone(), text.as_str().to_owned());
        }
    }
    let login = login_key(project, service).and_then(|it| it.value.as_str());
    rules.extend(login.map(|it| (LOGIN_KEY.to_owned(), it.to_owned())));
    for port in &service.ports {
        let value = binding(port);
        let widest = rules.entry(port_key(port)).or_insert_with(|| value.clone());
        if width(&value) > width(widest) {
            *widest = value;
        }
    }
    rules
}

/// Changes a service that has the `declared` rules, so that it has the `wanted` ones. With `inherits`,
/// its project has a login.
pub(super) fn apply(service: &mut Service, declared: &Rules, wanted: &Rules, inherits: bool) {
    let location = Location::default();
    for key in differences(declared, wanted) {
        let value = wanted.get(key);
        if key == LOGIN_KEY && value.is_none() && !inherits {
            service.extensions.remove(key);
        } else if key == LOGIN_KEY {
            let value = value.map_or("false", String::as_str).into();
            service.extensions.insert(key.clone(), Extension { location: location.clone(), value });
        } else if key.starts_with(PORT_PREFIX) {
            let value = value.map_or("", String::as_str);
            let own = service.ports.iter_mut().filter(|it| port_key(it) == *key);
            for port in own.filter(|it| width(&binding(it)) > width(value)) {
                port.extensions.remove(PUBLIC_KEY);
                port.host_ip = value.parse().ok();
            }
        } else {
            for labels in [&mut service.labels, &mut service.deploy.labels] {
                labels.retain(|other, _| !other.eq_ignore_ascii_case(key));
            }
            service.labels.extend(value.map(|it| (key.clone(), Text::literal(it, &location))));
        }
    }
}

pub(super) fn differences<'a>(one: &'a Rules, other: &'a Rules) -> BTreeSet<&'a String> {
    one.keys().chain(other.keys()).filter(|key| one.get(*key) != other.get(*key)).collect()
}

pub(super) fn is_on(rules: &Rules, key: &str) -> bool {
    rules.get(key).is_some_and(|it| it != "false")
}

/// Whether the rules may keep any client out.
pub(super) fn is_guarded(rules: &Rules) -> bool {
    GUARDS.iter().any(|key| is_on(rules, key)) || rules.keys().any(|it| is_list(it))
}

/// Returns the host names in the rules of Traefik's routers.
pub(super) fn hosts(rules: &Rules) -> BTreeSet<String> {
    let texts = rules.iter().filter(|(key, _)| is_rule(key));
    let parsed: Vec<_> = texts.filter_map(|it| parse_http(it.1).ok()).collect();
    parsed.iter().filter_map(Rule::hosts).flatten().map(str::to_owned).collect()
}

/// Returns the rules in `effect` after an edit that changes the declared ones from `old` to `new`.
pub(super) fn edited(effect: &Rules, old: &Rules, new: &Rules) -> Rules {
    let (mut rules, mut changed) = (effect.clone(), differences(old, new));
    // A single label of a router that is not in effect would define it without its middlewares.
    let is_foreign = |key: &&String| {
        subject(key).is_some_and(|it| has_subject(old, it) && !has_subject(effect, it))
    };
    if changed.iter().any(is_foreign) {
        changed.extend(effect.keys().chain(new.keys()).filter(|it| is_traefik_label(it)));
    }
    for key in changed {
        rules.remove(key);
        rules.extend(new.get(key).map(|it| (key.clone(), it.clone())));
    }
    rules
}

/// Like [`narrowed`], and also removes the users that `wanted` has dropped from a list of passwords.
pub(super) fn restricted(effect: &Rules, wanted: &Rules) -> Rules {
    let mut rules = narrowed(effect, wanted);
    let lists = rules.iter_mut().filter(|it| it.0.to_ascii_lowercase().ends_with("auth.users"));
    for (key, users) in lists {
        let is_known = |user: &str| users.split(',').any(|it| it.trim() == user.trim());
        if let Some(fewer) = wanted.get(key).filter(|it| it.split(',').all(is_known)) {
            users.clone_from(fewer);
        }
    }
    rules
}

pub(super) fn is_port(key: &str) -> bool {
    key.starts_with(PORT_PREFIX)
}

/// Returns `rules` without the restrictions that `other` lacks.
pub(super) fn without_new_guards(rules: &Rules, other: &Rules) -> Rules {
    let mut all = rules.clone();
    all.retain(|key, _| !GUARDS.contains(&key.as_str()) || !is_on(rules, key) || is_on(other, key));
    all
}

/// Returns `today`'s rules for an older file that has the `declared` ones.
pub(super) fn kept(today: &Rules, declared: &Rules) -> Rules {
    let mut rules = today.clone();
    rules.retain(|key, _| !key.starts_with(PORT_PREFIX));
    for (key, value) in declared {
        if key.starts_with(PORT_PREFIX) {
            let now = today.get(key).map_or("", String::as_str);
            let narrower = if width(now) < width(value) { now } else { value };
            rules.insert(key.clone(), narrower.to_owned());
        } else if key.to_ascii_lowercase().ends_with(".server.port") && rules.contains_key(key) {
            // The older code may listen on another port.
            rules.insert(key.clone(), value.clone());
        } else if value == "false" && GUARDS.contains(&key.as_str()) {
            rules.entry(key.clone()).or_insert_with(|| value.clone());
        }
    }
    rules
}

/// Returns `today`'s rules with the restrictions that they have lost since `then`. A password that
/// was only replaced stays.
pub fn narrowed(today: &Rules, then: &Rules) -> Rules {
    let mut rules = today.clone();
    let mut keys = differences(today, then);
    keys.retain(|key| match subject(key) {
        Some(subject) => has_subject(today, subject) && has_subject(then, subject),
        None if key.starts_with("ingress=") => today.contains_key(*key) && then.contains_key(*key),
        None => !is_traefik_label(key) && !key.starts_with(PORT_PREFIX),
    });
    for key in keys.into_iter().take(MAX_TRIED) {
        let mut tried = rules.clone();
        let now = tried.remove(key).filter(|_| is_list(key)).unwrap_or_default();
        if let Some(old) = then.get(key) {
            let is_new = |it: &&str| !it.is_empty() && old.split(',').all(|old| old.trim() != *it);
            let added = now.split(',').map(str::trim).filter(is_new);
            tried.insert(
                key.clone(),
                [&**old].into_iter().chain(added).collect::<Vec<_>>().join(","),
            );
        }
        let is_missing = |key: &String| {
            subject(key).is_some_and(|it| it.contains(".middlewares.") && !has_subject(today, it))
        };
        let definitions = then.iter().filter(|it| is_list(key) && is_missing(it.0));
        tried.extend(definitions.map(|(key, value)| (key.clone(), value.clone())));
        let [old, new] = [&rules, &tried].map(source);
        // Policies can admit guests whom a plain login does not, but the owner has chosen them.
        let names_policies = [LOGIN_KEY, LOGIN_LABEL].contains(&key.as_str())
            && today.get(key).is_some_and(|it| matches!(it.as_str(), "" | "true"));
        if (names_policies && is_on(then, key) || openings(&old, &new).is_empty())
            && openings(&new, &old).iter().any(|it| it.lost.is_some())
        {
            rules = tried;
        }
    }
    rules
}

/// Returns a service with these rules as its tags.
fn source(rules: &Rules) -> [Source; 1] {
    let tag = |(key, value): (&String, &String)| match key.as_str() {
        LOGIN_KEY => format!("{LOGIN_LABEL}={value}"),
        _ if key.starts_with("ingress=") => format!("{key} {value}"),
        _ if value.is_empty() => key.clone(),
        _ => format!("{key}={value}"),
    };
    let mut tags: Vec<_> =
        rules.iter().filter(|it| !it.0.starts_with(PORT_PREFIX)).map(tag).collect();
    if !rules.keys().any(|it| it.starts_with("ingress=")) {
        tags.push("ingress=domain.invalid".to_owned());
    }
    if !rules.contains_key("traefik.enable") && rules.keys().any(|it| subject(it).is_some()) {
        tags.push("traefik.enable=true".to_owned());
    }
    [Source { name: "service".to_owned(), tags, ..Source::default() }]
}

/// Whether a label is the rule of a router.
pub(super) fn is_rule(key: &str) -> bool {
    key.rsplit('.').next() == Some("rule")
}

/// Whether a label lists middlewares.
fn is_list(key: &str) -> bool {
    key.rsplit('.').next().is_some_and(|it| it.eq_ignore_ascii_case("middlewares"))
}

/// Returns the start of a label that names a router, service or middleware, with the last dot.
fn subject(key: &str) -> Option<&str> {
    let (at, _) = key.match_indices('.').nth(3).filter(|_| is_traefik_label(key))?;
    Some(&key[..=at])
}

fn has_subject(rules: &Rules, subject: &str) -> bool {
    rules.keys().any(|it| it.starts_with(subject))
}

fn port_key(port: &Port) -> String {
    let suffix = if port.protocol == Protocol::Udp { "/udp" } else { "" };
    format!("{PORT_PREFIX}{}{suffix}", port.target)
}

fn binding(port: &Port) -> String {
    if port.extensions.get(PUBLIC_KEY).is_some_and(|it| it.value == true) {
        return PUBLIC.to_owned();
    }
    port.host_ip.map(|it| it.to_string()).unwrap_or_default()
}

/// Orders the results of [`binding`] by the clients that they admit.
fn width(binding: &str) -> u8 {
    match binding.parse::<IpAddr>() {
        Ok(address) if address.is_loopback() => 0,
        Ok(address) if stead_model::exposure::is_private(address) => 1,
        _ if binding == PUBLIC => 3,
        _ => 2,
    }
}
