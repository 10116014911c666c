//! Fetches the files of a repository with the host's `git`, for artifacts and deployments.
//!
//! The repository is never checked out, because filters, hooks and symlinks make checking out an
//! untrusted repository dangerous. `git archive` exports the files instead, and the result is
//! unpacked like any other archive. It therefore contains neither `.git` nor submodules.
//!
//! The fetch runs in its own tokio task, which kills all Git processes and drops the SSH key even
//! if the caller is cancelled.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use nix::sys::memfd::{MFdFlags, memfd_create};
use nix::sys::signal::{Signal, killpg};
use nix::sys::stat::{Mode, fchmod};
use nix::sys::wait::{Id, WaitPidFlag, waitid};
use nix::unistd::Pid;
use percent_encoding::percent_decode_str;
use reqwest::Url;
use stead_sys::command::command;
use stead_sys::escape::{HeaderLine, ShellWord, SshPath};
use stead_sys::http_client::HttpClientConfig;
use stead_sys::tasks::{CancellationToken, TaskSet, blocking};
use stead_sys::{ids, remove_tree};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::sync::oneshot;

/// Failure of a Git command.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum GitError {
    #[error("`git` is not installed")]
    NotInstalled,
    #[error("the repository exceeds {0} bytes")]
    TooLarge(u64),
    #[error("{0}")]
    Failed(String),
    #[error("failed to use the agent's download directory")]
    Scratch(#[source] io::Error),
}

/// Repository, revision and credentials to fetch with.
#[expect(missing_debug_implementations, reason = "most fields can hold secrets")]
pub struct CloneOptions {
    pub url: Url,
    pub reference: Option<String>,
    pub key: Option<Vec<u8>>,
    pub headers: BTreeMap<String, String>,
    pub http_config: HttpClientConfig,
    pub insecure: bool,
    /// Git sends the credentials to the target of a redirect too.
    pub follows_redirects: bool,
    /// Size limit for each file of the repository and for the exported archive, in bytes.
    pub max_bytes: u64,
}

const INIT: [&str; 4] = ["init", "--quiet", "--bare", "."];

/// Length of the stderr tail retained for error messages.
const MAX_STDERR_BYTES: usize = 4096;

/// Debian's CA bundle. Git accepts only one CA file, so additional CAs are appended to a copy.
const SYSTEM_CA_BUNDLE: &str = "/etc/ssl/certs/ca-certificates.crt";

/// The commit of an archive.
#[derive(Debug)]
pub struct Exported {
    pub id: String,
    pub author: String,
    pub subject: String,
    /// The archive omits them.
    pub has_submodules: bool,
}

/// Writes a tar archive of the repository's files to `file`. `scratch` must be private to the
/// agent, and has the pinned host keys in `known_hosts`.
pub async fn fetch(
    options: CloneOptions,
    file: File,
    scratch: PathBuf,
    tasks: &TaskSet,
) -> Result<Exported, GitError> {
    in_repository(options, scratch, tasks, move |it| async move { it.fetch(file).await }).await
}

/// Returns the output of `git ls-remote --symref` for the reference.
pub async fn list(
    options: CloneOptions,
    scratch: PathBuf,
    tasks: &TaskSet,
) -> Result<String, GitError> {
    in_repository(options, scratch, tasks, |it| async move {
        it.text(&INIT).await?;
        it.text(&["ls-remote", "--symref", "origin", it.reference.as_str()]).await
    })
    .await
}

async fn in_repository<T: Send + 'static, F: Future<Output = Result<T, GitError>> + Send>(
    options: CloneOptions,
    scratch: PathBuf,
    tasks: &TaskSet,
    work: impl FnOnce(Repository) -> F + Send + 'static,
) -> Result<T, GitError> {
    let (reply, response) = oneshot::channel();
    let stop = tasks.stop_token().child_token();
    let _cancel_on_drop = stop.clone().drop_guard();
    tasks.spawn("git", async move {
        let path = scratch.join(format!("git-{:016x}", ids::random_u64()));
        let fetched = match Repository::new(&options, &scratch, path.clone(), stop) {
            Ok(repository) => Box::pin(work(repository)).await,
            Err(error) => Err(GitError::Scratch(error)),
        };
        // The caller may remove `scratch` once it has the reply, or has been cancelled.
        let removed = blocking(move || remove_tree::remove(&path)).await;
        if let Some(error) = removed.err().filter(|it| it.kind() != io::ErrorKind::NotFound) {
            tracing::warn!(%error, "failed to remove temporary Git repository");
        }
        drop(reply.send(fetched));
    });
    response.await.unwrap_or(Err(GitError::Failed("fetch was cancelled".to_owned())))
}

