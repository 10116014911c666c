//! A cursor over a parsed JSON value, with serde's rules or Go's.

use std::borrow::Cow;
use std::{slice, vec};

use serde::de::{Error as _, Unexpected};
use serde_json::{Error, Map, Result, Value, map};

use super::source::{Names, Shape, Source, Token};

/// The unread values of a container.
enum Rest<'de> {
    Items(slice::Iter<'de, Value>),
    Entries(map::Iter<'de>),
    /// Each value has the index of its name.
    Fields(Names, vec::IntoIter<(usize, &'de Value)>),
}

/// An object key or array index. Formatted only when an error or unknown key is reported.
#[derive(Clone, Copy)]
enum Segment<'de> {
    Key(&'de str),
    Item(usize),
}

/// An open container.
struct Frame<'de> {
    rest: Rest<'de>,
    len: usize,
    at: Option<Segment<'de>>,
    is_lenient: bool,
}

pub(super) struct Tree<'de> {
    current: &'de Value,
    frames: Vec<Frame<'de>>,
    is_lenient: bool,
    unknown: Option<&'de mut Vec<String>>,
}

impl<'de> Tree<'de> {
    pub(super) fn strict(root: &'de Value) -> Self {
        Self { current: root, frames: Vec::new(), is_lenient: false, unknown: None }
    }

    pub(super) fn lenient(root: &'de Value, unknown: Option<&'de mut Vec<String>>) -> Self {
        Self { current: root, frames: Vec::new(), is_lenient: true, unknown }
    }

    /// Returns the values of the known fields, in the order of `fields`.
    fn known_fields(&mut self, object: &'de Map<String, Value>, fields: Names) -> Rest<'de> {
        let mut found = Vec::with_capacity(object.len());
        let mut next = 0;
        for (key, value) in object {
            // Most clients send fields in declaration order, so search from the previous match.
            let (before, after) = fields.split_at(next);
            let exact = after.iter().position(|field| field == key).map(|at| next + at);
            let exact = exact.or_else(|| before.iter().position(|field| field == key));
            let folded = || fields.iter().position(|field| field.eq_ignore_ascii_case(key));
            if let Some(slot) = exact.or_else(folded) {
                next = slot + 1;
                found.push((slot, value));
            } else if let Some(unknown) = &mut self.unknown {
                unknown.push(path(&self.frames, Some(Segment::Key(key))));
            }
        }
        // The last duplicate key wins.
        found.reverse();
        found.sort_by_key(|(slot, _)| *slot);
        found.dedup_by_key(|(slot, _)| *slot);
        Rest::Fields(fields, found.into_iter())
    }

    fn advance(&mut self) -> Option<Segment<'de>> {
        let frame = self.frames.last_mut()?;
        frame.at = None;
        let (at, value) = match &mut frame.rest {
            Rest::Items(rest) => (Segment::Item(frame.len - rest.len()), rest.next()?),
            Rest::Entries(rest) => rest.next().map(|(key, value)| (Segment::Key(key), value))?,
            Rest::Fields(names, rest) => {
                rest.next().map(|(slot, value)| (Segment::Key(names[slot]), value))?
            }
        };
        self.current = value;
        frame.at = Some(at);
        frame.at
    }
}

/// Formats the path through the containers to which Go's rules apply.
fn path<'de>(frames: &[Frame<'de>], last: Option<Segment<'de>>) -> String {
    let mut text = String::new();
    for segment in frames.iter().filter(|it| it.is_lenient).filter_map(|it| it.at).chain(last) {
        match segment {
            Segment::Key(key) if text.is_empty() || key.starts_with('[') => text.push_str(key),
            Segment::Key(key) => text.extend([".", key]),
            Segment::Item(number) => text.extend(["[", &number.to_string(), "]"]),
        }
    }
    text
}

impl<'de> Source<'de> for Tree<'de> {
    fn token(&mut self) -> Result<Token<'de>> {
        Ok(match self.current {
            Value::Null => Token::Null,
            Value::Bool(value) => Token::Bool(*value),
            Value::Number(number) => Token::Number(number.clone()),
            Value::String(text) => Token::String(Cow::Borrowed(text)),
            Value::Array(_) => Token::Array,
            Value::Object(_) => Token::Object,
        })
    }

    fn take_null(&mut self) -> Result<bool> {
        Ok(self.current.is_null())
    }

    fn skip(&mut self) -> Result<()> {
        Ok(())
    }

    fn raw(&mut self) -> Result<Cow<'de, str>> {
        Ok(Cow::Owned(self.current.to_string()))
    }

    fn enter(&mut self, shape: Shape) -> Result<()> {
        let is_lenient = self.is_lenient() && !matches!(shape, Shape::Variant | Shape::FreeForm);
        let (rest, len) = match (self.current, shape) {
            (Value::Object(object), Shape::Variant) if object.len() != 1 => {
                return Err(Error::invalid_value(Unexpected::Map, &"map with a single key"));
            }
            (Value::Object(object), Shape::Struct(fields)) if is_lenient => {
                (self.known_fields(object, fields), object.len())
            }
            (Value::Object(object), _) => (Rest::Entries(object.iter()), object.len()),
            (Value::Array(items), _) => (Rest::Items(items.iter()), items.len()),
            // Under Go's rules, `null` is an empty container.
            _ => (Rest::Items([].iter()), 0),
        };
        self.frames.push(Frame { rest, len, at: None, is_lenient });
        Ok(())
    }

    fn next_item(&mut self) -> Result<bool> {
        Ok(self.advance().is_some())
    }

    fn next_key(&mut self) -> Result<Option<Cow<'de, str>>> {
        let Some(Segment::Key(key)) = self.advance() else { return Ok(None) };
        Ok(Some(Cow::Borrowed(key)))
    }

    fn leave(&mut self) -> Result<()> {
        let surplus = if self.is_lenient() { None } else { self.advance() };
        let len = self.frames.pop().map_or(0, |frame| frame.len);
        match surplus {
            Some(Segment::Item(_)) => Err(Error::invalid_length(len, &"fewer elements in array")),
            Some(Segment::Key(_)) => Err(Error::invalid_length(len, &"fewer elements in map")),
            None => Ok(()),
        }
    }

    fn finish(&mut self) -> Result<()> {
        if self.frames.is_empty() { Ok(()) } else { Err(Error::custom("trailing fields")) }
    }

    fn is_lenient(&self) -> bool {
        self.frames.last().map_or(self.is_lenient, |frame| frame.is_lenient)
    }

    fn size_hint(&self) -> Option<usize> {
        let Rest::Items(rest) = &self.frames.last()?.rest else { return None };
        Some(rest.len())
    }

    fn locate(&self, error: Error) -> Error {
        let path = path(&self.frames, None);
        if path.is_empty() { error } else { Error::custom(format_args!("{path}: {error}")) }
    }
}
