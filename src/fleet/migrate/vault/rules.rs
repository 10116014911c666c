//! Reads Vault's ACL policies, and evaluates them as Vault does.
//!
//! A pattern may end with `*`, and a segment `+` matches any one segment. Of all patterns that
//! match a path, only the one with the highest priority applies.
//!
//! Pure: no I/O, clock or randomness.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde_json::Value;
use stead_jobspec::agent_config::{self, Content, Item};

/// Maximum number of rules in a policy.
const MAX_RULES: usize = 1000;

/// The capabilities of a rule that matter for reading.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "independent capabilities")]
pub(super) struct Capabilities {
    pub(super) read: bool,
    pub(super) list: bool,
    pub(super) deny: bool,
}

impl Capabilities {
    pub(super) fn reads(self) -> bool {
        self.read && !self.deny
    }

    pub(super) fn lists(self) -> bool {
        self.list && !self.deny
    }
}

/// The rules of one or more policies, by pattern.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Rules(pub(super) BTreeMap<String, Capabilities>);

impl Rules {
    /// Parses a policy in HCL or JSON.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let blocks = if text.trim_start().starts_with('{') {
            from_json(stead_sys::json::from_str(text).map_err(|error| error.to_string())?)
        } else {
            Content::Body(agent_config::parse(text).map_err(|(offset, reason)| {
                format!("line {}: {reason}", text.get(..offset).unwrap_or(text).split('\n').count())
            })?)
        };
        let mut rules = Self::default();
        let paths = members(&blocks).into_iter().filter(|item| item.name == "path");
        for rule in paths.flat_map(|path| members(&path.content)) {
            rules.add(rule.name.strip_prefix('/').unwrap_or(&rule.name), capabilities(rule));
        }
        if rules.0.len() > MAX_RULES {
            return Err(format!("it has more than {MAX_RULES} rules"));
        }
        Ok(rules)
    }

    /// Adds a rule. Rules with the same pattern are merged.
    pub(super) fn add(&mut self, pattern: &str, added: Capabilities) {
        let merged = self.0.entry(pattern.to_owned()).or_default();
        merged.read |= added.read;
        merged.list |= added.list;
        merged.deny |= added.deny;
    }

    /// Returns whether a rule has a template.
    pub(super) fn is_templated(&self) -> bool {
        self.0.keys().any(|pattern| pattern.contains("{{"))
    }

    /// Returns whether the secret at the API path `path` can be read.
    pub(super) fn reads(&self, path: &str) -> bool {
        self.applying(path).is_some_and(Capabilities::reads)
    }

    /// Returns whether `folder`, which ends with a slash, can be listed.
    pub(super) fn lists(&self, folder: &str) -> bool {
        let exact =
            [folder, folder.trim_end_matches('/')].into_iter().find_map(|it| self.0.get(it));
        exact.copied().or_else(|| self.applying(folder)).is_some_and(Capabilities::lists)
    }

    fn applying(&self, path: &str) -> Option<Capabilities> {
        let matching = self.0.iter().filter(|(pattern, _)| matches(pattern, path));
        matching.max_by_key(|&(pattern, _)| priority(pattern)).map(|(_, found)| *found)
    }
}

/// Returns the items of a block, or of a list of blocks.
fn members(content: &Content) -> Vec<&Item> {
    match content {
        Content::Body(items) => items.iter().collect(),
        Content::List(blocks) => blocks.iter().flat_map(members).collect(),
        Content::Scalar(_) => Vec::new(),
    }
}

fn from_json(value: Value) -> Content {
    match value {
        Value::Array(items) => Content::List(items.into_iter().map(from_json).collect()),
        Value::Object(map) => {
            let item = |(name, value)| Item { name, offset: 0, content: from_json(value) };
            Content::Body(map.into_iter().map(item).collect())
        }
        scalar => Content::Scalar(scalar),
    }
}

fn words(content: &Content) -> Vec<&str> {
    match content {
        Content::Scalar(value) => value.as_str().into_iter().collect(),
        Content::List(items) => items.iter().flat_map(words).collect(),
        Content::Body(_) => Vec::new(),
    }
}

