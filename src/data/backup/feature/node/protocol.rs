//! The requests of the leader to a node, and the events of their responses.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use stead_feature::fail;
use stead_http::node_api::NodeApiResult;
use stead_model::AllocId;
use stead_sys::error::ErrorKind;

use super::BACKUP_ID;
use crate::details::TaskImage;
use crate::feature::Backups;

use crate::local::uses::Use;
use crate::manifest::{Item, JobRef};
use crate::target::Target;
use crate::{Options, RecoveryKey};

const MAX_ID_BYTES: usize = 64;

/// The access to a repository.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Repository {
    pub target: Target,
    pub key: RecoveryKey,
    /// The ID that the repository must have.
    pub id: Option<String>,
    /// Memory limit of the worker.
    pub memory_mb: u32,
}

impl Repository {
    /// Returns the options of a worker of this agent.
    pub(crate) fn options(&self, cx: &Backups) -> Options {
        let mut options = Options::new(self.target.clone(), self.key.clone());
        options.repository_id.clone_from(&self.id);
        options.cache_dir = Some(cx.config.data_dir.join("backup/cache"));
        options.memory_limit_mb = self.memory_mb.into();
        if let Some(client) = &cx.config.client {
            options.http.clone_from(&client.web);
        }
        options
    }
}

/// The progress of a request.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Progress {
    /// The current step, such as `uploading volume data`.
    pub phase: String,
    /// Bytes of this step that are done.
    pub done: u64,
    /// Bytes of this step, or 0 if unknown.
    pub total: u64,
}

/// The volumes of a snapshot.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Selection {
    pub paths: Vec<String>,
    /// The repository, if it is a directory.
    pub target: Option<PathBuf>,
    pub uses: Vec<Use>,
}

/// The functions of [`super::remote`] describe each request. `uses` are the mounts in the
/// definitions of jobs.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Request {
    Inventory {
        uses: Vec<Use>,
    },
    Written {
        job: JobRef,
        tasks: Vec<(String, String)>,
        uses: Vec<Use>,
    },
    Stores {
        job: JobRef,
        target: Option<PathBuf>,
        uses: Vec<Use>,
    },
    Describe {
        paths: Vec<String>,
        #[serde(default)]
        images: Vec<TaskImage>,
    },
    Images(super::ImageRequest),

    Probe {
        repository: Repository,
    },
    Backup {
        repository: Repository,
        backup_id: String,
        uses: Vec<Use>,
    },
    Restore {
        repository: Repository,
        id: String,
        order: super::Order,
        uses: Vec<Use>,
    },
    /// The form of `Restore` that a leader of version 0.2.0 sends.
    Download {
        repository: Repository,
        id: String,
        items: Vec<Item>,
        beside: bool,
        uses: Vec<Use>,
    },
    TestRestore {
        repository: Repository,
        id: String,
        items: Vec<Item>,
        uses: Vec<Use>,
    },
    Snapshot {
        id: String,
        #[serde(flatten)]
        selection: Selection,
    },
    Warm {
        id: String,
        #[serde(flatten)]
        selection: Selection,
    },
    Unfit(Selection),
    /// Each container is the ID of its allocation with the name of its task.
    StrayPaths(Vec<(AllocId, String)>),
    /// The form of `StrayPaths` that a leader of version 0.4.0 sends. It gets one path of each task.
    StrayFiles(Vec<(AllocId, String)>),
    Swap {
        id: String,
        #[serde(default)]
        ends_failed_update: bool,
        #[serde(default)]
        repositories: Vec<Repository>,
    },
    LoadDump {
        id: String,
        dump: Box<Item>,
    },
    Dump {
        id: String,
        step: Box<super::DumpStep>,
    },
    Undo {
        id: String,
        #[serde(default)]
        repositories: Vec<Repository>,
        /// Empty from a leader of version 0.2.0, which expects no entries in the response.
        #[serde(default)]
        cause: String,
    },
    Commit {
        id: String,
        #[serde(default)]
        cause: String,
        #[serde(default)]
        no_trash: bool,
    },
    Trash,
    Copies,
    StageTrash {
        id: String,
        #[serde(default)]
        repositories: Vec<Repository>,
        entries: Vec<String>,
        /// The keys of the dynamic volumes on other nodes.
        elsewhere: Vec<String>,
        target: Option<PathBuf>,
        uses: Vec<Use>,
    },
    EmptyTrash {
        entries: Vec<String>,
    },
    Pending,
}

