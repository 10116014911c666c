//! Prepares a host for `setup -join` if it has been a server, or has a copy of another host's disk.
//!
//! Nothing is deleted: the former state moves to a directory `kept-<number>`. The files that select
//! the case change last, so an interrupted command can be repeated.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use stead_client::volume::host::teardown;
use stead_config::Config;
use stead_config::admin_socket::LOCK;
use stead_config::flat::RETIRED_FILE;
use stead_config::machine::{self, MachineRecord};
use stead_sys::fs::write_atomic;
use stead_sys::mount_table;

use super::plan::{CONFIG, CONFIG_DIR, CONFIG_MODE, CONFIG_TEXT, Goal, InstalledState, Step};
use super::{install, purge, restore};
use crate::agent::data_disks;
use crate::agent::machine::is_solitary;

/// The files in the data directory that belong to the former cluster.
const CLUSTER_FILES: [&str; 5] =
    ["ui-sessions.json", "audit-spool.jsonl", "tls", "servers.json", "server"];
/// The files in the data directory that belong to the former node, besides its directories.
const NODE_FILES: [&str; 7] = [
    "mesh.json",
    "addresses.json",
    "floating-ips.json",
    "ingress",
    LOCK,
    "safe-defaults",
    machine::FILE,
];
/// Overrides the `server` blocks that remain in the configuration of a client.
pub(crate) const CLIENT_ONLY: &str = "/etc/stead/zz-client-only.hcl";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// A server that is as `setup` or the package left it.
    Unused,
    /// The data directory of another machine.
    Copy,
    /// A stopped server. Its node joins with its ID, tasks and volumes.
    Server,
}

/// An installation that a join replaces.
#[derive(Debug)]
pub(crate) struct Former {
    kind: Kind,
    config: Config,
    has_service: bool,
    joins_as_server: bool,
}

impl Former {
    /// Finds such an installation, and changes `found` to the state after [`Self::retire`]. Fails
    /// for a running cluster that is in use.
    pub(crate) fn find(found: &mut InstalledState, goal: &Goal) -> anyhow::Result<Option<Self>> {
        let Goal::Installed(Some(join)) = goal else { return Ok(None) };
        let Some(config) = install::config() else { return Ok(None) };
        let joins_as_server = join.own_address.is_some();
        let Some(kind) = classify(found, &config, joins_as_server)? else { return Ok(None) };
        data_disks::ensure_mounted(&config)?;
        purge::check_layout()?;
        (found.config, found.active) = (None, false);
        if kind == Kind::Copy {
            // Its configuration has the addresses of the original.
            found.flaw = None;
        }
        let has_service = found.is_packaged || found.unit.is_some();
        Ok(Some(Self { kind, config, has_service, joins_as_server }))
    }

    pub(crate) fn keeps_node(&self) -> bool {
        self.kind == Kind::Server
    }

    /// Returns the line of the plan.
    pub(crate) fn describe(&self) -> &'static str {
        match self.kind {
            Kind::Unused => "- stop this host's empty cluster, and set its state aside",
            Kind::Copy => {
                "- set aside the state and the volumes that came from another machine, and become \
                 a new node (`stead node take-over` continues the former node instead)"
            }
            Kind::Server => "- set this server's cluster state aside; its node keeps its volumes",
        }
    }

    /// Stops the service and sets the state aside. Returns the directories that now hold it.
    pub(crate) fn retire(&self) -> anyhow::Result<Vec<PathBuf>> {
        if self.has_service {
            install::systemctl(&["stop", "stead"])?;
        }
        if self.kind != Kind::Server {
            install::execute(&Step::EndTasks)?;
        }
        let kept = self.set_state_aside()?;
        data_disks::delete_record()?;
        self.adapt_config(kept.last()).context("failed to keep the former configuration")?;
        Ok(kept)
    }

    fn set_state_aside(&self) -> anyhow::Result<Vec<PathBuf>> {
        let Ok(dir) = self.config.data_dir.canonicalize() else { return Ok(Vec::new()) };
        let _lock = purge::lock(&dir)?;
        let mut paths: Vec<PathBuf> = CLUSTER_FILES.iter().map(|name| dir.join(name)).collect();
        if self.kind != Kind::Server {
            teardown::unmount_all(&dir).context("failed to unmount the volumes")?;
            if let Some(node) = self.config.client.as_ref().map(|client| &client.node) {
                // A new node would adopt the copied volumes when the original is down.
                let own = [&node.dynamic_volumes.dir, &node.alloc_dir, &node.state_dir];
                paths.extend(own.map(PathBuf::clone));
            }
            paths.extend(NODE_FILES.map(|name| dir.join(name)));
        }
        let mounts = mount_table::points_under(&dir).context("failed to read the mount table")?;
        let (mut kept, mut movable) = (Vec::new(), Vec::new());
        for path in paths.iter().filter_map(|path| path.canonicalize().ok()) {
            if path.parent() == Some(dir.as_path()) && !mounts.contains(&path) {
                movable.push(path);
            } else {
                kept.extend(purge::set_aside(&path, &self.own_entries(&path)?)?);
            }
        }
        kept.extend(purge::set_aside(&dir, &movable)?);
        Ok(kept)
    }

    /// Returns the entries to move in a directory that stays. A custom directory for volumes or
    /// allocations may hold other files too, but only the agent's names start with a UUID.
    fn own_entries(&self, dir: &Path) -> anyhow::Result<Vec<PathBuf>> {
        let nodes = self.config.client.iter().map(|client| &client.node);
        let mut shared = nodes.flat_map(|node| [&node.dynamic_volumes.dir, &node.alloc_dir]);
        let is_shared = shared.any(|path| path.canonicalize().is_ok_and(|it| it == dir));
        let mut all =
            purge::children(dir).with_context(|| format!("failed to read {}", dir.display()))?;
        all.retain(|path| {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            !is_shared || name.split(['-', '.']).take(5).map(str::len).eq([8, 4, 4, 4, 12])
        });
        Ok(all)
    }

    /// Frees the name of the main file. The operator's settings in it stay in effect.
    fn adapt_config(&self, kept: Option<&PathBuf>) -> anyhow::Result<()> {
        let main = fs::read(CONFIG).ok();
        let is_edited = main.as_ref().is_some_and(|it| !is_generated(&String::from_utf8_lossy(it)));
        if let Some((dir, text)) = kept.zip(main.as_ref()) {
            write_atomic(&dir.join("stead.hcl"), text, CONFIG_MODE)?;
        }
        if is_edited {
            // These names sort before the main file, which therefore overrides them.
            let name = |number| Path::new(CONFIG_DIR).join(format!("stead-former-{number}.hcl"));
            let free = (1..u16::MAX).map(name).find(|path| !path.exists());
            fs::rename(CONFIG, free.context("too many former files")?)?;
        } else if main.is_some() {
            fs::remove_file(CONFIG)?;
        }
        for file in [CLIENT_ONLY, RETIRED_FILE].into_iter().filter(|it| Path::new(it).exists()) {
            fs::remove_file(file)?;
        }
        if !self.joins_as_server && install::has_setting("server.enabled") {
            let text = "# This host has joined as a client.\nserver {\n  enabled = false\n}\n";
            write_atomic(Path::new(CLIENT_ONLY), text.as_bytes(), CONFIG_MODE)?;
        }
        Ok(())
    }
}

