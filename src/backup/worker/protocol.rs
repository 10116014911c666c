//! Messages between a session and its worker, one line of JSON each.
//!
//! The session sends [`Open`], then requests. The worker responds to each with any number of
//! progress and data events, and then `Done` or `Failed`. Raw bytes follow each `Data` line. Both
//! ends are the same binary, so the format has no version.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::{Label, Progress, Prune, Source};
use crate::target::Target;
use crate::{EngineError, RecoveryKey};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Open {
    pub(crate) target: Target,
    pub(crate) key: RecoveryKey,
    pub(crate) create: bool,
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
    ListFiles {
        snapshot: String,
        path: String,
    },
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
