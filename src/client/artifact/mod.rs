//! Downloads and unpacks the artifacts of a task before it starts. Called by the task runner.
//!
//! ```text
//! source ──▶ http or git ──▶ unnamed temporary file ──▶ archive ──▶ confined_dir (task directory)
//! ```
//!
//! Downloads are untrusted, and tasks can write to the destination. Therefore nothing in an
//! artifact is executed, no path or symlink can escape the destination, and size, file count and
//! duration are limited.

mod archive;
mod checksum;
mod confined_dir;
mod format;
mod git;
mod http;
mod source;

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

pub use archive::ArchiveError;
use reqwest::Client;
use reqwest::redirect::Policy;
pub use source::SourceError;
use stead_model::task::TaskArtifact;
use stead_sys::error::Kind;
use stead_sys::fs::{Owner, room, unnamed};
use stead_sys::http_client::{FetchError, Trusted, Way, WayError};
use stead_sys::tasks::Tasks;
use tokio::sync::OnceCell;

use self::archive::{Budget, Limited};
use self::confined_dir::Tree;
use self::source::{Getter, Source};

/// Size and time limits for one artifact.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Maximum download size, in bytes.
    pub fetched: u64,
    /// Maximum unpacked size, in bytes.
    pub unpacked: u64,
    /// Maximum number of files and directories in an archive.
    pub files: u64,
    /// Timeout for downloading and unpacking.
    pub patience: Duration,
}

impl Default for Limits {
    /// Nomad's defaults, except for the file count: many programs exceed Nomad's limit of 4,096.
    fn default() -> Self {
        let size = 100_000_000_000;
        Self { fetched: size, unpacked: size, files: 1_000_000, patience: Duration::from_mins(30) }
    }
}

/// Disk space that artifacts must leave free.
const KEPT: u64 = 256 << 20;

/// Destination of an artifact.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// Directory that confines all writes. Tasks can write to it too.
    pub base: PathBuf,
    /// Path relative to `base`. A trailing `/` forces a directory.
    pub path: PathBuf,
    /// Owner of the created files, or `None` for root.
    pub owner: Option<Owner>,
}

/// Failure to download or unpack an artifact.
#[derive(Debug, thiserror::Error)]
#[error("failed to download artifact {shown:?}")]
pub struct ArtifactError {
    shown: String,
    #[source]
    why: Fault,
}

