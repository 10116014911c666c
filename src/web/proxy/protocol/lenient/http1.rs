//! Finds the heads of HTTP/1 requests, and repairs their targets and folded headers.
//!
//! A body must never be taken for a head, because a repair would move its end. The scanner
//! therefore follows only framing that has one reading, and stops at any other.
//!
//! Pure: no I/O, clock or randomness.

use super::{Scanner, Step, escape};

/// The position in a connection.
#[derive(Default)]
pub(crate) struct Http1 {
    /// The bytes of a body or a chunk that precede `next`.
    data_bytes: usize,
    next: Line,
    /// Whether a request for an upgrade has no response yet. Another protocol may follow it.
    may_switch: bool,
}

#[derive(Clone, Copy, Default)]
enum Line {
    #[default]
    Request,
    Header(Option<Framing>),
    ChunkSize,
    ChunkEnd,
    Trailer,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Framing {
    Length(usize),
    Chunked,
}

/// Returns the first line without its end, and its length with it.
fn first_line(input: &[u8]) -> Option<(&[u8], usize)> {
    let line = &input[..memchr::memchr(b'\n', input)?];
    Some((line.strip_suffix(b"\r").unwrap_or(line), line.len() + 1))
}

/// Returns the value of a header line that starts with `prefix`, in any case.
fn value<'a>(line: &'a [u8], prefix: &[u8]) -> Option<&'a [u8]> {
    let (name, value) = line.split_at_checked(prefix.len())?;
    name.eq_ignore_ascii_case(prefix).then(|| value.trim_ascii())
}

fn number(digits: &[u8], radix: u32) -> Option<usize> {
    let digits = std::str::from_utf8(digits).ok().filter(|it| !it.starts_with('+'))?;
    usize::from_str_radix(digits, radix).ok()
}

impl Scanner for Http1 {
    fn scan(&mut self, input: &[u8]) -> Step {
        if self.data_bytes > 0 {
            let length = self.data_bytes.min(input.len());
            self.data_bytes -= length;
            return Step::Pass(length);
        }
        // Another protocol gets its refusal without having to send a line.
        let is_text = matches!(input[0], b'\r' | b'\n' | b'!'..=b'~');
        if matches!(self.next, Line::Request) && (self.may_switch || !is_text) {
            return Step::Stop;
        }
        let Some((line, length)) = first_line(input) else { return Step::Wait };
        let step = match self.next {
            Line::Request if line.is_empty() => Some(Step::Pass(length)),
            Line::Request => self.request(line, length),
            Line::Header(framing) => self.header(framing, line, length, &input[length..]),
            _ if length != line.len() + 2 || line.contains(&b'\r') => None,
            _ => self.chunk_line(line).map(|()| Step::Pass(length)),
        };
        step.unwrap_or(Step::Stop)
    }

    /// hyper reads nothing after a 101, so whatever it reads after the response is a request.
    fn note_response(&mut self) {
        if matches!(self.next, Line::Request) && self.data_bytes == 0 {
            self.may_switch = false;
        }
    }
}

impl Http1 {
    fn request(&mut self, line: &[u8], length: usize) -> Option<Step> {
        let (method, rest) = line.split_at(memchr::memchr(b' ', line)? + 1);
        let (target, version) = rest.split_at(memchr::memchr(b' ', rest)?);
        if !matches!(version, b" HTTP/1.1" | b" HTTP/1.0") {
            return None;
        }
        self.next = Line::Header(None);
        Some(escape(target).map_or(Step::Pass(length), |target| {
            Step::Replace(length, [method, &target, version, b"\r\n"].concat())
        }))
    }

    fn header(
        &mut self,
        framing: Option<Framing>,
        line: &[u8],
        length: usize,
        rest: &[u8],
    ) -> Option<Step> {
        if line.is_empty() {
            (self.data_bytes, self.next) = match framing {
                None => (0, Line::Request),
                Some(Framing::Length(bytes)) => (bytes, Line::Request),
                Some(Framing::Chunked) => (0, Line::ChunkSize),
            };
            return Some(Step::Pass(length));
        }
        let stated = match (value(line, b"content-length:"), value(line, b"transfer-encoding:")) {
            (Some(digits), _) => Some(Framing::Length(number(digits, 10)?)),
            (_, Some(coding)) if coding.eq_ignore_ascii_case(b"chunked") => Some(Framing::Chunked),
            (_, Some(_)) => return None,
            (None, None) => None,
        };
        match rest.first() {
            None => Some(Step::Wait),
            Some(b' ' | b'\t') if stated.is_some() => None,
            Some(b' ' | b'\t') => unfold(line, length, rest),
            Some(_) if framing.zip(stated).is_some_and(|(old, new)| old != new) => None,
            Some(_) => {
                self.may_switch |= value(line, b"upgrade:").is_some();
                self.next = Line::Header(framing.or(stated));
                Some(Step::Pass(length))
            }
        }
    }

    fn chunk_line(&mut self, line: &[u8]) -> Option<()> {
        self.next = match (self.next, line.is_empty()) {
            (Line::ChunkSize, _) => {
                let digits = line.split(|byte| matches!(byte, b';' | b' ' | b'\t')).next()?;
                self.data_bytes = number(digits, 16)?;
                if self.data_bytes == 0 { Line::Trailer } else { Line::ChunkEnd }
            }
            (Line::ChunkEnd, true) => Line::ChunkSize,
            (Line::Trailer, true) => Line::Request,
            (Line::Trailer, false) => Line::Trailer,
            _ => return None,
        };
        Some(())
    }
}

/// Joins a header's `line` with its continuation, unless a proxy in front could have read that as
/// a header or as the end of the head, or could have acted on the first line alone.
fn unfold(line: &[u8], length: usize, rest: &[u8]) -> Option<Step> {
    const DECISIVE: [&[u8]; 6] =
        [b"host:", b"connection:", b"upgrade:", b"expect:", b"x-forwarded-", b"forwarded:"];
    let Some((next, _)) = first_line(rest) else { return Some(Step::Wait) };
    let indent = next.iter().position(|byte| !matches!(byte, b' ' | b'\t'))?;
    let is_harmless = !next.contains(&b':') && DECISIVE.iter().all(|it| value(line, it).is_none());
    is_harmless.then(|| Step::Replace(length + indent, [line, b" "].concat()))
}
