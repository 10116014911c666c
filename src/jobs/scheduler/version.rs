//! Versions and version constraints, for the `version` and `semver` operators.
//!
//! As in Nomad, `version` follows go-version: it supports `~>`, and a constraint without a
//! pre-release never matches a pre-release. `semver` uses Semantic Versioning order only and has no
//! `~>`.
//!
//! Pure: no I/O, clock or randomness.

use std::cmp::Ordering;
use std::sync::LazyLock;

use regex::Regex;

/// Rules for parsing and comparing versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VersionSyntax {
    /// The `version` operator.
    Version,
    /// The `semver` operator.
    Semver,
}

/// A version: numeric segments, pre-release and build metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Version {
    segments: Vec<i64>,
    /// Number of segments in the input, before padding.
    given_segments: usize,
    prerelease: String,
    metadata: String,
}

const LOOSE: &str = r"v?([0-9]+(?:\.[0-9]+)*?)(?:-([0-9]+[0-9A-Za-z\-~]*(?:\.[0-9A-Za-z\-~]+)*)|-?([A-Za-z\-~]+[0-9A-Za-z\-~]*(?:\.[0-9A-Za-z\-~]+)*))?(?:\+([0-9A-Za-z\-~]+(?:\.[0-9A-Za-z\-~]+)*))?\??";
const STRICT: &str = r"v?([0-9]+(?:\.[0-9]+)*?)(?:-([0-9]+[0-9A-Za-z\-~]*(?:\.[0-9A-Za-z\-~]+)*)|-([A-Za-z\-~]+[0-9A-Za-z\-~]*(?:\.[0-9A-Za-z\-~]+)*))?(?:\+([0-9A-Za-z\-~]+(?:\.[0-9A-Za-z\-~]+)*))?\??";

fn pattern(text: &str) -> Regex {
    Regex::new(text).expect("the patterns of this file are valid")
}

static LOOSE_VERSION: LazyLock<Regex> = LazyLock::new(|| pattern(&format!("^{LOOSE}$")));
static STRICT_VERSION: LazyLock<Regex> = LazyLock::new(|| pattern(&format!("^{STRICT}$")));
static VERSION_CONDITION: LazyLock<Regex> =
    LazyLock::new(|| pattern(&format!(r"^\s*(=|!=|>=|<=|>|<|~>|)\s*({LOOSE})\s*$")));
static SEMVER_CONDITION: LazyLock<Regex> =
    LazyLock::new(|| pattern(&format!(r"^\s*(=|!=|>=|<=|>|<|)\s*({LOOSE})\s*$")));

impl Version {
    /// Parses a version leniently, as for `version` and for the left operand of `semver`.
    pub fn parse(text: &str) -> Option<Self> {
        Self::read(&LOOSE_VERSION, text)
    }

    /// Parses a version by Semantic Versioning rules, but with any number of segments.
    pub fn parse_strict(text: &str) -> Option<Self> {
        Self::read(&STRICT_VERSION, text)
    }

    fn read(pattern: &Regex, text: &str) -> Option<Self> {
        let found = pattern.captures(text)?;
        let part = |at: usize| found.get(at).map_or("", |m| m.as_str());
        let mut segments =
            part(1).split('.').map(|s| s.parse().ok()).collect::<Option<Vec<i64>>>()?;
        let given_segments = segments.len();
        segments.resize(given_segments.max(3), 0);
        let prerelease = if part(2).is_empty() { part(3) } else { part(2) };
        Some(Self {
            segments,
            given_segments,
            prerelease: prerelease.to_owned(),
            metadata: part(4).to_owned(),
        })
    }

    /// Returns the numeric segments, padded to at least three.
    pub fn segments(&self) -> &[i64] {
        &self.segments
    }

    /// Returns the pre-release, or an empty string.
    pub fn prerelease(&self) -> &str {
        &self.prerelease
    }

    /// Returns the build metadata, or an empty string.
    pub fn metadata(&self) -> &str {
        &self.metadata
    }

    /// Compares two versions, ignoring build metadata.
    pub fn compare(&self, other: &Self) -> Ordering {
        self.compare_segments(other).then_with(|| match (self.is_release(), other.is_release()) {
            (true, true) => Ordering::Equal,
            (true, false) => Ordering::Greater,
            (false, true) => Ordering::Less,
            (false, false) => compare_prereleases(&self.prerelease, &other.prerelease),
        })
    }

    fn is_release(&self) -> bool {
        self.prerelease.is_empty()
    }

    fn compare_segments(&self, other: &Self) -> Ordering {
        let longest = self.segments.len().max(other.segments.len());
        let at = |v: &Self, i: usize| v.segments.get(i).copied().unwrap_or(0);
        (0..longest)
            .map(|i| at(self, i).cmp(&at(other, i)))
            .find(|o| o.is_ne())
            .unwrap_or(Ordering::Equal)
    }
}

