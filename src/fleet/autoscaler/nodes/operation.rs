//! The creation or removal of one server. Pure: no I/O, clock or randomness.
//!
//! ```text
//! Create ──▶ Join ──▶ done                      Drain ──▶ AwaitDrain ──▶ Delete ──▶ done
//!             └── no node before the deadline ───▶│            └── an obstacle ──┴──▶ kept
//! ```
//!
//! A phase is journaled before its step is performed, and each step can be repeated. The name is
//! chosen first and is unique in a project, so a repeated `Create` finds the server.

use serde::{Deserialize, Serialize};
use stead_model::{Index, Nanos, Timestamp, duration};

use super::obstacle;
use crate::hetzner::{Group, Server, Template};

/// Time after a drain's deadline for tasks to exit, and for their replacements to fetch their data.
const STOP_GRACE: Nanos = Nanos::from_secs(10 * 60);

/// The settings of a drain.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Removal {
    /// 0 means no limit.
    pub deadline: Nanos,
    pub ignores_system_jobs: bool,
    /// Whether the node is purged after its server is deleted.
    pub purges: bool,
}

/// The state of a server's node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "the fields are independent facts")]
pub struct NodeFacts {
    pub create_index: Index,
    pub is_ready: bool,
    pub is_down: bool,
    pub is_eligible: bool,
    pub is_draining: bool,
    pub was_drain_cancelled: bool,
    /// Whether the agent is also a server of the cluster.
    pub is_server: bool,
    /// Names of the volumes and host paths whose data is only on this node.
    pub volumes: Vec<String>,
    /// Allocations that have not exited, except those of system jobs.
    pub allocs: usize,
    pub system_allocs: usize,
    /// Whether a replacement on another node has yet to fetch an ephemeral disk from this one.
    pub is_migrating: bool,
    /// Sum of the allocated shares of CPU and memory, in thousandths.
    pub load: u64,
}

impl NodeFacts {
    pub(super) fn obstacle(&self) -> Option<String> {
        if self.is_server {
            return Some("it is a server of the cluster".to_owned());
        }
        let name = self.volumes.first()?;
        let is_certain = self.is_ready && !name.starts_with(['/', '$']);
        let claim = if is_certain { "holds the volume" } else { "may have data in" };
        Some(format!("it {claim} `{name}`"))
    }
}

/// The next thing to do for a server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    Create(Box<Template>),
    Join,
    Drain,
    AwaitDrain,
    Delete,
}

/// The journal entry of one server. It exists only until the operation is complete.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    /// Name of the server and of its node.
    pub name: String,
    pub group: Group,
    pub removal: Removal,
    pub phase: Phase,
    /// The time at which the phase stops waiting.
    pub deadline: Option<Timestamp>,
    /// Set while a server that failed to join is removed.
    pub failure: Option<String>,
}

/// An effect that the runner performs before it decides again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Wait for a change of the node, or for the deadline.
    Wait,
    /// Journal the next phase.
    Advance(Box<Operation>),
    /// Create the server.
    Create(Box<Template>),
    /// Start the drain, and then journal the next phase.
    Drain(Box<Operation>),
    /// Delete the server with this ID.
    Delete(u64),
    /// Poll until the server is gone.
    AwaitDeletion,
    /// End the operation, and purge the node first if set.
    Finish { purges: bool },
    /// End the operation without its result, and undo the drain first if set.
    Abort { reason: String, undoes_drain: bool },
}

impl Operation {
    /// Starts the creation of a server.
    pub fn create(
        name: String,
        group: Group,
        template: Template,
        removal: Removal,
        now: Timestamp,
    ) -> Self {
        let deadline = Some(now.plus(template.join_timeout));
        let phase = Phase::Create(Box::new(template));
        Self { name, group, removal, phase, deadline, failure: None }
    }

    /// Starts the removal of a server.
    pub fn remove(name: String, group: Group, removal: Removal) -> Self {
        Self { name, group, removal, phase: Phase::Drain, deadline: None, failure: None }
    }

    /// Turns a creation that has failed into the removal of the server, in case it exists.
    pub(crate) fn abandon(&self, cause: &str) -> Self {
        let failure = Some(format!("failed to create server {}: {cause}", self.name));
        Self { phase: Phase::Drain, deadline: None, failure, ..self.clone() }
    }