fn capabilities(rule: &Item) -> Capabilities {
    let (mut found, mut has_condition) = (Capabilities::default(), false);
    for Item { name, content, .. } in members(&rule.content) {
        let has = |any: &[&str]| words(content).iter().any(|word| any.contains(word));
        match name.as_str() {
            "capabilities" => {
                found.read |= has(&["read"]);
                found.list |= has(&["list"]);
                found.deny |= has(&["deny"]);
            }
            "policy" => {
                found.read |= has(&["read", "write", "sudo"]);
                found.list |= has(&["read", "write", "sudo"]);
                found.deny |= has(&["deny"]);
            }
            // A template cannot meet these conditions.
            "control_group" | "mfa_methods" | "min_wrapping_ttl" | "required_parameters" => {
                has_condition = true;
            }
            _ => {}
        }
    }
    Capabilities { deny: found.deny || has_condition, ..found }
}

/// Splits a pattern into the text before a final `*`, and whether it has one.
pub(super) fn split_glob(pattern: &str) -> (&str, bool) {
    pattern.strip_suffix('*').map_or((pattern, false), |body| (body, true))
}

/// Returns the number of `+` segments.
pub(super) fn plus_segments(pattern: &str) -> usize {
    pattern.split('/').filter(|segment| *segment == "+").count()
}

fn matches(pattern: &str, path: &str) -> bool {
    let (body, is_prefix) = split_glob(pattern);
    let (mut wanted, mut segments) = (body.split('/').peekable(), path.split('/'));
    while let Some(one) = wanted.next() {
        let Some(segment) = segments.next() else { return false };
        if is_prefix && wanted.peek().is_none() {
            return segment.starts_with(one);
        }
        if one != "+" && one != segment {
            return false;
        }
    }
    segments.next().is_none()
}

/// Returns a key that is greater for the pattern that Vault prefers.
pub(super) fn priority(pattern: &str) -> (usize, bool, Reverse<usize>, usize, &str) {
    let ((body, is_prefix), pluses) = (split_glob(pattern), plus_segments(pattern));
    let first_wildcard = match body.find('+') {
        Some(at) if pluses > 0 => at,
        _ if is_prefix => body.len(),
        _ => usize::MAX,
    };
    (first_wildcard, !is_prefix, Reverse(pluses), body.len(), body)
}

/// Returns the part of `pattern` that applies below `root`, which ends with a slash.
pub(super) fn below<'a>(pattern: &'a str, root: &str) -> Option<&'a str> {
    let mut rest = pattern;
    for segment in root.split_terminator('/') {
        match rest.split_once('/') {
            Some((first, tail)) if first == "+" || first == segment => rest = tail,
            Some(_) => return None,
            None => return segment.starts_with(rest.strip_suffix('*')?).then_some("*"),
        }
    }
    Some(rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hcl_and_json_give_the_same_rules() {
        let hcl =
            "path \"/a/*\" { capabilities = [\"read\"], }\r\npath \"a/*\" { policy = \"write\" }
            path \"b\" {\n capabilities = [\"deny\"]\n allowed_parameters = { \"*\" = [] }\n}";
        let json = r#"{"path": [{"a/*": {"capabilities": ["read", "list"]}},
            {"b": [{"capabilities": ["deny"]}]}]}"#;
        assert_eq!(Rules::parse(hcl), Rules::parse(json));
        assert_eq!(Rules::parse(json).unwrap().0.len(), 2);
        assert!(Rules::parse("\npath \"a\" {").unwrap_err().starts_with("line 2: "));
    }

    #[test]
    fn only_the_pattern_with_the_highest_priority_applies() {
        let rules = Rules::parse(
            r#"path "s/*" { capabilities = ["read"] }
            path "s/+/admin" { capabilities = ["deny"] }
            path "s/app/*" { capabilities = ["read"] }
            path "s/+/tmp/*" { capabilities = ["deny"] }
            path "s/drop*" { capabilities = ["create"] }
            path "s/app" { capabilities = ["list"] }"#,
        )
        .unwrap();
        let paths = ["s/x/admin", "s/app/admin", "s/x/y/admin", "s/x/tmp/a", "s/dropbox", "s/app"];
        assert_eq!(paths.map(|path| rules.reads(path)), [false, true, true, true, false, false]);
        assert!(rules.lists("s/app/") && !rules.lists("s/"));
    }
}
