//! Downloads and unpacks the artifacts of a task before it starts. Called by the task runner.
//!
//! ```text
//! source ──▶ http, s3 or git ──▶ unnamed temporary file ──▶ archive ──▶ confined_dir (task directory)
//! ```
//!
//! Downloads are untrusted, and tasks can write to the destination. Therefore nothing in an
//! artifact is executed, no path or symlink can escape the destination, and size, file count and
//! duration are limited.

mod archive;
mod checksum;
mod confined_dir;
mod format;
mod http;
mod s3;
mod s3_location;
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
use stead_sys::error::ErrorKind;
use stead_sys::fs::{Owner, anonymous_file, free_bytes};
use stead_sys::http_client::{ClientBuildError, FetchError, HttpClientConfig, TlsVerify};
use stead_sys::tasks::TaskSet;
use tokio::sync::OnceCell;

use self::archive::{Budget, BudgetReader};
use self::confined_dir::ConfinedDir;
use self::format::Format;
use self::source::{Getter, Source};
use crate::git::{self, GitError};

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
const RESERVED_DISK_BYTES: u64 = 256 << 20;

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
    cause: FetchFailure,
}

/// Cause of an [`ArtifactError`].
#[derive(Debug, thiserror::Error)]
enum FetchFailure {
    #[error(transparent)]
    Source(#[from] SourceError),
    #[error("invalid name or value in HTTP header `{0}`")]
    Header(String),
    #[error(transparent)]
    HttpClient(#[from] ClientBuildError),
    #[error(transparent)]
    Fetch(FetchError),
    #[error("timed out after {} s; hint: raise the timeout in client {{ artifact }}", .0.as_secs())]
    Timeout(Duration),
    #[error("download exceeds {0} bytes; hint: raise client {{ artifact {{ http_max_size }} }}")]
    TooLarge(u64),
    #[error("not enough free disk space on the node")]
    DiskFull,
    #[error("checksum mismatch: {0}")]
    ChecksumMismatch(String),
    #[error("`git` is not installed on this node")]
    GitNotInstalled,
    #[error("git: {0}")]
    Git(String),
    #[error("{0}")]
    S3(String),
    #[error("failed to use the agent's download directory")]
    Scratch(#[source] io::Error),
    #[error("failed to write to the destination")]
    Write(#[source] io::Error),
    #[error(transparent)]
    Archive(#[from] ArchiveError),
}

impl From<GitError> for FetchFailure {
    fn from(error: GitError) -> Self {
        match error {
            GitError::NotInstalled => Self::GitNotInstalled,
            GitError::TooLarge(max_bytes) => Self::TooLarge(max_bytes),
            GitError::Failed(text) => Self::Git(text),
            GitError::Scratch(error) => Self::Scratch(error),
        }
    }
}

impl From<FetchError> for FetchFailure {
    fn from(error: FetchError) -> Self {
        match error {
            FetchError::TooLong(max_bytes) => Self::TooLarge(max_bytes),
            FetchError::Way(_) | FetchError::Unreachable(_) | FetchError::Refused(_) => {
                Self::Fetch(error)
            }
        }
    }
}

impl ArtifactError {
    /// Returns `Invalid` if the job specification is at fault. All other errors may be transient.
    pub fn kind(&self) -> ErrorKind {
        match self.cause {
            FetchFailure::Source(_) | FetchFailure::Header(_) => ErrorKind::Invalid,
            _ => ErrorKind::Unavailable,
        }
    }
}

/// Warning that part of an artifact was omitted.
pub type Warning = &'static str;

/// Downloads artifacts for all tasks of a node.
#[derive(Debug)]
pub struct ArtifactFetcher {
    limits: Limits,
    http_config: HttpClientConfig,
    /// Directory for downloads in progress. Only the agent can write to it.
    scratch: PathBuf,
    tasks: TaskSet,
    /// HTTP clients with and without certificate verification, created on first use.
    verifying_client: OnceCell<Client>,
    insecure_client: OnceCell<Client>,
}

/// Sets the cancellation flag of a blocking thread when dropped.
struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl ArtifactFetcher {
    /// Creates a fetcher that stores downloads in `scratch`, which must be writable only by the
    /// agent. Removes any Git repositories that a killed agent left there.
    pub fn new(
        limits: Limits,
        http_config: HttpClientConfig,
        scratch: PathBuf,
        tasks: TaskSet,
    ) -> io::Result<Self> {
        std::fs::create_dir_all(&scratch)?;
        for entry in std::fs::read_dir(&scratch)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                stead_sys::remove_tree::remove(&entry.path())?;
            }
        }
        let (verifying_client, insecure_client) = (OnceCell::new(), OnceCell::new());
        Ok(Self { limits, http_config, scratch, tasks, verifying_client, insecure_client })
    }

    /// Downloads and unpacks an artifact whose fields are already interpolated. Returns a warning
    /// if part of it was omitted.
    pub async fn fetch(
        &self,
        artifact: &TaskArtifact,
        target: Target,
    ) -> Result<Option<Warning>, ArtifactError> {
        let patience = self.limits.patience;
        let fetched =
            tokio::time::timeout(patience, self.download_and_unpack(artifact, target)).await;
        let fetched = fetched.unwrap_or(Err(FetchFailure::Timeout(patience)));
        let shown = || source::redact(&artifact.getter_source);
        fetched.map_err(|cause| ArtifactError { shown: shown(), cause })
    }

    async fn download_and_unpack(
        &self,
        artifact: &TaskArtifact,
        target: Target,
    ) -> Result<Option<Warning>, FetchFailure> {
        let mut source = Source::parse(&artifact.getter_source, &artifact.getter_options)?;
        // Only its server knows whether an S3 source is a directory.
        if !matches!(source.getter, Getter::S3(_)) {
            source.resolve_destination(&artifact.getter_mode, &target.path)?;
        }
        let available = available_bytes(&self.scratch);
        if available == 0 {
            return Err(FetchFailure::DiskFull);
        }
        let file = anonymous_file(&self.scratch).map_err(FetchFailure::Scratch)?;
        let into = file.try_clone().map_err(FetchFailure::Scratch)?;
        let max_bytes = self.limits.fetched.min(available);
        let fetched = self.download(artifact, &mut source, into, max_bytes).await;
        let has_submodules = fetched.map_err(|failure| match failure {
            FetchFailure::TooLarge(max_bytes) if max_bytes < self.limits.fetched => {
                FetchFailure::DiskFull
            }
            failure => failure,
        })?;
        let (path, name) = source.resolve_destination(&artifact.getter_mode, &target.path)?;
        let cancelled = Arc::new(AtomicBool::new(false));
        let _cancel_on_drop = CancelOnDrop(Arc::clone(&cancelled));
        let bytes = self.limits.unpacked.min(available_bytes(&target.base));
        let budget = Budget { bytes, entries: self.limits.files, cancelled };
        let written = stead_sys::tasks::spawn_blocking(stead_sys::crash::inherit(move || {
            let dir = ConfinedDir::open(&target.base, &path, target.owner)
                .map_err(FetchFailure::Write)?;
            install(file, &source, name.as_deref(), budget, &dir)
        }));
        written.await.map_err(|error| FetchFailure::Write(io::Error::other(error)))??;
        Ok(has_submodules.then_some("Git submodules were not fetched"))
    }

    /// Downloads into `into`, and sets the format of an S3 directory. Returns whether the source is a
    /// repository with submodules.
    async fn download(
        &self,
        artifact: &TaskArtifact,
        source: &mut Source,
        into: File,
        max_bytes: u64,
    ) -> Result<bool, FetchFailure> {
        match &source.getter {
            Getter::Http => {
                let client = self.client(artifact.getter_insecure).await?;
                let (url, headers) = (source.url.clone(), &artifact.getter_headers);
                http::download(client, url, headers, into, max_bytes, source.checksum.as_ref())
                    .await
                    .map(|()| false)
            }
            Getter::S3(location) => {
                let request = s3::Request {
                    client: self.client(artifact.getter_insecure).await?,
                    source: &*source,
                    location,
                    mode: &artifact.getter_mode,
                    scratch: &self.scratch,
                    max_bytes,
                    max_files: self.limits.files,
                };
                if Box::pin(s3::fetch(request, into)).await? == s3::Content::Directory {
                    source.format = Some(Format::Tar);
                }
                Ok(false)
            }
            Getter::Git { reference, key } => {
                http::headers(&artifact.getter_headers)?;
                let options = git::CloneOptions {
                    url: source.url.clone(),
                    reference: reference.clone(),
                    key: key.clone(),
                    headers: artifact.getter_headers.clone(),
                    http_config: self.http_config.clone(),
                    insecure: artifact.getter_insecure,
                    follows_redirects: true,
                    max_bytes,
                };
                Ok(git::fetch(options, into, self.scratch.clone(), &self.tasks)
                    .await?
                    .has_submodules)
            }
        }
    }

    async fn client(&self, is_insecure: bool) -> Result<&Client, ClientBuildError> {
        let (cell, verify) = if is_insecure {
            (&self.insecure_client, TlsVerify::Anybody)
        } else {
            (&self.verifying_client, TlsVerify::Certified)
        };
        cell.get_or_try_init(|| self.http_config.client(verify, Policy::none())).await
    }
}

/// Returns the bytes available to artifacts on the filesystem of `path`.
fn available_bytes(path: &Path) -> u64 {
    free_bytes(path).unwrap_or(u64::MAX).saturating_sub(RESERVED_DISK_BYTES)
}

/// Unpacks or copies the downloaded file into the destination.
fn install(
    mut file: File,
    source: &Source,
    only: Option<&OsStr>,
    mut budget: Budget,
    dir: &ConfinedDir,
) -> Result<(), FetchFailure> {
    if let Some(format) = source.format {
        let options = archive::ExtractOptions { part: &source.part, only };
        return Ok(archive::unpack(file, format, &options, &mut budget, dir)?);
    }
    io::Seek::rewind(&mut file).map_err(FetchFailure::Scratch)?;
    let data = BudgetReader { data: file, budget: &mut budget };
    // Nomad makes a task's command executable when it starts the task. It is not yet known whether
    // this file is the command, so every plain file is executable.
    archive::write(dir, Path::new(only.unwrap_or_default()), 0o755, data)
        .map_err(FetchFailure::Write)
}
