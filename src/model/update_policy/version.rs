//! Compares image tags as versions.
//!
//! Only tags of the same form are compared: the same prefix, count of numbers and suffix.
//! `16.4-alpine` can therefore become `16.5-alpine`, but not `16.5`, `17-alpine` or `17.0-rc1`.
//!
//! Pure: no I/O, clock or randomness.

use std::fmt;
use std::str::FromStr;

use semver::VersionReq;

/// A first number with more extra digits than this is a date or a build number.
const MAX_EXTRA_DIGITS: u32 = 1;

/// The tags that a task may move to. With each, the task also follows the digest of its tag.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Follow {
    /// No other tag.
    #[default]
    Digest,
    /// Tags with the same first two numbers.
    Patch,
    /// Tags with the same first number.
    Minor,
    /// All higher tags.
    Major,
    /// Tags whose first three numbers are in a range.
    Range(VersionReq),
}

impl FromStr for Follow {
    type Err = semver::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(match text {
            "digest" => Self::Digest,
            "patch" => Self::Patch,
            "minor" => Self::Minor,
            "major" => Self::Major,
            range => Self::Range(range.parse()?),
        })
    }
}

impl fmt::Display for Follow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Digest => f.write_str("digest"),
            Self::Patch => f.write_str("patch"),
            Self::Minor => f.write_str("minor"),
            Self::Major => f.write_str("major"),
            Self::Range(range) => range.fmt(f),
        }
    }
}

impl Follow {
    fn allows(&self, current: &Tag<'_>, other: &Tag<'_>) -> bool {
        let shares =
            |count| current.numbers.iter().take(count).eq(other.numbers.iter().take(count));
        match self {
            Self::Digest => false,
            Self::Patch => shares(2),
            Self::Minor => shares(1),
            Self::Major => true,
            Self::Range(range) => {
                let number = |index: usize| other.numbers.get(index).copied().unwrap_or(0);
                range.matches(&semver::Version::new(number(0), number(1), number(2)))
            }
        }
    }
}

/// A tag that contains a version.
#[derive(Debug)]
struct Tag<'a> {
    prefix: &'a str,
    /// Never empty.
    numbers: Vec<u64>,
    suffix: &'a str,
}

impl<'a> Tag<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let (prefix, rest) = text.split_at(text.find(|c: char| c.is_ascii_digit())?);
        let end = rest.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(rest.len());
        let (numbers, suffix) = rest.split_at(rest[..end].trim_end_matches('.').len());
        let numbers = numbers.split('.').map(|number| number.parse().ok());
        Some(Self { prefix, numbers: numbers.collect::<Option<_>>()?, suffix })
    }

    fn is_successor_of(&self, older: &Self) -> bool {
        let digits = |tag: &Self| tag.numbers[0].checked_ilog10().unwrap_or(0);
        (self.prefix, self.suffix) == (older.prefix, older.suffix)
            && self.numbers.len() == older.numbers.len()
            && digits(self) <= digits(older) + MAX_EXTRA_DIGITS
            && self.numbers > older.numbers
    }
}

/// Returns whether `tag` contains a version.
pub fn is_version(tag: &str) -> bool {
    Tag::parse(tag).is_some()
}

/// Returns whether `tag` is a higher version of the same form as `other`.
pub fn is_newer(tag: &str, other: &str) -> bool {
    Tag::parse(tag).zip(Tag::parse(other)).is_some_and(|(tag, other)| tag.is_successor_of(&other))
}

/// Returns the highest of `tags` above `current` that `follow` allows.
pub fn newest<'a>(current: &str, tags: &'a [String], follow: &Follow) -> Option<&'a str> {
    let current = Tag::parse(current)?;
    let parsed = tags.iter().filter_map(|text| Some((Tag::parse(text)?, text.as_str())));
    let allowed =
        parsed.filter(|(tag, _)| tag.is_successor_of(&current) && follow.allows(&current, tag));
    allowed.max_by(|(a, _), (b, _)| a.numbers.cmp(&b.numbers)).map(|(_, text)| text)
}
