//! Loads an image from an archive in a directory that a task can write.
//!
//! The image gets no name, so a job cannot change what the references of other jobs resolve to. It
//! is collected after its last task, like a pulled image.

use std::fs::File;
use std::io;
use std::path::Path;

use nix::fcntl::OFlag;
use nix::sys::stat::Mode;
use stead_sys::fs::{explain_escape, open_beneath, reopen_regular_file};

use super::error::ImageError;
use super::local::LocalError;
use super::manifest::Platform;
use super::store::{Image, Store, blocking};

impl Store {
    /// Loads an image from the archive at `path`, which must stay beneath `dir`. If the archive has
    /// several images, `name` selects one. `platform` defaults to the host's.
    pub async fn load_beneath(
        &self,
        dir: &Path,
        path: &Path,
        name: &str,
        platform: Option<Platform>,
    ) -> Result<Image, ImageError> {
        let (dir, relative, image) = (dir.to_owned(), path.to_owned(), name.to_owned());
        let file = blocking(name, move || {
            open(&dir, &relative).map_err(|error| ImageError::Local {
                image,
                source: LocalError::Open(relative, explain_escape(error)),
            })
        });
        let platform = platform.unwrap_or_else(Platform::host);
        super::pull::load_unnamed(self, (file.await?, path), name.to_owned(), platform).await
    }
}

fn open(dir: &Path, path: &Path) -> io::Result<File> {
    let found = open_beneath(File::open(dir)?, path, OFlag::O_PATH, Mode::empty())?;
    Ok(reopen_regular_file(found, OFlag::O_RDONLY)?.into())
}
