//! The effect of a change on each volume and host path of its app.
//!
//! Pure: no I/O, clock or randomness.

use std::fmt;

use serde::{Deserialize, Serialize};
use stead_api::size;
use stead_model::Timestamp;

/// The reason why a store does not go back with its app.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Omission {
    /// Another app mounts it.
    Shared,
    /// It would need a full copy, and has no database.
    Large,
    Unfit,
    /// The app's keys leave it out.
    Excluded,
    /// A network share, a CSI volume or a directory of an allocation.
    NotLocal,
    /// The files of a task without file system isolation.
    Unknown,
    /// The undo reverses a restore of other data.
    NotRestored,
    /// A database that another app serves on a shared network.
    Foreign,
    /// For any other cause.
    #[serde(other)]
    NoSnapshot,
}

impl fmt::Display for Omission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Shared => "another app mounts it",
            Self::Large => "it is large and has no database",
            Self::Unfit => "a copy does not fit",
            Self::Excluded => "the app excludes it",
            Self::NotLocal => "it is not a local volume",
            Self::Unknown => "its paths are unknown",
            Self::NotRestored => "the restore did not change it",
            Self::Foreign => "another app serves this database on a shared network",
            Self::NoSnapshot => "it has no snapshot",
        })
    }
}

/// The work that a change does on a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Effect {
    /// The app starts to write data that exists already.
    Adopted,
    Snapshot,
    /// Like `Snapshot`, but only the owner puts the copy back.
    SharedSnapshot,
    LeftOut(Omission),
    /// An undo returns it to this time, in Unix seconds.
    Returns(i64),
    /// An undo removes it, because a restore has created it.
    Removed,
    /// An undo leaves it as it is.
    Stays(Omission),
}

/// One line of a plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct StoreLine {
    /// The name of a volume, or a host path.
    pub name: String,
    pub effect: Effect,
    /// Its approximate size, if the node has measured it.
    #[serde(default)]
    pub bytes: Option<u64>,
    /// Whether `bytes` is a lower bound.
    #[serde(default)]
    pub is_larger: bool,
}

impl StoreLine {
    pub fn new(name: &str, effect: Effect) -> Self {
        Self { name: name.to_owned(), effect, bytes: None, is_larger: false }
    }

    /// Describes the effect, with the size.
    pub fn describe(&self) -> String {
        let over = if self.is_larger { "over " } else { "" };
        let size =
            self.bytes.map(|it| format!(" ({over}{})", size::binary(it))).unwrap_or_default();
        match self.effect {
            Effect::Adopted => format!("has data already{size}"),
            Effect::Snapshot => format!("snapshot{size}"),
            Effect::SharedSnapshot => {
                format!("snapshot{size}; stays in a rollback, because {}", Omission::Shared)
            }
            Effect::LeftOut(cause @ Omission::Large) => {
                format!("no snapshot{size}, because {cause}; `x-stead-snapshot-include` adds it")
            }
            Effect::LeftOut(cause) => format!("no snapshot{size}, because {cause}"),
            Effect::Returns(time) => format!("returns to {}", utc(time)),
            Effect::Removed => {
                "goes to the trash, because it was missing before the restore".into()
            }
            Effect::Stays(cause) => format!("stays as it is, because {cause}"),
        }
    }
}

/// Formats Unix seconds for a text that the leader writes.
pub fn utc(seconds: i64) -> String {
    Timestamp(seconds.saturating_mul(1_000_000_000)).rfc3339()
}
