//! Runs `stead_acme`'s certificate manager on the leader, and serves its routes.

pub(crate) mod api;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use stead_acme::manager::{self, Cluster};
use stead_acme::stored::{Items, LocalCa, Record as _, Stored};
use stead_acme::{Inputs, Listeners, local_ca};
use stead_feature::api_error;
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_routes::settings::{WEB, WEBSECURE};
use stead_server::{Server, ServerError};
use stead_sys::clock;
use stead_sys::error::{self, ErrorKind};
use tokio::sync::{Mutex, watch};

use super::Snapshot;
use crate::feature::report::NodeReport;
use crate::feature::{Ingress, variables};

const REPORT_INTERVAL: Duration = Duration::from_millis(200);
/// Time for which the names that are checked together share the nodes' reports.
const LISTENERS_TTL: Duration = Duration::from_secs(1);
/// Longest wait for a node that does not respond, or whose proxy does not run.
const ABSENT_NODE_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest wait for a working node to serve a challenge.
const SERVE_TIMEOUT: Duration = Duration::from_secs(30);

/// Keeps the certificates current. Drop the future when leadership ends.
pub(crate) async fn run(
    ingress: &Ingress,
    server: &Server,
    snapshots: watch::Receiver<Arc<Snapshot>>,
) {
    let changes = Mutex::new(snapshots.clone());
    manager::run(&Leader { ingress, server, snapshots, changes, listeners: Mutex::default() })
        .await;
}

fn read(server: &Server, prefix: &str) -> Result<Stored, ServerError> {
    let all = variables(server).list(prefix)?;
    Ok(Stored::read(all.iter().map(|(path, items)| (path.as_str(), items))))
}

/// Returns the local CA, and creates it on first use.
async fn open_local_ca(server: &Server) -> NodeApiResult<LocalCa> {
    let find = || {
        let stored = read(server, LocalCa::PREFIX).map_err(|error| api_error(&error));
        stored.map(|mut stored| stored.local_ca.remove(local_ca::ROOT))
    };
    if let Some(ca) = find()? {
        return Ok(ca);
    }
    let failed = |text| NodeApiError { kind: ErrorKind::Unavailable, text };
    let (path, items) = LocalCa::generate().map_err(|error| failed(error.to_string()))?.encode();
    variables(server).create(&path, items).await.map_err(|error| api_error(&error))?;
    find()?.ok_or_else(|| failed("failed to read the local CA".to_owned()))
}

struct Leader<'a> {
    ingress: &'a Ingress,
    server: &'a Server,
    snapshots: watch::Receiver<Arc<Snapshot>>,
    changes: Mutex<watch::Receiver<Arc<Snapshot>>>,
    listeners: Mutex<Option<(Instant, Listeners)>>,
}

impl Leader<'_> {
    async fn current_listeners(&self) -> Listeners {
        let mut cached = self.listeners.lock().await;
        if let Some((_, listeners)) = cached.as_ref().filter(|it| it.0.elapsed() < LISTENERS_TTL) {
            return listeners.clone();
        }
        let (started, index) = (clock::monotonic(), self.server.state().index());
        loop {
            let reports = self.ingress.reports(index).await;
            let listeners = listeners(&reports);
            let is_complete = !reports.is_empty() && reports.iter().all(is_current);
            let is_held = listeners.http || listeners.tls;
            if is_complete || is_held || started.elapsed() > ABSENT_NODE_TIMEOUT {
                *cached = Some((clock::monotonic(), listeners.clone()));
                return listeners;
            }
            tokio::time::sleep(REPORT_INTERVAL).await;
        }
    }

    async fn await_tables(&self) -> Result<(), String> {
        let (started, index) = (clock::monotonic(), self.server.state().index());
        loop {
            let reports = self.ingress.reports(index).await;
            let waited = started.elapsed();
            // One broken node must not stop the renewals of the whole cluster.
            let is_absent = |node: &NodeReport| {
                waited > ABSENT_NODE_TIMEOUT
                    && !node.report.as_ref().is_ok_and(|report| report.error.is_none())
            };
            match reports.iter().find(|node| !is_current(node) && !is_absent(node)) {
                None => return Ok(()),
                Some(_) if waited > SERVE_TIMEOUT => {
                    return Err("a node did not start to serve the challenge in time".to_owned());
                }
                Some(_) => {}
            }
            tokio::time::sleep(REPORT_INTERVAL).await;
        }
    }
}

fn is_current(node: &NodeReport) -> bool {
    node.report.as_ref().is_ok_and(|report| report.is_current)
}

/// Collects the held ports. The standard entry points count on any port, since a router may forward
/// to it.
pub(super) fn listeners(reports: &[NodeReport]) -> Listeners {
    let mut listeners = Listeners::default();
    for NodeReport { node, report } in reports {
        let networks = node.node_resources.node_networks.iter();
        let known = networks.flat_map(|network| &network.addresses).map(|it| &it.address);
        let known = known.chain(node.attributes.get("unique.network.ip-address"));
        listeners.addresses.extend(known.filter_map(|address| address.parse::<IpAddr>().ok()));
        let working = report.iter().filter(|report| report.error.is_none());
        for held in
            working.flat_map(|it| &it.listeners).filter(|it| it.blocker.is_none() && !it.is_udp)
        {
            listeners.http |= held.name == WEB || held.address.port() == 80;
            listeners.tls |= held.name == WEBSECURE || held.address.port() == 443;
            listeners.addresses.extend(Some(held.address.ip()).filter(|ip| !ip.is_unspecified()));
        }
    }
    listeners
}

impl Cluster for Leader<'_> {
    fn inputs(&self) -> Result<Inputs, String> {
        let snapshot = Arc::clone(&self.snapshots.borrow());
        if !snapshot.settings.enabled {
            return Ok(Inputs::default());
        }
        Ok(Inputs {
            settings: snapshot.settings.acme.clone(),
            wanted: snapshot.routes.certificates.clone(),
            claims: snapshot.routes.claims.clone(),
            // The snapshot's variables may lack the latest writes.
            stored: read(self.server, "").map_err(|error| error::chain(&error))?,
        })
    }

    fn changed(&self) -> BoxFuture<'_, bool> {
        async move { self.changes.lock().await.changed().await.is_ok() }.boxed()
    }

    fn write(&self, path: String, items: Option<Items>) -> BoxFuture<'_, Result<(), String>> {
        let write = async move {
            match items {
                Some(items) => variables(self.server).put(&path, items).await,
                None => variables(self.server).delete(&path).await,
            }
        };
        write.map(|result| result.map_err(|error| error::chain(&error))).boxed()
    }

    fn local_ca(&self) -> BoxFuture<'_, Result<LocalCa, String>> {
        open_local_ca(self.server).map(|result| result.map_err(|error| error.text)).boxed()
    }

    fn listeners(&self) -> BoxFuture<'_, Listeners> {
        self.current_listeners().boxed()
    }

    fn await_served(&self) -> BoxFuture<'_, Result<(), String>> {
        self.await_tables().boxed()
    }
}
