//! Finds the servers whose node stays away, and deletes those that never held data.
//!
//! A dead server does not count towards its group's size, so the policy replaces it.

use std::time::Duration;

use stead_sys::clock;

use super::journal::{self, Record};
use super::{Nodes, Scope, data, facts, parse};
use crate::hetzner::{Group, Target};
use crate::nodes::{Candidate, Operation, Selector};

/// The servers of a group.
#[derive(Debug, Default)]
pub(super) struct Census {
    pub live: Vec<Candidate>,
    pub dead: Vec<Candidate>,
}

impl Nodes {
    /// Lists the servers of a policy, from the cache if that is recent.
    pub(super) async fn census(&self, scope: Scope<'_>) -> Result<Census, String> {
        let Scope { store, policy, target } = scope;
        let (.., group) = parse(store, target)?;
        let (servers, members) = (self.listing(scope).await?, self.members().await?);
        let node = |name: &str| facts::of(&self.cx, store, &members, name);
        let all: Vec<_> =
            servers.into_iter().map(|it| Candidate { node: node(&it.name), server: it }).collect();
        for candidate in &all {
            if group.owns(&candidate.server) {
                data::record(store, candidate).await?;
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
    pub(crate) async fn remove_dead(&self, scope: Scope<'_>) -> Result<(), String> {
        let Scope { store, policy, target } = scope;
        if self.with_policy(&policy.name, |memory| memory.absent.is_empty()) {
            return Ok(());
        }
        let (parsed, _, group) = parse(store, target)?;
        let _deciding = self.deciding.lock().await;
        let Census { live, dead } = self.census(scope).await?;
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
