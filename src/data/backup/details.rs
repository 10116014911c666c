//! The part of a manifest that describes the surroundings of its items: disks, directories and
//! images. Manifests and nodes of version 0.2.0 have none.
//!
//! Pure: no I/O, clock or randomness.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use stead_sys::file_system::FileSystem;

use crate::images::LocalImage;
use crate::manifest::{Item, JobRef, Manifest};

/// The contents of a manifest's file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
#[non_exhaustive]
pub struct Document {
    #[serde(flatten)]
    pub manifest: Manifest,
    #[serde(default)]
    pub details: Details,
}

/// The surroundings of a backup's items.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct Details {
    /// One for each volume with a host path, saved or not, and for each of its excluded paths.
    pub places: Vec<Place>,
    /// One for each container task and node. A stopped task has the image that it last ran.
    pub images: Vec<TaskImage>,
    /// The images that were built, imported or loaded.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub local_images: Vec<LocalImage>,
    /// The earlier copies that have much data which this backup lacks, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) doubts: Vec<Doubt>,
}

impl Details {
    /// The details of a backup that has none.
    pub const NONE: &Self = &Self {
        places: Vec::new(),
        images: Vec::new(),
        local_images: Vec::new(),
        doubts: Vec::new(),
    };

    /// Returns the directories among the excluded paths of an item.
    pub fn excluded(&self, item: &Item) -> Vec<Directory> {
        let find = |path: &String| {
            let host_path = format!("{}/{path}", item.host_path);
            let place = self.place(&Item { host_path, ..item.clone() })?;
            Some(Directory { path: place.host_path.as_str().into(), ..place.own.clone()? })
        };
        item.excluded.iter().filter_map(find).collect()
    }

    /// Returns the place of an item of the same backup.
    pub fn place(&self, item: &Item) -> Option<&Place> {
        self.places.iter().find(|it| it.host_path == item.host_path && it.node_id == item.node_id)
    }
}

/// The last copy of an item before it lost much of its data. Prunes keep that backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Doubt {
    pub copy: Item,
    #[serde(rename = "BackupID")]
    pub backup_id: String,
    /// [`Manifest::started`] of that backup.
    pub started: i64,
    /// [`Manifest::index`] of that backup.
    pub index: u64,
    /// Time of the backup that found the loss, in Unix seconds.
    pub found: i64,
    pub level: Level,
}

/// The attention that a [`Doubt`] gets, in ascending order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Level {
    /// The loss has a harmless explanation.
    #[default]
    Kept,
    /// The plan of a restore shows both copies.
    Shown,
    /// The operator has also got a notice.
    Reported,
}

impl Doubt {
    pub(crate) fn new(backup: &Manifest, copy: &Item, found: i64, level: Level) -> Self {
        let copy = Item { definition: serde_json::Value::Null, ..copy.clone() };
        Self {
            copy,
            backup_id: backup.id.clone(),
            started: backup.started,
            index: backup.index,
            found,
            level,
        }
    }

    /// Returns whether `item` is a later copy of the same data.
    pub(crate) fn is_about(&self, item: &Item) -> bool {
        item.is_same(&self.copy) || item.is_namesake(&self.copy)
    }
}

/// The location of an item on its node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Place {
    #[serde(rename = "NodeID")]
    pub node_id: String,
    pub host_path: String,
    pub file_system: FileSystem,
    /// Changes when the node is rebuilt, which may give it other disks.
    pub installation: String,
    /// The ancestors of `host_path` that exist, outermost first and without the root.
    pub parents: Vec<Directory>,
    /// The symlinks through which `host_path` leads, in the order of their resolution.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub links: Vec<Link>,
    /// The item itself, if it is a directory. It has the path at the end of the `links` if the node
    /// has accepted those as it does for a mount.
    pub own: Option<Directory>,
    /// Describes a disk on which tasks have had data at this path, if it is not mounted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing_disk: Option<String>,
    /// Describes the item's disk with its ID, if tasks have had their data on another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub other_disk: Option<String>,
    /// Always 0.
    #[serde(skip)]
    pub newly_excluded_bytes: u64,
}

impl Place {
    /// Returns the `links` if no task can have made them. Nodes of 0.4.0 have not checked that.
    #[doc(hidden)]
    pub fn accepted_links(&self) -> &[Link] {
        let is_accepted =
            self.own.as_ref().is_some_and(|it| it.path.as_os_str() != &*self.host_path);
        if is_accepted { &self.links } else { &[] }
    }
}

/// A symlink on a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Link {
    /// Its location, whose parents are no symlinks.
    pub path: PathBuf,
    pub target: PathBuf,
}

/// The owner and mode of a directory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Directory {
    pub path: PathBuf,
    pub uid: u32,
    pub gid: u32,
    /// The permission bits, without the file type.
    pub mode: u32,
}

/// The image with which a task wrote its data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TaskImage {
    pub job: JobRef,
    pub group: String,
    pub task: String,
    #[serde(rename = "NodeID")]
    pub node_id: String,
    pub node_name: String,
    /// The `image` as the job spells it.
    pub image: String,
    /// The same after interpolation.
    pub reference: String,
    /// Digest of the image's configuration. Empty if it is unknown.
    #[serde(rename = "ID")]
    pub id: String,
    /// The registry's digest. Empty for a loaded image.
    pub digest: String,
}

impl TaskImage {
    /// Returns whether both describe the same task with the same `image`, on any node.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        (&self.job, &self.group, &self.task, &self.image)
            == (&other.job, &other.group, &other.task, &other.image)
    }
}
