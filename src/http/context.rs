//! ◇ What every route can reach: the state, the servers, the client of this agent, and facts about it.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use serde_json::{Map, Value};
use stead_api::acl::Lifetime;
use stead_api::admission::JobLimits;
use stead_server::Server;
use stead_state::{State, Watch};

use super::error::HttpError;
use super::middleware::forward::Others;
use super::node_api::Local;
use super::v1::metrics::Telemetry;

/// How a server stands to the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Contact {
    /// Whether there is one.
    pub is_leader_known: bool,
    /// How long ago it was heard of last; no time when it is this server.
    pub last: Duration,
}

/// What the agent tells of itself.
pub trait Facts: Send + Sync {
    /// The answer of `/v1/agent/self`.
    fn agent_self(&self) -> Arc<Value>;
    /// The servers, as `/v1/agent/members` shows them: name, region, data centre, and each member.
    fn members(&self) -> Value;
    /// `host:port` of the leader's RPC; empty when there is none.
    fn leader(&self) -> String;
    /// How this server stands to the leader.
    fn contact(&self) -> Contact;
    /// `host:port` of every server's RPC.
    fn peers(&self) -> Vec<String>;
    /// The answer of `/v1/operator/raft/configuration`.
    fn raft_configuration(&self) -> Value;
    /// The region.
    fn region(&self) -> String;
    /// Which numbers `/v1/metrics` tells.
    fn telemetry(&self) -> Telemetry {
        Telemetry::default()
    }
    /// What a job may be.
    fn job_limits(&self) -> JobLimits {
        JobLimits::default()
    }
    /// Why a text is no template; nothing when it is one.
    fn template_error(
        &self,
        _name: &str,
        _text: &str,
        _delimiters: (&str, &str),
    ) -> Option<String> {
        None
    }
    /// Why no node can run a task of this driver with this `config`; nothing when one may.
    fn config_error(&self, _driver: &str, _config: &Map<String, Value>) -> Option<String> {
        None
    }
    /// What the agent logs from now on, down to `least`; nothing when it has no log.
    fn log(&self, _least: tracing::Level) -> BoxStream<'static, Bytes> {
        futures::stream::empty().boxed()
    }
}

/// Access control. Without it whoever reaches the API may do everything.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Acl {
    /// How long tokens may live that end.
    pub lifetime: Lifetime,
}

/// What every route can reach. Cheap to clone.
#[derive(Clone)]
pub struct Context {
    /// The servers, when this agent is one.
    pub server: Option<Server>,
    /// The state, when this agent is a server.
    pub watch: Option<Watch>,
    /// The node, when this agent is a client.
    pub local: Option<Arc<dyn Local>>,
    /// Other agents, when this one speaks to any.
    pub others: Option<Arc<dyn Others>>,
    /// What the agent tells of itself.
    pub facts: Arc<dyn Facts>,
    /// Access control, where this agent's configuration wants it.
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
    /// Access control, where it is on: here, or with any server of the cluster.
    pub(crate) fn acl(&self) -> Option<Acl> {
        let is_on = || {
            self.server.as_ref().is_some_and(Server::has_acl)
                || self.others.as_ref().is_some_and(|others| others.have_acl())
        };
        self.acl.or_else(|| is_on().then(Acl::default))
    }

    /// The servers, or why this agent cannot answer.
    pub(crate) fn server(&self) -> Result<&Server, HttpError> {
        self.server.as_ref().ok_or_else(|| HttpError::not_here("server is not enabled"))
    }

    /// The watch on the state, or why this agent cannot answer.
    pub(crate) fn watch(&self) -> Result<&Watch, HttpError> {
        self.watch.as_ref().ok_or_else(|| HttpError::not_here("server is not enabled"))
    }

    /// The current state.
    pub(crate) fn state(&self) -> Result<Arc<State>, HttpError> {
        self.watch().map(Watch::state)
    }

    /// The node, or why this agent cannot answer.
    pub(crate) fn local(&self) -> Result<&dyn Local, HttpError> {
        self.local.as_deref().ok_or_else(|| {
            HttpError::not_here(match &self.server {
                Some(_) => "client is not enabled: name a node with `node_id`",
                None => "client is not enabled",
            })
        })
    }
}
