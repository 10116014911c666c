//! Fetches the files of a branch into a directory, within limits of time and size.
//!
//! `stead_client::git` runs the programs. The directory has no `.git`, but can have symlinks to any
//! path, so read it through [`Checkout`].

use std::fs::{self, DirBuilder, File};
use std::io::{self, Read as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use stead_client::git::{self, CloneOptions, Exported, GitError};
use stead_feature::Context;
use stead_sys::error::chain;
use stead_sys::fs::{anonymous_file, free_bytes};
use stead_sys::ip_route::{NO_IPV4, NO_IPV4_HINT, is_ipv6_only};
use stead_sys::tasks::blocking;
use tempfile::TempDir;

use crate::address::{check_branch, parse_url};
use crate::unpack::unpack;

const LIST_TIMEOUT: Duration = Duration::from_secs(45);
const FETCH_TIMEOUT: Duration = Duration::from_mins(10);
const MAX_LIST_BYTES: u64 = 1 << 20;
const MAX_ATTRIBUTES_BYTES: usize = 1 << 20;
const MAX_HOST_KEY_BYTES: usize = 8 << 10;
/// Size limit of the download, and of the files of a commit.
pub(crate) const MAX_BYTES: u64 = 1 << 30;
pub(crate) const INSTALL_HINT: &str = "run `apt install git openssh-client` on each server";

/// A branch, and the credentials for it.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Remote {
    pub url: String,
    /// Empty for the default branch.
    pub branch: String,
    /// A private key for SSH, or empty.
    pub key: String,
    /// `TOKEN` or `USER:TOKEN` for HTTP, or empty.
    pub token: String,
    /// The pinned host keys. The first connection sets them.
    pub known_hosts: String,
}

stead_sys::redacted_debug!(Remote, branch);

/// The files of one commit. Dropping it removes them.
#[derive(Debug)]
pub struct Checkout {
    pub commit: Exported,
    /// The canonical path of the files.
    pub root: PathBuf,
    _scratch: TempDir,
}

impl Checkout {
    /// Resolves a path from the root. Returns `None` if it does not exist, and fails if it leads out
    /// of the repository.
    pub fn resolve(&self, path: impl AsRef<Path>) -> Result<Option<PathBuf>, String> {
        match self.root.join(path).canonicalize() {
            Ok(path) if path.starts_with(&self.root) => Ok(Some(path)),
            Ok(_) => Err("the path leads out of the repository".to_owned()),
            Err(_) => Ok(None),
        }
    }

    /// Returns whether the top `.gitattributes` assigns files to Git LFS.
    pub(crate) fn uses_lfs(&self) -> bool {
        let bytes =
            self.read(".gitattributes", MAX_ATTRIBUTES_BYTES).ok().flatten().unwrap_or_default();
        String::from_utf8_lossy(&bytes)
            .lines()
            .any(|it| !it.starts_with('#') && it.contains("filter=lfs"))
    }

    /// Returns the content of a file, or `None` if there is no such file. Blocks.
    pub fn read(
        &self,
        path: impl AsRef<Path>,
        max_bytes: usize,
    ) -> Result<Option<Vec<u8>>, String> {
        let Some(path) = self.resolve(path)?.filter(|path| path.is_file()) else { return Ok(None) };
        let mut bytes = Vec::new();
        let read =
            File::open(path).and_then(|it| it.take(max_bytes as u64 + 1).read_to_end(&mut bytes));
        if read.map_err(|error| error.to_string())? > max_bytes {
            return Err(format!("the file is larger than {max_bytes} bytes"));
        }
        Ok(Some(bytes))
    }
}

/// Returns the directory of temporary files, which the start of an agent removes.
pub(crate) fn scratch_root(cx: &Context) -> PathBuf {
    cx.config.data_dir.join("git")
}

/// Creates a temporary directory that only root can enter.
pub(crate) fn scratch(cx: &Context) -> io::Result<TempDir> {
    DirBuilder::new().mode(0o700).recursive(true).create(scratch_root(cx))?;
    tempfile::tempdir_in(scratch_root(cx).canonicalize()?)
}

impl Remote {
    /// Returns the ID of the branch's newest commit. Sets an empty `branch` to the default one.
    pub async fn head(&mut self, cx: &Context) -> Result<String, String> {
        let (options, dir) = self.prepare(cx)?;
        let options = CloneOptions { max_bytes: MAX_LIST_BYTES, ..options };
        let listing = git::list(options, dir.path().to_owned(), &cx.tasks);
        let (listing, wanted) =
            (self.complete(&dir, LIST_TIMEOUT, listing).await?, self.reference());
        let lines = listing.lines().filter_map(|line| line.split_once('\t'));
        for (value, _) in lines.filter(|(_, name)| *name == wanted) {
            match value.strip_prefix("ref: refs/heads/") {
                Some(name) if self.branch.is_empty() => {
                    check_branch(name)?;
                    name.clone_into(&mut self.branch);
                }
                None if value.bytes().all(|it| it.is_ascii_hexdigit()) => {
                    return Ok(value.to_owned());
                }
                Some(_) | None => {}
            }
        }
        Err(match self.branch.as_str() {
            "" => {
                "the repository has no default branch; hint: push a commit, or name a branch".into()
            }
            name => format!("the repository has no branch `{name}`"),
        })
    }

