//! Keeps this node's tunnel equal to the leader's feed, and rotates the node's key.
//! `announcer` describes the node, and `report` explains its tunnel.
//!
//! Until a feed arrives, and while the servers are unreachable, the stored one applies.

pub(super) mod announcer;
pub(super) mod report;
pub(super) mod state;

use std::io;
use std::time::{Duration, Instant};

use stead_client::ClientEndpoint;
use stead_feature::now;
use stead_sys::{clock, error};
use stead_view::MeshNode;
use tokio::sync::watch;

use self::report::Observation;
use self::state::NodeState;
use super::{Mesh, ReportRequests};
use crate::plan::{Announcement, Catalog, Key, Problem};
use crate::{PrivateKey, Tunnel, TunnelStatus};

/// Interval of the repairs of a working tunnel.
const REPAIR_INTERVAL: Duration = Duration::from_secs(30);
/// Bounds of the interval while the tunnel has a fault. It grows with the age of the fault.
const MIN_RETRY_INTERVAL: Duration = Duration::from_secs(1);
const MAX_RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// Time for which a fault must last before it becomes a node event.
const EVENT_DELAY: Duration = Duration::from_secs(20);

/// Runs the controller until `mesh.stop` is cancelled.
pub(super) async fn run(mesh: &Mesh, client: &ClientEndpoint, requests: &mut ReportRequests) {
    let config = &mesh.config;
    let (id, stored) = (client.node().id.clone(), NodeState::load(config).await);
    let state =
        if stored.node == id { stored } else { NodeState { node: id, ..NodeState::default() } };
    let (feeds, mut received) = watch::channel(Catalog::default());
    let (pending, announcements) = watch::channel(None);
    let mut controller = Controller {
        mesh,
        client,
        tunnel: super::tunnel(config),
        saved: state.clone(),
        state,
        received_at: None,
        pending,
        error: None,
        faulty_since: None,
        reported: Vec::new(),
    };
    let control = async {
        let mut node = client.watch_node();
        while !mesh.stop.is_cancelled() {
            let delay = controller.reconcile().await;
            let wake = tokio::time::Instant::now() + delay.unwrap_or_default();
            loop {
                tokio::select! {
                    () = mesh.stop.cancelled() => break,
                    Ok(()) = received.changed() => {
                        controller.receive(received.borrow_and_update().clone());
                        break;
                    }
                    Ok(()) = node.changed(), if controller.state.feed.needs_announcement => break,
                    () = controller.tunnel.changed() => break,
                    () = tokio::time::sleep_until(wake), if delay.is_some() => break,
                    // The caller may have timed out.
                    Some(reply) = requests.recv() => drop(reply.send(controller.report().await)),
                }
            }
        }
    };
    tokio::select! {
        () = control => {}
        () = follow_feed(mesh, &feeds) => {}
        () = announcer::run(mesh, client, announcements) => {}
    }
}

async fn follow_feed(mesh: &Mesh, feeds: &watch::Sender<Catalog>) {
    let mut known = None;
    while !feeds.is_closed() {
        let next = mesh.cx.next_catalog::<Catalog>("mesh/catalog", known.as_deref()).await;
        feeds.send_replace(next.value);
        known = Some(next.digest);
    }
}

struct Controller<'a> {
    mesh: &'a Mesh,
    client: &'a ClientEndpoint,
    tunnel: Tunnel,
    state: NodeState,
    /// The content of the file.
    saved: NodeState,
    /// Arrival of the feed. `None` while it is the stored one.
    received_at: Option<Instant>,
    /// The announcement that the leader lacks.
    pending: watch::Sender<Option<Announcement>>,
    /// The reason why the last change of the tunnel failed.
    error: Option<String>,
    faulty_since: Option<Instant>,
    /// The problems that have become node events, and still exist.
    reported: Vec<Problem>,
}

