//! The layout of backups in the repository.
//!
//! A backup is one restic snapshot for each [`Item`], and a last snapshot with the [`Manifest`].
//! Snapshots without a manifest belong to an interrupted run. Each snapshot has the [`tags`] of its
//! backup and kind.
//!
//! Pure: no I/O, clock or randomness.

use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::catalog::was_good;
use crate::cause::Cause;

/// Version of the manifest's format.
pub const FORMAT: u32 = 1;
/// The tag of every snapshot that stead writes.
pub const TAG: &str = "stead";
/// The tag of manifest snapshots.
pub const MANIFEST_TAG: &str = "kind:manifest";
/// The host name of the snapshots that belong to no node.
pub const CLUSTER_HOST: &str = "cluster";
/// Path of the manifest in its snapshot.
pub const MANIFEST_PATH: &str = "/stead/manifest/manifest.json";
/// Path of the cluster state in its snapshot. Its passphrase is the recovery key.
pub const STATE_PATH: &str = "/stead/state/state.snap";
/// Path of the job definitions in their snapshot.
pub const JOBS_PATH: &str = "/stead/jobs/jobs.json";
/// The reason of a skipped bind mount whose source is absent, as on a disk that is not mounted.
pub const ABSENT: &str = "its path does not exist on this node";
/// The reason of a skipped path that belongs to the operating system.
pub const SYSTEM_PATH: &str = "it belongs to the operating system";
/// The reason of a skipped volume whose data a dump holds.
pub const DUMPED: &str = "the task's dump is saved instead";
/// Start of the reason of an item that a job excludes.
pub const EXCLUDED_BY: &str = "excluded by";
/// Start of the reason of a job's data that backups cannot save, and that the job does not exclude.
pub const NOT_COVERED: &str = "not covered";
/// The reason of a skipped volume that belongs to one allocation.
pub const ANONYMOUS: &str = "it ends with its allocation; hint: mount a named volume there";
/// Start of the reason of an item that has left the inventory, and whose last copy is kept.
pub(crate) const RETIRED: &str = "no longer backed up";
/// The method of a dump whose task's volumes are saved too.
pub(crate) const BESIDE_VOLUMES: &str = "dump beside the volumes";
pub(crate) const IDLE_NODE: &str = "it is down, and has neither a job nor a volume";
pub(crate) const TARGET: &str = "it is the backup's target";
pub(crate) const AGENT_DIR: &str = "it is the agent's own directory";
pub(crate) const SPECIAL_FILE: &str = "it is a socket or a device";
pub(crate) const LINKED: &str = "it is a symlink within another volume, which has its data";
pub(crate) const UNCONFINED: &str = "their paths are unknown, because the task has no isolation";
pub(crate) const IN_MEMORY: &str = "it is on tmpfs";
/// Start of the reason of an item whose data has disappeared.
pub(crate) const MISSING: &str = "it is missing";
/// The reason of a missing item whose end the owner has accepted.
pub(crate) const ACCEPTED: &str = "excluded by `stead backup accept`";
/// Start of the reason of an item that has lost files in the repository.
pub(crate) const LOST: &str = "lost to damage";

/// Returns whether the reason of a skipped item needs no action from the operator.
pub fn is_intended_skip(reason: &str) -> bool {
    Cause::of(reason).is_some_and(Cause::is_intended)
}

const BACKUP_TAG_PREFIX: &str = "backup:";

/// Returns the tags of a snapshot. `kind` is [`Kind::as_str`], or `manifest`.
pub fn tags(backup_id: &str, kind: &str) -> Vec<String> {
    vec![TAG.to_owned(), format!("{BACKUP_TAG_PREFIX}{backup_id}"), format!("kind:{kind}")]
}

/// Returns the ID of the backup to which a snapshot belongs, or `None` if stead did not write it.
pub fn backup_id(tags: &[String]) -> Option<&str> {
    let id = tags.iter().find_map(|tag| tag.strip_prefix(BACKUP_TAG_PREFIX))?;
    tags.iter().any(|tag| tag == TAG).then_some(id)
}

/// The contents of one backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Manifest {
    /// [`FORMAT`] of the writer.
    pub format: u32,
    /// ID of the backup.
    #[serde(rename = "ID")]
    pub id: String,
    /// Version of the leader's binary.
    pub version: String,
    /// ID of the cluster.
    #[serde(rename = "ClusterID")]
    pub cluster_id: String,
    /// Name of the leader's agent.
    pub leader: String,
    /// Number of Raft servers.
    pub servers: usize,
    /// Time of the start, in Unix seconds.
    pub started: i64,
    /// Time of the end, in Unix seconds.
    pub finished: i64,
    /// Raft index at the start. It orders the backups of one second.
    pub index: u64,
    /// The items, saved or not.
    pub items: Vec<Item>,
}

