//! Finds the servers whose node stays away, and deletes those that never held data.
//!
//! A dead server does not count towards its group's size, so the policy replaces it. Its disk
//! cannot be inspected, and its allocations are garbage-collected. Each evaluation therefore records
//! the first sign of data on a server.

use std::time::Duration;

use stead_feature::Store;
use stead_model::bind_mount::bind_mounts;
use stead_model::{Allocation, ClientStatus};
use stead_sys::clock;
use stead_sys::text::excerpt;

use super::journal::{self, Record};
use super::{Nodes, facts, parse};
use crate::hetzner::{Group, Target};
use crate::nodes::{Candidate, Operation, Selector};
use crate::policy::Policy;
use crate::target::NodeTarget;

/// Host paths that do not survive a reboot.
const VOLATILE: [&str; 5] = ["/dev", "/proc", "/run", "/sys", "/var/run"];

/// The servers of a group.
#[derive(Debug, Default)]
pub(super) struct Census {
    pub live: Vec<Candidate>,
    pub dead: Vec<Candidate>,
}

pub(super) fn data_path(server: &str) -> String {
    format!("autoscaler/data/{server}")
}

/// Returns the name of a volume or path in which `server` has had data.
pub(super) fn former_data(store: &Store, server: &str) -> Option<String> {
    store.get(&data_path(server)).unwrap_or_else(|error| Some(error.text))
}

/// Names data of an allocation that is in no volume.
fn loose_data(alloc: &Allocation) -> Option<String> {
    let group = alloc.group()?;
    let is_durable = |source: &str| {
        let is_volatile = VOLATILE.iter().any(|dir| std::path::Path::new(source).starts_with(dir));
        source.starts_with(['/', '$']) && !source.starts_with("${NOMAD_") && !is_volatile
    };
    let mut binds =
        group.tasks.iter().filter_map(|task| task.config.as_ref()).flat_map(bind_mounts);
    let bind = binds.find(|bind| !bind.read_only && is_durable(bind.source));
    let disk = &group.ephemeral_disk;
    let has_disk = (disk.sticky || disk.migrate) && alloc.client_status != ClientStatus::Pending;
    let disk = has_disk.then(|| format!("ephemeral disk of {}", excerpt(&alloc.name)));
    bind.map(|bind| excerpt(bind.source)).or(disk)
}

/// Records the first sign of data on a server, and adds it to the facts of a node that is down.
async fn record_data(store: &Store, candidate: &mut Candidate) -> Result<(), String> {
    let (name, path) = (&candidate.server.name, data_path(&candidate.server.name));
    let Some(node) = candidate.node.as_mut().filter(|_| !store.contains(&path)) else {
        return Ok(());
    };
    let found = node.volumes.first().cloned().or_else(|| {
        let state = store.0.state();
        let nodes = facts::nodes(&state, name);
        nodes.iter().find_map(|it| state.allocs_by_node(&it.id).find_map(|it| loose_data(it)))
    });
    if let Some(data) = found {
        store.put(&path, &data).await.map_err(|error| error.text)?;
        node.volumes.extend((!node.is_ready).then_some(data));
    }
    Ok(())
}

impl Nodes {
    /// Lists the servers of a policy, from the cache if that is recent.
    pub(super) async fn census(
        &self,
        store: &Store,
        policy: &Policy,
        target: &NodeTarget,
    ) -> Result<Census, String> {
        let (_, access, group) = parse(store, target)?;
        let servers = self.listing(store, &policy.name, &access, &group).await?;
        let mut all = self.candidates(store, servers).await?;
        for candidate in &mut all {
            if group.owns(&candidate.server) {
                record_data(store, candidate).await?;
            }
        }
        Ok(self.split(&policy.name, &group, all, Target::replace_after(&target.config)?))
    }

    /// Counts from this leader's first sight of the absence, so no wall clock has a part in it.
    fn split(&self, policy: &str, group: &Group, all: Vec<Candidate>, delay: Duration) -> Census {
        self.with_policy(policy, |memory| {
            let (earlier, mut census) = (std::mem::take(&mut memory.absent), Census::default());
            for candidate in all {
                let Candidate { server, node } = &candidate;
                // The node of another tool's server may have any name.
                let is_absent = node.as_ref().map_or_else(|| group.owns(server), |it| !it.is_ready);
                let since = earlier.get(&server.id).copied().unwrap_or_else(clock::monotonic);
                if is_absent {
                    memory.absent.insert(server.id, since);
                }
                if is_absent && !delay.is_zero() && since.elapsed() >= delay {
                    census.dead.push(candidate);
                } else {
                    census.live.push(candidate);
                }
            }
            census
        })
    }

    /// Starts the deletion of the dead servers that have no data. Call it only while the group has
    /// enough servers: if no replacement can join, the fault is probably not in the dead ones.
    pub(crate) async fn remove_dead(
        &self,
        store: &Store,
        policy: &Policy,
        target: &NodeTarget,
    ) -> Result<(), String> {
        if self.with_policy(&policy.name, |memory| memory.absent.is_empty()) {
            return Ok(());
        }
        let (parsed, _, group) = parse(store, target)?;
        let _deciding = self.deciding.lock().await;
        let Census { live, dead } = self.census(store, policy, target).await?;
        let is_short = i64::try_from(live.len()).is_ok_and(|count| count < policy.min);
        let is_unsettled = live.iter().any(|it| it.node.as_ref().is_some_and(|it| !it.is_ready));
        if is_short || is_unsettled || journal::activity(store, &group)?.is_some() {
            return Ok(());
        }
        for candidate in dead {
            let is_down = candidate.node.as_ref().is_some_and(|node| node.is_down);
            if is_down && candidate.kept_because(&group, Selector::LeastBusy).is_none() {
                let name = candidate.server.name;
                tracing::info!(server = name, "deleting a dead cloud server");
                let operation = Operation::remove(name, group.clone(), parsed.removal);
                let plugin = self.plugin_label(&target.plugin)?;
                journal::put(store, &Record::new(&policy.name, &plugin, operation)).await?;
            }
        }
        Ok(())
    }
}
