//! Keeps one address on the node that [`plan::choose`] selects, and reports the result.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use stead_alert::detect::address_subject;
use stead_alert::{Alert, Event};
use stead_feature::{Store, now};
use stead_hetzner::Api;
use stead_sys::backoff::Backoff;
use stead_sys::clock;
use stead_view::IngressRoute;
use tokio::sync::watch;

use super::{Condition, Round};
use crate::feature::Ingress;
use crate::feature::address::plan::{self, Peer};
use crate::feature::address::provider::Provider;
use crate::feature::address::record::{self, Entry, PATH};

/// Time between reads of the provider while all is well. They find a revoked token early.
const CHECK_INTERVAL: Duration = Duration::from_mins(5);
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
/// Time for which an address must not be ready before an alert.
const ALERT_GRACE: Duration = Duration::from_secs(20);
const MAX_EXPLANATION_CHARS: usize = 600;

/// A status and its explanation.
type Outcome = (&'static str, String);

struct Worker<'a> {
    it: &'a Ingress,
    store: &'a Store,
    name: String,
    /// The stored entry.
    entry: Entry,
    client: Option<Api>,
    /// The result of the latest successful read.
    provider: Option<Provider>,
    unready_since: Option<Instant>,
}

/// Runs until it is dropped.
pub(super) async fn run(
    it: &Ingress,
    store: &Store,
    name: String,
    entry: Entry,
    mut rounds: watch::Receiver<Arc<Round>>,
) {
    let floating = name.parse::<IpAddr>().ok();
    let mut worker =
        Worker { it, store, name, entry, client: None, provider: None, unready_since: None };
    let (mut delays, mut due, mut seen) = (RETRY_BACKOFF.start(), clock::monotonic(), None);
    let mut outcome = (IngressRoute::PENDING, String::new());
    while rounds.changed().await.is_ok() {
        let round = Arc::clone(&rounds.borrow_and_update());
        if floating.is_some_and(|ip| !round.floating.contains(&ip)) {
            continue;
        }
        let has_changed = worker.goal(&round.peers) != seen;
        if has_changed {
            delays.reset();
        }
        if has_changed || clock::monotonic() >= due {
            let result = Box::pin(worker.reconcile(&round.peers)).await;
            let before = outcome.0;
            outcome = result.unwrap_or_else(|error| (IngressRoute::FAILED, error));
            if outcome.0 == IngressRoute::FAILED && before != outcome.0 {
                let (address, error) = (&worker.name, &outcome.1);
                tracing::warn!(address, error, "failed to keep an address on a healthy node");
            }
            let delay = if outcome.0 == IngressRoute::READY {
                delays.reset();
                CHECK_INTERVAL
            } else {
                delays.advance()
            };
            (due, seen) = (clock::monotonic() + delay, worker.goal(&round.peers));
        }
        worker.publish(outcome.clone(), &round.peers).await;
    }
}

fn describe(peer: &Peer, otherwise: &str) -> String {
    format!("node {}: {}", peer.name, peer.problem.as_deref().unwrap_or(otherwise))
}

