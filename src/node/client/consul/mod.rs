//! The node's access to Consul: the servers' built-in catalog and keys, or a real Consul agent if
//! the `consul` block has an address.
//!
//! ```text
//!  templates, DNS ──read──▶ Consul ──▶ servers, or the Consul agent
//!  alloc runners ──set_services──▶ registrar ──▶ Consul agent ◀── monitor ──▶ node events
//! ```
//!
//! Without an address no task of this module runs. With one, the services are still in stead's own
//! catalog and stead still runs their checks, so an outage of Consul affects no running task.

pub(crate) mod attributes;
pub(crate) mod definition;
pub(crate) mod dns_cache;
mod monitor;
mod registrar;
mod tokens;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use stead_consul::{Client, ConsulConfig};
use stead_model::consul::{Request, Response};
use stead_model::{Index, NodeId};
use stead_sys::clock;
use stead_sys::error;
use stead_sys::tasks::TaskSet;

use crate::config::ClientConfig;
use crate::context::ClientContext;
use crate::upstream::{TaskIdentity, Upstream, UpstreamError, retry_after};

/// Minimum duration of a blocking query without a new result. A proxy may ignore the index.
const MIN_QUERY_INTERVAL: Duration = Duration::from_secs(1);
/// Number of attempts that are at most [`MIN_QUERY_INTERVAL`] apart, as while Consul restarts.
const FAST_RETRIES: usize = 30;

/// Source of Consul's data. Cheap to clone; clones share state.
#[derive(Debug, Clone)]
pub(crate) struct Consul {
    upstream: Arc<dyn Upstream>,
    node: NodeId,
    remote: Option<Arc<Remote>>,
}

/// The state of the connection to a real Consul agent.
#[derive(Debug)]
struct Remote {
    /// Authenticates with the agent's token.
    client: Client,
    config: ConsulConfig,
    state_dir: PathBuf,
    tokens: tokens::Tokens,
    services: registrar::Mailbox,
    /// Whether the monitor's last request found Consul unavailable.
    is_down: AtomicBool,
}

impl Consul {
    pub(crate) fn new(config: &ClientConfig, upstream: &Arc<dyn Upstream>, node: &NodeId) -> Self {
        let remote = config.consul.connection.clone().map(|connection| {
            Arc::new(Remote {
                client: Client::new(connection),
                config: config.consul.clone(),
                state_dir: config.state_dir.clone(),
                tokens: tokens::Tokens::default(),
                services: registrar::Mailbox::default(),
                is_down: AtomicBool::new(false),
            })
        });
        Self { upstream: Arc::clone(upstream), node: node.clone(), remote }
    }

    /// Returns whether a real Consul agent is configured.
    pub(crate) fn is_remote(&self) -> bool {
        self.remote.is_some()
    }

    /// Runs a blocking query with the permissions of `task`, or else of the agent. After a failure,
    /// retry with `after` 0, because a Consul that lost its state may never reach the old index.
    pub(crate) async fn read(
        &self,
        task: Option<&TaskIdentity>,
        request: &Request,
        after: Index,
    ) -> Result<(Index, Response), UpstreamError> {
        let Some(remote) = &self.remote else {
            return self.upstream.consul_read(&self.node, request.clone(), after).await;
        };
        let started = clock::monotonic();
        let result = match task {
            Some(task) => self.read_as_task(remote, task, request, after).await?,
            None => remote.client.read(request, after).await.map_err(|error| failed(&error))?,
        };
        if result.0 == after {
            tokio::time::sleep(MIN_QUERY_INTERVAL.saturating_sub(started.elapsed())).await;
        }
        Ok(result)
    }

    fn is_down(&self) -> bool {
        self.remote.as_ref().is_some_and(|remote| remote.is_down.load(Ordering::Relaxed))
    }
}

/// Starts the monitor and the registrar of a real Consul. Call it once the recovered allocations
/// have set their services, because the registrar removes all others.
pub(crate) fn spawn(client: &Arc<ClientContext>, tasks: &TaskSet) {
    let Some(remote) = &client.consul.remote else { return };
    let (context, remote, stop) = (Arc::clone(client), Arc::clone(remote), tasks.stop_token());
    let both = async move {
        tokio::join!(monitor::run(&context, &remote), registrar::run(&context, &remote));
    };
    tasks.spawn("consul", async move {
        // Cancel safe: the next agent compares Consul's state with its own again.
        stop.run_until_cancelled(Box::pin(both)).await;
    });
}

fn retry_delay(failures: usize) -> Duration {
    let delay = retry_after(failures);
    if failures < FAST_RETRIES { delay.min(MIN_QUERY_INTERVAL) } else { delay }
}

fn failed(error: &stead_consul::Error) -> UpstreamError {
    UpstreamError { kind: error.kind(), reason: error::chain(error) }
}