/// Cause of an [`ArtifactError`].
#[derive(Debug, thiserror::Error)]
enum Fault {
    #[error(transparent)]
    Source(#[from] SourceError),
    #[error("invalid name or value in HTTP header `{0}`")]
    Header(String),
    #[error(transparent)]
    Way(#[from] WayError),
    #[error(transparent)]
    Fetch(FetchError),
    #[error("timed out after {} s; hint: raise the timeout in client {{ artifact }}", .0.as_secs())]
    Late(Duration),
    #[error("download exceeds {0} bytes; hint: raise client {{ artifact {{ http_max_size }} }}")]
    TooLong(u64),
    #[error("not enough free disk space on the node")]
    Full,
    #[error("checksum mismatch: {0}")]
    Sum(String),
    #[error("`git` is not installed on this node")]
    NoGit,
    #[error("git: {0}")]
    Git(String),
    #[error("failed to use the agent's download directory")]
    Keep(#[source] io::Error),
    #[error("failed to write to the destination")]
    Write(#[source] io::Error),
    #[error(transparent)]
    Archive(#[from] ArchiveError),
}

impl From<FetchError> for Fault {
    fn from(error: FetchError) -> Self {
        match error {
            FetchError::TooLong(most) => Self::TooLong(most),
            FetchError::Way(_) | FetchError::Unreachable(_) | FetchError::Refused(_) => {
                Self::Fetch(error)
            }
        }
    }
}

impl ArtifactError {
    /// Returns `Invalid` if the job specification is at fault. All other errors may be transient.
    pub fn kind(&self) -> Kind {
        match self.why {
            Fault::Source(_) | Fault::Header(_) => Kind::Invalid,
            _ => Kind::Unavailable,
        }
    }
}

/// Warning that part of an artifact was omitted.
pub type Note = &'static str;

/// Downloads artifacts for all tasks of a node.
#[derive(Debug)]
pub struct Artifacts {
    limits: Limits,
    way: Way,
    /// Directory for downloads in progress. Only the agent can write to it.
    scratch: PathBuf,
    tasks: Tasks,
    /// HTTP clients with and without certificate verification, created on first use.
    certified: OnceCell<Client>,
    anybody: OnceCell<Client>,
}

/// Sets the cancellation flag of a blocking thread when dropped.
struct Waiting(Arc<AtomicBool>);

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Artifacts {
    /// Creates a fetcher that stores downloads in `scratch`, which must be writable only by the
    /// agent. Removes any Git repositories that a killed agent left there.
    pub fn new(limits: Limits, way: Way, scratch: PathBuf, tasks: Tasks) -> io::Result<Self> {
        std::fs::create_dir_all(&scratch)?;
        for entry in std::fs::read_dir(&scratch)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                stead_sys::remove_tree::remove(&entry.path())?;
            }
        }
        let (certified, anybody) = (OnceCell::new(), OnceCell::new());
        Ok(Self { limits, way, scratch, tasks, certified, anybody })
    }

    /// Downloads and unpacks an artifact whose fields are already interpolated. Returns a warning
    /// if part of it was omitted.
    pub async fn fetch(
        &self,
        artifact: &TaskArtifact,
        target: Target,
    ) -> Result<Option<Note>, ArtifactError> {
        let patience = self.limits.patience;
        let fetched = tokio::time::timeout(patience, self.bring(artifact, target)).await;
        let fetched = fetched.unwrap_or(Err(Fault::Late(patience)));
        let shown = || source::shown(&artifact.getter_source);
        fetched.map_err(|why| ArtifactError { shown: shown(), why })
    }

    async fn bring(&self, artifact: &TaskArtifact, target: Target) -> Result<Option<Note>, Fault> {
        let source = Source::parse(&artifact.getter_source, &artifact.getter_options)?;
        let (path, name) = source.place(&artifact.getter_mode, &target.path)?;
        let left = spare(&self.scratch);
        if left == 0 {
            return Err(Fault::Full);
        }
        let file = unnamed(&self.scratch).map_err(Fault::Keep)?;
        let into = file.try_clone().map_err(Fault::Keep)?;
        let most = self.limits.fetched.min(left);
        let fetched = match &source.getter {
            Getter::Http => {
                let client = self.client(artifact.getter_insecure).await?;
                let (url, headers) = (source.url.clone(), &artifact.getter_headers);
                http::download(client, url, headers, (into, most), source.sum.as_ref())
                    .await
                    .map(|()| false)
            }
            Getter::Git { reference, key } => {
                let wanted = git::Wanted {
                    url: source.url.clone(),
                    reference: reference.clone(),
                    key: key.clone(),
                    headers: artifact.getter_headers.clone(),
                    way: self.way.clone(),
                    insecure: artifact.getter_insecure,
                    most,
                };
                git::fetch(wanted, into, self.scratch.clone(), &self.tasks).await
            }
        };
        let lacks_modules = fetched.map_err(|fault| match fault {
            Fault::TooLong(most) if most < self.limits.fetched => Fault::Full,
            fault => fault,
        })?;
        let given_up = Arc::new(AtomicBool::new(false));
        let _waits = Waiting(Arc::clone(&given_up));
        let bytes = self.limits.unpacked.min(spare(&target.base));
        let budget = Budget { bytes, entries: self.limits.files, given_up };
        let written = tokio::task::spawn_blocking(move || {
            let tree = Tree::open(&target.base, &path, target.owner).map_err(Fault::Write)?;
            put(file, &source, name.as_deref(), budget, &tree)
        });
        written.await.map_err(|error| Fault::Write(io::Error::other(error)))??;
        Ok(lacks_modules.then_some("Git submodules were not fetched"))
    }

    async fn client(&self, is_insecure: bool) -> Result<&Client, WayError> {
        let (cell, trusted) = if is_insecure {
            (&self.anybody, Trusted::Anybody)
        } else {
            (&self.certified, Trusted::Certified)
        };
        cell.get_or_try_init(|| self.way.client(trusted, Policy::none())).await
    }
}

/// Returns the bytes available to artifacts on the filesystem of `path`.
fn spare(path: &Path) -> u64 {
    room(path).unwrap_or(u64::MAX).saturating_sub(KEPT)
}

/// Unpacks or copies the downloaded file into the destination.
fn put(
    mut file: File,
    source: &Source,
    only: Option<&OsStr>,
    mut budget: Budget,
    tree: &Tree,
) -> Result<(), Fault> {
    if let Some(format) = source.format {
        let wanted = archive::Wanted { part: &source.part, only };
        return Ok(archive::unpack(file, format, &wanted, &mut budget, tree)?);
    }
    io::Seek::rewind(&mut file).map_err(Fault::Keep)?;
    let data = Limited { data: file, budget: &mut budget };
    // Nomad makes a task's command executable when it starts the task. It is not yet known whether
    // this file is the command, so every plain file is executable.
    archive::write(tree, Path::new(only.unwrap_or_default()), 0o755, data).map_err(Fault::Write)
}
