//! Keeps an agent from starting as a new cluster or node because its data is absent.
//!
//! Every agent waits for the disks that the host declares for its directories. The installed agent
//! also keeps a record outside the data directory. With that, it waits for any disk that it has used,
//! and refuses a directory that has become empty. Nothing is written before both checks pass.

use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use stead_client::volume::guard::{KnownDisks, Retry};
use stead_config::{Config, Options};
use stead_model::acl::is_reserved_namespace;
use stead_raft::StorageFault;
use stead_raft::inspect::LogReader;
use stead_state::State;
use stead_sys::escape::ShellQuoted;
use stead_sys::file_system::FileSystem;
use stead_sys::fs::write_atomic;
use stead_sys::text_file;

use super::safe_defaults::{is_used, predates_data_rules};
use super::{logging, notify};

/// The `-config` arguments that select the installed agent.
const INSTALLED_CONFIGS: [&str; 2] = ["/etc/stead", "/etc/stead/stead.hcl"];
/// Paths of the record, in the order of precedence. The first is used only if `/etc` is read-only.
const RECORDS: [&str; 2] = ["/var/lib/stead.data-dir", "/etc/stead/.data-dir"];

/// The location of the installed agent's data at its last start.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Record {
    /// A copy of the configuration directory on another host has no effect.
    machine_id: String,
    data_dir: PathBuf,
    /// The [`identity_dirs`] that can be lost apart from the data directory.
    separate_dirs: Vec<PathBuf>,
    disks: KnownDisks,
}

fn machine_id() -> String {
    text_file::read("/etc/machine-id").unwrap_or_default().trim().to_owned()
}

fn record_path() -> Option<&'static str> {
    RECORDS.into_iter().find(|path| Path::new(path).exists())
}

fn is_installed(config: &Config, options: &Options) -> bool {
    !config.ephemeral
        && INSTALLED_CONFIGS.iter().any(|it| options.config.contains(&PathBuf::from(it)))
        && (options.data_dir.is_none() || std::env::var_os("NOTIFY_SOCKET").is_some())
}

/// A damaged record still shows that an agent has run.
fn load() -> Option<Record> {
    let text = text_file::read(record_path()?).unwrap_or_default();
    let record: Record = stead_sys::json::from_str(&text).unwrap_or_default();
    (record.machine_id.is_empty() || record.machine_id == machine_id()).then_some(record)
}

/// Returns the directories that identify the cluster and the node.
fn identity_dirs(config: &Config) -> Vec<PathBuf> {
    let server = config.server.as_ref().map(|_| config.data_dir.join("server"));
    server.into_iter().chain(config.client.as_ref().map(|it| it.node.state_dir.clone())).collect()
}

/// Returns the directories whose disks the agent needs. Volumes elsewhere delay only their tasks.
fn directories(config: &Config) -> Vec<PathBuf> {
    let mut all = vec![config.data_dir.clone()];
    all.extend(["tls", "images", "host_volumes"].map(|name| config.data_dir.join(name)));
    all.extend(identity_dirs(config));
    all.extend(config.client.as_ref().map(|it| it.node.alloc_dir.clone()));
    all
}

fn unmounted(config: &Config, record: Option<Record>) -> anyhow::Result<Vec<FileSystem>> {
    let disks = record.unwrap_or_default().disks.relaxed(predates_data_rules(&config.data_dir));
    disks.unmounted(&directories(config)).context("failed to read the mount table")
}

fn describe(disk: &FileSystem) -> String {
    let delete = record_path().map(|path| format!(", and delete {path}")).unwrap_or_default();
    format!(
        "{disk} is not mounted; hint: mount it; if it is gone for good, remove it from /etc/fstab \
         or disable its mount unit{delete}"
    )
}

/// Blocks until the agent's disks are mounted. Returns true if it has waited: `config` depends on the
/// data directory, so the caller must then resolve it and call this again.
pub(super) fn wait(config: &Config, options: &Options) -> anyhow::Result<bool> {
    if config.ephemeral {
        return Ok(false);
    }
    let record = || is_installed(config, options).then(load).flatten();
    let (mut reported, mut retry) = (None, Retry::default());
    while let Some(disk) = unmounted(config, record())?.into_iter().next() {
        if reported.as_ref() != Some(&disk) {
            // The log file may be on the disk.
            let mut console = config.clone();
            console.process.log_file = None;
            logging::init(&console);
            let status = format!("waiting for the data directory: {}", describe(&disk));
            tracing::warn!("{status}");
            notify::send(&format!("STATUS={status}"));
        }
        retry.request_mount(&disk.mount_point);
        reported = Some(disk);
        std::thread::park_timeout(Retry::INTERVAL);
    }
    if reported.is_some() {
        notify::send("STATUS=");
    } else if let Some(record) = record()
        && let Some(cause) = loss(config, &record)
    {
        let hint = move_hint(&record.data_dir, &config.data_dir).unwrap_or_else(loss_hint);
        notify::send(&format!("STATUS={cause}"));
        anyhow::bail!("refusing to start a new cluster or node: {cause}\nhint: {hint}");
    }
    Ok(reported.is_some())
}

fn loss_hint() -> String {
    format!(
        "mount its disk, or run `stead backup restore -all`; to start without the data, delete {}",
        record_path().unwrap_or_default()
    )
}