impl Controller<'_> {
    fn receive(&mut self, feed: Catalog) {
        self.state.set_feed(feed);
        self.received_at = Some(clock::monotonic());
        if self.state.keys.confirm(&self.state.feed) {
            tracing::info!("mesh: using a new key");
        }
    }

    /// Brings the tunnel, the file and the announcement up to date. Returns the delay until the next
    /// call, or `None` if only an event makes one necessary.
    async fn reconcile(&mut self) -> Option<Duration> {
        let config = &self.mesh.config;
        let result = match self.state.tunnel_config(config) {
            Some(desired) => self.tunnel.apply(&desired).await.map(Some),
            // The tunnel of an agent that has lost its file works until the key is replaced.
            None if self.received_at.is_none() => Ok(None),
            None => self.tunnel.remove().await.map(|()| None),
        };
        self.error = result.as_ref().err().map(|error| error::chain(error));
        let fault = self.error.as_deref().or(self.tunnel.contested.as_deref());
        self.client.report_network_fault("mesh", fault.unwrap_or_default());
        let status = result.ok().flatten();
        if let Some(status) = &status {
            self.learn_endpoints(status);
        }
        if let Err(error) = self.persist().await {
            self.error.get_or_insert_with(|| format!("failed to store the key and peers: {error}"));
        }
        self.announce();
        let observation = self.observation(status.as_ref());
        let (faults, mut problems) = (observation.faults(), self.state.feed.problems.clone());
        self.faulty_since =
            (!faults.is_empty()).then(|| self.faulty_since.unwrap_or_else(clock::monotonic));
        let age = self.faulty_since.map(|since| since.elapsed());
        if self.error.is_some() || age.is_some_and(|age| age >= EVENT_DELAY) {
            problems.extend(faults);
        }
        for Problem { message, hint } in problems.iter().filter(|it| !self.reported.contains(it)) {
            self.client.report_node_event(&format!("Mesh: {message}; hint: {hint}"));
        }
        self.reported = problems;
        let retry = age.map(|age| age.clamp(MIN_RETRY_INTERVAL, MAX_RETRY_INTERVAL));
        retry.or_else(|| status.map(|_| REPAIR_INTERVAL))
    }

    /// Records the endpoints of the sessions that are newer than the feed.
    fn learn_endpoints(&mut self, status: &TunnelStatus) {
        let Some(feed_age) = self.received_at.map(|at| at.elapsed()) else { return };
        for member in &self.state.feed.members {
            let peer = status.peers.iter().find(|peer| peer.public_key == member.public_key);
            let peer = peer.filter(|peer| peer.handshake_age.is_some_and(|age| age <= feed_age));
            if let Some(endpoint) = peer.and_then(|peer| peer.endpoint) {
                self.state.learned.insert(member.id.clone(), endpoint);
            }
        }
    }

    /// Begins a rotation if one is due, and writes the file. A key that is not stored is never
    /// announced.
    async fn persist(&mut self) -> io::Result<()> {
        let (config, mut state) = (&self.mesh.config, self.state.clone());
        if self.is_announcing()
            && announcer::exclusion(config).is_none()
            && state.keys.is_due(&state.feed, config.mesh.key_rotation_secs, now())
        {
            let (secret, generation) = (PrivateKey::generate()?, state.feed.generation);
            state.keys.begin(Key { secret, created_at: now(), generation });
        }
        if state != self.saved {
            state.save(config).await?;
            self.saved.clone_from(&state);
            self.state = state;
        }
        Ok(())
    }

    fn is_announcing(&self) -> bool {
        self.received_at.is_some() && self.state.feed.needs_announcement
    }

    fn announce(&self) {
        let describe = || announcer::describe(self.mesh, self.client, self.state.keys.newest());
        let wanted = self.is_announcing().then(describe);
        let missing = wanted.filter(|wanted| Some(wanted) != self.state.feed.recorded.as_ref());
        if *self.pending.borrow() != missing {
            self.pending.send_replace(missing);
        }
    }

    fn observation<'a>(&'a self, status: Option<&'a TunnelStatus>) -> Observation<'a> {
        let (error, port) = (self.error.as_deref(), self.mesh.config.mesh.port);
        Observation { state: &self.state, status, error, port }
    }

    async fn report(&mut self) -> MeshNode {
        let mut report = report::outside(&self.client.node());
        let status = self.tunnel.status().await.ok().flatten();
        self.observation(status.as_ref()).describe(&mut report, clock::unix_nanos());
        report
    }
}