impl Manifest {
    /// Returns whether no item failed.
    pub fn is_complete(&self) -> bool {
        self.items.iter().all(|item| item.status != Status::Failed)
    }

    /// Returns whether an item failed.
    pub fn is_partial(&self) -> bool {
        !self.is_complete()
    }

    /// Like [`Self::saved`], with the items that have lost some files since.
    pub(crate) fn copies(&self) -> impl Iterator<Item = &Item> {
        self.items.iter().filter(|item| was_good(item))
    }

    /// Returns this backup's good copy of an item of the backup `later`. The copy may be from a node
    /// that the item has left since.
    pub(crate) fn copy_of(&self, item: &Item, later: &Self) -> Option<&Item> {
        if let Some(own) = self.items.iter().find(|it| it.is_same(item) && !it.is_absent()) {
            return Some(own).filter(|own| was_good(own));
        }
        let may_remain = |old: &Item| {
            later.items.iter().filter(|it| it.node_name == old.node_name).any(|it| {
                (it.is_same(old) && !it.is_absent())
                    || (it.kind == Kind::Node && it.status == Status::Failed)
            })
        };
        self.copies().find(|old| !item.is_absent() && old.is_namesake(item) && !may_remain(old))
    }

    /// Returns the items that the backup holds.
    pub fn saved(&self) -> impl Iterator<Item = &Item> {
        self.items.iter().filter(|item| item.status == Status::Saved)
    }

    /// Returns the first saved item of a kind.
    pub fn find(&self, kind: Kind) -> Option<&Item> {
        self.saved().find(|item| item.kind == kind)
    }

    /// Returns whether the backup holds the definition of `job`.
    pub(crate) fn defines(&self, job: &JobRef) -> bool {
        self.find(Kind::Jobs).is_some_and(|all| all.jobs.contains(job))
    }

    /// Returns whether `item` is the source of bind mounts, all of whose jobs were removed.
    pub(crate) fn is_orphan(&self, item: &Item) -> bool {
        let is_bind =
            item.kind == Kind::Volume && item.namespace.is_empty() && item.volume_key.is_empty();
        is_bind
            && !item.jobs.is_empty()
            && self.find(Kind::Jobs).is_some()
            && !item.jobs.iter().any(|job| self.defines(job))
    }

    /// Returns the size of the saved items.
    pub fn size_bytes(&self) -> u64 {
        self.saved().fold(0, |sum, item| sum.saturating_add(item.size_bytes))
    }

    /// Returns the growth of the repository.
    pub fn added_bytes(&self) -> u64 {
        self.saved().fold(0, |sum, item| sum.saturating_add(item.added_bytes))
    }
}

stead_sys::text_enum! {
    /// The kind of an item.
    #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    #[serde(rename_all = "lowercase")]
    pub enum Kind {
        /// The cluster state.
        State = "state",
        /// The job definitions, which a running cluster can read without restoring the state.
        Jobs = "jobs",
        /// An agent's configuration and identity. If it failed, the node's volumes may be missing too.
        Node = "node",
        /// A host volume, a named volume or the source of a bind mount.
        #[default]
        Volume = "volume",
        /// The output of a task's dump command.
        Dump = "dump",
    }
    /// Returns the name that tags and the API use.
    pub fn as_str;
}

stead_sys::text_enum! {
    /// Whether a backup holds an item.
    #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "lowercase")]
    pub enum Status {
        /// The item was uploaded.
        Saved = "saved",
        /// The item is excluded, or of a kind that is not backed up.
        Skipped = "skipped",
        /// The item should have been saved.
        #[default]
        Failed = "failed",
    }
    /// Returns the name that the API uses.
    pub fn as_str;
}

/// A job that uses an item.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct JobRef {
    /// Its namespace.
    pub namespace: String,
    /// Its ID.
    #[serde(rename = "ID")]
    pub id: String,
}

