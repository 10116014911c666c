//! Repairs `:path` in the QPACK field sections of HTTP/3 (RFC 9204), which have no dynamic table
//! here.
//!
//! Pure: no I/O, clock or randomness.

use super::escape;
use super::hpack::{Text, literal, read_integer};

/// The first byte of a literal whose name is the static entry `:path`.
const PATH: u8 = 0x51;
const NEVER_INDEXED: u8 = 0x20;

/// Returns the repaired section, or `None` if it needs no repair or is invalid.
pub(crate) fn repair(section: &[u8]) -> Option<Vec<u8>> {
    let (mut rest, mut buffer) = (section, Vec::new());
    // The required insert count, and the base.
    read_integer(&mut rest, 0xff)?;
    read_integer(&mut rest, 0x7f)?;
    loop {
        let before = &section[..section.len() - rest.len()];
        let is_path = match *rest.first()? {
            0x80.. => {
                read_integer(&mut rest, 0x3f)?;
                continue;
            }
            first @ 0x40..0x80 => {
                read_integer(&mut rest, 0x0f)?;
                first & !NEVER_INDEXED == PATH
            }
            0x20..0x40 => Text::read(&mut rest, 0x07)?.is_path_name(&mut buffer),
            _ => return None,
        };
        let value = Text::read(&mut rest, 0x7f)?;
        if is_path {
            let path = escape(value.decode(&mut buffer)?)?;
            return Some([before, literal(PATH, &path).as_slice(), rest].concat());
        }
    }
}