impl std::fmt::Display for Version {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let numbers: Vec<String> = self.segments.iter().map(ToString::to_string).collect();
        f.write_str(&numbers.join("."))?;
        if !self.prerelease.is_empty() {
            write!(f, "-{}", self.prerelease)?;
        }
        if !self.metadata.is_empty() {
            write!(f, "+{}", self.metadata)?;
        }
        Ok(())
    }
}

fn compare_prereleases(a: &str, b: &str) -> Ordering {
    let (a, b): (Vec<&str>, Vec<&str>) = (a.split('.').collect(), b.split('.').collect());
    (0..a.len().max(b.len()))
        .map(|i| compare_parts(a.get(i).copied(), b.get(i).copied()))
        .find(|o| o.is_ne())
        .unwrap_or(Ordering::Equal)
}

/// Orders pre-release identifiers by Semantic Versioning: missing, then numeric, then alphanumeric.
fn compare_parts(a: Option<&str>, b: Option<&str>) -> Ordering {
    let (Some(a), Some(b)) = (a, b) else { return a.is_some().cmp(&b.is_some()) };
    match (a.parse::<i64>(), b.parse::<i64>()) {
        (Ok(a), Ok(b)) => a.cmp(&b),
        (Ok(_), Err(_)) => Ordering::Less,
        (Err(_), Ok(_)) => Ordering::Greater,
        (Err(_), Err(_)) => a.cmp(b),
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operator {
    Equal,
    NotEqual,
    Greater,
    Less,
    GreaterOrEqual,
    LessOrEqual,
    Pessimistic,
}

/// A list of constraints that must all hold, for example `>= 1.2, < 2`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VersionConstraints {
    syntax: VersionSyntax,
    all: Vec<(Operator, Version)>,
}

impl VersionConstraints {
    /// Parses comma-separated constraints. Returns `None` if any is invalid.
    pub fn parse(syntax: VersionSyntax, text: &str) -> Option<Self> {
        let all = text.split(',').map(|one| condition(syntax, one)).collect::<Option<Vec<_>>>()?;
        Some(Self { syntax, all })
    }

    /// Whether `version` satisfies all constraints.
    pub fn hold(&self, version: &Version) -> bool {
        self.all.iter().all(|(operator, bound)| match self.syntax {
            VersionSyntax::Version => holds(*operator, version, bound),
            VersionSyntax::Semver => ordered(*operator, version, bound),
        })
    }
}

fn condition(syntax: VersionSyntax, text: &str) -> Option<(Operator, Version)> {
    let pattern = match syntax {
        VersionSyntax::Version => &VERSION_CONDITION,
        VersionSyntax::Semver => &SEMVER_CONDITION,
    };
    let found = pattern.captures(text)?;
    let operator = match &found[1] {
        "" | "=" => Operator::Equal,
        "!=" => Operator::NotEqual,
        ">" => Operator::Greater,
        "<" => Operator::Less,
        ">=" => Operator::GreaterOrEqual,
        "<=" => Operator::LessOrEqual,
        _ => Operator::Pessimistic,
    };
    let version = match syntax {
        VersionSyntax::Version => Version::parse(&found[2])?,
        VersionSyntax::Semver => Version::parse_strict(&found[2])?,
    };
    Some((operator, version))
}

fn ordered(operator: Operator, version: &Version, bound: &Version) -> bool {
    let order = version.compare(bound);
    match operator {
        Operator::Equal => order.is_eq(),
        Operator::NotEqual => order.is_ne(),
        Operator::Greater => order.is_gt(),
        Operator::Less => order.is_lt(),
        Operator::GreaterOrEqual => order.is_ge(),
        Operator::LessOrEqual => order.is_le(),
        Operator::Pessimistic => false,
    }
}

fn holds(operator: Operator, version: &Version, bound: &Version) -> bool {
    match operator {
        Operator::Equal | Operator::NotEqual => ordered(operator, version, bound),
        Operator::Greater | Operator::Less | Operator::GreaterOrEqual | Operator::LessOrEqual => {
            prereleases_agree(version, bound) && ordered(operator, version, bound)
        }
        Operator::Pessimistic => pessimistic(version, bound),
    }
}

/// A pre-release version matches only a pre-release constraint with the same numeric segments.
fn prereleases_agree(version: &Version, bound: &Version) -> bool {
    version.is_release() || (!bound.is_release() && version.compare_segments(bound).is_eq())
}

/// Implements `~> 1.2.3`: at least that version, and equal in all given segments but the last.
fn pessimistic(version: &Version, bound: &Version) -> bool {
    if !prereleases_agree(version, bound)
        || (!bound.is_release() && version.is_release())
        || version.compare(bound).is_lt()
        || bound.segments.len() > version.segments.len()
    {
        return false;
    }
    let fixed = bound.given_segments.saturating_sub(1);
    version.segments.iter().zip(&bound.segments).take(fixed).all(|(a, b)| a == b)
        && version.segments.get(fixed) >= bound.segments.get(fixed)
}
