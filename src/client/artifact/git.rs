//! ◇ Fetches the files of a repository with the host's git.
//!
//! Nothing of a repository is checked out: what git does then (filters, hooks, links) is what makes strange repositories dangerous.
//! It is asked for an archive of the files instead, which is unpacked as any other. So there is no `.git` among them, and nothing of
//! other repositories (submodules).
//!
//! It runs as a task of its own, which sees to it that no program of git's and no key is left, also when nobody waits any more.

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
use stead_sys::http_client::Way;
use stead_sys::tasks::{Stop, Tasks, blocking};
use stead_sys::{ids, remove_tree};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::sync::oneshot;

use super::Fault;

/// What is fetched, and how.
pub(super) struct Wanted {
    pub url: Url,
    pub reference: Option<String>,
    pub key: Option<Vec<u8>>,
    pub headers: BTreeMap<String, String>,
    pub way: Way,
    pub insecure: bool,
    /// Bytes of the repository, and of its files.
    pub most: u64,
}

/// No more is kept of what git says.
const SAID: usize = 4096;

/// Where the certificates of a Debian are; git takes one file.
const CERTIFICATES: &str = "/etc/ssl/certs/ca-certificates.crt";

/// Writes an archive of the repository's files into `file`. `scratch` is a directory of the agent's own. Whether it has submodules,
/// which are left out.
pub(super) async fn fetch(
    wanted: Wanted,
    file: File,
    scratch: PathBuf,
    tasks: &Tasks,
) -> Result<bool, Fault> {
    let (reply, answer) = oneshot::channel();
    let stop = tasks.stop_token().child_token();
    let _waits = stop.clone().drop_guard();
    tasks.spawn("git", async move {
        let path = scratch.join(format!("git-{:016x}", ids::random_u64()));
        let fetched = match Repository::new(&wanted, &scratch, path.clone(), stop) {
            Ok(repository) => repository.fetch(file).await,
            Err(error) => Err(Fault::Keep(error)),
        };
        // Whoever asked may have given up.
        drop(reply.send(fetched));
        if let Err(error) = blocking(move || remove_tree::remove(&path)).await {
            tracing::warn!(%error, "a repository that was fetched is not removed");
        }
    });
    answer.await.unwrap_or(Err(Fault::Git("it was given up".to_owned())))
}

/// A repository of our own.
struct Repository {
    path: PathBuf,
    /// Its configuration, which is in the environment only.
    settings: Vec<(String, String)>,
    ssh: String,
    /// What `ssh` reads.
    _key: Option<File>,
    /// Not to be shown.
    secrets: Vec<String>,
    no_proxy: Option<String>,
    reference: String,
    most: u64,
    stop: Stop,
}

impl Repository {
    fn new(wanted: &Wanted, scratch: &Path, path: PathBuf, stop: Stop) -> io::Result<Self> {
        std::fs::create_dir(&path)?;
        // What the repository itself says of archives would leave files out and change others.
        std::fs::create_dir(path.join("info"))?;
        std::fs::write(path.join("info/attributes"), "* -export-ignore -export-subst\n")?;
        let key = match &wanted.key {
            Some(key) => Some(in_memory(key)?),
            None => None,
        };
        // Root's own keys open what the job's owner may not see.
        let identity = key.as_ref().map_or_else(
            || "none".to_owned(),
            |key| format!("/proc/{}/fd/{}", std::process::id(), key.as_raw_fd()),
        );
        // The first key that a host shows is believed, and no other later.
        let known = scratch.join("known_hosts");
        let ssh = format!(
            "ssh -F none -o BatchMode=yes -o IdentitiesOnly=yes -o 'IdentityFile={identity}' \
             -o StrictHostKeyChecking=accept-new -o 'UserKnownHostsFile={}'",
            known.display()
        );
        let is_secret = matches!(wanted.url.scheme(), "http" | "https");
        let user = Some(wanted.url.username()).filter(|_| is_secret);
        let secrets = user.into_iter().chain(wanted.url.password()).map(str::to_owned);
        let secrets = secrets.chain(wanted.headers.values().cloned());
        Ok(Self {
            settings: settings(wanted, &path)?,
            ssh,
            _key: key,
            secrets: secrets.filter(|secret| !secret.is_empty()).collect(),
            reference: wanted.reference.clone().unwrap_or_else(|| "HEAD".to_owned()),
            no_proxy: wanted.way.no_proxy.clone(),
            most: wanted.most,
            path,
            stop,
        })
    }

