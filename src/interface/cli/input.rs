//! Reads the files that commands take as arguments. The path `-` means stdin.

use std::fs::File;
use std::io;

use stead_sys::{text, text_file};

use super::exit::Failure;

/// Reads a file unchanged, up to [`text_file::MAX_BYTES`].
pub(super) fn bytes(path: &str) -> io::Result<Vec<u8>> {
    if path == "-" {
        text_file::read_bytes(io::stdin())
    } else {
        text_file::read_bytes(File::open(path)?)
    }
}

/// Reads a text file as UTF-8 without a byte order mark and with LF line endings.
pub(super) fn text(path: &str) -> Result<String, Failure> {
    let context = format!("Error reading {path}");
    let bytes = bytes(path).map_err(|error| Failure::with_context(&context, &error))?;
    text::normalize(&bytes).map_err(|error| Failure::with_context(&context, &error))
}

/// Returns the value of a flag that accepts `@FILE` for a file's text, and `-` for stdin.
pub(super) fn value(argument: &str) -> Result<String, Failure> {
    match argument.strip_prefix('@') {
        Some(path) => text(path),
        None if argument == "-" => text(argument),
        None => Ok(argument.to_owned()),
    }
}
