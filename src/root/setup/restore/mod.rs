//! The steps of `stead backup restore -all` that change the host. The command downloads the data.
//!
//! ```text
//! stop the service ─▶ journal ─▶ set data aside ─▶ configuration, identity ─▶ volumes ─▶ state
//!                                                               start the service ◀─ commit ◀┘
//! ```
//!
//! An agent does not start between the journal and the commit, so no job runs on a part of its
//! data. Every step can be repeated, and none deletes data that the host had.

mod aside;
mod download;
mod journal;
pub(crate) mod service;
mod trash;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use stead_model::acl::is_reserved_namespace;
use stead_sys::fs::{try_lock_file, write_atomic};

pub(crate) use self::aside::{has_data, is_system_path};
pub(crate) use self::download::Download;
pub(crate) use self::journal::Journal;
use super::plan::CONFIG_DIR;
use crate::agent::data_disks;
use crate::agent::recovery::adapt::Adapted;
use crate::agent::recovery::changes::Changes;
use crate::agent::recovery::host::Staged;
use crate::agent::recovery::{JOURNAL, LOCK, scratch};
use stead_config::Config;
use stead_config::machine::MachineRecord;

/// Describes the jobs, variables and volumes that an agent has stored in `data_dir`. A new
/// installation has none. Directories that contain one of `ignored` do not count.
pub(crate) fn agent_data(data_dir: &Path, ignored: &BTreeSet<PathBuf>) -> Vec<String> {
    let server = data_dir.join("server");
    let mut found = Vec::new();
    match data_disks::latest_state(&server) {
        Ok(Some(state)) => {
            let is_own = |namespace: &str| !is_reserved_namespace(namespace);
            let variables = state.variables().filter(|one| is_own(&one.metadata.key.namespace));
            let (jobs, variables) = (state.jobs().count(), variables.count());
            if jobs + variables > 0 {
                found.push(format!("{} (jobs: {jobs}, variables: {variables})", server.display()));
            }
        }
        Err(_) => found.push(server.display().to_string()),
        Ok(None) => {}
    }
    let dirs = ["alloc", "host_volumes"].map(|name| data_dir.join(name));
    let counts = |dir: &&PathBuf| has_data(dir) && !ignored.iter().any(|it| it.starts_with(dir));
    found.extend(dirs.iter().filter(counts).map(|dir| dir.display().to_string()));
    found
}

/// A restore in progress. It holds the lock of the data directory.
#[derive(Debug)]
pub(crate) struct Restore {
    pub journal: Journal,
    config: Config,
    _lock: File,
}

impl Restore {
    /// Locks the data directory and stores `journal`. The service must be stopped.
    pub(crate) fn begin(config: &Config, journal: Journal) -> anyhow::Result<Self> {
        let dir = &config.data_dir;
        data_disks::ensure_mounted(config)?;
        create_dir(dir, 0o711)?;
        let lock = try_lock_file(&dir.join(LOCK))?.with_context(|| {
            format!("an agent or another restore is using {}\nhint: stop it first", dir.display())
        })?;
        journal.save(dir)?;
        Ok(Self { journal, config: config.clone(), _lock: lock })
    }

    fn save(&self) -> anyhow::Result<()> {
        self.journal.save(&self.config.data_dir)
    }

    /// Moves the content of the data directory and of `paths` aside, once per restore.
    pub(crate) fn set_aside(&mut self, paths: &[PathBuf]) -> anyhow::Result<()> {
        if self.journal.is_cleared {
            return Ok(());
        }
        let (data_dir, suffix) = (self.config.data_dir.clone(), self.journal.suffix.clone());
        let mut stay = ["images", LOCK, JOURNAL].map(|name| data_dir.join(name)).to_vec();
        stay.extend(self.journal.untouched.iter().cloned());
        let state_dir = self.state_dir().filter(|dir| dir.is_dir());
        stay.extend(state_dir.as_ref().map(|dir| dir.join("trash")).filter(|dir| dir.exists()));
        for dir in [data_dir].into_iter().chain(state_dir).filter(|dir| dir.exists()) {
            self.journal.replaced.extend(aside::move_entries(&dir, &stay, &suffix)?);
            self.save()?;
        }
        for path in paths {
            if let Some(moved) = aside::move_path(path, &suffix)? {
                self.journal.replaced.insert(moved);
                self.save()?;
            }
        }
        self.journal.is_cleared = true;
        self.save()
    }

    /// Writes the backup's configuration files, and the file that adapts them to this host.
    pub(crate) fn install_config(staged: &Staged, adapted: &Adapted) -> anyhow::Result<()> {
        let dir = Path::new(CONFIG_DIR);
        staged.install_config(dir).context("failed to write the configuration")?;
        // Without this file, `stead setup` would add the default configuration.
        let main = Path::new(super::plan::CONFIG);
        if !main.exists() {
            let text = "# The configuration is in the other files of this directory.\n";
            write_atomic(main, text.as_bytes(), 0o640)?;
        }
        Self::install_overrides(adapted)
    }

    /// Writes the file that adapts the configuration to this host.
    pub(crate) fn install_overrides(adapted: &Adapted) -> anyhow::Result<()> {
        let Some((name, text)) = &adapted.file else { return Ok(()) };
        let path = Path::new(CONFIG_DIR).join(name);
        write_atomic(&path, text.as_bytes(), 0o640)
            .with_context(|| format!("failed to write {}", path.display()))
    }

    /// Writes the token with which the agent obtains a new certificate if its own has expired.
    pub(crate) fn install_join_token(&self, token: &str) -> anyhow::Result<()> {
        write_atomic(&self.config.data_dir.join("join-token"), token.as_bytes(), 0o600)
            .context("failed to write the join token")
    }

    /// Makes this host the only server of a cluster with the state in `snapshot`.
    pub(crate) async fn install_state(
        &mut self,
        snapshot: &Path,
        key: &str,
        changes: Changes,
    ) -> anyhow::Result<()> {
        if self.journal.state.is_some() {
            return Ok(());
        }
        // The agent does not read the directory before the commit.
        let dir = self.config.data_dir.join("server");
        let restored =
            scratch::restore_snapshot(snapshot, key, &dir, &self.config, changes).await?;
        sync(&dir)?;
        self.journal.state = Some(restored);
        self.save()
    }

    /// Lets the agent start.
    pub(crate) fn commit(mut self) -> anyhow::Result<Journal> {
        self.trash_replaced()?;
        data_disks::delete_record()?;
        let record = MachineRecord::takeover();
        record.save(&self.config.data_dir).context("failed to take the node over")?;
        Journal::commit(&self.config.data_dir)?;
        Ok(self.journal)
    }
}

/// Creates a directory and its parents.
pub(crate) fn create_dir(path: &Path, mode: u32) -> anyhow::Result<()> {
    let created = fs::DirBuilder::new().recursive(true).mode(mode).create(path);
    created.with_context(|| format!("failed to create directory {}", path.display()))
}

/// Makes the file system of `path` durable.
fn sync(path: &Path) -> anyhow::Result<()> {
    let synced = File::open(path).and_then(|file| Ok(nix::unistd::syncfs(&file)?));
    synced.with_context(|| format!("failed to sync {}", path.display()))
}
