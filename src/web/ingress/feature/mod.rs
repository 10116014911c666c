//! The ingress as a feature of the agent.
//!
//! ```text
//! leader's state ───feed────▶ controller, on each node ──table──▶ proxy process
//!       │ ▲                        ▲ release ports, drain
//!       ▼ │ variables              └── client
//!     leader: owners of names, certificates
//! ```
//!
//! - `feed` reads everything in the state that routes depend on.
//! - `leader` runs the cluster-wide work, and `node` drives the node's proxy.
//! - `drain` makes allocations wait for the proxies, and `report` collects the nodes' state.
//! - `protection` closes the ports through which clients would bypass a route.
//! - `shared` keeps the settings in the cluster.
//! - `sleep` stops idle apps, and wakes them for the proxies.
//! - `address` keeps DNS names and floating IPs on a healthy node.
//!
//! While no route exists, the controller and the leader each wait for a change of jobs or services,
//! and nothing else runs.

mod address;
mod drain;
mod feed;
mod leader;
mod node;
mod protection;
mod report;
mod routes;
mod shared;
mod sleep;

use std::ops::Deref;
use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use stead_alert::feature::Alerts;
use stead_feature::{Context, Feature, NodeMethod, Route, StopPhase, Variables};
use stead_http::feature_api::JobOrigin;
use stead_model::Job;
use stead_model::acl::INGRESS_NAMESPACE;
use stead_model::gauge::Gauge;
use stead_proxy::Proxy;
use stead_routes::extensions::ExtendedSettings;
use stead_server::Server;
use stead_state::State;
use stead_sys::tasks::CancellationToken;
use tokio::sync::{Mutex, Notify, watch};

use self::address::Addresses;

#[doc(hidden)]
pub use self::feed::job_sources;
pub use self::node::client_link::ClientLink;
use self::node::controller::{self, Applied};
pub use self::node::login::Logins;
pub use self::protection::private_routes::PrivateRoute;

/// The proxy's directory in the data directory.
pub const DIR: &str = "ingress";

/// The ingress of one agent.
#[derive(Debug)]
pub struct Ingress {
    cx: Arc<Context>,
    /// The `ingress` block with the cluster's settings. A reload replaces it.
    settings: watch::Receiver<Arc<ExtendedSettings>>,
    shared: Arc<shared::Shared>,
    proxy: Proxy,
    logins: Logins,
    names: controller::Names,
    /// Cancelled by the first table with an instance that may sleep.
    has_sleepers: CancellationToken,
    lookups: sleep::lookup::Cache,
    addresses: Addresses,
    protection: protection::Protection,
    /// The result of the controller's last table.
    applied: watch::Sender<Applied>,
    /// Makes the controller read the feed, even if that has not changed.
    refresh: Notify,
    /// Stops the controller and the leader's work.
    stop: CancellationToken,
    /// Held while the controller runs.
    controlling: Mutex<()>,
}

impl Deref for Ingress {
    type Target = Context;

    fn deref(&self) -> &Context {
        &self.cx
    }
}

impl Feature for Ingress {
    fn routes() -> &'static [Route<Self>] {
        routes::ALL
    }

    fn node_methods(self: Arc<Self>) -> Vec<NodeMethod> {
        let mut methods = feed::rpc::methods(&self.cx, &self.shared);
        methods.push(sleep::method(&self));
        methods
    }

    /// Starts the controller if the agent has a client, and the leader's work if it has a server.
    fn start(self: Arc<Self>) {
        let ingress = Arc::clone(&self);
        self.spawn("ingress settings", async move { ingress.share_settings().await });
        if let Some(node) = self.node.clone() {
            node.report_lookups(Arc::<Self>::downgrade(&self));
            let (ingress, client) = (Arc::clone(&self), node.clone());
            self.spawn("sleep", async move { sleep::monitor::run(&ingress, &client).await });
            let ingress = Arc::clone(&self);
            self.tasks.spawn("ingress controller", async move {
                let _running = ingress.controlling.lock().await;
                ingress.stop.run_until_cancelled(controller::run(&ingress, &node)).await;
            });
        }
        address::node::restore(&self);
        self.while_leading("addresses", &self, |it, store| {
            address::leader::lead(it, store).boxed()
        });
        self.while_leading("ingress leader", &self, |it, store| {
            it.stop.run_until_cancelled(leader::lead(it, &store.0)).map(drop).boxed()
        });
    }

    fn stop(&self, phase: StopPhase) -> BoxFuture<'_, ()> {
        async move {
            if phase == StopPhase::BeforeCleanup {
                self.stop.cancel();
                let _stopped = self.controlling.lock().await;
                self.applied.send_replace(Applied::off());
                self.proxy.stop().await;
            } else if phase == StopPhase::Leaving {
                address::node::release(self).await;
            }
        }
        .boxed()
    }

    fn admit(&self, job: &mut Job, origin: JobOrigin) -> Result<Vec<String>, Vec<String>> {
        let mut errors = sleep::policy::errors(job);
        if let Some(server) = self.server.as_ref().filter(|_| origin == JobOrigin::Submitted) {
            errors.extend(feed::excess(&server.state(), &self.settings(), job));
        }
        if errors.is_empty() { Ok(Vec::new()) } else { Err(errors) }
    }

    fn warnings(&self, job: &Job, state: Option<&State>) -> Vec<String> {
        let Some((server, state)) = self.server.as_ref().zip(state) else { return Vec::new() };
        let mut found = self.port_warnings(job, state);
        found.extend(leader::tag_warnings::warnings(server, state, &self.settings(), job));
        let (jobs, traefik) = (state.jobs().map(|it| &**it), self.settings().traefik.is_some());
        found.extend(sleep::policy::warnings(job, jobs, traefik));
        found
    }

    fn addresses(&self, job: &Job) -> Vec<stead_view::access::Address> {
        self.addresses_with(job)
    }

    fn refusal(&self, job: &Job) -> Option<String> {
        self.port_refusal(job)
    }

    fn gauges(&self) -> BoxFuture<'_, Vec<Gauge>> {
        self.proxy.status().map(|status| node::metrics::gauges(&status)).boxed()
    }
}

impl Ingress {
    pub fn new(
        cx: &Arc<Context>,
        settings: watch::Receiver<Arc<ExtendedSettings>>,
        logins: Logins,
        alerts: &Arc<Alerts>,
    ) -> Self {
        let shared = Arc::new(shared::Shared::new(settings));
        Self {
            cx: Arc::clone(cx),
            settings: shared.subscribe(),
            shared,
            proxy: Proxy::new(cx.config.data_dir.join(DIR), "/proc/self/exe"),
            logins,
            names: controller::Names::default(),
            has_sleepers: CancellationToken::new(),
            lookups: sleep::lookup::Cache::default(),
            addresses: Addresses::new(alerts),
            protection: protection::Protection::default(),
            applied: watch::Sender::default(),
            refresh: Notify::new(),
            stop: cx.tasks.stop_token().child_token(),
            controlling: Mutex::new(()),
        }
    }

    fn settings(&self) -> Arc<ExtendedSettings> {
        self.shared.current()
    }
}

/// Returns the variables that hold certificates, keys and the owners of names.
fn variables(server: &Server) -> Variables<'_> {
    Variables::new(server, INGRESS_NAMESPACE)
}
