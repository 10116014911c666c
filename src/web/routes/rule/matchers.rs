//! Builds the rule for one matcher and its arguments.
//!
//! Pure: no I/O, clock or randomness.

use std::net::IpAddr;

use super::parse::join;
use super::{Pattern, Rule};
use crate::front::ip_ranges;
use crate::host::is_dns_name;

type Result<T = Rule> = std::result::Result<T, String>;

/// Takes the matcher's name in lower case, and at least one argument.
pub(super) type Matcher = fn(&str, &[String]) -> Result;

pub(super) fn http(name: &str, arguments: &[String]) -> Result {
    match name {
        "host" | "hostheader" => any_of(arguments, host),
        "hostregexp" => any_of(arguments, host_pattern),
        "path" => any_of(arguments, |text| path(text, "$", Rule::Path)),
        "pathprefix" => any_of(arguments, path_prefix),
        "pathregexp" => any_of(arguments, |text| Pattern::new(text).map(Rule::PathRegexp)),
        "method" => any_of(arguments, |text| Ok(Rule::Method(text.to_ascii_uppercase()))),
        "clientip" => any_of(arguments, client_ip),
        "header" | "headers" => header(arguments).map(|(name, it)| Rule::Header(name, it.clone())),
        "headerregexp" | "headersregexp" => {
            let (name, value) = header(arguments)?;
            Ok(Rule::HeaderRegexp(name, Pattern::new(value)?))
        }
        "query" | "queryregexp" => query(name, arguments),
        _ => Err(
            "unknown matcher; expected Host, HostRegexp, Path, PathPrefix, PathRegexp, Method, \
                  Header, HeaderRegexp, Query, QueryRegexp or ClientIP"
                .to_owned(),
        ),
    }
}

pub(super) fn tcp(name: &str, arguments: &[String]) -> Result {
    match name {
        "hostsni" => any_of(arguments, host),
        "hostsniregexp" => any_of(arguments, host_pattern),
        "clientip" => http(name, arguments),
        _ => Err("unknown matcher; expected HostSNI, HostSNIRegexp or ClientIP".to_owned()),
    }
}

fn any_of(arguments: &[String], build: impl Fn(&str) -> Result) -> Result {
    let one = |text: &String| if text.is_empty() { Err("empty value".into()) } else { build(text) };
    Ok(join(arguments.iter().map(one).collect::<Result<_>>()?, Rule::Or))
}

fn client_ip(text: &str) -> Result {
    Ok(join(ip_ranges(text)?.into_iter().map(Rule::ClientIp).collect(), Rule::Or))
}

fn host(text: &str) -> Result {
    if text == "*" {
        return Ok(Rule::Any);
    }
    let name = text.strip_suffix('.').unwrap_or(text).trim_matches(['[', ']']).to_ascii_lowercase();
    if !is_dns_name(&name) && name.parse::<IpAddr>().is_err() {
        return Err(format!("invalid host name {text:?}: expected ASCII, without scheme and port"));
    }
    Ok(Rule::Host(name))
}

fn host_pattern(text: &str) -> Result {
    let source = template(text, "[^.]+").map(|source| format!("(?i)^{source}$"));
    Pattern::new(source.as_deref().unwrap_or(text)).map(Rule::HostRegexp)
}

/// Reads `api` as `/api`.
fn path_prefix(text: &str) -> Result {
    let slash = if text.starts_with(|c: char| c.is_alphanumeric() || c == '_') { "/" } else { "" };
    path(&format!("{slash}{text}"), "", Rule::PathPrefix)
}

fn path(text: &str, anchor: &str, literal: fn(String) -> Rule) -> Result {
    if !text.starts_with('/') {
        return Err(format!("invalid path {text:?}: expected a leading `/`"));
    }
    match template(text, "[^/]+") {
        Some(source) => Pattern::new(&format!("^{source}{anchor}")).map(Rule::PathRegexp),
        None => Ok(literal(text.to_owned())),
    }
}

/// Translates Traefik 2's `{name}` and `{name:pattern}`. Returns `None` if `text` has neither.
fn template(text: &str, default: &str) -> Option<String> {
    let (mut source, mut rest) = (String::new(), text);
    while let Some((literal, tail)) = rest.split_once('{') {
        let is_name = tail.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_');
        if !is_name || literal.contains('\\') {
            return None;
        }
        let mut depth = 1;
        let end = tail.find(|c: char| {
            depth += i32::from(c == '{') - i32::from(c == '}');
            depth == 0
        })?;
        let pattern = tail[..end].split_once(':').map_or(default, |(_, pattern)| pattern);
        source.extend([regex::escape(literal).as_str(), "(?:", pattern, ")"]);
        rest = &tail[end + 1..];
    }
    (!source.is_empty()).then(|| format!("{source}{}", regex::escape(rest)))
}

fn header(arguments: &[String]) -> Result<(String, &String)> {
    let [name, value] = arguments else { return Err("expected a name and a value".to_owned()) };
    let parsed = http::HeaderName::from_bytes(name.as_bytes());
    Ok((parsed.map_err(|_| format!("invalid header name {name:?}"))?.as_str().to_owned(), value))
}

fn query(matcher: &str, arguments: &[String]) -> Result {
    let pair = |(name, value): (&str, &str)| Rule::Query(name.to_owned(), value.to_owned());
    let pairs: Option<Vec<Rule>> =
        arguments.iter().map(|it| it.split_once('=').map(pair)).collect();
    match (pairs, arguments) {
        (Some(pairs), _) => Ok(join(pairs, Rule::And)),
        (None, [name]) => Ok(Rule::Query(name.clone(), String::new())),
        (None, [name, value]) if matcher == "query" => Ok(Rule::Query(name.clone(), value.clone())),
        (None, [name, value]) => Ok(Rule::QueryRegexp(name.clone(), Pattern::new(value)?)),
        (None, _) => Err("expected a name and an optional value".to_owned()),
    }
}
