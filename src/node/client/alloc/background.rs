//! Slow operations that the allocation runner polls alongside its mailbox. Each returns a
//! [`Completion`].

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::OptionFuture;
use stead_model::{Allocation, Registration, TaskGroup};

use super::dir::AllocDir;
use super::{proxy_delay, setup};
use crate::context::ClientContext;
use crate::journal::AllocRow;
use crate::status::PendingUpdates;
use crate::task::prepare::TaskSandbox;

/// Maximum time to wait for the servers to deregister the services before tasks are stopped.
const DEREGISTER_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum time to wait for templates on this node to stop referencing the allocation.
const LOCAL_RENDER_TIMEOUT: Duration = Duration::from_secs(5);

/// Time allowed for templates on other nodes to do the same. They need about 50 ms. Services with
/// slower consumers should set `shutdown_delay`.
const REMOTE_RENDER_DELAY: Duration = Duration::from_millis(500);

/// Delay before retrying the setup of a recovered allocation whose tasks are running.
const SETUP_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Result of a background operation.
pub(super) enum Completion {
    /// Setup of the directory and network finished or failed.
    SetUp(Result<Box<(TaskSandbox, AllocRow)>, String>),
    /// Teardown finished, with these errors.
    TornDown(Vec<String>),
    /// Removal finished, with these errors.
    Removed(Vec<String>),
    /// The services are deregistered, or the wait timed out.
    Deregistered,
    /// The operation has no result.
    Nothing,
}

/// Inputs of setup, teardown and removal.
pub(super) struct SetupArgs {
    pub client: Arc<ClientContext>,
    pub row: AllocRow,
    pub dir: AllocDir,
}

pub(super) async fn set_up(args: SetupArgs, is_journaled: bool) -> Completion {
    let SetupArgs { client, row, dir } = args;
    Completion::SetUp(setup::set_up_alloc(client, row, dir, is_journaled).await.map(Box::new))
}

/// Retries the setup of a recovered allocation after a delay.
pub(super) async fn retry_set_up(args: SetupArgs) -> Completion {
    tokio::time::sleep(SETUP_RETRY_INTERVAL).await;
    set_up(args, true).await
}

/// Waits until traffic has moved away from the allocation: the servers have deregistered its
/// services, the ingress has drained it, local templates no longer reference it, and other nodes
/// have had time to update theirs. `in_consul` are its services in Consul's catalog.
pub(super) async fn deregister(
    updates: Option<Arc<PendingUpdates>>,
    client: Arc<ClientContext>,
    alloc: Arc<Allocation>,
    in_consul: Vec<Registration>,
) -> Completion {
    client.consul.services_synced().await;
    let is_delivered = match updates {
        // After a timeout, the deregistration is still sent once a server is reachable.
        Some(updates) => {
            tokio::time::timeout(DEREGISTER_TIMEOUT, updates.delivered()).await.is_ok()
        }
        None => true,
    };
    let is_drained = is_delivered && alloc.desired_transition.no_shutdown_delay != Some(true);
    let ingress = client.ingress.as_ref().filter(|_| is_drained);
    tokio::join!(
        OptionFuture::from(ingress.map(|ingress| ingress.drain(&alloc))),
        wait_for_templates(&client, &alloc),
        proxy_delay::wait(&client, &alloc, &in_consul)
    );
    Completion::Deregistered
}

async fn wait_for_templates(client: &ClientContext, alloc: &Allocation) {
    let has_services = |group: &TaskGroup| {
        !group.services.is_empty() || group.tasks.iter().any(|task| !task.services.is_empty())
    };
    if client.has_neighbours.load(Ordering::Relaxed) && alloc.group().is_some_and(has_services) {
        tokio::time::sleep(REMOTE_RENDER_DELAY).await;
    }
    if tokio::time::timeout(LOCAL_RENDER_TIMEOUT, client.mentions.unreferenced(&alloc.id))
        .await
        .is_err()
    {
        tracing::warn!(alloc = %alloc.id, "stopping allocation while other tasks' templates still reference it");
    }
}

/// Like [`deregister`], for an allocation that keeps other services. Templates still reference it,
/// so local ones get the same time as remote ones.
pub(super) async fn deregister_some(updates: &PendingUpdates) {
    drop(tokio::time::timeout(DEREGISTER_TIMEOUT, updates.delivered()).await);
    tokio::time::sleep(REMOTE_RENDER_DELAY).await;
}

pub(super) async fn tear_down(args: SetupArgs) -> Completion {
    let SetupArgs { client, row, dir } = args;
    Completion::TornDown(setup::tear_down(client, row, dir).await)
}

pub(super) async fn remove(args: SetupArgs) -> Completion {
    let SetupArgs { client, row, dir } = args;
    Completion::Removed(setup::remove(client, row, dir).await)
}