    async fn fetch(&self, file: File) -> Result<bool, Fault> {
        let mut nowhere = tokio::io::sink();
        self.run(&["init", "--quiet", "--bare", "."], &mut nowhere).await?;
        let reference = self.reference.as_str();
        let fetch = ["fetch", "--quiet", "--no-tags"];
        let shallow = [&fetch[..], &["--depth=1", "origin", reference]].concat();
        let mut found = "FETCH_HEAD";
        if let Err(error) = self.run(&shallow, &mut nowhere).await {
            // Old servers give no single commits, and plain files over HTTP have no depth.
            let is_commit =
                reference.len() >= 7 && reference.bytes().all(|byte| byte.is_ascii_hexdigit());
            let again = if is_commit {
                found = reference;
                [&fetch[..], &["origin", "+refs/heads/*:refs/heads/*", "+refs/tags/*:refs/tags/*"]]
            } else {
                [&fetch[..], &["origin", reference]]
            };
            self.run(&again.concat(), &mut nowhere).await.map_err(|_| error)?;
        }
        let mut file = tokio::fs::File::from_std(file);
        self.run(&["archive", "--format=tar", found], &mut file).await?;
        tokio::io::AsyncWriteExt::flush(&mut file).await.map_err(Fault::Keep)?;
        let modules = format!("{found}:.gitmodules");
        Ok(self.run(&["cat-file", "-e", &modules], &mut nowhere).await.is_ok())
    }

    /// Runs git, and ends whatever it has started. What it must not show is in its environment, which only root can read: anybody can
    /// see its arguments.
    async fn run(
        &self,
        arguments: &[&str],
        output: &mut (impl tokio::io::AsyncWrite + Unpin),
    ) -> Result<(), Fault> {
        // The shell limits the files that git writes, in blocks of 512 bytes.
        let mut git = command("/bin/sh");
        git.args(["-c", "ulimit -f \"$0\"; exec git --git-dir=. \"$@\""]);
        git.arg((self.most / 512).saturating_add(1).to_string()).args(arguments);
        git.env("HOME", &self.path).env("GIT_CONFIG_NOSYSTEM", "1").env("GIT_TERMINAL_PROMPT", "0");
        git.env("GIT_ALLOW_PROTOCOL", "http:https:git:ssh").env("GIT_SSH_COMMAND", &self.ssh);
        git.env("GIT_CONFIG_COUNT", self.settings.len().to_string());
        for (at, (name, value)) in self.settings.iter().enumerate() {
            git.env(format!("GIT_CONFIG_KEY_{at}"), name);
            git.env(format!("GIT_CONFIG_VALUE_{at}"), value);
        }
        git.envs(self.no_proxy.iter().map(|hosts| ("NO_PROXY", hosts)));
        git.current_dir(&self.path).process_group(0).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut git = tokio::process::Command::from(git).spawn().map_err(Fault::Keep)?;
        let group = git.id().and_then(|id| i32::try_from(id).ok()).map(Pid::from_raw);
        let (stdout, stderr) = (git.stdout.take(), git.stderr.take());
        let written = async {
            let Some(stdout) = stdout else { return Ok(()) };
            let mut stdout = stdout.take(self.most.saturating_add(1));
            let length = tokio::io::copy(&mut stdout, output).await.map_err(Fault::Keep)?;
            if length > self.most { Err(Fault::TooLong(self.most)) } else { Ok(()) }
        };
        let ended = async {
            let ((), said) = tokio::try_join!(written, async { Ok(last_said(stderr).await) })?;
            let status = git.wait().await.map_err(Fault::Keep)?;
            match status.code() {
                Some(0) => Ok(()),
                Some(127) => Err(Fault::NoGit),
                _ => Err(Fault::Git(self.told(&String::from_utf8_lossy(&said)))),
            }
        };
        let ended = self.stop.run_until_cancelled(ended).await;
        if let Some(group) = group {
            // Most often there is nobody left.
            let _gone = killpg(group, Signal::SIGKILL);
            let reaped = blocking(move || {
                reap(group);
                Ok(())
            });
            drop(reaped.await);
        }
        ended.unwrap_or_else(|| Err(Fault::Git("it was given up".to_owned())))
    }

