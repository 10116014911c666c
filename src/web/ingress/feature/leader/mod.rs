//! The leader's part: it builds the routes too, stores the owners of their names, and provides the
//! login key and the certificates. It starts with the first route.

mod access;
pub(super) mod certificates;
pub(super) mod dns;
mod port_warnings;
pub(super) mod status;
pub(super) mod tag_warnings;

use std::sync::Arc;
use std::time::Duration;

use stead_routes::extensions::{ExtendedRoutes, ExtendedSettings};
use stead_server::{Server, ServerError};
use stead_sys::{error, ids};
use tokio::sync::watch;

use super::Ingress;
use super::feed::{self, CLAIMS_PREFIX, Feed, Items, Pace, Query, encode_claims};
use crate::feature::variables;

/// Path of the variable whose item `key` signs the cookies of logins.
pub(super) const LOGIN_PATH: &str = "login";
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The routes of the cluster, with all variables of the ingress.
#[derive(Debug)]
pub(super) struct Snapshot {
    pub settings: Arc<ExtendedSettings>,
    pub feed: Feed,
    pub routes: ExtendedRoutes,
}

/// Does the leader's work during one term.
pub(super) async fn lead(ingress: &Ingress, server: &Server) {
    // No certificate may be ordered from the default authority in place of the cluster's.
    ingress.inherit_from_state(server);
    let mut settings = ingress.settings.clone();
    if let Some(first) = next(server, &mut settings, None).await {
        Box::pin(work(ingress, server, settings, first)).await;
    }
}

/// Runs the leader's activities, each with a receiver of the latest snapshot.
async fn work(
    ingress: &Ingress,
    server: &Server,
    mut settings: watch::Receiver<Arc<ExtendedSettings>>,
    first: Arc<Snapshot>,
) {
    let (sender, snapshots) = watch::channel(Arc::clone(&first));
    let follow = async move {
        let (mut last, mut pace) = (first, Pace::default());
        while let Some(snapshot) = next(server, &mut settings, Some(&last)).await {
            sender.send_replace(Arc::clone(&snapshot));
            pace.record(snapshot.feed.sources.len());
            pace.wait().await;
            last = snapshot;
        }
    };
    let certificates = certificates::run(ingress, server, snapshots.clone());
    tokio::join!(follow, certificates, keep_variables(server, snapshots.clone()));
}

/// Waits for a snapshot that differs from `last`, or for the first with a route. Returns `None` if
/// the agent is stopping.
async fn next(
    server: &Server,
    settings: &mut watch::Receiver<Arc<ExtendedSettings>>,
    last: Option<&Snapshot>,
) -> Option<Arc<Snapshot>> {
    loop {
        let current = Arc::clone(&settings.borrow_and_update());
        let mut query = Query::of(&current);
        // Certificates are maintained after the last route has gone.
        query.always |= last.is_some();
        query.known = match last {
            Some(last) => (last.settings == current).then(|| last.feed.digest.clone()),
            None => Some(String::new()),
        };
        let read = async {
            let feed = feed::watch(server, None, &query).await;
            if let Err(error) = &feed {
                tracing::warn!(error = %error::chain(error), "ingress: failed to read the routes");
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            feed.ok()
        };
        let feed = tokio::select! {
            changed = settings.changed() => changed.map(|()| None).ok()?,
            feed = read, if current.enabled || last.is_some() => feed,
        };
        if let Some(feed) = feed {
            let routes = feed.routes(&current);
            return Some(Arc::new(Snapshot { settings: current, feed, routes }));
        }
    }
}

async fn keep_variables(server: &Server, mut snapshots: watch::Receiver<Arc<Snapshot>>) {
    loop {
        let snapshot = Arc::clone(&snapshots.borrow_and_update());
        if let Err(error) = write_variables(server, &snapshot).await {
            tracing::warn!(error = %error::chain(&error), "ingress: failed to store the owners of host names");
            tokio::time::sleep(RETRY_INTERVAL).await;
        } else if snapshots.changed().await.is_err() {
            return;
        }
    }
}

/// Stores the owners of the names, and creates the login key.
async fn write_variables(server: &Server, snapshot: &Snapshot) -> Result<(), ServerError> {
    if !snapshot.settings.enabled {
        return Ok(());
    }
    let store = variables(server);
    let (stored, wanted) = (store.list(CLAIMS_PREFIX)?, encode_claims(&snapshot.routes.claims));
    for (path, items) in wanted.iter().filter(|(path, items)| stored.get(*path) != Some(*items)) {
        store.put(path, items.clone()).await?;
    }
    for path in stored.keys().filter(|path| !wanted.contains_key(*path)) {
        store.delete(path).await?;
    }
    if !snapshot.feed.variables.contains_key(LOGIN_PATH) {
        let key = [ids::uuid(), ids::uuid()].concat();
        store.create(LOGIN_PATH, Items::from([("key".to_owned(), key)])).await?;
    }
    Ok(())
}