/// Returns the commands that move the data of a former `data_dir`, which tasks may still be using.
fn move_hint(before: &Path, now: &Path) -> Option<String> {
    let quote = |dir: &Path| ShellQuoted(&dir.to_string_lossy()).to_string();
    let (from, to) = (quote(before), quote(now));
    (before.is_absolute() && is_used(before) && !is_used(now)).then(|| {
        format!(
            "set `data_dir` back; or stop the tasks and move the data, as root: `systemctl stop \
             stead && stead agent -config /etc/stead -data-dir {from} -end-tasks && mkdir -p {to} \
             && chmod --reference {from} {to} && find -H {from} -mindepth 1 -maxdepth 1 -exec mv \
             -t {to} {{}} + && systemctl start stead`; to start without the data, delete {}",
            record_path().unwrap_or_default()
        )
    })
}

/// Describes the directory that lacks the data of the last start.
fn loss(config: &Config, record: &Record) -> Option<String> {
    let (now, before) = (&config.data_dir, &record.data_dir);
    // The operator has requested a new identity with `setup -join`.
    if config.tls.as_ref().is_some_and(|it| it.is_own) && now.join("join-token").exists() {
        return None;
    }
    let emptied =
        |dir: &Path| format!("{} is empty, but has held this agent's data", dir.display());
    if is_used(now) {
        let is_lost = |dir: &PathBuf| record.separate_dirs.contains(dir) && is_empty(dir);
        identity_dirs(config).into_iter().find(is_lost).map(|dir| emptied(&dir))
    } else if now == before || before.as_os_str().is_empty() {
        Some(emptied(now))
    } else {
        (!is_blank_cluster(before)).then(|| {
            format!("{} is empty, and this agent's data was in {}", now.display(), before.display())
        })
    }
}

fn is_empty(dir: &Path) -> bool {
    fs::read_dir(dir).into_iter().flatten().flatten().all(|it| it.file_name() == "lost+found")
}

/// Reads the state in a server's directory. It includes the log entries that a running or crashed
/// server has not yet written to `state.db`.
pub(crate) fn latest_state(server: &Path) -> Result<Option<State>, StorageFault> {
    if !server.exists() {
        return Ok(None);
    }
    let stored = stead_raft::check_storage(server, "")?;
    Ok(LogReader::open(server).and_then(|log| log.replay(0)).ok().or(stored))
}

/// Whether `data_dir` has a server that is as `setup` left it.
fn is_blank_cluster(data_dir: &Path) -> bool {
    let Ok(Some(state)) = latest_state(&data_dir.join("server")) else { return false };
    state.jobs().next().is_none()
        && state.nodes().count() <= 1
        && state.variables().all(|it| is_reserved_namespace(&it.metadata.key.namespace))
        && is_empty(&data_dir.join("host_volumes"))
}

/// Returns the cause and its fix if the agent of `config` would wait or refuse to start.
pub(super) fn obstacle(config: &Config) -> Option<(String, String)> {
    let record = || load().filter(|it| it.data_dir == config.data_dir);
    match unmounted(config, record()).ok()?.first() {
        Some(disk) => Some((format!("{disk} is not mounted"), "mount it".to_owned())),
        None => Some((loss(config, &record()?)?, loss_hint())),
    }
}

/// Updates the record after the installed agent has started.
pub(super) fn record(config: &Config, options: &Options) {
    if is_installed(config, options)
        && let Err(error) = save(config)
    {
        tracing::warn!(%error, "failed to record the data directory; its loss will not be detected");
    }
}

fn save(config: &Config) -> io::Result<()> {
    let (data_dir, mut separate_dirs) = (config.data_dir.clone(), identity_dirs(config));
    let own = FileSystem::of(&data_dir).ok();
    separate_dirs.retain(|dir| !dir.starts_with(&data_dir) || FileSystem::of(dir).ok() != own);
    let disks = KnownDisks::holding(&directories(config))?;
    let record = Record { machine_id: machine_id(), data_dir, separate_dirs, disks };
    let (json, [fallback, usual]) = (serde_json::to_vec_pretty(&record)?, RECORDS);
    let path = record_path().unwrap_or(usual);
    if fs::read(path).is_ok_and(|stored| stored == json) {
        return Ok(());
    }
    let write = |path: &str| write_atomic(Path::new(path), &json, 0o644);
    write(path).or_else(|error| {
        if error.kind() == io::ErrorKind::ReadOnlyFilesystem { write(fallback) } else { Err(error) }
    })
}

/// Returns a disk that the host declares for the agent's directories, and has not mounted.
pub(crate) fn missing_declared(config: &Config) -> anyhow::Result<Option<FileSystem>> {
    Ok(unmounted(config, None)?.into_iter().next())
}

/// Fails if a restore or `-end-tasks` would write below the mount point of a declared disk.
pub(crate) fn ensure_mounted(config: &Config) -> anyhow::Result<()> {
    match &missing_declared(config)? {
        Some(disk) => anyhow::bail!("failed to use the data directory: {}", describe(disk)),
        None => Ok(()),
    }
}

/// Deletes the record, whose disks a restore has made obsolete.
pub(crate) fn delete_record() -> anyhow::Result<()> {
    let mut present = RECORDS.into_iter().filter(|path| Path::new(path).exists());
    present.try_for_each(|it| fs::remove_file(it).with_context(|| format!("failed to delete {it}")))
}