/// Returns a directory that holds volumes or files of allocations.
fn task_data(config: &Config) -> Option<String> {
    let node = &config.client.as_ref()?.node;
    let of_images = node.state_dir.join("image-volumes");
    let dirs = [&node.dynamic_volumes.dir, &of_images, &node.alloc_dir];
    let found = dirs.into_iter().find(|dir| restore::has_data(dir))?;
    Some(found.display().to_string())
}

/// Whether the data directory is another machine's. A single server with data of tasks never counts
/// as a copy: it may have moved here, and then no other machine has that data.
fn is_copy(found: &InstalledState, config: &Config) -> anyhow::Result<bool> {
    let Some(record) = MachineRecord::load(&config.data_dir) else { return Ok(false) };
    let data = task_data(config);
    if record.conflict().is_none() {
        // The single server in an image starts before the first-boot script that joins.
        let is_first_boot = found.enabled && record.adopted_in == Some(stead_driver::boot_id());
        return Ok(is_first_boot && data.is_none() && is_solitary(config));
    }
    if let Some(dir) = data.filter(|_| record.refusal.is_none() && is_solitary(config)) {
        bail!(
            "nothing was changed, because this host has a single server from another machine, with \
             data in {dir}\nhint: if the server has moved here, run `sudo stead node take-over`; if \
             this is a copy, run `sudo stead setup -remove -purge`, which keeps volumes; then \
             repeat this command"
        );
    }
    Ok(true)
}

fn classify(
    found: &InstalledState,
    config: &Config,
    joins_as_server: bool,
) -> anyhow::Result<Option<Kind>> {
    if is_copy(found, config)? {
        return Ok(Some(Kind::Copy));
    }
    let is_installed = found.config.is_some() || config.data_dir.join("server").exists();
    let Some(role) = config.server.as_ref().filter(|_| is_installed) else { return Ok(None) };
    let is_retired = !found.active && Path::new(RETIRED_FILE).exists();
    if joins_as_server && !is_retired && (found.is_member || !role.join.is_empty()) {
        return Ok(None);
    }
    let mut data = restore::agent_data(&config.data_dir, &BTreeSet::new());
    if data.is_empty() {
        // The configuration may name other directories.
        data.extend(task_data(config));
    }
    if !is_solitary(config) {
        data.push("other nodes or servers".to_owned());
    }
    ensure!(
        data.is_empty() || !found.active,
        "nothing was changed, because this host has a cluster with data: {}\n\
         hint: keep its jobs with `stead operator snapshot save`, run `sudo systemctl stop stead`, \
         and repeat this command; the host then joins with its volumes",
        data.join(", ")
    );
    Ok(Some(if data.is_empty() { Kind::Unused } else { Kind::Server }))
}

/// Whether every setting in a main configuration file is one that `setup` writes.
fn is_generated(config: &str) -> bool {
    const JOIN_LINES: [&str; 5] =
        ["tls {", "rpc = true", "server_join {", "addresses {", "http = \"127.0.0.1\""];
    config.lines().map(str::trim).all(|line| {
        ["#", "retry_join = ", "bind_addr = "].iter().any(|start| line.starts_with(start))
            || JOIN_LINES.contains(&line)
            || CONFIG_TEXT.lines().any(|own| own.trim() == line)
    })
}