    /// The lines that tell what went wrong, without what is secret.
    fn told(&self, text: &str) -> String {
        let lines: Vec<&str> =
            text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
        let last = lines.iter().position(|line| line.starts_with("fatal:")).unwrap_or(lines.len());
        let mut told = lines.into_iter().take(last + 1).collect::<Vec<_>>().join("; ");
        for secret in &self.secrets {
            told = told.replace(secret, "…");
        }
        told.chars().filter(|c| !c.is_control()).take(400).collect()
    }
}

/// The URL without the name and password in it, and the header that says them instead: git tells its helpers the URL where anybody
/// can see it.
fn without_login(url: &Url) -> (Url, Option<String>) {
    let mut bare = url.clone();
    let is_web = matches!(url.scheme(), "http" | "https");
    if !is_web || (url.username().is_empty() && url.password().is_none()) {
        return (bare, None);
    }
    let plain = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let login = format!("{}:{}", plain(url.username()), plain(url.password().unwrap_or_default()));
    // Both can be taken away from a URL that had one.
    bare.set_username("").and_then(|()| bare.set_password(None)).unwrap_or_default();
    let login = data_encoding::BASE64.encode(login.as_bytes());
    (bare, Some(format!("Authorization: Basic {login}")))
}

fn settings(wanted: &Wanted, repository: &Path) -> io::Result<Vec<(String, String)>> {
    let setting = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    let (url, authorization) = without_login(&wanted.url);
    let mut settings = vec![
        setting("remote.origin.url", url.as_str()),
        // One that sends next to nothing for a minute is given up.
        setting("http.lowSpeedLimit", "1"),
        setting("http.lowSpeedTime", "60"),
    ];
    let way = &wanted.way;
    settings.extend(way.proxy.iter().map(|proxy| setting("http.proxy", proxy)));
    settings.extend(wanted.insecure.then(|| setting("http.sslVerify", "false")));
    let header = |(name, value): (&String, &String)| {
        setting("http.extraHeader", &format!("{name}: {value}"))
    };
    settings.extend(wanted.headers.iter().map(header));
    settings.extend(authorization.map(|text| setting("http.extraHeader", &text)));
    if !way.ca_certificates.is_empty() {
        let mut all = std::fs::read(CERTIFICATES).unwrap_or_default();
        for path in &way.ca_certificates {
            all.push(b'\n');
            all.extend(std::fs::read(path)?);
        }
        let path = repository.join("certificates");
        std::fs::write(&path, all)?;
        settings.push(setting("http.sslCAInfo", &path.display().to_string()));
    }
    Ok(settings)
}

/// A file that is on no disk, and gone when it is closed.
fn in_memory(bytes: &[u8]) -> io::Result<File> {
    let mut file = File::from(memfd_create("key", MFdFlags::MFD_CLOEXEC)?);
    // Or ssh does not take it.
    fchmod(&file, Mode::S_IRUSR)?;
    file.write_all(bytes)?;
    Ok(file)
}

/// The end of what somebody says: a server may have git say very much.
async fn last_said(stderr: Option<impl AsyncRead + Unpin>) -> Vec<u8> {
    let (mut said, mut buffer) = (Vec::new(), [0; SAID]);
    let Some(mut stderr) = stderr else { return said };
    while let Ok(read @ 1..) = stderr.read(&mut buffer).await {
        said.extend_from_slice(&buffer[..read]);
        said.drain(..said.len().saturating_sub(SAID));
    }
    said
}

/// Takes away what is left of the processes of a group. Those whose parents were killed are the agent's.
fn reap(group: Pid) {
    while waitid(Id::PGid(group), WaitPidFlag::WEXITED).is_ok() {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_is_no_part_of_the_url() {
        let login = |url: &str| without_login(&url.parse().unwrap());
        let (url, header) = login("https://me:a%40b@example.com/x");
        assert_eq!(url.as_str(), "https://example.com/x");
        assert_eq!(header.as_deref(), Some("Authorization: Basic bWU6YUBi"));
        for same in ["https://example.com/x", "ssh://git@example.com/x"] {
            assert_eq!(login(same), (same.parse().unwrap(), None));
        }
    }
}
