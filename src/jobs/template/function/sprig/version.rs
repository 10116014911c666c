//! Semantic versions and constraints such as `>=1.2 <2 || ~3.1`. Pure: no I/O, clock or randomness.

use std::cmp::Ordering;

use semver::{BuildMetadata, Prerelease, Version};

use super::super::{Function, Outcome, checked_text, fixed};
use crate::go::Type::Text;
use crate::go::{Object, Value};

pub(in crate::function) const FUNCTIONS: &[Function] = &[
    fixed(&["semver"], &[Text], |call| {
        let original = call.text(0)?.to_owned();
        let version = version(&original)?;
        Ok(Value::object(Semver { version, original }))
    }),
    fixed(&["semverCompare"], &[Text, Text], |call| {
        let version = version(call.text(1)?)?;
        for alternative in call.text(0)?.split("||") {
            if satisfies_all(alternative, &version)? {
                return Ok(Value::Bool(true));
            }
        }
        Ok(Value::Bool(false))
    }),
];

#[derive(Debug)]
struct Semver {
    version: Version,
    original: String,
}

impl Object for Semver {
    fn type_name(&self) -> &'static str {
        "*semver.Version"
    }

    fn member(&self, name: &str, _: &[Value]) -> Option<Outcome> {
        Some(match name {
            "Major" => Ok(Value::Uint64(self.version.major)),
            "Minor" => Ok(Value::Uint64(self.version.minor)),
            "Patch" => Ok(Value::Uint64(self.version.patch)),
            "Prerelease" => checked_text(self.version.pre.as_str()),
            "Metadata" => checked_text(self.version.build.as_str()),
            "Original" => checked_text(&self.original),
            "String" => checked_text(self.version.to_string()),
            _ => return None,
        })
    }

    fn text(&self) -> Option<String> {
        Some(self.version.to_string())
    }
}

/// Parses a version with at least one numeric component.
fn version(text: &str) -> Result<Version, String> {
    let parsed = parse(text).filter(|(_, written)| *written > 0);
    parsed.map(|(version, _)| version).ok_or_else(|| "invalid semantic version".to_owned())
}

/// Parses a version and returns it with the number of explicit components. `v1.2` is 1.2.0, and `x`
/// is a wildcard.
fn parse(text: &str) -> Option<(Version, usize)> {
    let text = text.trim();
    let text = text.strip_prefix('v').unwrap_or(text);
    let (text, build) = text.split_once('+').unwrap_or((text, ""));
    let (numbers, pre) = text.split_once('-').unwrap_or((text, ""));
    let parts: Vec<&str> = numbers.split('.').collect();
    let written = parts.iter().take_while(|part| !matches!(**part, "x" | "X" | "*")).count();
    let number = |at: usize| match parts.get(at) {
        Some(part) if at < written => part.parse().ok(),
        _ => Some(0),
    };
    let version = Version {
        major: number(0)?,
        minor: number(1)?,
        patch: number(2)?,
        pre: Prerelease::new(pre).ok()?,
        build: BuildMetadata::new(build).ok()?,
    };
    (parts.len() <= 3).then_some((version, written))
}

/// Whether `version` satisfies all of the constraints.
fn satisfies_all(constraints: &str, version: &Version) -> Result<bool, String> {
    let improper = || "improper constraint".to_owned();
    if let Some((from, to)) = constraints.split_once(" - ") {
        let from = satisfies(">=", from, version).ok_or_else(improper)?;
        return Ok(from && satisfies("<=", to, version).ok_or_else(improper)?);
    }
    let is_sign = |c: char| "=!<>~^".contains(c);
    let mut all = true;
    let mut sign = "";
    for word in constraints.split([' ', ',']).filter(|word| !word.is_empty()) {
        let (found, bound) = word.split_at(word.find(|c| !is_sign(c)).unwrap_or(word.len()));
        sign = if found.is_empty() { sign } else { found };
        if bound.is_empty() {
            continue;
        }
        all &= satisfies(sign, bound, version).ok_or_else(improper)?;
        sign = "";
    }
    if sign.is_empty() { Ok(all) } else { Err(improper()) }
}

fn satisfies(sign: &str, bound: &str, version: &Version) -> Option<bool> {
    let (bound, written) = parse(bound)?;
    // A prerelease matches only constraints that name a prerelease.
    if !version.pre.is_empty() && bound.pre.is_empty() {
        return Some(false);
    }
    let numbers = |version: &Version| [version.major, version.minor, version.patch];
    let begins = |count: usize| numbers(version)[..count] == numbers(&bound)[..count];
    let order = version.cmp_precedence(&bound);
    let written = written.min(3);
    Some(match sign {
        "" | "=" if written == 3 => order == Ordering::Equal,
        "" | "=" => begins(written),
        "!=" if written == 3 => order != Ordering::Equal,
        "!=" => !begins(written),
        ">" if written == 3 => order == Ordering::Greater,
        ">" => order == Ordering::Greater && !begins(written),
        "<" => order == Ordering::Less,
        ">=" | "=>" => order != Ordering::Less,
        "<=" | "=<" => order != Ordering::Greater || written < 3 && begins(written),
        "~" | "~>" => order != Ordering::Less && begins(written.min(2)),
        "^" => {
            let first = numbers(&bound).iter().position(|number| *number > 0);
            order != Ordering::Less && begins(first.map_or(written, |at| at + 1))
        }
        _ => return None,
    })
}
