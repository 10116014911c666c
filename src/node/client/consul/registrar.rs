//! Keeps the services of a real Consul agent equal to those of this node's allocations.
//!
//! Every round compares the agent's services and checks with the wanted ones, so it also repairs
//! a Consul that lost them. The ID of a service is stored before it is registered. Only stored IDs
//! are ever deregistered, because Nomad may use the same agent and the same form of ID.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use stead_consul::Client;
use stead_consul::client::agent::{AgentState, ServiceDefinition};
use stead_model::AllocId;
use stead_sys::error::ErrorKind;
use stead_sys::fs::write_atomic;
use stead_sys::tasks::blocking;
use tokio::sync::{Notify, watch};

use super::definition::{Report, Service};
use super::tokens::Workload;
use super::{Consul, Remote, failed, retry_delay};
use crate::context::ClientContext;
use crate::upstream::UpstreamError;

/// Name of the list of registered IDs in the client's state directory.
const FILE: &str = "consul-services.json";
/// Time between two rounds if nothing changes, as in Nomad.
const SYNC_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum time that a stopping task waits for its deregistration.
const SYNC_TIMEOUT: Duration = Duration::from_secs(2);

/// The services that belong in Consul.
#[derive(Debug, Clone, Default)]
struct Wanted {
    /// Counts the changes.
    version: u64,
    allocs: BTreeMap<AllocId, Vec<Service>>,
}

/// Input and progress of the registrar.
#[derive(Debug, Default)]
pub(super) struct Mailbox {
    wanted: watch::Sender<Wanted>,
    /// The version of the last round, whether or not it succeeded.
    synced: watch::Sender<u64>,
    wake: Notify,
}

impl Mailbox {
    /// Starts a round.
    pub(super) fn wake(&self) {
        self.wake.notify_one();
    }
}

impl Consul {
    /// Replaces the services of an allocation.
    pub(crate) fn set_services(&self, alloc: &AllocId, services: Vec<Service>) {
        let Some(remote) = &self.remote else { return };
        let is_changed = remote.services.wanted.send_if_modified(|wanted| {
            if wanted.allocs.get(alloc).map_or(services.is_empty(), |known| *known == services) {
                return false;
            }
            if services.is_empty() {
                wanted.allocs.remove(alloc);
            } else {
                wanted.allocs.insert(alloc.clone(), services);
            }
            wanted.version += 1;
            true
        });
        if is_changed {
            remote.services.wake();
        }
    }

    /// Waits briefly until a real Consul has the services that are set now.
    pub(crate) async fn services_synced(&self) {
        let Some(remote) = self.remote.as_ref().filter(|_| !self.is_down()) else { return };
        let version = remote.services.wanted.borrow().version;
        let mut synced = remote.services.synced.subscribe();
        let is_synced = async { synced.wait_for(|synced| *synced >= version).await.is_ok() };
        // After a timeout, a later round still applies the change.
        tokio::time::timeout(SYNC_TIMEOUT, is_synced).await.unwrap_or_default();
    }
}

struct Registrar<'a> {
    client: &'a ClientContext,
    remote: &'a Remote,
    /// IDs that this node may have registered.
    owned: BTreeSet<String>,
    /// The identity of each service that is or was just listed, by ID.
    workloads: BTreeMap<String, Workload>,
    /// The last result that Consul received for each TTL check.
    reported: BTreeMap<String, Report>,
    /// The last tags that the job gave each service with `enable_tag_override`.
    tags: BTreeMap<String, Vec<String>>,
}

#[expect(clippy::infinite_loop, reason = "the caller cancels it")]
pub(super) async fn run(client: &ClientContext, remote: &Remote) {
    let stored = std::fs::read(remote.state_dir.join(FILE)).unwrap_or_default();
    let owned = stead_sys::json::from_slice(&stored).unwrap_or_default();
    let (workloads, reported, tags) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
    let mut registrar = Registrar { client, remote, owned, workloads, reported, tags };
    let mut failures = 0_usize;
    loop {
        let wanted = remote.services.wanted.borrow().clone();
        let is_complete = registrar.sync(&wanted).await;
        remote.services.synced.send_replace(wanted.version);
        failures = if is_complete { 0 } else { failures.saturating_add(1) };
        // The monitor reports the end of an outage.
        let waits = is_complete || client.consul.is_down();
        let delay = if waits { SYNC_INTERVAL } else { retry_delay(failures) };
        tokio::time::timeout(delay, remote.services.wake.notified()).await.unwrap_or_default();
    }
}

