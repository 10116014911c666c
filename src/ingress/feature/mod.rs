//! Joins the built-in ingress to the cluster.
//!
//! ```text
//! leader's state ──catalog──▶ controller, on each node ──table──▶ proxy process
//!       │ ▲                        ▲ release ports, drain
//!       ▼ │ variables              └── client
//!     leader: owners of names, certificates
//! ```
//!
//! - `controller` follows the catalog of `cluster::ingress` and drives the node's proxy.
//! - `leader` runs the cluster-wide work, and `store` writes its variables.
//! - `certificates` connects the leader to `stead_acme`.
//! - `client_link` and `drain` make allocations wait for the proxies.
//! - `api` serves the HTTP routes, `report` collects the nodes' state, and `status` explains it.
//! - `login` serves routes with a login and the web UI. `access_log` and `metrics` export traffic.
//!
//! While no route exists, the controller and the leader each wait for a change of jobs or services,
//! and nothing else runs.

mod access_log;
mod api;
mod certificates;
mod client_link;
mod controller;
mod drain;
mod leader;
mod login;
mod metrics;
mod port_warnings;
mod report;
mod status;
mod store;

use std::sync::Arc;

use stead_client::ClientEndpoint;
use stead_http::Forwarder;
use stead_http::node_api::NodeApiError;
use stead_ingress::Settings;
use stead_proxy::Proxy;
use stead_server::Server;
use stead_sys::error::ErrorKind;
use stead_sys::tasks::{CancellationToken, TaskSet};
use tokio::sync::{Mutex, Notify, watch};

pub(super) use self::client_link::ClientLink;
use self::controller::Applied;
use super::config::Config;
use super::features::{api_error, now};
use super::reload::Reloader;

/// The proxy's directory in the data directory.
pub(crate) const DIR: &str = "ingress";

/// The ingress of one agent.
#[derive(Debug)]
pub(crate) struct Ingress {
    /// The `ingress` block, which a reload replaces.
    settings: watch::Receiver<Arc<Settings>>,
    server: Option<Server>,
    node: Option<ClientEndpoint>,
    /// Reaches other agents, if RPC is enabled.
    others: Option<Arc<dyn Forwarder>>,
    proxy: Proxy,
    logins: login::Logins,
    /// The result of the controller's last table.
    applied: watch::Sender<Applied>,
    /// Makes the controller read the catalog, even if that has not changed.
    refresh: Notify,
    /// Stops the controller and the leader's work.
    stop: CancellationToken,
    /// Held while the controller runs.
    controlling: Mutex<()>,
}

impl Ingress {
    /// Starts the controller if the agent has a client, and the leader's work if it has a server.
    pub(super) fn start(
        config: &Config,
        server: Option<&Server>,
        reloader: &Reloader,
        others: Option<Arc<dyn Forwarder>>,
        tasks: &TaskSet,
    ) -> Arc<Self> {
        let ingress = Arc::new(Self {
            settings: reloader.ingress.subscribe(),
            server: server.cloned(),
            node: reloader.node.clone(),
            others,
            proxy: Proxy::new(config.data_dir.join(DIR), "/proc/self/exe"),
            logins: login::Logins::new(config),
            applied: watch::Sender::default(),
            refresh: Notify::new(),
            stop: tasks.stop_token().child_token(),
            controlling: Mutex::new(()),
        });
        if let Some(node) = ingress.node.clone() {
            let ingress = Arc::clone(&ingress);
            tasks.spawn("ingress controller", async move {
                let _running = ingress.controlling.lock().await;
                ingress.stop.run_until_cancelled(controller::run(&ingress, &node)).await;
            });
        }
        if let Some(server) = server.cloned() {
            let ingress = Arc::clone(&ingress);
            tasks.spawn("ingress leader", async move {
                ingress.stop.run_until_cancelled(leader::run(&ingress, &server)).await;
            });
        }
        ingress
    }

    /// Stops the proxy, for a shutdown that stops the tasks. Otherwise the proxy keeps running.
    pub(super) async fn stop_proxy(&self) {
        self.stop.cancel();
        let _stopped = self.controlling.lock().await;
        self.applied.send_replace(Applied::off());
        self.proxy.stop().await;
    }

    /// Returns the warnings about the routes of a submitted job.
    pub(super) fn warnings(
        &self,
        state: &stead_state::State,
        job: &stead_model::Job,
    ) -> Vec<String> {
        let check =
            |server| super::preflight::routes::warnings(server, state, &self.settings(), job);
        self.server.as_ref().map(check).unwrap_or_default()
    }

    fn settings(&self) -> Arc<Settings> {
        Arc::clone(&self.settings.borrow())
    }

    /// Returns the server, for a request that the route table sends to one.
    fn server(&self) -> Result<&Server, NodeApiError> {
        self.server.as_ref().ok_or_else(|| NodeApiError {
            kind: ErrorKind::Unavailable,
            text: "server is not enabled".to_owned(),
        })
    }
}