/// Temporary bare repository.
struct Repository {
    path: PathBuf,
    /// Git configuration, passed only through the environment.
    settings: Vec<(String, String)>,
    ssh: String,
    /// Keeps the in-memory key file open for `ssh`.
    _key: Option<File>,
    /// Values to redact from error messages.
    secrets: Vec<String>,
    no_proxy: Option<String>,
    reference: String,
    max_bytes: u64,
    stop: CancellationToken,
}

impl Repository {
    fn new(
        options: &CloneOptions,
        scratch: &Path,
        path: PathBuf,
        stop: CancellationToken,
    ) -> io::Result<Self> {
        std::fs::create_dir(&path)?;
        // Override the repository's own export attributes, which would omit or rewrite files.
        std::fs::create_dir(path.join("info"))?;
        std::fs::write(path.join("info/attributes"), "* -export-ignore -export-subst\n")?;
        let key = match &options.key {
            Some(key) => Some(memory_file(key)?),
            None => None,
        };
        // Never fall back to root's SSH keys: they may grant access that the job's submitter lacks.
        let identity = key.as_ref().map_or_else(
            || "none".to_owned(),
            |key| format!("/proc/{}/fd/{}", std::process::id(), key.as_raw_fd()),
        );
        // Trust on first use: a host's first key is recorded, and a different key is rejected
        // later.
        let known_hosts = scratch.join("known_hosts");
        let known_hosts = format!("UserKnownHostsFile={}", SshPath(&known_hosts.to_string_lossy()));
        let ssh = format!(
            "ssh -F none -o BatchMode=yes -o IdentitiesOnly=yes -o 'IdentityFile={identity}' \
             -o StrictHostKeyChecking=accept-new -o {}",
            ShellWord(&known_hosts)
        );
        let is_secret = matches!(options.url.scheme(), "http" | "https");
        let user = Some(options.url.username()).filter(|_| is_secret);
        let secrets = user.into_iter().chain(options.url.password()).map(str::to_owned);
        let secrets = secrets.chain(options.headers.values().cloned());
        Ok(Self {
            settings: settings(options, &path)?,
            ssh,
            _key: key,
            secrets: secrets.filter(|secret| !secret.is_empty()).collect(),
            reference: options.reference.clone().unwrap_or_else(|| "HEAD".to_owned()),
            no_proxy: options.http_config.proxy_for(options.url.scheme()).map(|proxy| proxy.bypass),
            max_bytes: options.max_bytes,
            path,
            stop,
        })
    }

    async fn text(&self, arguments: &[&str]) -> Result<String, GitError> {
        let mut output = Vec::new();
        self.run(arguments, &mut output).await?;
        Ok(String::from_utf8_lossy(&output).into_owned())
    }

    async fn fetch(&self, file: File) -> Result<Exported, GitError> {
        let mut discard = tokio::io::sink();
        self.run(&INIT, &mut discard).await?;
        let reference = self.reference.as_str();
        let fetch = ["fetch", "--quiet", "--no-tags"];
        let shallow = [&fetch[..], &["--depth=1", "origin", reference]].concat();
        let mut revision = "FETCH_HEAD";
        if let Err(error) = self.run(&shallow, &mut discard).await {
            // Old servers cannot serve a single commit, and the dumb HTTP protocol has no shallow
            // fetch.
            let is_commit =
                reference.len() >= 7 && reference.bytes().all(|byte| byte.is_ascii_hexdigit());
            let fallback = if is_commit {
                revision = reference;
                [&fetch[..], &["origin", "+refs/heads/*:refs/heads/*", "+refs/tags/*:refs/tags/*"]]
            } else {
                [&fetch[..], &["origin", reference]]
            };
            self.run(&fallback.concat(), &mut discard).await.map_err(|_| error)?;
        }
        let mut file = tokio::fs::File::from_std(file);
        self.run(&["archive", "--format=tar", revision], &mut file).await?;
        tokio::io::AsyncWriteExt::flush(&mut file).await.map_err(GitError::Scratch)?;
        let modules = format!("{revision}:.gitmodules");
        let has_submodules = self.run(&["cat-file", "-e", &modules], &mut discard).await.is_ok();
        let format = "--format=%H%n%<(60,trunc)%an%n%<(120,trunc)%s";
        let described = self.text(&["log", "-1", format, revision, "--"]).await?;
        let mut lines =
            described.lines().map(|line| line.trim().chars().take(120).collect::<String>());
        let mut next = || lines.next().unwrap_or_default();
        Ok(Exported { id: next(), author: next(), subject: next(), has_submodules })
    }

