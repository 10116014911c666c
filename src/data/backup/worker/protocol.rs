//! Messages between a session and its worker, one line of JSON each.
//!
//! The session sends [`Open`], then requests. The worker responds to each with any number of
//! progress and data events, and then `Done` or `Failed`. Raw bytes follow each `Data` line. Both
//! ends are the same binary, so the format has no version.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::{Label, Progress, Prune, Source};
use crate::local::patch::Patch;
use crate::manifest::Item;
use crate::repository::Addition;
use crate::target::Target;
use crate::{EngineError, RecoveryKey};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Open {
    pub(crate) target: Target,
    pub(crate) key: RecoveryKey,
    pub(crate) mode: Mode,
    pub(crate) repository_id: Option<String>,
    pub(crate) cache_dir: Option<PathBuf>,
    pub(crate) ca_certificates: Vec<PathBuf>,
    pub(crate) proxy: Option<String>,
    pub(crate) no_proxy: Option<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Opened {
    pub(crate) repository_id: String,
    pub(crate) created: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    Probe,
    Save {
        label: Label,
        source: Source,
    },
    BeginCapture(Vec<super::capture::Volume>),
    StageCapture,
    FinishCapture,
    /// Followed by [`Input`] messages.
    SaveStream {
        label: Label,
        in_memory: bool,
    },
    Snapshots,
    Dump {
        snapshot: String,
        path: String,
        limit: u64,
    },
    Restore {
        snapshot: String,
        path: String,
        destination: PathBuf,
        omit_damaged: bool,
    },
    Compare {
        patch: Patch,
        volume: Option<PathBuf>,
        keep: Vec<String>,
    },
    AddToPatch {
        snapshot: String,
        path: String,
        tree: PathBuf,
        addition: Addition,
    },
    Census {
        after: Box<Item>,
        before: Box<Item>,
        earlier: Option<Box<Item>>,
    },
    ListFiles {
        snapshot: String,
        path: String,
    },
    ListPage {
        at: ItemPath,
        after: String,
    },
    Export(ItemPath),
    Roots {
        snapshots: Vec<String>,
    },
    Repair,
    Forget {
        snapshots: Vec<String>,
    },
    Prune(Prune),
    Check {
        percent: u8,
    },
    Close,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Mode {
    Existing,
    /// Creates the repository if the target has none.
    Create,
    /// Tests the target, and exits.
    Test,
}

/// A path within an item of a backup.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ItemPath {
    pub(crate) snapshot: String,
    pub(crate) root: String,
    /// Relative to `root`, in the encoding of [`crate::browse`].
    pub(crate) path: String,
}

impl ItemPath {
    pub(crate) fn new(item: &Item, path: &str) -> Self {
        Self { snapshot: item.snapshot.clone(), root: item.path.clone(), path: path.to_owned() }
    }
}

/// A part of a stream.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Input {
    Data(u64),
    End,
    /// The stream's source failed, so nothing is saved.
    Abort(String),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Event {
    Progress(Progress),
    Data(usize),
    Done(serde_json::Value),
    Failed(EngineError),
}
