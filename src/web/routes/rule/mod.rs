//! Traefik's rule language.
//!
//! A [`Rule`] holds its regular expressions compiled, so the parsed or deserialized value is also
//! the matcher.
//!
//! Pure: no I/O, clock or randomness.

mod matchers;
mod matching;
mod parse;
mod pattern;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

pub use self::matching::{Request, covers};
pub(crate) use self::parse::join;
pub use self::parse::{parse_http, parse_tcp};
pub use self::pattern::Pattern;

/// A parsed rule.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Rule {
    /// Matches everything.
    Any,
    /// A host or TLS server name in lower case. A leading `*.` stands for one label.
    Host(String),
    /// A pattern for the host or TLS server name.
    HostRegexp(Pattern),
    /// The complete path.
    Path(String),
    /// The start of the path. `/app` also matches `/apple`.
    PathPrefix(String),
    /// A pattern for the path.
    PathRegexp(Pattern),
    /// A method in upper case.
    Method(String),
    /// A header's name in lower case, and one of its values.
    Header(String, String),
    /// A header's name in lower case, and a pattern for one of its values.
    HeaderRegexp(String, Pattern),
    /// A query parameter's name, and one of its values.
    Query(String, String),
    /// A query parameter's name, and a pattern for one of its values.
    QueryRegexp(String, Pattern),
    /// A range that contains the client's address.
    ClientIp(IpNet),
    /// The rule does not match.
    Not(Box<Rule>),
    /// All rules match.
    And(Vec<Rule>),
    /// At least one rule matches.
    Or(Vec<Rule>),
}

impl Rule {
    /// Returns the names outside which the rule never matches, or `None` if any host can match.
    /// A name may start with `*.`.
    pub fn hosts(&self) -> Option<BTreeSet<&str>> {
        match self {
            Self::Host(name) => Some(BTreeSet::from([name.as_str()])),
            Self::And(rules) => rules
                .iter()
                .filter_map(Self::hosts)
                .min_by_key(|names| (names.iter().any(|name| name.starts_with('*')), names.len())),
            Self::Or(rules) => rules.iter().try_fold(BTreeSet::new(), |mut names, rule| {
                names.extend(rule.hosts()?);
                Some(names)
            }),
            _ => None,
        }
    }

    /// Returns whether the rule depends on the client's address.
    pub fn checks_client(&self) -> bool {
        match self {
            Self::ClientIp(_) => true,
            Self::Not(rule) => rule.checks_client(),
            Self::And(rules) | Self::Or(rules) => rules.iter().any(Self::checks_client),
            _ => false,
        }
    }

    /// Returns the host names that the rule asks for, even if it can match other hosts too.
    pub fn named_hosts(&self) -> BTreeSet<&str> {
        match self {
            Self::Host(name) => BTreeSet::from([name.as_str()]),
            Self::And(rules) | Self::Or(rules) => {
                rules.iter().flat_map(Self::named_hosts).collect()
            }
            _ => BTreeSet::new(),
        }
    }
}

/// Writes the rule in the v3 syntax.
impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Any => call(f, "Host", &["*"]),
            Self::Host(name) => call(f, "Host", &[name]),
            Self::HostRegexp(pattern) => call(f, "HostRegexp", &[pattern.as_str()]),
            Self::Path(path) => call(f, "Path", &[path]),
            Self::PathPrefix(path) => call(f, "PathPrefix", &[path]),
            Self::PathRegexp(pattern) => call(f, "PathRegexp", &[pattern.as_str()]),
            Self::Method(method) => call(f, "Method", &[method]),
            Self::Header(name, value) => call(f, "Header", &[name, value]),
            Self::HeaderRegexp(name, value) => call(f, "HeaderRegexp", &[name, value.as_str()]),
            Self::Query(name, value) => call(f, "Query", &[name, value]),
            Self::QueryRegexp(name, value) => call(f, "QueryRegexp", &[name, value.as_str()]),
            Self::ClientIp(range) => call(f, "ClientIP", &[&range.to_string()]),
            Self::Not(rule) => {
                f.write_str("!")?;
                operand(f, rule)
            }
            Self::And(rules) | Self::Or(rules) => {
                let operator = if matches!(self, Self::And(_)) { " && " } else { " || " };
                rules.iter().enumerate().try_for_each(|(index, rule)| {
                    f.write_str(if index == 0 { "" } else { operator })?;
                    operand(f, rule)
                })
            }
        }
    }
}

fn operand(f: &mut fmt::Formatter<'_>, rule: &Rule) -> fmt::Result {
    match rule {
        Rule::And(_) | Rule::Or(_) => write!(f, "({rule})"),
        _ => write!(f, "{rule}"),
    }
}

fn call(f: &mut fmt::Formatter<'_>, name: &str, arguments: &[&str]) -> fmt::Result {
    write!(f, "{name}(")?;
    for (index, argument) in arguments.iter().enumerate() {
        f.write_str(if index == 0 { "" } else { ", " })?;
        if argument.contains('`') {
            write!(f, "\"{}\"", argument.replace('\\', r"\\").replace('"', "\\\""))?;
        } else {
            write!(f, "`{argument}`")?;
        }
    }
    f.write_str(")")
}
