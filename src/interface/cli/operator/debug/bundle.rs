//! The directory that a capture is written to, its index and its archive.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::write::GzEncoder;

/// A directory that only its owner can read.
#[derive(Debug)]
pub(super) struct Bundle {
    pub(super) dir: PathBuf,
    name: String,
    files: RefCell<BTreeSet<String>>,
}

/// Makes a name from the cluster safe as one component of a path, and in HTML.
pub(super) fn file_name(name: &str) -> String {
    let safe = |c: char| if c.is_ascii_alphanumeric() || "-_.".contains(c) { c } else { '_' };
    let name: String = name.chars().take(200).map(safe).collect();
    if name.chars().all(|c| c == '.') { format!("_{name}") } else { name }
}

fn create_new(path: &Path) -> io::Result<File> {
    File::options().write(true).create_new(true).mode(0o600).open(path)
}

impl Bundle {
    /// Creates the directory `name` in `parent`. It must not exist.
    pub(super) fn create(parent: &Path, name: String) -> io::Result<Self> {
        fs::create_dir_all(parent)?;
        let dir = parent.join(&name);
        DirBuilder::new().mode(0o700).create(&dir)?;
        Ok(Self { dir, name, files: RefCell::default() })
    }

    /// Creates the file at the relative path `name`.
    pub(super) fn file(&self, name: &str) -> io::Result<File> {
        let path = self.dir.join(name);
        fs::create_dir_all(path.parent().unwrap_or(&self.dir))?;
        self.files.borrow_mut().insert(name.to_owned());
        create_new(&path)
    }

    pub(super) fn write_index(&self) -> io::Result<()> {
        let (files, name) = (self.files.borrow(), &self.name);
        let mut html = format!("<!doctype html>\n<title>{name}</title>\n<h1>{name}</h1>\n<ul>\n");
        for file in &*files {
            writeln!(html, "<li><a href=\"{file}\">{file}</a></li>").map_err(io::Error::other)?;
        }
        fs::write(self.dir.join("index.html"), html + "</ul>\n")?;
        fs::write(self.dir.join("index.json"), serde_json::to_vec(&*files)?)
    }

    /// Replaces the directory with an archive beside it, and returns the archive's name.
    pub(super) fn archive(self) -> io::Result<String> {
        let name = format!("{}.tar.gz", self.name);
        let file = create_new(&self.dir.with_file_name(&name))?;
        let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::default()));
        archive.append_dir_all(&self.name, &self.dir)?;
        archive.into_inner()?.finish()?.sync_all()?;
        fs::remove_dir_all(&self.dir)?;
        Ok(name)
    }
}

#[cfg(test)]
mod tests {
    use super::file_name;

    #[test]
    fn a_name_cannot_leave_the_directory() {
        let names = ["a.global", "..", "", "../<b>"].map(file_name);
        assert_eq!(names, ["a.global", "_..", "_", "..__b_"]);
    }
}
