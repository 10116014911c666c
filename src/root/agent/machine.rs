//! Keeps a copy of the data directory from starting as the same node or server.
//!
//! The check precedes the recovery of tasks and any contact with a server. A single server without
//! other nodes is a whole cluster, so it starts on any machine.

use std::path::Path;

use anyhow::Context as _;
use stead_cluster::rpc::server_addresses::ServerAddresses;
use stead_config::Config;
use stead_config::machine::MachineRecord;
use stead_sys::escape::ShellQuoted;

use super::cluster::SERVERS_FILE;
use super::{data_disks, notify};

/// Whether the agent is the only one in its cluster.
pub(crate) fn is_solitary(config: &Config) -> bool {
    let Some(server) = &config.server else { return false };
    if config.tls.is_none() {
        return true;
    }
    let peers = ServerAddresses::new(Vec::new(), Some(config.data_dir.join(SERVERS_FILE)));
    let own_nodes = usize::from(config.client.is_some());
    server.join.is_empty()
        && peers.advertised().is_empty()
        && data_disks::latest_state(&config.data_dir.join("server"))
            .is_ok_and(|state| state.is_none_or(|it| it.nodes().count() <= own_nodes))
}

fn remedy(data_dir: &Path) -> String {
    let flag = if data_dir == Path::new(stead_config::DATA_DIR) {
        String::new()
    } else {
        format!(" -data-dir {}", ShellQuoted(&data_dir.to_string_lossy()))
    };
    format!(
        "if this machine has the current data and the other one stays off, run `sudo stead node \
         take-over{flag}`; to add this machine as a new node, run `sudo stead setup -join`, which \
         sets the copied data aside"
    )
}

/// Returns the cause and its fix if this machine may not use the data directory.
pub(super) fn obstacle(config: &Config) -> Option<(String, String)> {
    let cause = MachineRecord::load(&config.data_dir)?.conflict()?;
    (!is_solitary(config)).then(|| (cause, remedy(&config.data_dir)))
}

fn refusal(data_dir: &Path, cause: &str) -> anyhow::Error {
    let status = format!("refusing to use {}: {cause}", data_dir.display());
    notify::send(&format!("STATUS={}", status.replace('\n', " ")));
    anyhow::anyhow!("{status}\nhint: {}", remedy(data_dir))
}

/// Ties the locked data directory to this machine, or fails if it belongs to another. Returns the
/// claim of an agent that other agents can join.
pub(super) fn bind(config: &Config) -> anyhow::Result<Option<String>> {
    if config.ephemeral {
        return Ok(None);
    }
    let stored = MachineRecord::load(&config.data_dir);
    let mut record = stored.clone().unwrap_or_else(MachineRecord::initial);
    if let Some(cause) = record.conflict() {
        if !is_solitary(config) {
            return Err(refusal(&config.data_dir, &cause));
        }
        tracing::warn!(cause, "this single server's data directory was moved or copied");
        record = MachineRecord::takeover();
        record.adopted_in = Some(stead_driver::boot_id());
    }
    // A full disk must not keep the agent from starting.
    if stored.as_ref() != Some(&record)
        && let Err(error) = record.save(&config.data_dir)
    {
        tracing::warn!(%error, "failed to tie the data directory to this machine");
    }
    Ok(config.tls.is_some().then_some(record.claim))
}

/// Stores the servers' refusal, so that this machine stays out while the node's own is away.
/// Returns the error that the agent exits with.
pub(super) fn record_refusal(data_dir: &Path, reason: &str) -> anyhow::Error {
    let mut record = MachineRecord::load(data_dir).unwrap_or_else(MachineRecord::initial);
    record.refusal = Some(reason.to_owned());
    if let Err(error) = record.save(data_dir) {
        tracing::error!(%error, "failed to store the refusal of this machine");
    }
    refusal(data_dir, reason)
}

/// Stops the tasks without starting an agent, which would act as the node.
pub(super) async fn stop_tasks(config: &Config) -> anyhow::Result<()> {
    let Some(node) = config.client.as_ref().map(|client| &client.node) else { return Ok(()) };
    let stopped = stead_client::halt::stop_from_journal(&node.state_dir, node.max_kill_timeout);
    Box::pin(stopped).await.context("failed to stop the tasks in the journal")
}
