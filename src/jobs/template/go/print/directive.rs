//! Parses `printf` directives: flags, width, precision, verb and explicit argument indexes.
//! Pure: no I/O, clock or randomness.

use super::super::value::Value;
use super::Printer;
use super::pad::Flags;

/// Maximum width and precision, as in Go.
const MAX_NUMBER: usize = 1_000_000;
/// Maximum distance between the brackets of an argument index, in bytes.
const MAX_INDEX_BYTES: usize = 64;

/// The remaining format string and its arguments.
struct Format<'a> {
    rest: &'a [u8],
    values: &'a [Value],
    /// Index of the next argument.
    next: usize,
    /// Whether an explicit argument index was used, which disables the check for extra arguments.
    is_reordered: bool,
    has_valid_index: bool,
}

impl Printer {
    /// Writes `format` with its directives replaced.
    pub(super) fn format(&mut self, format: &[u8], values: &[Value]) {
        let mut format =
            Format { rest: format, values, next: 0, is_reordered: false, has_valid_index: true };
        while let Some(at) = memchr::memchr(b'%', format.rest).filter(|_| !self.is_full()) {
            let (text, rest) = format.rest.split_at(at);
            self.write(text);
            format.rest = &rest[1..];
            self.directive(&mut format);
        }
        self.write(format.rest);
        let extra = values.get(format.next..).unwrap_or_default();
        if !format.is_reordered && !extra.is_empty() {
            self.extra(extra);
        }
    }

    fn extra(&mut self, values: &[Value]) {
        (self.flags, self.width, self.precision) = (Flags::default(), None, None);
        self.write("%!(EXTRA ");
        for (at, value) in values.iter().enumerate() {
            if at > 0 {
                self.write(", ");
            }
            if !value.is_nil() {
                self.write(value.type_of().to_string());
                self.write("=");
            }
            self.argument(value, 'v');
        }
        self.write(")");
    }

    fn directive(&mut self, format: &mut Format<'_>) {
        (self.flags, self.width, self.precision) = (Flags::default(), None, None);
        format.has_valid_index = true;
        while let Some(flag) = format.rest.first().and_then(|byte| flag(*byte)) {
            self.flags = self.flags.with(flag);
            format.rest = &format.rest[1..];
        }
        let mut numbered = format.number();
        if format.skip(b'*') {
            match format.size() {
                Some(width) => {
                    self.width = usize::try_from(width.unsigned_abs()).ok();
                    if width < 0 {
                        self.flags = self.flags.with(Flags::MINUS);
                    }
                }
                None => self.write("%!(BADWIDTH)"),
            }
            numbered = false;
        } else {
            self.width = format.digits();
            format.has_valid_index &= !(numbered && self.width.is_some());
        }
        if format.skip(b'.') {
            format.has_valid_index &= !numbered;
            numbered = format.number();
            if format.skip(b'*') {
                self.precision = format.size().and_then(|size| usize::try_from(size).ok());
                if self.precision.is_none() {
                    self.write("%!(BADPREC)");
                }
                numbered = false;
            } else {
                self.precision = Some(format.digits().unwrap_or(0));
            }
        }
        if !numbered {
            format.number();
        }
        self.verb(format);
    }

    fn verb(&mut self, format: &mut Format<'_>) {
        let Some(verb) = format.verb() else { return self.write("%!(NOVERB)") };
        if verb == '%' {
            return self.write("%");
        }
        if !format.has_valid_index {
            return self.write(format!("%!{verb}(BADINDEX)"));
        }
        let Some(value) = format.values.get(format.next) else {
            return self.write(format!("%!{verb}(MISSING)"));
        };
        format.next += 1;
        if verb == 'v' {
            for (plain, full) in [(Flags::SHARP, Flags::SOURCE), (Flags::PLUS, Flags::NAMES)] {
                if self.flags.has(plain) {
                    self.flags = self.flags.without(plain).with(full);
                }
            }
        }
        self.argument(value, verb);
    }
}

fn flag(byte: u8) -> Option<Flags> {
    match byte {
        b'#' => Some(Flags::SHARP),
        b'0' => Some(Flags::ZERO),
        b'+' => Some(Flags::PLUS),
        b'-' => Some(Flags::MINUS),
        b' ' => Some(Flags::SPACE),
        _ => None,
    }
}

impl Format<'_> {
    fn skip(&mut self, byte: u8) -> bool {
        let found = self.rest.first() == Some(&byte);
        self.rest = &self.rest[usize::from(found)..];
        found
    }

    /// Parses a number. As in Go, an oversized one consumes the rest of the format.
    fn digits(&mut self) -> Option<usize> {
        let length = self.rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        let (digits, rest) = self.rest.split_at(length);
        self.rest = rest;
        if digits.is_empty() {
            return None;
        }
        let number = std::str::from_utf8(digits).ok().and_then(|digits| digits.parse().ok());
        let number = number.filter(|number| *number <= MAX_NUMBER);
        if number.is_none() {
            self.rest = &[];
        }
        number
    }

    /// Parses an explicit argument index such as `[2]`.
    fn number(&mut self) -> bool {
        if self.rest.first() != Some(&b'[') {
            return false;
        }
        self.is_reordered = true;
        let end = self.rest.iter().take(MAX_INDEX_BYTES).position(|byte| *byte == b']');
        let Some(end) = end else {
            self.has_valid_index = false;
            self.rest = &self.rest[1..];
            return false;
        };
        let digits = std::str::from_utf8(&self.rest[1..end]).ok();
        let number = digits.and_then(|digits| digits.parse::<usize>().ok());
        self.rest = &self.rest[end + 1..];
        match number.and_then(|number| number.checked_sub(1)) {
            Some(at) if at < self.values.len() => {
                self.next = at;
                true
            }
            _ => {
                self.has_valid_index = false;
                number.is_some()
            }
        }
    }

    /// Takes a width or precision from the arguments.
    fn size(&mut self) -> Option<i64> {
        let value = self.values.get(self.next)?;
        self.next += 1;
        let limit = i64::try_from(MAX_NUMBER).unwrap_or(i64::MAX);
        value.whole().filter(|size| (-limit..=limit).contains(size))
    }

    fn verb(&mut self) -> Option<char> {
        let chunk = self.rest.utf8_chunks().next()?;
        let verb = chunk.valid().chars().next();
        self.rest = &self.rest[verb.map_or(1, char::len_utf8)..];
        Some(verb.unwrap_or(char::REPLACEMENT_CHARACTER))
    }
}
