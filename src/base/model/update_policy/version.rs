//! Compares image tags as versions.
//!
//! Only tags of the same form are compared: the same prefix, count of numbers and suffix.
//! `16.4-alpine` can therefore become `16.5-alpine`, but not `16.5`, `17-alpine` or `17.0-rc1`.
//!
//! In the suffix, only build counters and commit hashes may differ, as in `-ls45` or `-alpine3.20`.
//! Other numbers there select a variant, such as `-pg16` or `-jdk21`, whose data can be incompatible.
//!
//! Pure: no I/O, clock or randomness.

use std::fmt;
use std::str::FromStr;

use semver::VersionReq;
use stead_sys::sort::Order as _;

/// A first number with more extra digits than this is a date or a build number.
const MAX_EXTRA_DIGITS: u32 = 1;
/// The words in a suffix whose number rises with each build of the same variant.
const COUNTERS: [&str; 8] = ["alpha", "alpine", "beta", "build", "ls", "r", "rc", "rev"];
/// Length of Git's shortest abbreviation of a commit.
const MIN_HASH_DIGITS: usize = 7;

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

/// A part of a suffix, between hyphens.
#[derive(Debug, PartialEq, Eq)]
enum Part<'a> {
    Text(&'a str),
    /// The word before a build counter.
    Counter(&'a str),
    Hash,
}

/// A tag that contains a version.
#[derive(Debug)]
struct Tag<'a> {
    prefix: &'a str,
    /// Never empty.
    numbers: Vec<u64>,
    /// Whether the numbers are written as `2025-11-30` or `2025-11-30T16-13-09`.
    is_date: bool,
    /// Whether a number has a leading zero, as the month in `20.04.1`.
    is_padded: bool,
    suffix: Vec<Part<'a>>,
    /// The numbers of the suffix's counters.
    counters: Vec<u64>,
}

impl<'a> Tag<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let (prefix, rest) = split_at_digit(text)?;
        let date = ["0000-00-00T00-00-00", "0000-00-00"].into_iter().find(|it| has_form(rest, it));
        let end = rest.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(rest.len());
        let (version, suffix) =
            rest.split_at(date.unwrap_or_else(|| rest[..end].trim_end_matches('.')).len());
        let mut tag = Self {
            prefix,
            numbers: numbers(version)?,
            is_date: date.is_some(),
            is_padded: version.split('.').any(|it| it.len() > 1 && it.starts_with('0')),
            suffix: Vec::new(),
            counters: Vec::new(),
        };
        for text in suffix.split('-') {
            let part = tag.parse_part(text);
            tag.suffix.push(part);
        }
        Some(tag)
    }

    /// Classifies the next part of the suffix, and records its counter.
    fn parse_part(&mut self, text: &'a str) -> Part<'a> {
        let is_day = text.starts_with("20") && has_form(text, "00000000");
        let is_hash =
            text.len() >= MIN_HASH_DIGITS && text.bytes().all(|it| it.is_ascii_hexdigit());
        if is_hash && !is_day && self.numbers.len() > 1 {
            return Part::Hash;
        }
        let Some((word, digits)) = split_at_digit(text) else { return Part::Text(text) };
        // As in `4.3.0-2`. The `3.4` in `16-3.4` is the version of another program.
        let is_revision = self.suffix == [Part::Text("")] && word.is_empty() && !text.contains('.');
        let is_counter = is_day || is_revision || COUNTERS.contains(&word.trim_end_matches('.'));
        let Some(counter) = numbers(digits).filter(|_| is_counter) else { return Part::Text(text) };
        self.counters.extend(counter);
        Part::Counter(word)
    }

    fn rank(&self) -> (&[u64], &[u64]) {
        (&self.numbers, &self.counters)
    }

    fn is_successor_of(&self, older: &Self) -> bool {
        let digits = |tag: &Self| tag.numbers[0].checked_ilog10().unwrap_or(0);
        let extra_digits = if self.is_padded && !older.is_padded { 0 } else { MAX_EXTRA_DIGITS };
        (self.prefix, self.is_date, &self.suffix) == (older.prefix, older.is_date, &older.suffix)
            && self.numbers.len() == older.numbers.len()
            && self.counters.len() == older.counters.len()
            && digits(self) <= digits(older) + extra_digits
            && self.rank() > older.rank()
    }
}

fn split_at_digit(text: &str) -> Option<(&str, &str)> {
    Some(text.split_at(text.find(|c: char| c.is_ascii_digit())?))
}

fn numbers(text: &str) -> Option<Vec<u64>> {
    text.split(['.', '-', 'T']).map(|number| number.parse().ok()).collect()
}

/// Whether `text` starts with `form`, in which `0` stands for any digit.
fn has_form(text: &str, form: &str) -> bool {
    let fits =
        |(byte, wanted): (u8, u8)| byte == wanted || (wanted == b'0' && byte.is_ascii_digit());
    text.len() >= form.len() && text.bytes().zip(form.bytes()).all(fits)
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
    successors(current, tags, follow).first().copied()
}

/// Returns those of `tags` above `current` that `follow` allows, highest first.
pub fn successors<'a>(current: &str, tags: &'a [String], follow: &Follow) -> Vec<&'a str> {
    let Some(current) = Tag::parse(current) else { return Vec::new() };
    let parsed = tags.iter().filter_map(|text| Some((Tag::parse(text)?, text.as_str())));
    let mut allowed: Vec<_> = parsed
        .filter(|(tag, _)| tag.is_successor_of(&current) && follow.allows(&current, tag))
        .collect();
    allowed.order_by(|(a, _), (b, _)| a.rank().cmp(&b.rank()));
    allowed.into_iter().rev().map(|(_, text)| text).collect()
}

/// Returns the numbers of the version in `tag`, without those of its suffix.
pub fn numbers_of(tag: &str) -> Vec<u64> {
    Tag::parse(tag).map(|tag| tag.numbers).unwrap_or_default()
}