    /// Fetches `commit`, or else the newest commit of the branch.
    pub async fn fetch(&mut self, cx: &Context, commit: Option<&str>) -> Result<Checkout, String> {
        let failed = |error: io::Error| format!("failed to store the files: {}", chain(&error));
        let (mut options, dir) = self.prepare(cx)?;
        options.reference = commit.map(str::to_owned).or(options.reference);
        let archive = anonymous_file(dir.path()).map_err(failed)?;
        let into = archive.try_clone().map_err(failed)?;
        let fetched = git::fetch(options, into, dir.path().to_owned(), &cx.tasks);
        let commit = self.complete(&dir, FETCH_TIMEOUT, fetched).await?;
        let unpacked = blocking(move || {
            let root = dir.path().join("files");
            unpack(&archive, &root).map(|()| Checkout { commit, root, _scratch: dir })
        });
        unpacked.await.map_err(failed)
    }

    fn reference(&self) -> String {
        if self.branch.is_empty() {
            "HEAD".to_owned()
        } else {
            format!("refs/heads/{}", self.branch)
        }
    }

    fn prepare(&self, cx: &Context) -> Result<(CloneOptions, TempDir), String> {
        check_branch(&self.branch)?;
        let url = parse_url(&self.url)?;
        let failed = |error: io::Error| format!("failed to create a temporary directory: {error}");
        let dir = scratch(cx).map_err(failed)?;
        fs::write(dir.path().join("known_hosts"), &self.known_hosts).map_err(failed)?;
        let user = if self.token.contains(':') { "" } else { "oauth2:" };
        let login = data_encoding::BASE64.encode(format!("{user}{}", self.token).as_bytes());
        let header = ("Authorization".to_owned(), format!("Basic {login}"));
        let options = CloneOptions {
            url,
            reference: Some(self.reference()),
            key: (!self.key.is_empty()).then(|| self.key.clone().into_bytes()),
            headers: (!self.token.is_empty()).then_some(header).into_iter().collect(),
            http_config: cx.config.client.as_ref().map(|it| it.web.clone()).unwrap_or_default(),
            insecure: false,
            follows_redirects: self.token.is_empty(),
            // The pack, the archive and the files exist at once.
            max_bytes: free_bytes(dir.path()).map_or(MAX_BYTES, |free| MAX_BYTES.min(free / 4)),
        };
        Ok((options, dir))
    }

    async fn complete<T>(
        &mut self,
        dir: &TempDir,
        limit: Duration,
        work: impl Future<Output = Result<T, GitError>>,
    ) -> Result<T, String> {
        let result = tokio::time::timeout(limit, work).await;
        if self.known_hosts.is_empty() {
            let keys = fs::read_to_string(dir.path().join("known_hosts")).ok();
            self.known_hosts = keys.filter(|it| it.len() <= MAX_HOST_KEY_BYTES).unwrap_or_default();
        }
        let result = result.map_err(|_| format!("git timed out after {} s", limit.as_secs()))?;
        result.map_err(|error| explain(&chain(&error)))
    }
}

/// Adds the remedy to a message. Git and SSH have the same exit code for every cause.
fn explain(text: &str) -> String {
    let has = |parts: &[&str]| parts.iter().any(|part| text.contains(part));
    let (cause, hint) = if has(&["is not installed", "ssh: not found"]) {
        (text, INSTALL_HINT)
    } else if has(&["IDENTIFICATION HAS CHANGED", "Host key verification failed"]) {
        ("the server's SSH host key has changed", "if you expect that, accept the new host key")
    } else if has(&["Permission denied ("]) {
        ("the server refused the deploy key", "add the key to the repository, with read access")
    } else if has(&["could not read Username", "Authentication failed"]) {
        ("it is private or does not exist", "use its SSH URL, or a valid access token")
    } else if has(&["to connect", "unreachable"]) && is_ipv6_only() {
        (&*format!("{text}; {NO_IPV4}"), NO_IPV4_HINT)
    } else if has(&["returned error: 30"]) {
        ("the server redirects", "use the exact clone URL, which usually ends in `.git`")
    } else if has(&["index-pack", "the repository exceeds"]) {
        (text, "a commit may have 1 GiB, and at most a quarter of the free disk space")
    } else {
        (text, "check the URL")
    };
    format!("failed to read the repository: {cause}; hint: {hint}")
}
