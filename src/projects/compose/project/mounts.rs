//! Volumes, mounts, secrets and configs.

use std::fmt;
use std::path::PathBuf;

use super::{Text, TextMap};
use crate::Location;

/// A top-level volume.
#[derive(Debug, Clone, Default)]
pub struct Volume {
    pub location: Location,
    /// Docker's name for it: `name`, the key if it is external, or `<project>_<key>`.
    pub name: String,
    /// Whether it must exist already, and outlives the project.
    pub external: bool,
    pub driver: Option<Text>,
    /// A relative `device` of a local bind volume is made absolute.
    pub driver_opts: TextMap,
    pub labels: TextMap,
}

/// An entry of a service's `volumes` or `tmpfs`.
#[derive(Debug, Clone)]
pub struct Mount {
    pub location: Location,
    pub kind: MountKind,
    /// The path in the container.
    pub target: String,
    pub read_only: bool,
}

/// The source of a mount.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MountKind {
    /// A named or anonymous volume.
    Volume {
        /// The key in [`super::Project::volumes`]. `None` for an anonymous volume.
        source: Option<String>,
        /// Whether a new volume stays empty instead of getting the image's files.
        nocopy: bool,
        subpath: Option<String>,
    },
    /// A path on the host.
    Bind {
        source: PathBuf,
        /// Whether the file gave the path relative to the project.
        is_relative: bool,
        /// Whether a missing source is created as a directory.
        create_host_path: bool,
        /// Such as `rslave`.
        propagation: Option<String>,
        /// `z` or `Z`.
        selinux: Option<String>,
    },
    /// A file system in memory.
    Tmpfs {
        size: Option<u64>,
        mode: Option<u32>,
        /// The other options of the `tmpfs` key, such as `noexec` or `uid=1000`.
        options: Vec<String>,
    },
}

/// A top-level secret or config.
#[derive(Debug, Clone)]
pub struct FileObject {
    pub location: Location,
    /// Docker's name for it: `name`, the key if it is external, or `<project>_<key>`.
    pub name: String,
    pub content: FileContent,
}

/// The source of a secret or config.
#[derive(Clone)]
pub enum FileContent {
    /// `file`.
    File {
        path: PathBuf,
        /// `None` if the file is missing, unreadable, too large or a directory.
        bytes: Option<Vec<u8>>,
    },
    /// `content`, or the value of the variable that `environment` names.
    Text(Text),
    /// `external: true`.
    External,
}

impl fmt::Debug for FileContent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File { path, .. } => f.debug_tuple("File").field(path).finish(),
            Self::Text(text) => f.debug_tuple("Text").field(text).finish(),
            Self::External => f.write_str("External"),
        }
    }
}

/// An entry of a service's `secrets` or `configs`.
#[derive(Debug, Clone, Default)]
pub struct FileReference {
    pub location: Location,
    /// The key of the top-level secret or config.
    pub source: String,
    /// The absolute path in the container, with the default applied.
    pub target: String,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
    pub mode: Option<u32>,
}
