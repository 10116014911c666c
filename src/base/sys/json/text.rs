//! A cursor over JSON text.
//!
//! It scans only punctuation, literals, plain strings and unsigned integers. `serde_json` parses
//! the other scalars, skips values and describes syntax errors.

use std::borrow::Cow;

use serde::de::{Deserialize, Error as _, IgnoredAny};
use serde_json::value::RawValue;
use serde_json::{Deserializer, Error, Number, Result, Value};

use super::source::{Shape, Source, Token};

/// The nesting limit of `serde_json`, which protects the stack.
const MAX_DEPTH: u8 = 127;
/// Every integer of this length fits into a `u64`.
const MAX_DIGITS: usize = 19;

/// The last element that was consumed in the innermost container.
#[derive(Clone, Copy, PartialEq)]
enum After {
    Start,
    Key,
    Value,
    End,
}

pub(super) struct Text<'de> {
    bytes: &'de [u8],
    /// The same input, or empty unless all of it is UTF-8.
    utf8: &'de str,
    offset: usize,
    after: After,
    depth: u8,
    /// One bit for each open container, set for an object. The innermost is the lowest.
    objects: u128,
}

impl<'de> Text<'de> {
    pub(super) fn new(bytes: &'de [u8]) -> Self {
        let utf8 = str::from_utf8(bytes).unwrap_or_default();
        Self { bytes, utf8, offset: 0, after: After::Value, depth: 0, objects: 0 }
    }

    fn rest(&self) -> &'de [u8] {
        &self.bytes[self.offset..]
    }

    #[cold]
    fn syntax_error(&self) -> Error {
        let error = serde_json::from_slice::<Value>(self.bytes).err();
        // In a valid document, a container has more values than its type.
        error.unwrap_or_else(|| Error::custom("trailing characters"))
    }

    /// Skips whitespace, and returns the next byte.
    fn peek(&mut self) -> Option<u8> {
        loop {
            match *self.bytes.get(self.offset)? {
                b' ' | b'\n' | b'\t' | b'\r' => self.offset += 1,
                byte => return Some(byte),
            }
        }
    }

    /// Returns the first byte of the current value.
    fn peek_value(&mut self) -> Result<u8> {
        if self.after == After::Key {
            if self.peek() != Some(b':') {
                return Err(self.syntax_error());
            }
            self.offset += 1;
            self.after = After::Value;
        }
        self.peek().ok_or_else(|| self.syntax_error())
    }

    fn literal<const N: usize>(&mut self, word: &[u8; N]) -> Result<()> {
        if self.rest().first_chunk() != Some(word) {
            return Err(self.syntax_error());
        }
        self.offset += N;
        Ok(())
    }

    /// Reads one value with `serde_json`.
    fn delegate<T: Deserialize<'de>>(&mut self) -> Result<T> {
        let mut values = Deserializer::from_slice(self.rest()).into_iter();
        let Some(Ok(value)) = values.next() else { return Err(self.syntax_error()) };
        self.offset += values.byte_offset();
        Ok(value)
    }

    fn string(&mut self) -> Result<Cow<'de, str>> {
        let start = self.offset + 1;
        let is_special = |byte: &u8| matches!(byte, b'"' | b'\\' | ..b' ');
        if let Some(length) = self.bytes[start..].iter().position(is_special)
            && self.bytes[start + length] == b'"'
            && let Some(text) = self.utf8.get(start..start + length)
        {
            self.offset = start + length + 1;
            return Ok(Cow::Borrowed(text));
        }
        self.delegate().map(Cow::Owned)
    }

    fn number(&mut self) -> Result<Number> {
        let rest = self.rest();
        let length = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        let is_plain = length == 1 || ((2..=MAX_DIGITS).contains(&length) && rest[0] != b'0');
        if !is_plain || matches!(rest.get(length), Some(b'.' | b'e' | b'E')) {
            return self.delegate();
        }
        self.offset += length;
        Ok(rest[..length].iter().fold(0, |sum, digit| sum * 10 + u64::from(digit - b'0')).into())
    }
}

impl<'de> Source<'de> for Text<'de> {
    fn token(&mut self) -> Result<Token<'de>> {
        match self.peek_value()? {
            b'n' => self.literal(b"null").map(|()| Token::Null),
            b't' => self.literal(b"true").map(|()| Token::Bool(true)),
            b'f' => self.literal(b"false").map(|()| Token::Bool(false)),
            b'"' => self.string().map(Token::String),
            b'[' => Ok(Token::Array),
            b'{' => Ok(Token::Object),
            _ => self.number().map(Token::Number),
        }
    }

    fn take_null(&mut self) -> Result<bool> {
        if self.peek_value()? == b'n' { self.literal(b"null").map(|()| true) } else { Ok(false) }
    }

    fn skip(&mut self) -> Result<()> {
        self.peek_value()?;
        self.delegate().map(|IgnoredAny| ())
    }

    fn raw(&mut self) -> Result<Cow<'de, str>> {
        self.peek_value()?;
        self.delegate::<&RawValue>().map(|raw| Cow::Borrowed(raw.get()))
    }

    fn enter(&mut self, _: Shape) -> Result<()> {
        if self.depth == MAX_DEPTH {
            return Err(self.syntax_error());
        }
        self.objects = (self.objects << 1) | u128::from(self.peek_value()? == b'{');
        self.depth += 1;
        self.offset += 1;
        self.after = After::Start;
        Ok(())
    }

    fn next_item(&mut self) -> Result<bool> {
        if self.after == After::End {
            return Ok(false);
        }
        let end = if self.objects & 1 == 1 { b'}' } else { b']' };
        match (self.after, self.peek()) {
            (After::Value, Some(b',')) => self.offset += 1,
            (After::Start | After::Value, Some(byte)) if byte == end => {
                self.offset += 1;
                self.after = After::End;
            }
            (After::Start, Some(_)) => self.after = After::Value,
            _ => return Err(self.syntax_error()),
        }
        Ok(self.after != After::End)
    }

    fn next_key(&mut self) -> Result<Option<Cow<'de, str>>> {
        if !self.next_item()? {
            return Ok(None);
        }
        if self.peek() != Some(b'"') {
            return Err(self.syntax_error());
        }
        self.after = After::Key;
        self.string().map(Some)
    }

    fn leave(&mut self) -> Result<()> {
        if self.next_item()? {
            return Err(self.syntax_error());
        }
        self.objects >>= 1;
        self.depth -= 1;
        self.after = After::Value;
        Ok(())
    }

    fn finish(&mut self) -> Result<()> {
        if self.depth == 0 && self.peek().is_none() { Ok(()) } else { Err(self.syntax_error()) }
    }

    fn is_lenient(&self) -> bool {
        false
    }

    fn locate(&self, error: Error) -> Error {
        if error.line() != 0 {
            return error;
        }
        let mut lines = self.bytes[..self.offset].rsplit(|byte| *byte == b'\n');
        let column = lines.next().map_or(0, <[u8]>::len);
        // `serde_json` parses this suffix into the error's line and column.
        Error::custom(format_args!("{error} at line {} column {column}", lines.count() + 1))
    }
}
