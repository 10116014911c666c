//! Builds this node's table from the feed, and applies it to the proxy.
//!
//! Until the leader's feed arrives, and while the servers are unreachable, the proxy keeps the
//! table that it has, even that of an earlier agent. If there is no such proxy, as after a reboot,
//! the table comes from the stored feed.

mod applied;
pub(crate) mod external;
mod gateways;
mod names;
mod ports;
pub(crate) mod reach;
mod saved;
mod sleepers;
mod source;
mod table;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use stead_client::ClientEndpoint;
use stead_model::{Index, NodeId};
use stead_routes::extensions::{ExtendedSettings, ExtendedTable};
use stead_sys::clock;
use tokio::sync::watch;

pub(crate) use self::applied::Applied;
pub(crate) use self::names::Names;
pub(crate) use self::ports::Listener;
use self::ports::Ports;
use self::saved::Saved;
use crate::feature::feed::{Feed, Pace, Query};
use crate::feature::{DIR, Ingress};
use stead_feature::now;

/// Delay after a failure to apply a table or to bind a port.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// Longest sleep until a certificate expires, which bounds the effect of a change of the clock.
const MAX_EXPIRY_WAIT: Duration = Duration::from_hours(1);

/// Wait for the leader's feed before the stored one is used.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval at which a table from the stored feed follows the node's allocations.
const OFFLINE_INTERVAL: Duration = Duration::from_millis(500);

/// Runs the controller. Drop the future to stop it.
pub(crate) async fn run(ingress: &Ingress, node: &ClientEndpoint) {
    let saved = Saved::new(ingress.config.data_dir.join(DIR), &node.node());
    tokio::select! {
        () = follow_settings(ingress, node, &saved) => {}
        () = saved.write_changes() => {}
        () = ingress.proxy.supervise() => {}
        () = ingress.names.run() => {}
        () = super::wake::serve(ingress) => {}
    }
}

/// Returns the feed that the node has stored for its next boot.
pub(crate) async fn stored_feed(ingress: &Ingress, node: &ClientEndpoint) -> Option<Feed> {
    let saved = Saved::new(ingress.config.data_dir.join(DIR), &node.node());
    saved.read().await
}

async fn follow_settings(ingress: &Ingress, node: &ClientEndpoint, saved: &Saved) {
    let mut changes = ingress.settings.clone();
    let mut controller = Controller {
        ingress,
        node: node.node().id.clone(),
        saved,
        offline: None,
        feed: None,
        table: None,
        pace: Pace::default(),
        ports: Ports::default(),
        wake: None,
        reloaded_at: None,
    };
    let mut is_reload = false;
    loop {
        controller.reloaded_at = is_reload.then(clock::unix_nanos);
        is_reload = true;
        let settings = Arc::clone(&changes.borrow_and_update());
        if !settings.enabled {
            (controller.feed, controller.offline, controller.table) = (None, None, None);
            saved.put(&Feed::default());
            ingress.names.follow(BTreeSet::new()).await;
            ingress.proxy.stop().await;
            ingress.protect_all(&Feed::default(), &ExtendedTable::default()).await;
            ingress.applied.send_replace(Applied::off());
            if changes.changed().await.is_err() {
                return;
            }
            ingress.applied.send_replace(Applied::default());
            continue;
        }
        // A reload also retries the ports of other programs at once.
        controller.ports = Ports::default();
        let mut query = Query::of(&settings);
        if controller.feed.is_none() {
            let first = controller.first_feed(node, &settings, &mut changes);
            let Some(feed) = Box::pin(first).await else { continue };
            Box::pin(controller.on_event(Event::Feed(feed), &settings, &mut query)).await;
        } else {
            // New settings, such as a revocation list, must take effect without a leader too.
            controller.wake = Some(tokio::time::Instant::now() + LEADER_TIMEOUT);
        }
        loop {
            let event = tokio::select! {
                changed = changes.changed() => if changed.is_ok() { break } else { return },
                event = controller.next(node, &query) => event,
            };
            Box::pin(controller.on_event(event, &settings, &mut query)).await;
        }
    }
}

enum Event {
    Feed(Box<Feed>),
    /// A caller needs to know that the table is current.
    Refresh,
    Timer,
}

struct Controller<'a> {
    ingress: &'a Ingress,
    node: NodeId,
    saved: &'a Saved,
    /// The stored feed, while it is served.
    offline: Option<Feed>,
    feed: Option<Feed>,
    /// The table that the proxy has, if all of its ports were bound.
    table: Option<ExtendedTable>,
    pace: Pace,
    ports: Ports,
    wake: Option<tokio::time::Instant>,
    reloaded_at: Option<i64>,
}

