//! Reads the files that users supply, with a size limit and the decoding of `text`.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use crate::text;

/// Maximum size of a file, in bytes.
pub const MAX_BYTES: u64 = 16 << 20;

/// Reads a text file as UTF-8 without a BOM and with LF line endings.
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    read_from(File::open(path)?)
}

/// Like [`read`], for a stream such as standard input.
pub fn read_from(reader: impl Read) -> io::Result<String> {
    text::normalize(&read_bytes(reader)?)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// Reads a PEM file. Text around the PEM blocks may have any encoding.
pub fn read_pem(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    let bytes = read_bytes(File::open(path)?)?;
    Ok(text::normalize(&bytes).map_or(bytes, String::into_bytes))
}

/// Reads a stream unchanged. Fails if it is longer than [`MAX_BYTES`].
pub fn read_bytes(reader: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if reader.take(MAX_BYTES + 1).read_to_end(&mut bytes)? as u64 > MAX_BYTES {
        let reason = format!("the input exceeds the limit of {} MiB", MAX_BYTES >> 20);
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, reason));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endless_and_undecodable_input_is_rejected_with_the_cause() {
        assert!(read_from(io::repeat(b'a')).unwrap_err().to_string().contains("16 MiB"));
        assert!(read_from(&b"\xe9"[..]).unwrap_err().to_string().contains("UTF-8"));
        assert_eq!(read_from(&b"\xef\xbb\xbfa\r\n"[..]).unwrap(), "a\n");
    }
}
