//! Sprig's `urlParse` and `urlJoin`. Pure: no I/O, clock or randomness.

use super::super::{Function, Outcome, checked_text, fixed};
use crate::go::Type::{self, Text};
use crate::go::{Key, Map, Value};

pub(in crate::function) const FUNCTIONS: &[Function] = &[
    fixed(&["urlParse"], &[Text], |call| parse(call.text(0)?)),
    fixed(&["urlJoin"], &[Type::MAP], |call| join(call.map(0)?)),
];

fn parse(text: &str) -> Outcome {
    let (rest, fragment) = text.split_once('#').unwrap_or((text, ""));
    let is_scheme = |scheme: &str| {
        scheme.starts_with(|c: char| c.is_ascii_alphabetic())
            && scheme.chars().all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c))
    };
    let (scheme, rest) =
        rest.split_once(':').filter(|(scheme, _)| is_scheme(scheme)).unwrap_or(("", rest));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (authority, path) = match rest.strip_prefix("//") {
        Some(rest) => rest.split_at(rest.find('/').unwrap_or(rest.len())),
        None => ("", rest),
    };
    let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    if host.starts_with('[') && !host.contains(']') {
        return Err("unable to parse url: missing ']' in host".to_owned());
    }
    let is_opaque = !scheme.is_empty() && authority.is_empty() && !path.starts_with('/');
    let name = match host.strip_prefix('[').and_then(|host| host.split_once(']')) {
        Some((name, _)) => name,
        None => host.split(':').next().unwrap_or(host),
    };
    let entries = [
        ("scheme", scheme),
        ("host", host),
        ("hostname", name),
        ("path", if is_opaque { "" } else { path }),
        ("query", query),
        ("opaque", if is_opaque { path } else { "" }),
        ("fragment", fragment),
        ("userinfo", user),
    ];
    Map::of(entries.map(|(key, part)| (Key::text(key), Value::text(part)))).map(Value::Map)
}

fn join(map: &Map) -> Outcome {
    let part = |name: &str, before: &str, after: &str| match map.get(&Key::text(name)) {
        Some(Value::Text(text)) if !text.is_empty() => {
            format!("{before}{}{after}", String::from_utf8_lossy(&text))
        }
        _ => String::new(),
    };
    let scheme = part("scheme", "", ":").to_lowercase();
    let authority = format!("{}{}", part("userinfo", "", "@"), part("host", "", ""));
    let authority = if authority.is_empty() { authority } else { format!("//{authority}") };
    let path = part("path", "", "");
    let slash =
        if authority.is_empty() || path.is_empty() || path.starts_with('/') { "" } else { "/" };
    let rest = format!("{}{}", part("query", "?", ""), part("fragment", "#", ""));
    match part("opaque", "", "") {
        opaque if opaque.is_empty() => {
            checked_text(format!("{scheme}{authority}{slash}{path}{rest}"))
        }
        opaque => checked_text(format!("{scheme}{opaque}{rest}")),
    }
}
