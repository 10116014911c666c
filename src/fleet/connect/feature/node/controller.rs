//! Brings the proxy to the state that the members, the feed and the certificates call for.

use std::collections::BTreeMap;
use std::sync::Arc;

use stead_client::ClientEndpoint;
use stead_client::connect::{Member, Members, Readiness};
use stead_model::AllocId;
use stead_network::transparent_proxy;
use stead_sys::clock;
use stead_sys::daemon::RESTART_BACKOFF;
use tokio::time::sleep;

use super::Node;
use super::leaf::Leaf;
use crate::catalog::{Catalog, Feed};
use crate::plan::Plan;
use crate::proxy::{Applied, CONSUL_PREFIX, Desired, Sandbox, Workload};

/// The causes of the waits that every start has.
const NO_FEED: &str = "the leader has not sent the services yet";
const NO_CERTIFICATE: &str = "the leader has not signed a certificate yet";

/// The state of a member whose network is set up.
struct Entry {
    member: Arc<Member>,
    plan: Result<Plan, String>,
    /// By service.
    leaves: BTreeMap<String, Leaf>,
}

struct Controller<'a> {
    node: &'a Arc<Node>,
    entries: BTreeMap<AllocId, Entry>,
    /// The roots for which the certificates were requested.
    roots: Vec<String>,
}

/// Runs the controller. Drop the future to stop it.
pub(super) async fn run(node: &Arc<Node>, client: &ClientEndpoint) {
    let (mut members, mut feeds) = (client.connect_members(), node.feed.subscribe());
    let mut controller = Controller { node, entries: BTreeMap::new(), roots: Vec::new() };
    let (mut delay, mut last_retry) = (RESTART_BACKOFF.first(), clock::monotonic());
    loop {
        let current = members.borrow_and_update().clone();
        let feed = feeds.borrow_and_update().clone();
        let (applied, has_failed) = controller.apply(&current, feed.as_deref(), client).await;
        let retry = async {
            if !has_failed {
                node.proxy.exited(&applied).await;
            }
            let was_stable = last_retry.elapsed() > 2 * RESTART_BACKOFF.max();
            let delay = if was_stable { RESTART_BACKOFF.first() } else { delay };
            sleep(delay).await;
            delay
        };
        let waited = tokio::select! {
            changed = members.changed() => if changed.is_ok() { continue } else { return },
            changed = feeds.changed() => if changed.is_ok() { continue } else { return },
            () = node.signed.notified() => continue,
            waited = retry => waited,
        };
        (delay, last_retry) = (RESTART_BACKOFF.after(waited), clock::monotonic());
    }
}