impl Registrar<'_> {
    /// Runs one round. Returns `false` if a step failed that a retry may complete.
    async fn sync(&mut self, wanted: &Wanted) -> bool {
        self.workloads.retain(|id, _| self.owned.contains(id));
        for (alloc, services) in &wanted.allocs {
            let workload =
                |it: &Service| (it.id.clone(), Workload::service(alloc, &it.task, &it.name));
            self.workloads.extend(services.iter().map(workload));
        }
        let state = match self.remote.client.agent_state().await {
            Ok(state) => state,
            Err(error) => return self.is_final("list the services", &failed(&error)),
        };
        let services = || wanted.allocs.values().flatten();
        let mut owned = self.owned.clone();
        owned.extend(services().filter(|it| it.definition.is_some()).map(|it| it.id.clone()));
        let mut is_complete = true;
        let listed: BTreeSet<&String> = services().map(|service| &service.id).collect();
        for id in owned.clone().iter().filter(|id| !listed.contains(id)) {
            if state.services.contains_key(id)
                && let Err(error) = self.deregister(id).await
            {
                is_complete &= self.is_final(&format!("deregister `{id}`"), &error);
            } else {
                owned.remove(id);
            }
        }
        self.store(owned).await;
        self.tags.retain(|id, _| listed.contains(id));
        self.reported.retain(|id, _| state.checks.contains_key(id));
        for (alloc, services) in &wanted.allocs {
            for service in services {
                let Some(definition) = &service.definition else { continue };
                if let Err(error) = self.sync_service(alloc, service, definition, &state).await {
                    let action = format!("register the service `{}`", definition.name);
                    is_complete &= self.is_final(&action, &error);
                }
            }
        }
        is_complete
    }

    /// Falls back to the service's own token, which exists until its allocation ends.
    async fn deregister(&self, id: &str) -> Result<(), UpstreamError> {
        let result = match (self.remote.client.deregister(id).await, self.workloads.get(id)) {
            (Err(error), Some(workload)) if error.kind() == ErrorKind::Denied => {
                let consul = self.client.consul.service_client(self.remote, workload).await?;
                consul.deregister(id).await
            }
            (result, _) => result,
        };
        result.map_err(|error| failed(&error))
    }

    async fn sync_service(
        &mut self,
        alloc: &AllocId,
        service: &Service,
        definition: &ServiceDefinition,
        state: &AgentState,
    ) -> Result<(), UpstreamError> {
        if definition.enable_tag_override {
            self.tags.entry(service.id.clone()).or_insert_with(|| definition.tags.clone());
        }
        let is_reported = service.reports.iter().all(|(id, it)| self.reported.get(id) == Some(it));
        if state.is_current(definition) && is_reported && !self.has_new_tags(definition) {
            return Ok(());
        }
        let workload = Workload::service(alloc, &service.task, &definition.name);
        let consul = self.client.consul.service_client(self.remote, &workload).await?;
        self.write(&consul, service, definition, state).await.map_err(|error| {
            let has_own_token = consul.token() != self.remote.client.token();
            let mut failure = failed(&error);
            if has_own_token && self.remote.forget_if_expired(&workload, &error) {
                failure.kind = ErrorKind::Unavailable;
            }
            failure
        })
    }

    async fn write(
        &mut self,
        consul: &Client,
        service: &Service,
        definition: &ServiceDefinition,
        state: &AgentState,
    ) -> Result<(), stead_consul::Error> {
        if self.has_new_tags(definition) {
            consul.ensure_service(definition, &AgentState::default()).await?;
            self.tags.insert(service.id.clone(), definition.tags.clone());
            self.remote.services.wake();
        } else {
            consul.ensure_service(definition, state).await?;
        }
        for (id, report) in &service.reports {
            if self.reported.get(id) != Some(report) {
                consul.update_ttl(id, report.status, &report.output).await?;
                self.reported.insert(id.clone(), report.clone());
            }
        }
        Ok(())
    }

    /// Whether the job changed the tags, as a promotion does. That replaces overridden tags.
    fn has_new_tags(&self, definition: &ServiceDefinition) -> bool {
        self.tags.get(&definition.id).is_some_and(|tags| *tags != definition.tags)
    }

    /// Reports a failure. Returns whether an immediate retry would fail in the same way.
    fn is_final(&self, action: &str, error: &UpstreamError) -> bool {
        let is_final = !matches!(error.kind, ErrorKind::Unavailable | ErrorKind::Busy);
        if is_final {
            self.client.emit_node_event(&format!("Failed to {action} in Consul: {}", error.reason));
        } else {
            tracing::debug!(error = error.reason, "consul: failed to {action}");
        }
        is_final
    }

    /// Replaces the list of owned IDs. A full disk does not keep services out of Consul.
    async fn store(&mut self, owned: BTreeSet<String>) {
        if owned == self.owned {
            return;
        }
        self.owned.clone_from(&owned);
        let path = self.remote.state_dir.join(FILE);
        let write = move || write_atomic(&path, &serde_json::to_vec(&owned)?, 0o600);
        if let Err(error) = blocking(write).await {
            tracing::warn!(%error, "consul: failed to store the IDs of the registered services");
        }
    }
}