    /// Runs Git, then kills its process group. Secrets go in the environment, which only root can
    /// read, because arguments are visible to all users.
    async fn run(
        &self,
        arguments: &[&str],
        output: &mut (impl tokio::io::AsyncWrite + Unpin),
    ) -> Result<(), GitError> {
        // `ulimit -f` limits the size of the files that Git writes, in 512-byte blocks.
        let mut git = command("/bin/sh");
        git.args(["-c", "ulimit -f \"$0\"; exec git --git-dir=. \"$@\""]);
        git.arg((self.max_bytes / 512).saturating_add(1).to_string()).args(arguments);
        git.env("HOME", &self.path).env("GIT_CONFIG_NOSYSTEM", "1").env("GIT_TERMINAL_PROMPT", "0");
        git.env("GIT_ALLOW_PROTOCOL", "http:https:git:ssh").env("GIT_SSH_COMMAND", &self.ssh);
        git.env("GIT_CONFIG_COUNT", self.settings.len().to_string());
        for (at, (name, value)) in self.settings.iter().enumerate() {
            git.env(format!("GIT_CONFIG_KEY_{at}"), name);
            git.env(format!("GIT_CONFIG_VALUE_{at}"), value);
        }
        git.envs(self.no_proxy.iter().map(|hosts| ("NO_PROXY", hosts)));
        git.current_dir(&self.path).process_group(0).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut git = tokio::process::Command::from(git).spawn().map_err(GitError::Scratch)?;
        let group = git.id().and_then(|id| i32::try_from(id).ok()).map(Pid::from_raw);
        let (stdout, stderr) = (git.stdout.take(), git.stderr.take());
        let written = async {
            let Some(stdout) = stdout else { return Ok(()) };
            let mut stdout = stdout.take(self.max_bytes.saturating_add(1));
            let length = tokio::io::copy(&mut stdout, output).await.map_err(GitError::Scratch)?;
            if length > self.max_bytes { Err(GitError::TooLarge(self.max_bytes)) } else { Ok(()) }
        };
        let result = async {
            let ((), tail) = tokio::try_join!(written, async { Ok(stderr_tail(stderr).await) })?;
            let status = git.wait().await.map_err(GitError::Scratch)?;
            match status.code() {
                Some(0) => Ok(()),
                Some(126 | 127) => Err(GitError::NotInstalled),
                _ => Err(GitError::Failed(self.summary(&String::from_utf8_lossy(&tail)))),
            }
        };
        let result = self.stop.run_until_cancelled(result).await;
        if let Some(group) = group {
            // The group is usually empty by now.
            let _gone = killpg(group, Signal::SIGKILL);
            let reaped = blocking(move || {
                reap(group);
                Ok(())
            });
            drop(reaped.await);
        }
        result.unwrap_or_else(|| Err(GitError::Failed("fetch was cancelled".to_owned())))
    }

    /// Returns stderr up to the first `fatal:` line, with secrets redacted.
    fn summary(&self, text: &str) -> String {
        let lines: Vec<&str> =
            text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
        let last = lines.iter().position(|line| line.starts_with("fatal:")).unwrap_or(lines.len());
        let mut summary = lines.into_iter().take(last + 1).collect::<Vec<_>>().join("; ");
        for secret in &self.secrets {
            summary = summary.replace(secret, "…");
        }
        summary.chars().filter(|c| !c.is_control()).take(400).collect()
    }
}

