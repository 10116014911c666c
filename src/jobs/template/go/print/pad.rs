//! Padding, flags and the formatting of scalar types. Pure: no I/O, clock or randomness.

use std::fmt::Write as _;

use super::super::number::format_float;
use super::Printer;
use super::quote::{is_printable, quote, quote_ascii, quote_char};

/// The flags of a directive.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Flags(u8);

impl Flags {
    pub(super) const MINUS: Self = Self(1);
    pub(super) const PLUS: Self = Self(2);
    pub(super) const SHARP: Self = Self(4);
    pub(super) const SPACE: Self = Self(8);
    pub(super) const ZERO: Self = Self(16);
    /// `%#v`: Go syntax.
    pub(super) const SOURCE: Self = Self(32);
    /// `%+v`: include field names.
    pub(super) const NAMES: Self = Self(64);

    pub(super) fn has(self, flag: Self) -> bool {
        self.0 & flag.0 != 0
    }

    #[must_use]
    pub(super) fn with(self, flag: Self) -> Self {
        Self(self.0 | flag.0)
    }

    #[must_use]
    pub(super) fn without(self, flag: Self) -> Self {
        Self(self.0 & !flag.0)
    }
}

impl Printer {
    fn fill(&mut self, length: usize) {
        let zero = self.flags.has(Flags::ZERO) && !self.flags.has(Flags::MINUS);
        let missing = self.width.unwrap_or(0).saturating_sub(length);
        self.write((if zero { "0" } else { " " }).repeat(missing));
    }

    /// Writes `text`, padded to the directive's width in characters.
    pub(super) fn pad(&mut self, text: impl AsRef<[u8]>) {
        let text = text.as_ref();
        let length = text
            .utf8_chunks()
            .fold(0, |count, chunk| count + chunk.valid().chars().count() + chunk.invalid().len());
        if self.flags.has(Flags::MINUS) {
            self.write(text);
            self.fill(length);
        } else {
            self.fill(length);
            self.write(text);
        }
    }

    fn pad_with_spaces(&mut self, text: &str) {
        let flags = self.flags;
        self.flags = flags.without(Flags::ZERO);
        self.pad(text);
        self.flags = flags;
    }

