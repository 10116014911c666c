//! Leases, which reserve jobs and volumes for one restore, image update or move.
//!
//! A lease is a replicated record. The leader refuses the commands that would change its jobs or
//! volumes, unless they come through the holder's [`Server::for_holder`]. The check precedes the
//! proposal, because the servers of earlier releases must apply each command with the same result.
//! [`Server::await_commands`] covers the time between the two.

#[doc(hidden)]
pub mod hold;
mod record;

use std::collections::BTreeSet;
use std::sync::Arc;

use stead_model::host_volume::HostVolume;
use stead_model::{AllocId, JobKey, NodeId, VariableKey};
use stead_state::{Operation, RestoreStep, RowTable};
use tokio::sync::watch;

pub use self::record::{Lease, LeasedVolume};
use crate::{Server, ServerError};

/// The commands that have passed the check and are not applied yet.
#[derive(Debug, Default)]
pub(crate) struct InFlight {
    next: u64,
    open: BTreeSet<u64>,
}

/// Counts a command as in flight until it is dropped.
#[derive(Debug)]
pub(crate) struct Ticket {
    commands: watch::Sender<InFlight>,
    number: u64,
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.commands.send_if_modified(|commands| commands.open.remove(&self.number));
    }
}

impl Server {
    /// Returns a handle whose commands pass the lease with this ID.
    #[must_use]
    pub fn for_holder(&self, id: &str) -> Self {
        Self { inner: Arc::clone(&self.inner), holder: Some(id.into()), is_urgent: false }
    }

    /// Returns a handle that can store a lease on a full disk, for an operation that must undo its work.
    #[must_use]
    pub fn urgent(&self) -> Self {
        Self { is_urgent: true, ..self.clone() }
    }

    /// Waits for the commands that passed the check of leases before this call, including those
    /// whose caller was cancelled.
    pub async fn await_commands(&self) {
        let mut commands = self.inner.in_flight.subscribe();
        let next = commands.borrow().next;
        drop(commands.wait_for(|now| now.open.first().is_none_or(|first| *first >= next)).await);
    }

    pub(crate) fn holds_lease(&self) -> bool {
        self.holder.as_deref().is_some_and(|id| Lease::find(&self.state(), id).is_some())
    }

    fn ticket(&self) -> Ticket {
        let (commands, mut number) = (self.inner.in_flight.clone(), 0);
        commands.send_modify(|commands| {
            number = commands.next;
            commands.next += 1;
            commands.open.insert(number);
        });
        Ticket { commands, number }
    }

    /// Fails if `held` names an object for the lease of another holder.
    fn check_leases(&self, held: impl Fn(&Lease) -> Option<String>) -> Result<Ticket, ServerError> {
        let (ticket, state) = (self.ticket(), self.state());
        state.check_records::<Lease>("")?;
        for lease in Lease::all(&state) {
            if let Some(object) = held(&lease).filter(|_| self.holder.as_deref() != Some(&lease.id))
            {
                return Err(ServerError::Locked(lease.refusal(&object)));
            }
        }
        Ok(ticket)
    }

    pub(crate) fn check_job_lease(&self, key: &JobKey) -> Result<Ticket, ServerError> {
        self.check_leases(|lease| lease.held_job(key))
    }

    pub(crate) fn check_volume_lease(&self, volume: &HostVolume) -> Result<Ticket, ServerError> {
        self.check_leases(|lease| lease.held_volume(&volume.namespace, &volume.name))
    }

    pub(crate) fn check_variable_lease(&self, key: &VariableKey) -> Result<Ticket, ServerError> {
        self.check_leases(|lease| lease.held_variable(&self.state(), key))
    }

    /// Fails if an operation holds data or a running job on the node.
    pub fn check_node_lease(&self, id: &NodeId) -> Result<(), ServerError> {
        self.check_leases(|lease| lease.held_node(&self.state(), id)).map(drop)
    }

    /// Fails if an operation holds the allocation's job.
    pub fn check_alloc_lease(&self, id: &AllocId) -> Result<(), ServerError> {
        self.check_leases(|lease| lease.held_job(&self.state().alloc(id)?.job_key())).map(drop)
    }

    /// Refuses a command that changes a leased job. Removes the leased objects from a collection.
    pub(crate) fn check_command(
        &self,
        intent: &mut Operation,
    ) -> Result<Option<Ticket>, ServerError> {
        Ok(Some(match intent {
            Operation::RegisterJob { job, .. } => self.check_leases(|lease| {
                lease.held_job(&job.key()).or_else(|| lease.held_mount(job))
            })?,
            Operation::DeregisterJob { key, .. }
            | Operation::ScaleJob { key, count: Some(_), .. } => self.check_job_lease(key)?,
            Operation::DeregisterNodes(ids) => self.check_leases(|lease| {
                ids.iter().find_map(|id| lease.held_node(&self.state(), id))
            })?,
            Operation::DeleteRow { table: RowTable::Namespaces, key } => {
                self.check_leases(|lease| lease.held_namespace(key))?
            }
            Operation::Restore(RestoreStep::Begin { .. }) => {
                self.check_leases(|_| Some("the cluster state".to_owned()))?
            }
            Operation::Collect { .. } => {
                let (ticket, state) = (self.ticket(), self.state());
                for lease in Lease::all(&state) {
                    lease.spare(&state, intent);
                }
                ticket
            }
            _ if self.holder.is_some() => self.ticket(),
            _ => return Ok(None),
        }))
    }

    /// Deletes the leases that came with a snapshot. Their operations acquire them again.
    pub(crate) async fn drop_leases(&self) -> Result<(), ServerError> {
        let leases = Lease::all(&self.state());
        for lease in leases {
            self.release_lease(&lease.id).await?;
        }
        Ok(())
    }

    /// Deletes a lease. Succeeds if it does not exist.
    pub async fn release_lease(&self, id: &str) -> Result<(), ServerError> {
        match self.delete_record::<Lease>(id).await {
            Ok(_) | Err(ServerError::NotFound(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
