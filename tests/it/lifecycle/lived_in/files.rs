//! The files that the owner has put on the server.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::Path;

/// By path. A directory sorts before its content.
pub(super) type Files = BTreeMap<String, File>;

#[derive(Clone, PartialEq, Eq)]
pub(super) struct File {
    uid: u32,
    gid: u32,
    mode: u32,
    /// `None` for a directory.
    content: Option<String>,
}

impl File {
    pub(super) fn new(user: u32, mode: u32, content: Option<String>) -> Self {
        Self { uid: user, gid: user, mode, content }
    }

    /// Parses `PATH UID MODE`. The content of a file is that line.
    pub(super) fn parse(line: &str) -> (String, Self) {
        let [path, user, mode] = line.split(' ').collect::<Vec<_>>()[..] else {
            panic!("invalid path `{line}`: expected PATH UID MODE");
        };
        let content = (!path.ends_with('/')).then(|| line.to_owned());
        (
            path.into(),
            Self::new(user.parse().unwrap(), u32::from_str_radix(mode, 8).unwrap(), content),
        )
    }

    pub(super) fn read(path: &Path) -> Option<Self> {
        let (found, content) = (fs::metadata(path).ok()?, fs::read_to_string(path).ok());
        Some(Self { uid: found.uid(), gid: found.gid(), mode: found.mode() & 0o7777, content })
    }

    pub(super) fn write(&self, path: &Path) {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        match &self.content {
            Some(content) => fs::write(path, content).unwrap(),
            None => fs::create_dir_all(path).unwrap(),
        }
        chown(path, Some(self.uid), Some(self.gid)).unwrap();
        fs::set_permissions(path, Permissions::from_mode(self.mode)).unwrap();
    }
}

impl fmt::Display for File {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{} {:o}", self.uid, self.gid, self.mode)?;
        self.content.as_ref().map_or(Ok(()), |it| write!(f, " {it:?}"))
    }
}