    /// Truncates `text` to the precision, in characters.
    fn cut<'a>(&self, text: &'a [u8]) -> &'a [u8] {
        let Some(mut left) = self.precision else { return text };
        let mut length = 0;
        for chunk in text.utf8_chunks() {
            for c in chunk.valid().chars() {
                if left == 0 {
                    return text.get(..length).unwrap_or(text);
                }
                left -= 1;
                length += c.len_utf8();
            }
            let taken = chunk.invalid().len().min(left);
            left -= taken;
            length += taken;
            if taken < chunk.invalid().len() {
                break;
            }
        }
        text.get(..length).unwrap_or(text)
    }

    /// Formats a string for `%v`, `%s`, `%q`, `%x` or `%X`. Returns `false` for any other verb.
    pub(super) fn text(&mut self, text: &[u8], verb: char) -> bool {
        self.read += text.len();
        match verb {
            'v' if self.flags.has(Flags::SOURCE) => self.quoted(text),
            'v' | 's' => self.pad(self.cut(text)),
            'q' => self.quoted(text),
            'x' | 'X' => self.hexadecimal(text, verb),
            _ => return false,
        }
        true
    }

    fn quoted(&mut self, text: &[u8]) {
        let text = self.cut(text);
        let plain = std::str::from_utf8(text).ok().filter(|text| {
            let odd = |c: char| c == '`' || c == '\u{feff}' || c != '\t' && c.is_ascii_control();
            !text.contains(odd)
        });
        match plain {
            Some(plain) if self.flags.has(Flags::SHARP) => self.pad(format!("`{plain}`")),
            _ if self.flags.has(Flags::PLUS) => self.pad(quote_ascii(text)),
            _ => self.pad(quote(text)),
        }
    }

    fn hexadecimal(&mut self, text: &[u8], verb: char) {
        let text = text.get(..self.precision.unwrap_or(text.len())).unwrap_or(text);
        let (sharp, space) = (self.flags.has(Flags::SHARP), self.flags.has(Flags::SPACE));
        let mut out = String::with_capacity(text.len() * 2);
        for (at, byte) in text.iter().enumerate() {
            if space && at > 0 {
                out.push(' ');
            }
            if sharp && (space || at == 0) {
                out.push_str("0x");
            }
            write!(out, "{byte:02x}").unwrap_or_default();
        }
        self.pad(if verb == 'X' { out.to_uppercase() } else { out });
    }

    pub(super) fn bool(&mut self, value: bool, verb: char) -> bool {
        let known = matches!(verb, 't' | 'v');
        if known {
            self.pad(if value { "true" } else { "false" });
        }
        known
    }

    /// Formats an integer, given as its sign and magnitude.
    pub(super) fn integer(&mut self, negative: bool, magnitude: u64, verb: char) -> bool {
        let code = u32::try_from(magnitude).ok().filter(|_| !negative).and_then(char::from_u32);
        let c = code.unwrap_or(char::REPLACEMENT_CHARACTER);
        match verb {
            'v' | 'd' => self.digits(negative, &magnitude.to_string(), ""),
            'b' => self.digits(negative, &format!("{magnitude:b}"), "0b"),
            'o' => self.digits(negative, &format!("{magnitude:o}"), "0"),
            'O' => self.octal(negative, magnitude),
            'x' => self.digits(negative, &format!("{magnitude:x}"), "0x"),
            'X' => self.digits(negative, &format!("{magnitude:X}"), "0X"),
            'c' => self.pad(c.encode_utf8(&mut [0; 4])),
            'q' => self.pad(quote_char(c, self.flags.has(Flags::PLUS))),
            'U' => {
                let bits = if negative { magnitude.wrapping_neg() } else { magnitude };
                let digits = format!("{bits:04X}");
                let zeros = "0".repeat(self.precision.unwrap_or(0).saturating_sub(digits.len()));
                let shown = self.flags.has(Flags::SHARP) && code.is_some_and(is_printable);
                let shown = if shown { format!(" '{c}'") } else { String::new() };
                self.pad_with_spaces(&format!("U+{zeros}{digits}{shown}"));
            }
            _ => return false,
        }
        true
    }

    /// Returns the leading zeros required by the precision, or by the width with the `0` flag.
    fn leading(&self, negative: bool, digits: &str) -> String {
        let signed = negative || self.flags.has(Flags::PLUS) || self.flags.has(Flags::SPACE);
        let is_filled = self.flags.has(Flags::ZERO) && !self.flags.has(Flags::MINUS);
        let length = match (self.precision, self.width) {
            (Some(precision), _) => precision,
            (None, Some(width)) if is_filled => width.saturating_sub(usize::from(signed)),
            _ => 0,
        };
        "0".repeat(length.saturating_sub(digits.len()))
    }

    fn sign(&self, negative: bool) -> &'static str {
        match (negative, self.flags.has(Flags::PLUS), self.flags.has(Flags::SPACE)) {
            (true, ..) => "-",
            (_, true, _) => "+",
            (_, _, true) => " ",
            _ => "",
        }
    }

    fn digits(&mut self, negative: bool, digits: &str, base: &str) {
        if self.precision == Some(0) && digits == "0" {
            return self.pad_with_spaces("");
        }
        let zeros = self.leading(negative, digits);
        let is_octal = base == "0";
        let marked = self.flags.has(Flags::SHARP)
            && !(is_octal && (zeros.starts_with('0') || digits.starts_with('0')));
        let base = if marked { base } else { "" };
        let sign = self.sign(negative);
        self.pad_with_spaces(&format!("{sign}{base}{zeros}{digits}"));
    }

    /// Implements `%O`: octal with the prefix `0o`.
    fn octal(&mut self, negative: bool, magnitude: u64) {
        let digits = format!("{magnitude:o}");
        let zeros = self.leading(negative, &digits);
        let zero = if self.flags.has(Flags::SHARP) && zeros.is_empty() { "0" } else { "" };
        let sign = self.sign(negative);
        self.pad_with_spaces(&format!("{sign}0o{zero}{zeros}{digits}"));
    }

    pub(super) fn float(&mut self, value: f64, verb: char) -> bool {
        let (format, precision) = match verb {
            'v' => ('g', None),
            'b' | 'g' | 'G' | 'x' | 'X' => (verb, None),
            'e' | 'E' | 'f' | 'F' => (verb, Some(6)),
            _ => return false,
        };
        let precision = self.precision.or(precision);
        self.read += precision.unwrap_or(0);
        let text = format_float(value, format, precision);
        let body = text.trim_start_matches(['+', '-']);
        let sign = self.sign(text.starts_with('-'));
        if !value.is_finite() {
            let always = if value.is_nan() || !sign.is_empty() { sign } else { "+" };
            self.pad_with_spaces(&format!("{always}{body}"));
            return true;
        }
        let sharp = self.flags.has(Flags::SHARP) && verb != 'b';
        let body = if sharp { with_point(body, verb, precision) } else { body.to_owned() };
        let is_filled = self.flags.has(Flags::ZERO) && !self.flags.has(Flags::MINUS);
        if is_filled && !sign.is_empty() {
            self.write(sign);
            self.width = self.width.map(|width| width.saturating_sub(1));
            self.pad(body);
        } else {
            self.pad(format!("{sign}{body}"));
        }
        true
    }

    pub(super) fn complex(&mut self, real: f64, imaginary: f64, verb: char) -> bool {
        if !matches!(verb, 'v' | 'b' | 'g' | 'G' | 'x' | 'X' | 'f' | 'F' | 'e' | 'E') {
            return false;
        }
        let flags = self.flags;
        self.write("(");
        self.float(real, verb);
        self.flags = flags.with(Flags::PLUS);
        self.float(imaginary, verb);
        self.flags = flags;
        self.write("i)");
        true
    }
}

/// Applies the `#` flag: forces a decimal point and, for `%g`, keeps trailing zeros.
fn with_point(body: &str, verb: char, precision: Option<usize>) -> String {
    let marks: &[char] = if matches!(verb, 'x' | 'X') { &['p', 'P'] } else { &['e', 'E'] };
    let (digits, tail) = body.split_at(body.find(marks).unwrap_or(body.len()));
    let point = if digits.contains('.') { "" } else { "." };
    let min_digits = match verb {
        'v' | 'g' | 'G' | 'x' => precision.unwrap_or(6),
        _ => 0,
    };
    let significant = digits.trim_start_matches(['0', '.']).replace('.', "").len();
    let significant = if digits == "0" { 1 } else { significant };
    let zeros = "0".repeat(min_digits.saturating_sub(significant));
    format!("{digits}{point}{zeros}{tail}")
}