/// Moves the URL's credentials into an `Authorization` header. Git passes the URL to its helpers as
/// an argument, which is visible to all users.
fn split_credentials(url: &Url) -> (Url, Option<String>) {
    let mut bare = url.clone();
    let is_web = matches!(url.scheme(), "http" | "https");
    if !is_web || (url.username().is_empty() && url.password().is_none()) {
        return (bare, None);
    }
    let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let login =
        format!("{}:{}", decode(url.username()), decode(url.password().unwrap_or_default()));
    // Cannot fail for a URL that had credentials.
    bare.set_username("").and_then(|()| bare.set_password(None)).unwrap_or_default();
    let login = data_encoding::BASE64.encode(login.as_bytes());
    (bare, Some(format!("Authorization: Basic {login}")))
}

fn settings(options: &CloneOptions, repository: &Path) -> io::Result<Vec<(String, String)>> {
    let setting = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    let (url, authorization) = split_credentials(&options.url);
    let mut settings = vec![
        setting("remote.origin.url", url.as_str()),
        // Abort a transfer that stays below 1 byte/s for a minute.
        setting("http.lowSpeedLimit", "1"),
        setting("http.lowSpeedTime", "60"),
        // The size limit applies to each file, so the objects must stay in one pack.
        setting("fetch.unpackLimit", "1"),
        setting(
            "http.followRedirects",
            if options.follows_redirects { "initial" } else { "false" },
        ),
    ];
    let http_config = &options.http_config;
    settings
        .extend(http_config.proxy_for(url.scheme()).map(|proxy| setting("http.proxy", &proxy.url)));
    settings.extend(options.insecure.then(|| setting("http.sslVerify", "false")));
    for (name, value) in &options.headers {
        let line = HeaderLine::new(name, value).map_err(io::Error::other)?;
        settings.push(setting("http.extraHeader", &line.to_string()));
    }
    settings.extend(authorization.map(|text| setting("http.extraHeader", &text)));
    if !http_config.ca_certificates.is_empty() {
        let mut all = std::fs::read(SYSTEM_CA_BUNDLE).unwrap_or_default();
        for path in &http_config.ca_certificates {
            all.push(b'\n');
            all.extend(std::fs::read(path)?);
        }
        let path = repository.join("certificates");
        std::fs::write(&path, all)?;
        settings.push(setting("http.sslCAInfo", &path.display().to_string()));
    }
    Ok(settings)
}

/// Returns a memfd holding `bytes`, so that they never reach the disk.
fn memory_file(bytes: &[u8]) -> io::Result<File> {
    let mut file = File::from(memfd_create("key", MFdFlags::MFD_CLOEXEC)?);
    // `ssh` rejects keys that other users can read.
    fchmod(&file, Mode::S_IRUSR)?;
    file.write_all(bytes)?;
    Ok(file)
}

/// Reads stderr to the end and returns its tail. A server can make Git print unlimited output.
async fn stderr_tail(stderr: Option<impl AsyncRead + Unpin>) -> Vec<u8> {
    let (mut tail, mut buffer) = (Vec::new(), [0; MAX_STDERR_BYTES]);
    let Some(mut stderr) = stderr else { return tail };
    while let Ok(read @ 1..) = stderr.read(&mut buffer).await {
        tail.extend_from_slice(&buffer[..read]);
        tail.drain(..tail.len().saturating_sub(MAX_STDERR_BYTES));
    }
    tail
}

/// Reaps the remaining processes of a group. Orphans have been reparented to the agent.
fn reap(group: Pid) {
    while waitid(Id::PGid(group), WaitPidFlag::WEXITED).is_ok() {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_move_from_the_url_to_a_header() {
        let login = |url: &str| split_credentials(&url.parse().unwrap());
        let (url, header) = login("https://me:a%40b@example.com/x");
        assert_eq!(url.as_str(), "https://example.com/x");
        assert_eq!(header.as_deref(), Some("Authorization: Basic bWU6YUBi"));
        for same in ["https://example.com/x", "ssh://git@example.com/x"] {
            assert_eq!(login(same), (same.parse().unwrap(), None));
        }
    }
}
