//! Host access for job file functions: files, randomness and the working directory. This is the
//! only module of the crate that does I/O.

use std::fs;
use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use super::error::ParseError;
use super::source::Source;

/// Maximum size of a job file or of a file that it includes, in bytes.
const MAX_FILE_BYTES: u64 = 4 << 20;
/// Maximum number of files that `fileset` scans.
const MAX_FILES: usize = 20_000;

/// Failure to read a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReadError {
    /// The file does not exist.
    Missing,
    /// The file exceeds the size limit.
    TooLarge,
    /// Any other failure, with its message.
    Other(String),
}

/// Type of the directory entry at a path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Entry {
    /// The path does not exist.
    Missing,
    /// A regular file.
    File,
    /// Any other type, with its mode string.
    Other(String),
}

/// Host facilities available to job file functions.
pub trait Host {
    /// Returns whether file and path functions are enabled.
    fn allows_files(&self) -> bool;
    /// Reads a file.
    fn read(&self, path: &str) -> Result<Vec<u8>, ReadError>;
    /// Returns the type of the entry at `path`.
    fn entry(&self, path: &str) -> Entry;
    /// Lists all regular files below `folder`, relative to it. A missing directory is empty.
    fn walk(&self, folder: &str) -> Result<Vec<String>, String>;
    /// Returns the base directory of relative paths.
    fn working_directory(&self) -> Option<String>;
    /// Returns the user's home directory.
    fn home(&self) -> Option<String>;
    /// Returns 16 random bytes.
    fn random(&self) -> [u8; 16];
}

/// Host with access to the local file system, for the CLI.
#[derive(Debug, Clone, Copy, Default)]
pub struct LocalHost;

impl Host for LocalHost {
    fn allows_files(&self) -> bool {
        true
    }

    fn read(&self, path: &str) -> Result<Vec<u8>, ReadError> {
        let other = |error: io::Error| ReadError::Other(error.to_string());
        let file = match fs::File::open(path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(ReadError::Missing);
            }
            Err(error) => return Err(other(error)),
        };
        let mut bytes = Vec::new();
        file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes).map_err(other)?;
        if u64::try_from(bytes.len()).unwrap_or(u64::MAX) > MAX_FILE_BYTES {
            return Err(ReadError::TooLarge);
        }
        Ok(bytes)
    }

    fn entry(&self, path: &str) -> Entry {
        match fs::metadata(path) {
            Err(_) => Entry::Missing,
            Ok(data) if data.is_file() => Entry::File,
            Ok(data) => Entry::Other(mode_text(data.permissions().mode(), data.is_dir())),
        }
    }

    fn walk(&self, folder: &str) -> Result<Vec<String>, String> {
        let mut files = Vec::new();
        let mut folders = vec![String::new()];
        while let Some(below) = folders.pop() {
            let Ok(entries) = fs::read_dir(Path::new(folder).join(&below)) else { continue };
            for entry in entries.flatten() {
                let Ok(name) = entry.file_name().into_string() else { continue };
                let path = if below.is_empty() { name } else { format!("{below}/{name}") };
                // Follow symlinks to files but not to directories, which could form a cycle.
                let is_folder = entry.file_type().is_ok_and(|kind| kind.is_dir());
                if is_folder {
                    folders.push(path);
                } else if fs::metadata(entry.path()).is_ok_and(|data| data.is_file()) {
                    files.push(path);
                }
            }
            if files.len() + folders.len() > MAX_FILES {
                return Err(format!("more than {MAX_FILES} files"));
            }
        }
        files.sort();
        Ok(files)
    }

    fn working_directory(&self) -> Option<String> {
        std::env::current_dir().ok()?.into_os_string().into_string().ok()
    }

    fn home(&self) -> Option<String> {
        std::env::var("HOME").ok().filter(|home| !home.is_empty())
    }

    fn random(&self) -> [u8; 16] {
        random()
    }
}

/// Host without file access, for job files received over the network.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoFiles;

impl Host for NoFiles {
    fn allows_files(&self) -> bool {
        false
    }

    fn read(&self, _path: &str) -> Result<Vec<u8>, ReadError> {
        Err(ReadError::Missing)
    }

    fn entry(&self, _path: &str) -> Entry {
        Entry::Missing
    }

    fn walk(&self, _folder: &str) -> Result<Vec<String>, String> {
        Ok(Vec::new())
    }

    fn working_directory(&self) -> Option<String> {
        None
    }

    fn home(&self) -> Option<String> {
        None
    }

    fn random(&self) -> [u8; 16] {
        random()
    }
}

/// XORs two v4 UUIDs at an offset, which masks their fixed version and variant bits.
fn random() -> [u8; 16] {
    let mut bytes = *uuid::Uuid::new_v4().as_bytes();
    let mut other = *uuid::Uuid::new_v4().as_bytes();
    other.rotate_left(5);
    for (byte, other) in bytes.iter_mut().zip(other) {
        *byte ^= other;
    }
    bytes
}

/// Reads a job file or variable file. The path `-` means standard input.
pub fn read_source(path: &str) -> Result<Source, ParseError> {
    let read = if path == "-" { standard_input() } else { LocalHost.read(path) };
    let reason = match read {
        Ok(bytes) => return Ok(Source::new(path, bytes)),
        Err(ReadError::Missing) => "no such file or directory".to_owned(),
        Err(ReadError::TooLarge) => "the file exceeds the 4 MiB limit".to_owned(),
        Err(ReadError::Other(reason)) => reason,
    };
    Err(ParseError::nowhere("Failed to read file", format!("failed to read {path:?}: {reason}")))
}

fn standard_input() -> Result<Vec<u8>, ReadError> {
    let mut bytes = Vec::new();
    // Read one byte past the limit, so that the parser rejects oversized input.
    let limit = u64::try_from(super::MAX_SOURCE).unwrap_or(u64::MAX).saturating_add(1);
    let read = io::stdin().take(limit).read_to_end(&mut bytes);
    read.map(|_| bytes).map_err(|error| ReadError::Other(error.to_string()))
}

fn mode_text(mode: u32, folder: bool) -> String {
    let mut text = String::from(if folder { "d" } else { "-" });
    for shift in [6, 3, 0] {
        for (bit, letter) in [(4, 'r'), (2, 'w'), (1, 'x')] {
            text.push(if mode >> shift & bit == 0 { '-' } else { letter });
        }
    }
    text
}