impl Worker<'_> {
    fn values_for(&self, peer: &Peer) -> Vec<IpAddr> {
        let provider = self.provider.as_ref();
        provider.map(|it| it.values_for(&self.entry.ownership, peer)).unwrap_or_default()
    }

    fn fits(&self, peer: &Peer) -> bool {
        !self.values_for(peer).is_empty()
    }

    /// Returns the ID and the addresses of the right node, without a request to the provider.
    fn goal(&self, peers: &[Peer]) -> Option<(String, Vec<IpAddr>)> {
        let found = &self.provider.as_ref()?.found;
        let peer = plan::choose(peers, &self.entry.node, found, |it| self.fits(it))?;
        Some((peer.id.clone(), peer.addresses.clone()))
    }

    async fn reconcile(&mut self, peers: &[Peer]) -> Result<Outcome, String> {
        let read = Provider::read(self.it, &self.name, &self.entry, &mut self.client);
        let mut provider = Box::pin(read).await?;
        let result = self.point(&mut provider, peers).await;
        self.provider = Some(provider);
        result
    }

    async fn point(&mut self, provider: &mut Provider, peers: &[Peer]) -> Result<Outcome, String> {
        let mut entry = self.entry.clone();
        let foreign = entry.ownership.claim(&provider.found, peers);
        let mut warning = String::new();
        if !foreign.is_empty() {
            warning = provider.describe_foreign(&self.name, &foreign);
            if entry.ownership.is_taken_over(&provider.found) {
                return Err(warning);
            }
        }
        let fits = |peer: &Peer| !provider.values_for(&entry.ownership, peer).is_empty();
        let Some(peer) = plan::choose(peers, &entry.node, &provider.found, fits) else {
            if peers.iter().any(|peer| peer.is_up() && fits(peer)) {
                return Ok((
                    IngressRoute::PENDING,
                    "waiting for a node to stay healthy".to_owned(),
                ));
            }
            let all: Vec<String> = peers.iter().map(|it| describe(it, provider.misfit())).collect();
            return Err(format!("no node can take the address ({})", all.join("; ")));
        };
        if !peer.is_up() {
            return Ok((IngressRoute::PENDING, describe(peer, "")));
        }
        let wanted = provider.values_for(&entry.ownership, peer);
        let changes = entry.ownership.changes(&provider.found, &wanted, !entry.is_proven);
        if !changes.is_empty() {
            entry.ownership.values.extend(&wanted);
            self.save(&entry).await?;
            // To a leader that is cut off, all other nodes seem lost.
            if !self.store.0.raft().is_newest().await {
                return Err("the leader has no quorum".to_owned());
            }
            Box::pin(provider.apply(&changes)).await?;
            entry.is_proven = true;
            if !entry.ownership.changes(&provider.found, &wanted, false).is_empty() {
                let text = format!("the provider does not show the change to node {}", peer.name);
                return Ok((IngressRoute::PENDING, text));
            }
        }
        if entry.node != peer.id && !entry.node.is_empty() {
            let (address, from, to) = (&self.name, &entry.node_name, &peer.name);
            tracing::info!(address, from, to, "moved an address to another node");
            entry.moved_at = now();
        }
        (entry.node, entry.node_name) = (peer.id.clone(), peer.name.clone());
        entry.ownership.values = wanted.into_iter().collect();
        self.save(&entry).await?;
        Ok((IngressRoute::READY, warning))
    }

    /// Stores the entry. Fails if the address was deleted or added again.
    async fn save(&mut self, entry: &Entry) -> Result<(), String> {
        let _turn = self.it.addresses.changing.lock().await;
        let mut entries = record::read(self.store).map_err(|error| error.text)?;
        let stored = entries.get_mut(&self.name).filter(|stored| stored.id == entry.id);
        let stored = stored.ok_or("the address was deleted")?;
        if *stored != *entry {
            stored.clone_from(entry);
            self.store.put(PATH, &entries).await.map_err(|error| error.text)?;
        }
        self.entry.clone_from(entry);
        Ok(())
    }

    /// Updates the status and the alert. The alert omits the cause, which can quote the provider.
    async fn publish(&mut self, (mut status, mut explanation): Outcome, peers: &[Peer]) {
        let failing = peers.iter().find(|peer| peer.id == self.entry.node && !peer.is_up());
        if let Some(peer) = failing.filter(|_| status == IngressRoute::READY) {
            (status, explanation) = (IngressRoute::PENDING, describe(peer, ""));
        }
        let is_spare = |it: &&Peer| it.id != self.entry.node && it.is_up() && self.fits(it);
        let spares = peers.iter().filter(is_spare).map(|peer| peer.name.clone()).collect();
        let explanation = explanation.chars().take(MAX_EXPLANATION_CHARS).collect();
        self.it
            .addresses
            .conditions()
            .insert(self.entry.id.clone(), Condition { status, explanation, spares });
        let subject = address_subject(&self.name);
        if status == IngressRoute::READY {
            self.unready_since = None;
            self.it.addresses.alerts.resolve(Event::NodeLost, &subject).await;
        } else if self.unready_since.get_or_insert_with(clock::monotonic).elapsed() >= ALERT_GRACE {
            let title = format!("{} cannot be kept on a healthy node", self.name);
            let detail = "Run `stead ingress address list` for the cause.";
            self.it
                .addresses
                .alerts
                .raise(Alert::new(Event::NodeLost, &subject, &title, detail))
                .await;
        }
    }
}