impl Controller<'_> {
    /// Configures the proxy, and reports the result. Also returns whether to try again.
    async fn apply(
        &mut self,
        members: &Members,
        full: Option<&Feed>,
        client: &ClientEndpoint,
    ) -> (Applied, bool) {
        let feed = full.map(|full| &full.base);
        let native = full.map(|full| full.native.clone()).unwrap_or_default();
        self.update_plans(members).await;
        if let Some(feed) = feed {
            self.request_certificates(feed);
        }
        let mut desired = Desired { catalog: feed, allocations: BTreeMap::new() };
        let mut obstacles = BTreeMap::new();
        for id in members.keys() {
            let prepared = self.entries.get(id).map(|entry| entry.prepare(feed)).transpose();
            let prepared = prepared.unwrap_or_else(|obstacle| {
                obstacles.insert(id.clone(), obstacle);
                None
            });
            desired.allocations.insert(id.clone(), prepared);
        }
        let applied = self.node.proxy.apply_with(&desired, &native).await;
        let mut has_failed = applied.is_err();
        let applied = applied.unwrap_or_else(|error| {
            let waiting = Readiness::Waiting(format!("failed to configure the proxy: {error}"));
            obstacles.extend(members.keys().map(|id| (id.clone(), waiting.clone())));
            Applied::default()
        });
        let rejected = applied.rejected.iter();
        obstacles
            .extend(rejected.map(|(id, cause)| (id.clone(), Readiness::Failed(cause.clone()))));
        has_failed |= obstacles.values().any(|state| matches!(state, Readiness::Failed(_)));
        // An allocation that has stopped meanwhile has lost its network.
        let remaining = client.connect_members();
        obstacles.retain(|id, _| remaining.borrow().contains_key(id));
        self.publish_problems(&obstacles);
        obstacles.extend(applied.served.iter().map(|id| (id.clone(), Readiness::Served)));
        client.set_connect_states(obstacles);
        (applied, has_failed)
    }

    /// Plans the members that are new, have changed or have failed.
    async fn update_plans(&mut self, members: &Members) {
        self.entries.retain(|id, _| members.get(id).is_some_and(Option::is_some));
        for (id, member) in members {
            let Some(member) = member else { continue };
            let is_current = |it: &Entry| Arc::ptr_eq(&it.member, member) && it.plan.is_ok();
            if self.entries.get(id).is_some_and(is_current) {
                continue;
            }
            let leaves = self.entries.remove(id).map(|entry| entry.leaves).unwrap_or_default();
            let entry = Entry { member: Arc::clone(member), plan: plan(member).await, leaves };
            self.entries.insert(id.clone(), entry);
        }
    }

    fn request_certificates(&mut self, feed: &Catalog) {
        let has_new_roots = self.roots != feed.roots;
        self.roots.clone_from(&feed.roots);
        for (id, entry) in &mut self.entries {
            let services = entry.plan.as_ref().map(Plan::services).unwrap_or_default();
            entry.leaves.retain(|service, _| !has_new_roots && services.contains(service.as_str()));
            for service in services {
                let request = || Leaf::request(self.node, id, service);
                entry.leaves.entry(service.to_owned()).or_insert_with(request);
            }
        }
    }

    fn publish_problems(&self, obstacles: &BTreeMap<AllocId, Readiness>) {
        let mut problems = BTreeMap::new();
        for (id, state) in obstacles {
            if let Readiness::Waiting(cause) | Readiness::Failed(cause) = state {
                problems.insert(id.clone(), cause.clone());
            }
        }
        // A failed renewal is no obstacle while the last certificate is valid.
        for (id, entry) in &self.entries {
            let error = entry.leaves.values().find_map(|leaf| leaf.state().error);
            problems.extend(error.map(|error| (id.clone(), error)));
        }
        let before = self.node.problems.send_replace(problems.clone());
        for (id, cause) in &problems {
            if before.get(id) != Some(cause) && ![NO_FEED, NO_CERTIFICATE].contains(&&**cause) {
                tracing::warn!(alloc = %id, %cause, "connect: failed to configure an allocation");
            }
        }
    }
}

impl Entry {
    /// Returns the configuration for the proxy, or the obstacle to it.
    fn prepare(&self, feed: Option<&Catalog>) -> Result<(Sandbox, Workload), Readiness> {
        let plan = self.plan.as_ref().map_err(|cause| Readiness::Failed(cause.clone()))?;
        let feed = feed.ok_or_else(|| Readiness::Waiting(NO_FEED.to_owned()))?;
        let mut credentials = BTreeMap::new();
        for (service, leaf) in &self.leaves {
            let state = leaf.state();
            credentials
                .extend(state.for_consul.map(|it| (format!("{CONSUL_PREFIX}{service}"), it)));
            let cause = state.error.unwrap_or_else(|| NO_CERTIFICATE.to_owned());
            credentials
                .insert(service.clone(), state.credentials.ok_or(Readiness::Waiting(cause))?);
        }
        let Member { alloc, netns, shared_dir, .. } = &*self.member;
        let workload = Workload {
            namespace: alloc.namespace.clone(),
            listeners: plan.listeners.clone(),
            credentials,
            trust_domain: feed.trust_domain.clone(),
            roots: feed.roots.clone(),
        };
        Ok((Sandbox { netns: netns.clone(), shared_dir: shared_dir.clone() }, workload))
    }
}

/// Plans the listeners of a member, and installs the rules of its transparent proxy.
async fn plan(member: &Member) -> Result<Plan, String> {
    let netns = member.netns.clone().ok_or(
        "the allocation uses the host's network; hint: set `mode = \"bridge\"` in the group's \
         `network`",
    )?;
    let plan = Plan::of(&member.alloc, &|text| member.fill(text))?;
    if let Some(redirect) = &plan.redirect {
        let installed =
            transparent_proxy::install(netns, redirect.port, &redirect.open_ports).await;
        installed.map_err(|error| format!("failed to install the transparent proxy: {error}"))?;
    }
    Ok(plan)
}