impl Controller<'_> {
    /// Waits for the leader's feed, and meanwhile serves the stored one. Returns `None` if the
    /// settings change first.
    async fn first_feed(
        &mut self,
        node: &ClientEndpoint,
        settings: &ExtendedSettings,
        changes: &mut watch::Receiver<Arc<ExtendedSettings>>,
    ) -> Option<Box<Feed>> {
        let query = Query::of(settings);
        let mut first = std::pin::pin!(source::next(self.ingress, node, &query));
        let mut delay = if self.offline.is_some() { Duration::ZERO } else { LEADER_TIMEOUT };
        let mut served = None;
        loop {
            tokio::select! {
                Ok(()) = changes.changed() => return None,
                feed = &mut first => return Some(Box::new(feed)),
                () = tokio::time::sleep(delay) => {}
            }
            if self.offline.is_none() && self.ingress.proxy.status().await.pid.is_none() {
                self.offline = self.saved.read().await.inspect(|_| {
                    tracing::warn!("ingress: no leader; serving the stored routes");
                });
                if self
                    .offline
                    .as_ref()
                    .is_some_and(|it| self.ingress.inherit_from_feed(&it.variables))
                {
                    return None;
                }
            }
            let Some(stored) = &self.offline else { continue };
            delay = OFFLINE_INTERVAL;
            let allocs = node.current_allocs();
            let is_due = self.wake.take_if(|at| *at <= tokio::time::Instant::now()).is_some();
            let is_resolved = self.ingress.names.changed.notified().now_or_never().is_some();
            if is_due || is_resolved || served.as_ref() != Some(&allocs) {
                let feed = stored.with_local(&node.node(), &allocs, &query);
                self.ports.check_programs().await;
                self.apply(&feed, settings).await;
                served = Some(allocs);
            }
        }
    }

    /// Waits for the next event. Cancel-safe.
    async fn next(&self, node: &ClientEndpoint, query: &Query) -> Event {
        let timer = async {
            match self.wake {
                Some(at) => tokio::time::sleep_until(at).await,
                None => std::future::pending().await,
            }
        };
        let refresh = async {
            // Restarting a query that does not block could keep it from ever completing.
            if query.known.is_none() {
                std::future::pending::<()>().await;
            }
            self.ingress.refresh.notified().await;
        };
        let read = async {
            if query.known.is_some() {
                self.pace.wait().await;
            }
            source::next(self.ingress, node, query).await
        };
        tokio::select! {
            feed = read => Event::Feed(Box::new(feed)),
            () = refresh => Event::Refresh,
            () = timer => Event::Timer,
            () = self.ingress.names.changed.notified() => Event::Timer,
        }
    }

    async fn on_event(&mut self, event: Event, settings: &ExtendedSettings, query: &mut Query) {
        match event {
            Event::Refresh => {
                query.known = None;
                return;
            }
            Event::Timer => {
                self.wake = None;
                self.ports.check_programs().await;
            }
            Event::Feed(feed) => {
                query.known = Some(feed.digest.clone());
                self.pace.record(feed.sources.len());
                self.saved.put(&feed);
                if !feed.is_empty() {
                    self.ingress.inherit_from_feed(&feed.variables);
                }
                (self.feed, self.offline) = (Some(*feed), None);
            }
        }
        // A table from the former settings could lack a restriction. The caller starts again.
        if *self.ingress.settings() != *settings {
            return;
        }
        let Some(feed) = self.feed.take() else { return };
        self.apply(&feed, settings).await;
        self.feed = Some(feed);
    }

    async fn apply(&mut self, feed: &Feed, settings: &ExtendedSettings) {
        let (ingress, node) = (self.ingress, &self.node);
        let build = || {
            if feed.is_empty() {
                (ExtendedTable::default(), None)
            } else {
                table::build(ingress, feed, settings, node)
            }
        };
        let (mut table, mut expiry) = build();
        if ingress.names.follow(external::names(&table)).await {
            (table, expiry) = build();
        }
        table.extensions.reloaded_at = self.reloaded_at.filter(|_| !feed.is_empty());
        self.ingress.protect_all(feed, &table).await;
        let on_lan = super::lan::backends(&table, feed, &self.node);
        self.ingress.applied.send_modify(|applied| applied.on_lan = on_lan);
        let mut listeners = self.ports.select(&mut table, &feed.ports);
        let has_new_socket =
            gateways::bind(self.ingress, feed, &self.node, &mut table, &mut listeners).await;
        let mut error = None;
        if has_new_socket || self.table.as_ref() != Some(&table) {
            match self.ingress.proxy.apply_extended(&table).await {
                Ok(bound) => self.ports.record(&bound, &mut listeners).await,
                Err(failure) => {
                    tracing::warn!(error = %failure, "ingress: failed to apply the routes; retrying");
                    error = Some(failure.to_string());
                }
            }
        }
        let is_retried = error.is_some() || listeners.iter().any(Listener::is_retried);
        let until_expiry = expiry.map(|at| {
            Duration::from_secs(u64::try_from(at - now()).unwrap_or(0) + 1).min(MAX_EXPIRY_WAIT)
        });
        let delay = if is_retried { Some(RETRY_INTERVAL) } else { until_expiry };
        let wake = delay.map(|delay| tokio::time::Instant::now() + delay);
        self.wake = wake.map(|at| self.wake.map_or(at, |earlier| earlier.min(at)));
        self.publish(&table, feed.index, listeners, error);
        self.table = (!is_retried).then_some(table);
    }

    fn publish(
        &self,
        table: &ExtendedTable,
        index: Index,
        listeners: Vec<Listener>,
        error: Option<String>,
    ) {
        let before = self.ingress.applied.borrow().listeners.clone();
        for listener in listeners.iter().filter(|listener| !before.contains(listener)) {
            let (entry_point, address) = (listener.name.as_str(), listener.address);
            if let Some(reason) = listener.problem(|_| true) {
                tracing::warn!(entry_point, %address, %reason, "ingress: not listening");
            } else {
                tracing::info!(entry_point, %address, "ingress: listening");
            }
        }
        self.ingress.applied.send_modify(|applied| {
            if error.is_none() {
                applied.record(table, index, clock::monotonic());
                let names = table.extensions.routes.keys();
                applied.with_client_certs =
                    names.filter(|it| table.extensions.requires_certificate(it)).cloned().collect();
            }
            (applied.listeners, applied.error) = (listeners, error);
        });
    }
}
