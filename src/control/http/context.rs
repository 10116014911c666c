//! Dependencies of the handlers: the state, the server, the local node and agent information.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::{Request, Response};
use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use serde_json::{Map, Value};
use stead_api::acl::TokenTtlBounds;
use stead_api::admission::JobLimits;
use stead_model::{Job, Task};
use stead_server::Server;
use stead_state::{State, Watch};

use super::error::HttpError;
use super::forwarder::{Destination, ForwardError, Forwarder, NO_LEADER};
use super::node_api::{NodeApi, NodeApiResult};
use super::preflight::{HostResource, Preflight, VaultUse};
use super::region_api::RegionApi;
use super::telemetry::Telemetry;

/// A server's contact with the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaderContact {
    /// Whether a leader is known.
    pub is_leader_known: bool,
    /// Time since the last contact. Zero on the leader.
    pub last: Duration,
}

/// Information about this agent, implemented by `agent`.
pub trait AgentInfoSource: Send + Sync {
    /// Returns the body of `/v1/agent/self`.
    fn agent_self(&self) -> Arc<Value>;
    /// Returns the body of `/v1/agent/members`: server name, region, datacenter and members.
    fn members(&self) -> Value;
    /// Returns the leader's RPC `host:port`, or an empty string if there is no leader.
    fn leader(&self) -> String;
    /// Returns this server's contact with the leader.
    fn contact(&self) -> LeaderContact;
    /// Returns the RPC `host:port` of every server.
    fn peers(&self) -> Vec<String>;
    /// Returns the body of `/v1/operator/raft/configuration`.
    fn raft_configuration(&self) -> Value;
    /// Returns the agent's region.
    fn region(&self) -> String;
    /// Returns the settings of `/v1/metrics`.
    fn telemetry(&self) -> Telemetry {
        Telemetry::default()
    }
    /// Returns whether the safe defaults apply, or the more permissive ones of 0.1.0.
    fn safe_defaults(&self) -> bool {
        true
    }
    /// Returns whether other hosts can read `/v1/metrics` without a token.
    fn has_public_metrics(&self) -> bool {
        !self.safe_defaults()
    }
    /// Returns whether `peer` is an address of this host or of a task on its bridge.
    fn is_local_peer(&self, _peer: IpAddr) -> bool {
        false
    }
    /// Returns the settings of fuzzy search.
    fn search_limits(&self) -> crate::SearchLimits {
        crate::SearchLimits::default()
    }
    /// Returns the configured job limits.
    fn job_limits(&self) -> JobLimits {
        JobLimits::default()
    }
    /// Returns the syntax error of a template, if any.
    fn template_error(
        &self,
        _name: &str,
        _text: &str,
        _delimiters: (&str, &str),
    ) -> Option<String> {
        None
    }
    /// Returns the Vault queries in the text of a template.
    fn vault_uses(&self, _template: &stead_model::task::Template) -> Vec<VaultUse> {
        Vec::new()
    }
    /// Returns the error in a task's driver `config` that would fail on every node, if any.
    fn config_error(&self, _driver: &str, _config: &Map<String, Value>) -> Option<String> {
        None
    }
    /// Returns the errors in a task's `config` and templates that would fail on every node. The
    /// default reports only [`Self::config_error`].
    fn start_errors(&self, task: &Task) -> Vec<String> {
        let empty = Map::new();
        self.config_error(&task.driver, task.config.as_ref().unwrap_or(&empty))
            .into_iter()
            .collect()
    }
    /// Returns the reasons why a valid job will not work. Without `state`, the result reveals
    /// nothing about the cluster. The default reports only [`Self::config_error`].
    fn preflight(&self, job: &Job, _state: Option<&State>) -> Preflight {
        let (tasks, empty) = (job.task_groups.iter().flat_map(|group| &group.tasks), Map::new());
        let warnings = tasks.filter_map(|task| {
            let error = self.config_error(&task.driver, task.config.as_ref().unwrap_or(&empty))?;
            Some(format!("task {:?} will not start: {error}", task.name))
        });
        Preflight { warnings: warnings.collect(), ..Preflight::default() }
    }
    /// Returns whether this node's host certainly lacks `resource`. May block.
    fn lacks(&self, _resource: &HostResource) -> bool {
        false
    }
    /// Runs the checks of `stead doctor` and returns its JSON. `None` if the agent has no checks.
    fn doctor(&self) -> Option<BoxFuture<'static, NodeApiResult<Value>>> {
        None
    }
    /// Returns the built-in ingress, if the agent has one.
    fn ingress(&self) -> Option<&dyn crate::feature_api::IngressApi> {
        None
    }
    /// Returns the features such as backups and the mesh, if the agent has them.
    fn features(&self) -> Option<&dyn crate::feature_api::FeatureApi> {
        None
    }
    /// Streams new log lines at the given level or more severe. Empty if the agent has no log.
    fn log(&self, _min_level: tracing::Level) -> BoxStream<'static, Bytes> {
        futures::stream::empty().boxed()
    }
    /// Streams past log lines. `None` if the agent has no log.
    fn export_log(
        &self,
        _source: &LogSource,
    ) -> Option<NodeApiResult<BoxStream<'static, NodeApiResult<Bytes>>>> {
        None
    }
    /// Reloads the configuration. The error is a message. `None` if the agent cannot reload.
    fn reload(&self) -> Option<BoxFuture<'static, Result<ReloadReport, String>>> {
        None
    }
    /// Returns whether `/v1/agent/host` is served although ACLs are disabled.
    fn is_debug_enabled(&self) -> bool {
        false
    }
    /// Returns the body of `/v1/agent/host`. May block.
    fn host(&self) -> Value {
        Value::Null
    }
}

