//! The conformance allow-lists: the known differences between stead and Nomad's recordings.
//!
//! A list is a JSON array of groups. Each group gives one reason and its rules:
//!
//! ```json
//! [{"reason": "stead has no web UI.", "rules": [
//!   {"steps": ["ui"], "path": "status", "nomad": "200", "stead": "404"}
//! ]}]
//! ```
//!
//! A rule allows exactly one difference, as `compare.py` reports it: its path, the value that Nomad
//! returned and the value that stead is expected to return. An omitted value means that this side
//! has nothing there, as with a missing line or key. For parts that depend on the host, `<#>` stands
//! for a number and `<*>` for any text. `<*>` also works in step names, but it cannot replace a
//! whole value and is not allowed in a path.
//!
//! A difference without a rule fails the test. So does a rule that matches nothing in one of its
//! steps. The only exception is a group with `"timing_dependent": true`, for a difference that
//! occurs in some runs only.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::json;

const WILDCARD: &str = "<*>";
const NUMBER: &str = "<#>";

/// One difference between two recordings, in the JSON format of `compare.py`.
#[derive(Debug, Deserialize)]
pub(super) struct Difference {
    step: String,
    path: String,
    kind: String,
    #[serde(rename = "old")]
    nomad: String,
    #[serde(rename = "new")]
    stead: String,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Group {
    reason: String,
    #[serde(default)]
    timing_dependent: bool,
    rules: Vec<Rule>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Rule {
    steps: Vec<String>,
    path: String,
    #[serde(default)]
    nomad: String,
    #[serde(default)]
    stead: String,
}

impl Rule {
    /// Returns why the rule is too broad, if it is.
    fn defect(&self) -> Option<&'static str> {
        let is_only_wildcard =
            |value: &str| value.contains(WILDCARD) && value.replace(WILDCARD, "").trim().is_empty();
        if self.steps.is_empty() {
            Some("names no step")
        } else if self.path.is_empty() || self.path.contains(WILDCARD) {
            Some("needs an exact path")
        } else if self.nomad.is_empty() && self.stead.is_empty() {
            Some("names no value")
        } else if is_only_wildcard(&self.nomad) || is_only_wildcard(&self.stead) {
            Some("has a wildcard instead of a value")
        } else {
            None
        }
    }

    fn covers(&self, difference: &Difference) -> bool {
        self.path == difference.path
            && matches(&self.nomad, &difference.nomad)
            && matches(&self.stead, &difference.stead)
    }
}

/// Returns whether `text` matches `pattern`, which may contain `<*>` and `<#>`.
fn matches(pattern: &str, text: &str) -> bool {
    if let Some(pattern) = pattern.strip_prefix(WILDCARD) {
        let mut tails = (0..=text.len()).filter_map(|at| text.get(at..));
        return tails.any(|tail| matches(pattern, tail));
    }
    if let Some(pattern) = pattern.strip_prefix(NUMBER) {
        // compare.py mistakes some 19-digit server IDs for timestamps and replaces them.
        let rest = text.strip_prefix("<ns>");
        let rest = rest.unwrap_or_else(|| text.trim_start_matches(|c: char| c.is_ascii_digit()));
        return rest.len() < text.len() && matches(pattern, rest);
    }
    let next = [WILDCARD, NUMBER].into_iter().filter_map(|token| pattern.find(token)).min();
    let Some((literal, pattern)) = next.map(|at| pattern.split_at(at)) else {
        return pattern == text;
    };
    text.strip_prefix(literal).is_some_and(|rest| matches(pattern, rest))
}

/// A validated allow-list.
#[derive(Debug)]
pub(super) struct AllowList(Vec<Group>);

impl AllowList {
    /// Parses a list, and rejects groups without a reason and rules that are too broad.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let groups: Vec<Group> = serde_json::from_str(text).map_err(|error| error.to_string())?;
        for group in &groups {
            if group.reason.is_empty() || group.rules.is_empty() {
                return Err(format!("a group needs a reason and a rule: {group:?}"));
            }
            for rule in &group.rules {
                if let Some(defect) = rule.defect() {
                    return Err(format!("a rule {defect}: {rule:?}"));
                }
            }
        }
        Ok(Self(groups))
    }