impl Request {
    /// Returns the last segment of the route.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Inventory { .. } => "inventory",
            Self::Written { .. } => "written",
            Self::Stores { .. } => "stores",
            Self::Describe { .. } => "describe",
            Self::Images(_) => "images",
            Self::LoadDump { .. } => "load-dump",
            Self::Copies => "copies",
            Self::Dump { .. } => "dump",
            Self::Probe { .. } => "probe",
            Self::Backup { .. } => "backup",
            Self::Download { .. } => "download",
            Self::Restore { .. } => "restore",
            Self::TestRestore { .. } => "test-restore",
            Self::Snapshot { .. } => "snapshot",
            Self::Warm { .. } => "warm",
            Self::Unfit(_) => "unfit",
            Self::StrayPaths(_) => "stray-paths",
            Self::StrayFiles(_) => "stray-files",
            Self::Swap { .. } => "swap",
            Self::Undo { .. } => "undo",
            Self::Commit { .. } => "commit",
            Self::Trash => "trash",
            Self::StageTrash { .. } => "stage-trash",
            Self::EmptyTrash { .. } => "empty-trash",
            Self::Pending => "pending",
        }
    }

    /// Returns the ID of the operation. Requests with the same ID run one after another.
    pub(super) fn id(&self) -> Option<&str> {
        match self {
            Self::Inventory { .. } | Self::Probe { .. } | Self::Pending => None,
            Self::Backup { .. } => Some(BACKUP_ID),
            Self::Unfit(_) | Self::StrayPaths(_) | Self::StrayFiles(_) | Self::Stores { .. } => {
                None
            }
            Self::Written { .. } | Self::Describe { .. } | Self::Copies => None,
            Self::Download { id, .. }
            | Self::Restore { id, .. }
            | Self::TestRestore { id, .. }
            | Self::Snapshot { id, .. }
            | Self::Warm { id, .. }
            | Self::Swap { id, .. }
            | Self::LoadDump { id, .. }
            | Self::Dump { id, .. }
            | Self::StageTrash { id, .. }
            | Self::Undo { id, .. }
            | Self::Commit { id, .. } => Some(id),
            Self::Trash | Self::Images(_) | Self::EmptyTrash { .. } => None,
        }
    }

    /// Returns the repositories from which patches can be completed.
    pub(super) fn repositories(&self) -> Vec<Repository> {
        match self {
            Self::Swap { repositories, .. }
            | Self::Undo { repositories, .. }
            | Self::StageTrash { repositories, .. } => repositories.clone(),
            _ => Vec::new(),
        }
    }

    /// Checks the ID, which becomes a file name.
    pub(super) fn validate(&self) -> NodeApiResult<()> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
        let is_valid =
            |id: &str| (1..=MAX_ID_BYTES).contains(&id.len()) && id.chars().all(is_allowed);
        if matches!(self, Self::Backup { .. }) || self.id().is_none_or(is_valid) {
            return Ok(());
        }
        let text = format!(
            "invalid operation ID: expected 1 to {MAX_ID_BYTES} letters, digits, `-` or `_`"
        );
        Err(fail(ErrorKind::Invalid, text))
    }
}

/// A line of a response. The last one is not `Progress`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Event {
    Progress(Progress),
    Done(Value),
    Failed { kind: String, text: String },
}

/// Every other kind is sent as an internal error.
pub(super) const KINDS: [(&str, ErrorKind); 5] = [
    ("invalid", ErrorKind::Invalid),
    ("not-found", ErrorKind::NotFound),
    ("conflict", ErrorKind::Conflict),
    ("denied", ErrorKind::Denied),
    ("unavailable", ErrorKind::Unavailable),
];

impl Event {
    pub(super) fn of(result: NodeApiResult<Value>) -> Self {
        match result {
            Ok(value) => Self::Done(value),
            Err(error) => {
                let known = KINDS.iter().find(|(_, kind)| *kind == error.kind);
                let kind = known.map_or("internal", |(name, _)| name).to_owned();
                Self::Failed { kind, text: error.text }
            }
        }
    }
}