    /// Whether [`Self::step`] needs the server. The other phases cost no API request.
    pub fn needs_server(&self) -> bool {
        matches!(self.phase, Phase::Create(_) | Phase::Delete)
    }

    /// Describes the phase for the operator.
    pub fn describe(&self) -> String {
        let name = &self.name;
        match self.phase {
            Phase::Create(_) => format!("creating server {name}"),
            Phase::Join => format!("waiting for node {name} to become ready"),
            Phase::Drain | Phase::AwaitDrain => format!("draining node {name}"),
            Phase::Delete => format!("deleting server {name}"),
        }
    }

    /// Decides the next step from the server and the node that have the operation's name.
    pub fn step(&self, server: Option<&Server>, node: Option<&NodeFacts>, now: Timestamp) -> Step {
        let is_late = self.deadline.is_some_and(|deadline| now >= deadline);
        match (&self.phase, node) {
            (Phase::Create(template), _) => match server {
                Some(server) if self.group.owns(server) => {
                    Step::Advance(self.next(Phase::Join, Some(now.plus(template.join_timeout))))
                }
                Some(_) => self.abort("another server has its name", false),
                None if is_late => {
                    let timeout = duration::format(template.join_timeout);
                    self.abort(&format!("it was not created within {timeout}"), false)
                }
                None => Step::Create(template.clone()),
            },
            (Phase::Join, Some(node)) if node.is_ready => Step::Finish { purges: false },
            (Phase::Join, _) if is_late => {
                let mut next = self.next(Phase::Drain, None);
                next.failure = Some(format!(
                    "server {} did not join within stead_join_timeout and was deleted; hint: check \
                     that its image or user data provides stead, and that it can reach the RPC port",
                    self.name
                ));
                Step::Advance(next)
            }
            (Phase::Join, _) => Step::Wait,
            (Phase::Drain | Phase::AwaitDrain, None) => {
                Step::Advance(self.next(Phase::Delete, None))
            }
            (Phase::Drain, Some(_)) => {
                let limit = Some(self.removal.deadline).filter(|limit| *limit > Nanos::ZERO);
                let deadline = limit.map(|limit| now.plus(limit).plus(STOP_GRACE));
                Step::Drain(self.next(Phase::AwaitDrain, deadline))
            }
            (Phase::AwaitDrain, Some(node)) => self.follow_drain(node, is_late),
            (Phase::Delete, _) => self.delete(server, node),
        }
    }

    fn follow_drain(&self, node: &NodeFacts, is_late: bool) -> Step {
        if !node.is_draining && (node.is_eligible || node.was_drain_cancelled) {
            return self.abort("its drain was cancelled", false);
        }
        if let Some(reason) = node.obstacle() {
            return self.abort(&reason, true);
        }
        let system = if self.removal.ignores_system_jobs { 0 } else { node.system_allocs };
        let is_in_use = !node.is_down && (node.allocs + system > 0 || node.is_migrating);
        if (node.is_draining || is_in_use) && !is_late {
            return Step::Wait;
        }
        Step::Advance(self.next(Phase::Delete, None))
    }

    fn delete(&self, server: Option<&Server>, node: Option<&NodeFacts>) -> Step {
        let Some(server) = server else { return Step::Finish { purges: self.removal.purges } };
        if server.status == "deleting" {
            return Step::AwaitDeletion;
        }
        match obstacle(&self.group, server, node) {
            Some(reason) => self.abort(&reason, true),
            // The node has joined late, or an operator has made it eligible again.
            None if node.is_some_and(|node| node.is_eligible) => {
                self.abort("its node accepts allocations", false)
            }
            None => Step::Delete(server.id),
        }
    }

    fn next(&self, phase: Phase, deadline: Option<Timestamp>) -> Box<Self> {
        Box::new(Self { phase, deadline, ..self.clone() })
    }

    fn abort(&self, cause: &str, undoes_drain: bool) -> Step {
        let verb = if matches!(self.phase, Phase::Create(_)) { "create" } else { "delete" };
        let reason = format!("failed to {verb} server {}: {cause}", self.name);
        Step::Abort { reason, undoes_drain }
    }
}
