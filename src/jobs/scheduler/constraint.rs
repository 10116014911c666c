//! Evaluates constraints and affinities: attribute resolution and operators.
//! Pure: no I/O, clock or randomness.

use std::borrow::Cow;
use std::collections::BTreeMap;

use regex::Regex;
use stead_model::{Affinity, Constraint, Node};

use super::version::{Version, VersionConstraints, VersionSyntax};

/// The `distinct_hosts` operator. It depends on other allocations, so it is checked separately.
pub const DISTINCT_HOSTS: &str = "distinct_hosts";
/// The `distinct_property` operator. It depends on other allocations, so it is checked separately.
pub const DISTINCT_PROPERTY: &str = "distinct_property";

/// Resolves a `${…}` target on `node`; any other target is a literal. Returns `None` if the node
/// lacks the attribute.
pub fn resolve<'a>(target: &'a str, node: &'a Node) -> Option<&'a str> {
    let Some(name) = target.strip_prefix("${") else { return Some(target) };
    let name = name.strip_suffix('}').unwrap_or(name);
    match name {
        "node.unique.id" => Some(node.id.as_str()),
        "node.datacenter" => Some(&node.datacenter),
        "node.unique.name" => Some(&node.name),
        "node.class" => Some(&node.node_class),
        "node.pool" => Some(&node.node_pool),
        _ => {
            let (kind, key) = name.split_once('.')?;
            let found = match kind {
                "attr" => &node.attributes,
                "meta" => &node.meta,
                _ => return None,
            };
            found.get(key).map(String::as_str)
        }
    }
}

/// Whether `target` can differ between nodes of the same computed class.
pub fn escapes_class(target: &str) -> bool {
    ["${node.unique.", "${attr.unique.", "${meta.unique."].iter().any(|p| target.starts_with(p))
}

/// Cache of compiled regular expressions and version constraints, shared across nodes.
#[derive(Debug, Default)]
pub struct ConstraintCache {
    patterns: BTreeMap<String, Option<Regex>>,
    conditions: BTreeMap<(bool, String), Option<VersionConstraints>>,
}

impl ConstraintCache {
    /// Evaluates `left operator right`. An operand is `None` if the node lacks the attribute.
    pub fn holds(&mut self, operator: &str, left: Option<&str>, right: Option<&str>) -> bool {
        match (operator, left, right) {
            (DISTINCT_HOSTS | DISTINCT_PROPERTY, _, _) => true,
            ("is_set", left, _) => left.is_some(),
            ("is_not_set", left, _) => left.is_none(),
            ("!=" | "not", left, right) => left != right,
            (_, Some(left), Some(right)) => self.compare(operator, left, right),
            (_, _, _) => false,
        }
    }

    fn compare(&mut self, operator: &str, left: &str, right: &str) -> bool {
        match operator {
            "=" | "==" | "is" => left == right,
            "<" | "<=" | ">" | ">=" => ordered(operator, left, right),
            "regexp" => self.pattern(right).is_some_and(|p| p.is_match(left)),
            "version" => self.conditions(VersionSyntax::Version, left, right),
            "semver" => self.conditions(VersionSyntax::Semver, left, right),
            "set_contains" | "set_contains_all" => {
                let have = set(left);
                set(right).iter().all(|wanted| have.contains(wanted))
            }
            "set_contains_any" => {
                let have = set(left);
                set(right).iter().any(|wanted| have.contains(wanted))
            }
            _ => false,
        }
    }

    fn pattern(&mut self, text: &str) -> Option<&Regex> {
        if !self.patterns.contains_key(text) {
            self.patterns.insert(text.to_owned(), Regex::new(&go_pattern(text)).ok());
        }
        self.patterns.get(text)?.as_ref()
    }

    fn conditions(&mut self, syntax: VersionSyntax, left: &str, right: &str) -> bool {
        let key = (syntax == VersionSyntax::Semver, right.to_owned());
        let conditions =
            self.conditions.entry(key).or_insert_with(|| VersionConstraints::parse(syntax, right));
        let Some(conditions) = conditions else { return false };
        Version::parse(left).is_some_and(|version| conditions.hold(&version))
    }

    /// Whether `node` satisfies `constraint`.
    pub fn meets(&mut self, node: &Node, constraint: &Constraint) -> bool {
        let (left, right) = (resolve(&constraint.left, node), resolve(&constraint.right, node));
        self.holds(&constraint.operator, left, right)
    }

    /// Whether `node` matches `affinity`.
    pub fn matches(&mut self, node: &Node, affinity: &Affinity) -> bool {
        let (left, right) = (resolve(&affinity.left, node), resolve(&affinity.right, node));
        self.holds(&affinity.operator, left, right)
    }
}

/// Translates a Go regular expression. The syntax is compatible, except that Go's `\d`, `\w`, `\s`
/// and `\b` are ASCII-only.
fn go_pattern(text: &str) -> Cow<'_, str> {
    let ascii = ["\\d", "\\w", "\\s", "\\b", "\\D", "\\W", "\\S", "\\B"];
    if !ascii.iter().any(|class| text.contains(class)) {
        return Cow::Borrowed(text);
    }
    let mut out = String::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        let escaped = if c == '\\' { chars.next() } else { None };
        match escaped {
            Some(class @ ('d' | 'w' | 's' | 'b' | 'B')) => {
                out.push_str(match class {
                    'd' => "[0-9]",
                    'w' => "[0-9A-Za-z_]",
                    's' => r"[\t\n\x0C\r ]",
                    'b' => r"(?-u:\b)",
                    _ => r"(?-u:\B)",
                });
            }
            Some('D') => out.push_str("[^0-9]"),
            Some('W') => out.push_str("[^0-9A-Za-z_]"),
            Some('S') => out.push_str(r"[^\t\n\x0C\r ]"),
            Some(other) => out.extend([c, other]),
            None => out.push(c),
        }
    }
    Cow::Owned(out)
}

fn set(text: &str) -> Vec<&str> {
    text.split(',').map(str::trim).collect()
}

/// Compares as integers if both operands parse as such, else as floats, else as strings.
fn ordered(operator: &str, left: &str, right: &str) -> bool {
    let order = if let (Ok(a), Ok(b)) = (left.parse::<i64>(), right.parse::<i64>()) {
        Some(a.cmp(&b))
    } else if let (Some(a), Some(b)) = (float(left), float(right)) {
        a.partial_cmp(&b)
    } else {
        Some(left.cmp(right))
    };
    order.is_some_and(|order| match operator {
        "<" => order.is_lt(),
        "<=" => order.is_le(),
        ">" => order.is_gt(),
        _ => order.is_ge(),
    })
}

/// Parses a float as Go does, allowing underscores between digits. Go's integer parser does not
/// allow them.
fn float(text: &str) -> Option<f64> {
    if !text.contains('_') {
        return text.parse().ok();
    }
    let parts: Vec<&str> = text.split('_').collect();
    let between_digits = parts.windows(2).all(|pair| {
        pair[0].ends_with(|c: char| c.is_ascii_digit())
            && pair[1].starts_with(|c: char| c.is_ascii_digit())
    });
    if between_digits { parts.concat().parse().ok() } else { None }
}

/// Formats a constraint for placement metrics.
pub fn text(constraint: &Constraint) -> String {
    match constraint.operator.as_str() {
        "is_set" | "is_not_set" => format!("{} {}", constraint.left, constraint.operator),
        _ => format!("{} {} {}", constraint.left, constraint.operator, constraint.right),
    }
}