/// A part of a backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Item {
    /// Its kind.
    pub kind: Kind,
    /// Name of the volume or dump, or the host path of a bind mount. Empty for other kinds.
    pub name: String,
    /// Namespace of a dynamic or named volume, or of a dump.
    pub namespace: String,
    /// ID of the node. Empty for the cluster's items, and for an agent without a client.
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// Name of the node.
    pub node_name: String,
    /// The key in `Node::host_volumes`. Empty for a bind mount or a dump.
    pub volume_key: String,
    /// The absolute path of the data on the node.
    pub host_path: String,
    /// Whether `path` is one file instead of a directory.
    pub is_file: bool,
    /// The jobs that use it.
    pub jobs: Vec<JobRef>,
    /// Those of `jobs` that cannot write it.
    pub readers: Vec<JobRef>,
    /// Whether the backup holds it.
    pub status: Status,
    /// The reason why it was skipped or failed, or a warning.
    pub reason: String,
    /// The way in which a consistent copy was taken.
    pub method: String,
    /// The paths that are excluded or are items of their own, relative to `host_path`.
    pub excluded: Vec<String>,
    /// Whether a volume was skipped because the backup holds a dump of its task.
    pub is_dumped: bool,
    /// The record of a dynamic or named volume, from which a restore creates it. Otherwise null.
    pub definition: serde_json::Value,
    /// ID of the restic snapshot.
    pub snapshot: String,
    /// The absolute path of the data in the snapshot.
    pub path: String,
    /// Size of the data.
    pub size_bytes: u64,
    /// Growth of the repository.
    pub added_bytes: u64,
}

impl Item {
    /// Returns the cause for which it was skipped or has failed.
    #[doc(hidden)]
    pub fn cause(&self) -> Option<Cause> {
        Cause::of(&self.reason)
    }

    #[doc(hidden)]
    pub fn has_cause(&self, cause: Cause) -> bool {
        self.cause() == Some(cause)
    }

    /// Returns whether the owner has left it out.
    #[doc(hidden)]
    pub fn is_excluded(&self) -> bool {
        self.cause().is_some_and(Cause::is_exclusion)
    }

    /// Returns whether both items are copies of the same data.
    pub fn is_same(&self, other: &Self) -> bool {
        (self.kind, &self.node_name, &self.namespace, &self.name)
            == (other.kind, &other.node_name, &other.namespace, &other.name)
    }

    /// Returns whether both items would be the same data after a move to another node.
    pub(crate) fn is_namesake(&self, other: &Self) -> bool {
        (self.kind, &self.namespace, &self.name) == (other.kind, &other.namespace, &other.name)
            && (!self.namespace.is_empty() || self.jobs.iter().any(|job| other.jobs.contains(job)))
    }

    /// Returns the relative path of this item, if it is a mount or subvolume within `outer`.
    pub fn offset_in(&self, outer: &Self) -> Option<&Path> {
        let offset = Path::new(&self.host_path).strip_prefix(&outer.host_path).ok()?;
        let is_nested = self.node_name == outer.node_name
            && outer.excluded.iter().any(|path| offset.starts_with(path))
            && Path::new(&outer.name).join(offset) == Path::new(&self.name)
            && outer.jobs.iter().all(|job| self.jobs.contains(job));
        is_nested.then_some(offset)
    }

    /// Returns whether it is a job's data that is neither saved nor excluded.
    pub fn is_uncovered(&self) -> bool {
        self.status == Status::Skipped && self.has_cause(Cause::NotCovered)
    }

    /// Returns whether it is a dump whose data the backup also has in volumes.
    pub fn is_redundant(&self) -> bool {
        self.kind == Kind::Dump && self.method == BESIDE_VOLUMES
    }

    /// Returns whether it has failed, and the backup has its data in no other form.
    pub fn is_lacking(&self) -> bool {
        self.status == Status::Failed && !self.is_redundant()
    }

    /// Returns the jobs that can write it.
    pub(crate) fn writers(&self) -> impl Iterator<Item = &JobRef> {
        self.jobs.iter().filter(|job| !self.readers.contains(job))
    }

    /// Returns the name of its kind in messages.
    pub fn noun(&self) -> &'static str {
        if self.kind == Kind::Volume && self.is_file { "file" } else { self.kind.as_str() }
    }

    /// Returns whether it only stands for the copy in an earlier backup.
    pub(crate) fn is_retired(&self) -> bool {
        self.status == Status::Skipped && self.has_cause(Cause::Retired)
    }

    /// Returns whether it was uploaded, but from another disk, with damage or not at one instant.
    pub fn is_suspect(&self) -> bool {
        self.status == Status::Failed && !self.snapshot.is_empty()
    }

    /// Returns whether the item was skipped because its path does not exist.
    pub fn is_absent(&self) -> bool {
        self.status == Status::Skipped && self.has_cause(Cause::Absent)
    }

    /// Returns a description for messages, such as `volume data on node1`.
    pub fn label(&self) -> String {
        match self.kind {
            Kind::State => "the cluster state".to_owned(),
            Kind::Jobs => "the job definitions".to_owned(),
            Kind::Node => format!("node {}", self.node_name),
            Kind::Volume | Kind::Dump if self.node_name.is_empty() => {
                format!("{} {}", self.noun(), self.name)
            }
            Kind::Volume | Kind::Dump => {
                format!("{} {} on {}", self.noun(), self.name, self.node_name)
            }
        }
    }
}
