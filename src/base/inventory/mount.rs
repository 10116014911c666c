//! An entry of the inventory.
//!
//! Pure: no I/O, clock or randomness.

use std::path::Path;

use stead_model::Task;
use stead_model::named_volume::Backing;
use stead_model::volume::VolumeRequest;
use stead_model::volume_use::VolumeUse;

/// The data directories in the official images of databases.
const DATABASE_DIRS: [&str; 6] = [
    "/data/db",
    "/var/lib/clickhouse",
    "/var/lib/influxdb",
    "/var/lib/influxdb2",
    "/var/lib/mysql",
    "/var/lib/postgresql",
];
const DATABASE_ENDINGS: [&str; 3] = [".db", ".sqlite", ".sqlite3"];
/// Endings of files that are often mounted without `:ro`, although their service only reads them.
const SETTINGS_ENDINGS: [&str; 10] =
    [".cnf", ".conf", ".env", ".ini", ".sh", ".sock", ".sql", ".toml", ".yaml", ".yml"];

/// The kind of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The host volume of a `volume` block.
    Block,
    /// A Docker named volume. In its name, `*` stands for a variable that only the node expands.
    Named(Backing),
    /// The volume for the `VOLUME` paths of an image. It exists only if the image has some.
    Image,
    Csi,
    /// A path on the host.
    Path,
    /// A path on the host with a variable that only the node expands.
    Variable,
    /// A path of the operating system.
    System,
    StickyDisk,
    /// A directory of the task, which ends with its allocation.
    Anonymous,
    /// The files of a task without file system isolation, which can be anywhere.
    Unknown,
}

/// The access of one task to one store.
#[derive(Debug, Clone)]
pub struct Mount<'a> {
    pub task: &'a Task,
    pub kind: Kind,
    /// The name of a volume, a host path, or else a description. It identifies the store on its node.
    pub name: String,
    /// The part of a named volume that is mounted. Empty for all of it.
    pub subpath: &'a str,
    /// Path in the task. Empty if there is none, or only the node knows it.
    pub target: &'a str,
    pub writes: bool,
    /// The `volume` block, if there is one.
    pub request: Option<&'a VolumeRequest>,
}

impl<'a> Mount<'a> {
    /// Returns a writable mount without a target.
    pub(crate) fn new(task: &'a Task, kind: Kind, name: String) -> Self {
        Self { task, kind, name, subpath: "", target: "", writes: true, request: None }
    }

    /// Whether the task can write data here that outlives its process.
    pub fn writes_data(&self) -> bool {
        self.writes && !matches!(self.kind, Kind::System | Kind::Named(Backing::Memory))
    }

    /// Whether it is a host path outside the operating system, with or without variables.
    pub fn is_host_path(&self) -> bool {
        matches!(self.kind, Kind::Path | Kind::Variable)
    }

    /// Returns the form in which a host volume is looked up on a node.
    pub fn volume_use(&self) -> Option<VolumeUse> {
        let backing = match self.kind {
            Kind::Block | Kind::Image => Backing::Local,
            Kind::Named(backing) => backing,
            _ => return None,
        };
        let (name, request) = (self.name.clone(), self.request.cloned());
        Some(VolumeUse { name, writes: self.writes, request, backing })
    }

    /// Whether its names are those of a database. Only for a decision that cannot query the node.
    pub fn looks_like_database(&self) -> bool {
        DATABASE_ENDINGS.iter().any(|it| self.name.ends_with(it))
            || DATABASE_DIRS.iter().any(|it| Path::new(self.target).starts_with(it))
    }

    /// Like [`Self::looks_like_database`], for a configuration file or a socket.
    pub fn looks_like_settings(&self) -> bool {
        let is_directory = matches!(self.kind, Kind::Named(_)) && self.subpath.is_empty();
        !is_directory && SETTINGS_ENDINGS.iter().any(|it| self.target.ends_with(it))
    }
}
