//! The parts of an agent that its features work with.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};

use futures::future::BoxFuture;
use stead_client::{ClientConfig, ClientEndpoint};
use stead_http::audit::Event;
use stead_http::feature_api::FeatureApi as _;
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_http::{Forwarder, Router};
use stead_server::Server;
use stead_sys::error::ErrorKind;
use stead_sys::tasks::TaskSet;

use super::{Features, Store, fail};

/// An activity of the leader. It returns only when the agent stops.
type LeaderWork<T> = for<'a> fn(&'a Arc<T>, &'a Store) -> BoxFuture<'a, ()>;

/// The settings of an agent that are not specific to a feature.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct AgentConfig {
    /// Node name.
    pub name: String,
    pub region: String,
    pub data_dir: PathBuf,
    /// Set if the agent runs a client.
    pub client: Option<ClientConfig>,
}

/// The roles of one agent, and its connections to the others.
pub struct Context {
    /// The configuration with which the agent started.
    pub config: AgentConfig,
    pub server: Option<Server>,
    pub node: Option<ClientEndpoint>,
    /// Reaches other agents, if RPC is enabled.
    pub others: Option<Arc<dyn Forwarder>>,
    pub tasks: TaskSet,
    /// The agent's API while it runs. The router refers to this value, so the end of the run clears
    /// it.
    routes: Mutex<Option<Router>>,
    features: OnceLock<Weak<Features>>,
}

stead_sys::redacted_debug!(Context);

impl Context {
    pub fn new(
        config: AgentConfig,
        server: Option<Server>,
        node: Option<ClientEndpoint>,
        others: Option<Arc<dyn Forwarder>>,
        tasks: &TaskSet,
    ) -> Arc<Self> {
        let (tasks, routes, features) = (tasks.clone(), Mutex::default(), OnceLock::new());
        Arc::new(Self { config, server, node, others, tasks, routes, features })
    }

    /// Lets the features call the agent's API through `routes`, until the agent stops.
    pub(crate) fn connect(self: &Arc<Self>, routes: Router, features: &Arc<Features>) {
        self.features.get_or_init(|| Arc::downgrade(features));
        *self.routes.lock().unwrap_or_else(PoisonError::into_inner) = Some(routes);
        let (cx, stop) = (Arc::clone(self), self.tasks.stop_token());
        self.tasks.spawn("features", async move {
            stop.cancelled().await;
            cx.routes.lock().unwrap_or_else(PoisonError::into_inner).take();
        });
    }

    /// Returns the agent's API.
    pub fn api(&self) -> NodeApiResult<Router> {
        self.routes.lock().unwrap_or_else(PoisonError::into_inner).clone().ok_or_else(stopping)
    }

    /// Returns all features of the agent.
    pub fn features(&self) -> NodeApiResult<Arc<Features>> {
        self.features.get().and_then(Weak::upgrade).ok_or_else(stopping)
    }

    /// Adds an event to the audit log. The API records the requests that have a token by itself.
    pub fn audit(&self, event: Event) {
        if let Ok(features) = self.features()
            && let Some(log) = features.audit_log()
        {
            log.record(event);
        }
    }

    /// Runs `work` as a task, and drops it when the agent stops.
    pub fn spawn(&self, name: &str, work: impl Future<Output = ()> + Send + 'static) {
        let stop = self.tasks.stop_token();
        self.tasks.spawn(name, async move {
            stop.run_until_cancelled(work).await;
        });
    }

    /// Runs `work` in each term in which this server leads, and drops it when the term ends.
    pub fn while_leading<T: Send + Sync + 'static>(
        &self,
        name: &str,
        feature: &Arc<T>,
        work: LeaderWork<T>,
    ) {
        let Some(server) = self.server.clone() else { return };
        let feature = Arc::clone(feature);
        self.spawn(name, async move {
            let (store, mut leadership) = (Store(server.clone()), server.raft().leadership());
            loop {
                let term = leadership.borrow_and_update().term();
                let changed = async { leadership.wait_for(|now| now.term() != term).await.is_ok() };
                tokio::select! {
                    is_running = changed => if !is_running { return },
                    () = async { work(&feature, &store).await }, if term.is_some() => return,
                }
            }
        });
    }

    /// Returns the variables, for a request that the route table sends to the leader.
    pub fn store(&self) -> NodeApiResult<Store> {
        self.server().cloned().map(Store)
    }

    /// Returns the server, for a request that the route table sends to one.
    pub fn server(&self) -> NodeApiResult<&Server> {
        self.server.as_ref().ok_or_else(|| fail(ErrorKind::Unavailable, "server is not enabled"))
    }

    /// Returns the client, for a request that the route table sends to a node.
    pub fn node(&self) -> NodeApiResult<&ClientEndpoint> {
        self.node.as_ref().ok_or_else(|| fail(ErrorKind::Unavailable, "client is not enabled"))
    }
}

fn stopping() -> NodeApiError {
    fail(ErrorKind::Unavailable, "the agent is stopping")
}
