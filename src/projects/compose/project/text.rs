//! Strings that record which of their parts came from variables.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use crate::Location;

/// The origin of a variable's value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// The environment of the process.
    Process,
    /// `.env`, or the files that replace it.
    DotEnv,
    /// A service's `env_file`, with its name as in [`Location::file`].
    EnvFile(Arc<str>),
}

/// A variable whose value is part of a [`Text`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Variable {
    /// The name. One name can have several values in a project, such as in two env files.
    pub name: Arc<str>,
    /// The origin of the value.
    pub source: Source,
}

/// A non-empty piece of a [`Text`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part<'a> {
    /// Written in a Compose file. Includes the default of `${NAME:-default}`.
    Literal(&'a str),
    /// The value of a variable, which may be secret. It is only a piece of the value if the text
    /// was split within it, as the words of `command: $COMMAND` are.
    Variable(&'a Variable, &'a str),
}

/// A string after interpolation. It has no `Display`, because it may contain secrets: use
/// [`Text::as_str`] for the value, and [`Text::redacted`] in messages.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Text {
    value: String,
    /// Sorted, disjoint and non-empty byte ranges of `value`.
    variables: Vec<(Range<usize>, Variable)>,
    /// Position of the value.
    pub location: Location,
}

impl Text {
    /// Creates a text without variables.
    pub fn literal(value: impl Into<String>, location: &Location) -> Self {
        Self { value: value.into(), variables: Vec::new(), location: location.clone() }
    }

    /// Creates a text that is the value of one variable.
    pub fn from_variable(variable: &Variable, value: &str, location: &Location) -> Self {
        let mut text = Self::literal("", location);
        text.push(Part::Variable(variable, value));
        text
    }

    /// Returns the value, with the variables' values in place.
    pub fn as_str(&self) -> &str {
        &self.value
    }

    /// Whether any part came from a variable.
    pub fn has_variables(&self) -> bool {
        !self.variables.is_empty()
    }

    /// Returns the pieces in order. Together they are [`Text::as_str`].
    pub fn parts(&self) -> Vec<Part<'_>> {
        let (mut parts, mut end) = (Vec::new(), 0);
        for (range, variable) in &self.variables {
            if range.start > end {
                parts.push(Part::Literal(&self.value[end..range.start]));
            }
            parts.push(Part::Variable(variable, &self.value[range.clone()]));
            end = range.end;
        }
        if end < self.value.len() {
            parts.push(Part::Literal(&self.value[end..]));
        }
        parts
    }

    /// Returns the value with `${NAME}` in place of each variable's value.
    pub fn redacted(&self) -> String {
        let show = |part| match part {
            Part::Literal(text) => text.to_owned(),
            Part::Variable(variable, _) => format!("${{{}}}", variable.name),
        };
        self.parts().into_iter().map(show).collect()
    }

    /// Appends a piece.
    pub fn push(&mut self, part: Part<'_>) {
        let (Part::Literal(text) | Part::Variable(_, text)) = part;
        let start = self.value.len();
        self.value.push_str(text);
        if let Part::Variable(variable, _) = part
            && !text.is_empty()
        {
            self.variables.push((start..self.value.len(), variable.clone()));
        }
    }

    /// Appends another text.
    pub fn append(&mut self, other: &Self) {
        for part in other.parts() {
            self.push(part);
        }
    }

    /// Returns the bytes in `range`, or an empty text if they are not whole characters.
    #[must_use]
    pub fn slice(&self, range: Range<usize>) -> Self {
        let Some(value) = self.value.get(range.clone()) else {
            return Self::literal("", &self.location);
        };
        let first = self.variables.partition_point(|(part, _)| part.end <= range.start);
        let variables = self.variables[first..]
            .iter()
            .map(|(part, variable)| {
                (part.start.max(range.start), part.end.min(range.end), variable)
            })
            .take_while(|(start, end, _)| start < end)
            .map(|(start, end, name)| (start - range.start..end - range.start, name.clone()))
            .collect();
        Self { value: value.to_owned(), variables, location: self.location.clone() }
    }

    /// Splits at the first `separator`.
    pub fn split_once(&self, separator: char) -> Option<(Self, Self)> {
        let at = self.value.find(separator)?;
        Some((self.slice(0..at), self.slice(at + separator.len_utf8()..self.value.len())))
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.redacted())
    }
}
