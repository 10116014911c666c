//! Copies configuration files and keys. Follows symlinks, because their targets may not exist on
//! another host. It must not be used for a path that a task can write.

use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::fs::write_atomic;

/// Size limit of a file, which is read into memory.
pub const MAX_FILE_BYTES: u64 = 64 << 20;

/// Creates a directory with the owner and mode of `model`, unless it exists.
pub fn create_dir_like(path: &Path, model: &fs::Metadata) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    fs::create_dir(path)?;
    set_owner(path, model)?;
    fs::set_permissions(path, fs::Permissions::from_mode(model.mode() | 0o700))
}

fn set_owner(path: &Path, model: &fs::Metadata) -> io::Result<()> {
    if nix::unistd::geteuid().is_root() {
        chown(path, Some(model.uid()), Some(model.gid()))?;
    }
    Ok(())
}

/// Copies regular files and directories with their owners and modes. Each file is replaced
/// atomically and durably. Adds files above [`MAX_FILE_BYTES`] and directories below `depth` levels
/// to `omitted`.
pub fn copy(from: &Path, to: &Path, depth: usize, omitted: &mut Vec<PathBuf>) -> io::Result<()> {
    let metadata = match fs::metadata(from) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        metadata => metadata.map_err(|error| about(from, &error))?,
    };
    if metadata.is_dir() && depth > 0 {
        create_dir_like(to, &metadata).map_err(|error| about(to, &error))?;
        for entry in fs::read_dir(from).map_err(|error| about(from, &error))? {
            let name = entry?.file_name();
            copy(&from.join(&name), &to.join(&name), depth - 1, omitted)?;
        }
    } else if metadata.is_file() && metadata.len() <= MAX_FILE_BYTES {
        let bytes = fs::read(from).map_err(|error| about(from, &error))?;
        let written = write_atomic(to, &bytes, metadata.mode() & 0o777);
        written.and_then(|()| set_owner(to, &metadata)).map_err(|error| about(to, &error))?;
    } else if metadata.is_file() || metadata.is_dir() {
        omitted.push(from.to_owned());
    }
    Ok(())
}

/// Adds a trusted path to an error.
pub fn about(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}