/// The source of a log export.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LogSource {
    /// The agent's `log_file`.
    File,
    /// The journal of a systemd unit.
    Journal {
        /// Validated name of the unit.
        unit: String,
        /// Age of the oldest line.
        since: Duration,
        /// Whether new lines follow.
        follow: bool,
    },
}

/// Result of a configuration reload. It names settings, but never contains their values.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ReloadReport {
    /// Settings that changed and now apply.
    pub reloaded: Vec<String>,
    /// Settings that differ from those at startup and apply after a restart.
    pub restart_required: Vec<String>,
    /// Warnings about the configuration.
    pub warnings: Vec<String>,
}

/// ACL settings. With ACLs disabled, every caller has full access.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Acl {
    /// Bounds on the TTL of tokens that expire.
    pub lifetime: TokenTtlBounds,
}

/// Dependencies shared by all handlers. Cheap to clone.
#[derive(Clone)]
pub struct Context {
    /// The server, if this agent runs one.
    pub server: Option<Server>,
    /// The state, if this agent is a server.
    pub watch: Option<Watch>,
    /// The local node, if this agent is a client.
    pub local: Option<Arc<dyn NodeApi>>,
    /// Forwards requests to other agents, if RPC is enabled.
    pub others: Option<Arc<dyn Forwarder>>,
    /// Information about this agent.
    pub facts: Arc<dyn AgentInfoSource>,
    /// ACL settings, if this agent's configuration enables ACLs.
    pub acl: Option<Acl>,
}

impl fmt::Debug for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Context")
            .field("server", &self.server.is_some())
            .field("client", &self.local.is_some())
            .finish_non_exhaustive()
    }
}

impl Context {
    /// Returns the ACL settings if ACLs are enabled on this agent or on any server of the cluster.
    pub(crate) fn acl(&self) -> Option<Acl> {
        let is_on = || {
            self.server.as_ref().is_some_and(Server::has_acl)
                || self.others.as_ref().is_some_and(|others| others.have_acl())
        };
        self.acl.or_else(|| is_on().then(Acl::default))
    }

    /// Returns the server, or a 501 if this agent runs none.
    pub(crate) fn server(&self) -> Result<&Server, HttpError> {
        self.server.as_ref().ok_or_else(|| HttpError::not_implemented("server is not enabled"))
    }

    /// Returns the state watch, or a 501 if this agent is not a server.
    pub(crate) fn watch(&self) -> Result<&Watch, HttpError> {
        self.watch.as_ref().ok_or_else(|| HttpError::not_implemented("server is not enabled"))
    }

    /// Returns the current state snapshot.
    pub(crate) fn state(&self) -> Result<Arc<State>, HttpError> {
        self.watch().map(Watch::state)
    }

    /// Returns the local node, or a 501 if this agent is not a client.
    pub(crate) fn local(&self) -> Result<&dyn NodeApi, HttpError> {
        self.local.as_deref().ok_or_else(|| {
            HttpError::not_implemented(match &self.server {
                Some(_) => "client is not enabled: select a node with `node_id`",
                None => "client is not enabled",
            })
        })
    }

    /// Returns the other regions, if this agent is a server with RPC.
    pub(crate) fn regions(&self) -> Option<&dyn RegionApi> {
        self.others.as_ref()?.regions()
    }

    /// Forwards a request once, without retries.
    pub(crate) async fn forward(
        &self,
        destination: Destination,
        request: Request<Body>,
    ) -> Result<Response<Body>, ForwardError> {
        match (&self.others, destination) {
            (Some(forwarder), destination) => forwarder.ask(destination, request).await,
            (None, Destination::Node(node)) => {
                let id = node.id.short();
                let text = format!("No path to node {id}: RPC is not enabled on this agent");
                Err(ForwardError::unsent(text))
            }
            (None, Destination::Servers) => Err(ForwardError::unsent(NO_LEADER)),
        }
    }
}