    /// Returns one line for each difference without a rule, and for each unused rule. A difference
    /// is printed as the rule that would allow it.
    pub(super) fn violations(&self, differences: &[Difference]) -> Vec<String> {
        let mut violations = Vec::new();
        let mut allowed = BTreeSet::new();
        let rules =
            self.0.iter().flat_map(|group| group.rules.iter().map(move |rule| (group, rule)));
        for (group, rule) in rules {
            for step in &rule.steps {
                let hits: Vec<usize> = (0..differences.len())
                    .filter(|at| matches(step, &differences[*at].step))
                    .filter(|at| rule.covers(&differences[*at]))
                    .collect();
                if hits.is_empty() && !group.timing_dependent {
                    let rule = rule_json(step, &rule.path, &rule.nomad, &rule.stead);
                    violations.push(format!("unused rule: {rule}"));
                }
                allowed.extend(hits);
            }
        }
        for (at, Difference { step, path, kind, nomad, stead }) in differences.iter().enumerate() {
            if !allowed.contains(&at) {
                violations.push(format!("{kind}: {}", rule_json(step, path, nomad, stead)));
            }
        }
        violations
    }
}

fn rule_json(step: &str, path: &str, nomad: &str, stead: &str) -> String {
    let [step, path, nomad, stead] = [step, path, nomad, stead].map(|text| json!(text));
    format!(r#"{{"steps": [{step}], "path": {path}, "nomad": {nomad}, "stead": {stead}}}"#)
}

fn parse_rule(rule: &str) -> Result<AllowList, String> {
    AllowList::parse(&format!(r#"[{{"reason": "test", "rules": [{rule}]}}]"#))
}

fn difference(step: &str, path: &str, nomad: &str, stead: &str) -> Difference {
    let [step, path, kind, nomad, stead] = [step, path, "value", nomad, stead].map(str::to_owned);
    Difference { step, path, kind, nomad, stead }
}

#[test]
fn rule_without_a_path_or_a_value_is_rejected() {
    for (rule, expected) in [
        (r#"{"steps": ["a"], "stead": "1"}"#, "missing field `path`"),
        (r#"{"steps": ["a"], "path": ".<*>", "stead": "1"}"#, "needs an exact path"),
        (r#"{"steps": ["a"], "path": ".X"}"#, "names no value"),
        (r#"{"steps": ["a"], "path": ".X", "stead": "<*> <*>"}"#, "wildcard instead of a value"),
        (r#"{"steps": [], "path": ".X", "stead": "1"}"#, "names no step"),
        (r#"{"steps": ["a"], "path": ".X", "new": "1"}"#, "unknown field `new`"),
    ] {
        let error = parse_rule(rule).unwrap_err();
        assert!(error.contains(expected), "{rule}: {error}");
    }
}

#[test]
fn rule_allows_only_its_own_step_path_and_values() {
    let list =
        parse_rule(r#"{"steps": ["job-<*>"], "path": ".X", "nomad": "1", "stead": "v<*>!"}"#);
    let list = list.unwrap();
    let allowed = || difference("job-read", ".X", "1", "v2ä!");
    assert_eq!(list.violations(&[allowed()]), [""; 0]);
    for other in [
        difference("node-read", ".X", "1", "v2!"),
        difference("job-read", ".Y", "1", "v2!"),
        difference("job-read", ".X", "2", "v2!"),
        difference("job-read", ".X", "1", "v2!?"),
    ] {
        let expected = rule_json(&other.step, &other.path, &other.nomad, &other.stead);
        assert_eq!(list.violations(&[allowed(), other]), [format!("value: {expected}")]);
    }
}

#[test]
fn number_placeholder_matches_only_digits() {
    assert!(matches("v0.<#> <*>!", "v0.25 x!") && matches("id <#>", "id <ns>"));
    assert!(!matches("v0.<#>", "v0.") && !matches("v0.<#>", "v0.2b"));
}

#[test]
fn timing_dependent_rule_may_be_unused_but_still_checks_its_values() {
    let list = r#"[{"reason": "race", "timing_dependent": true, "rules": [
        {"steps": ["a"], "path": ".X", "stead": "2"}]}]"#;
    let list = AllowList::parse(list).unwrap();
    assert_eq!(list.violations(&[]), [""; 0]);
    assert_eq!(list.violations(&[difference("a", ".X", "", "3")]).len(), 1);
}

#[test]
fn rule_that_is_unused_in_one_of_its_steps_is_a_violation() {
    let list = parse_rule(r#"{"steps": ["a", "b"], "path": ".X", "stead": "2"}"#).unwrap();
    assert_eq!(
        list.violations(&[difference("a", ".X", "", "2")]),
        [r#"unused rule: {"steps": ["b"], "path": ".X", "nomad": "", "stead": "2"}"#]
    );
}
