//! ◇ Files and archives that a task finds when it starts, fetched from where its job says.
//!
//! ```text
//!  source ◆ ──▶ http ◇ │ git ◇ ──▶ a file that nobody else finds ──▶ archive ◇ ──▶ tree ◇: the task's directory
//!   format ◆      sum ◆
//! ```
//!
//! What is fetched comes from strangers, and tasks can write where it goes: nothing of it is run, nothing is led out of the
//! directory by a name or a link, and all of it has limits.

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

/// What an artifact may at most be, and take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Bytes that are fetched.
    pub fetched: u64,
    /// Bytes when they are unpacked.
    pub unpacked: u64,
    /// Files and directories of an archive.
    pub files: u64,
    /// How long it may take.
    pub patience: Duration,
}

impl Default for Limits {
    /// Nomad's, but for the files: with its 4,096 many a program does not fit.
    fn default() -> Self {
        let size = 100_000_000_000;
        Self { fetched: size, unpacked: size, files: 1_000_000, patience: Duration::from_mins(30) }
    }
}

/// So much of a disk is left for those who need it more.
const KEPT: u64 = 256 << 20;

/// Where an artifact goes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// A directory that tasks can write into.
    pub base: PathBuf,
    /// Below it; ends in `/` when it is surely a directory.
    pub path: PathBuf,
    /// Whose it is; none for root's.
    pub owner: Option<Owner>,
}

/// An artifact that a task does not get.
#[derive(Debug, thiserror::Error)]
#[error("failed to download artifact {shown:?}")]
pub struct ArtifactError {
    shown: String,
    #[source]
    why: Fault,
}

/// Why not.
#[derive(Debug, thiserror::Error)]
enum Fault {
    #[error(transparent)]
    Source(#[from] SourceError),
    #[error("`{0}` is no HTTP header, or its value is none")]
    Header(String),
    #[error(transparent)]
    Way(#[from] WayError),
    #[error(transparent)]
    Fetch(FetchError),
    #[error("it is not there within {} s; client {{ artifact }} gives it more", .0.as_secs())]
    Late(Duration),
    #[error("it is longer than {0} bytes; client {{ artifact {{ http_max_size }} }} allows more")]
    TooLong(u64),
    #[error("the node's disk is all but full")]
    Full,
    #[error("it is not what the job expects: {0}")]
    Sum(String),
    #[error("`git` is not installed on this node")]
    NoGit,
    #[error("git: {0}")]
    Git(String),
    #[error("the agent's own directory")]
    Keep(#[source] io::Error),
    #[error("the destination")]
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
    /// Invalid when the job itself is wrong; anything else may pass.
    pub fn kind(&self) -> Kind {
        match self.why {
            Fault::Source(_) | Fault::Header(_) => Kind::Invalid,
            _ => Kind::Unavailable,
        }
    }
}

/// Something that a task does not find in what it got.
pub type Note = &'static str;

/// Fetches artifacts for the tasks of a node.
#[derive(Debug)]
pub struct Artifacts {
    limits: Limits,
    way: Way,
    /// The agent's own.
    scratch: PathBuf,
    tasks: Tasks,
    /// Made when there is something to fetch.
    certified: OnceCell<Client>,
    anybody: OnceCell<Client>,
}

/// Tells a thread that nobody waits for it when this is dropped.
struct Waiting(Arc<AtomicBool>);

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Artifacts {
    /// Keeps what is on its way in `scratch`, where nobody else may write. Repositories that an agent that was killed left there go.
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

    /// Brings an artifact to its place, and says what of it is left out. What it says is filled in already.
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
        Ok(lacks_modules.then_some("its submodules are other repositories, and left out"))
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

/// Bytes that artifacts may take of the disk where `path` is.
fn spare(path: &Path) -> u64 {
    room(path).unwrap_or(u64::MAX).saturating_sub(KEPT)
}

/// Writes what was fetched where it belongs.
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
    // Nomad makes a task's command executable when it starts it. Whether this is one nobody knows yet.
    archive::write(tree, Path::new(only.unwrap_or_default()), 0o755, data).map_err(Fault::Write)
}
