//! Data behind `/v1/agent/self`, `/v1/agent/members` and `/v1/status/*`.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use serde_json::{Map, Value, json};
use stead_api::admission::JobLimits;
use stead_config::Config;
use stead_feature::Features;
use stead_http::node_api::NodeApiResult;
use stead_http::preflight::{HostResource, Preflight};
use stead_http::{Acl, AgentInfoSource, LeaderContact, LogSource, ReloadReport, Telemetry};
use stead_model::{NOMAD_VERSION, NodeId};
use stead_raft::{Leadership, MemberStatus, RaftHandle, Role};
use stead_server::Server;

use super::logging;
use super::reload::Reloader;

/// A server without contact for this long is reported as failed.
const MEMBER_FAILURE_TIMEOUT: Duration = Duration::from_secs(5);

/// Describes the running agent to the HTTP API.
#[derive(Debug)]
pub(crate) struct AgentInfo {
    config: Config,
    raft: Option<RaftHandle>,
    node: Option<NodeId>,
    reloader: Arc<Reloader>,
    features: Arc<Features>,
    /// Cached `/v1/agent/self` response. Clients poll it often and it rarely changes.
    self_response: Mutex<CachedSelf>,
}

/// The cached response and the inputs it was built from.
#[derive(Debug, Default)]
struct CachedSelf {
    members: Vec<MemberStatus>,
    leader: String,
    response: Option<Arc<Value>>,
}

impl AgentInfo {
    pub(super) fn new(
        config: Config,
        server: Option<&Server>,
        reloader: &Arc<Reloader>,
        features: &Arc<Features>,
    ) -> Self {
        let raft = server.map(|server| server.raft().clone());
        let node = reloader.node.as_ref().map(|node| node.node().id.clone());
        let (reloader, features) = (Arc::clone(reloader), Arc::clone(features));
        Self { config, raft, node, reloader, features, self_response: Mutex::default() }
    }

    fn host_port(address: &str) -> (String, u64) {
        let (host, port) = address.rsplit_once(':').unwrap_or((address, "0"));
        (host.trim_matches(['[', ']']).to_owned(), port.parse().unwrap_or(0))
    }

    fn member(&self, status: &MemberStatus) -> Value {
        let (host, port) = Self::host_port(&status.member.address);
        json!({
            "Name": format!("{}.{}", status.member.name, self.config.region),
            "Addr": host,
            "Port": port,
            "Status": "alive",
            "ProtocolMin": 1,
            "ProtocolMax": 5,
            "ProtocolCur": 2,
            "DelegateMin": 2,
            "DelegateMax": 5,
            "DelegateCur": 4,
            "Tags": {
                "role": "nomad",
                "region": self.config.region,
                "dc": self.config.datacenter,
                "build": NOMAD_VERSION,
                "vsn": "1",
                "raft_vsn": "3",
                "id": status.id.to_string(),
                "rpc_addr": host,
                "port": port.to_string(),
                "expect": self.config.server.as_ref().map_or(0, |s| s.bootstrap_expect).to_string(),
                "bootstrap": "1",
                "revision": status.member.version,
            },
        })
    }

    fn servers(&self) -> Vec<MemberStatus> {
        self.raft.as_ref().map(RaftHandle::members).unwrap_or_default()
    }

    fn self_response(&self, members: &[MemberStatus]) -> Value {
        let c = &self.config;
        let (http, http_port) = Self::host_port(&c.http_advertise);
        let id = self.raft.as_ref().map(RaftHandle::id);
        let member = members.iter().find(|member| Some(member.id) == id);
        let is_leader = member.is_some_and(|member| member.is_leader);
        let member = member
            .map_or_else(|| json!({ "Name": c.name, "Tags": {} }), |member| self.member(member));
        let mut stats = json!({
            "stead": {
                "version": env!("CARGO_PKG_VERSION"),
                "accepts_agents": super::build::rpc_address(c).is_some_and(|ip| !ip.is_loopback()).to_string(),
            },
        });
        // Nomad's CLI takes an agent with this section for a server.
        if let Some(role) = &c.server {
            stats["nomad"] = json!({
                "server": "true",
                "leader": is_leader.to_string(),
                "bootstrap": (role.bootstrap_expect == 1).to_string(),
            });
            let peers = members.iter().filter(|it| it.role == Role::Voter && Some(it.id) != id);
            stats["raft"] = json!({ "num_peers": peers.count().to_string() });
        }
        if let Some(node) = &self.node {
            stats["client"] = json!({ "node_id": node });
        }
        json!({
            "config": {
                "Region": c.region,
                "Datacenter": c.datacenter,
                "NodeName": c.name,
                "DataDir": c.data_dir,
                "BindAddr": c.rpc_bind.to_string(),
                "DevMode": c.ephemeral,
                "LogLevel": self.reloader.current().log_level.to_uppercase(),
                "LogJson": c.log_json,
                "EnableDebug": c.process.enable_debug,
                "Ports": { "HTTP": http_port, "RPC": c.rpc_port, "Serf": 0 },
                "Addresses": { "HTTP": http, "RPC": c.rpc_bind.to_string(), "Serf": "" },
                "AdvertiseAddrs": { "HTTP": c.http_advertise, "RPC": c.rpc_advertise, "Serf": "" },
                "Server": { "Enabled": c.server.is_some() },
                "Client": { "Enabled": c.client.is_some() },
                "ACL": acl(c.acl),
                "UI": { "Enabled": c.ui.enabled, "Label": { "Text": c.ui.label }, "ShowCLIHints": false },
                "Stead": effective_settings(c),
                "Version": { "Version": NOMAD_VERSION, "Revision": "", "VersionPrerelease": "", "VersionMetadata": "" },
            },
            "member": member,
            "stats": stats,
        })
    }
}

/// Builds the `Stead` section, with the settings that Nomad's fields do not report.
fn effective_settings(config: &Config) -> Value {
    let listeners = config.http_bind.iter().map(|ip| SocketAddr::new(*ip, config.http_port));
    json!({
        "HTTP": {
            "Listeners": listeners.collect::<Vec<_>>(),
            "Advertised": config.http_advertise,
            "TLS": config.https.is_some(),
            "VerifiesClients": config.https.as_ref().is_some_and(|files| files.clients.is_some()),
        },
        "TokenMaxTTL": config.acl.map_or(0, |acl| acl.lifetime.max.0),
    })
}

/// Builds the `ACL` section as Nomad reports it by default: token TTL bounds of 0 and cache TTLs of
/// 30 s.
fn acl(acl: Option<Acl>) -> Value {
    const CACHE_TTL_NS: i64 = 30_000_000_000;
    json!({
        "Enabled": acl.is_some(),
        "TokenTTL": CACHE_TTL_NS,
        "PolicyTTL": CACHE_TTL_NS,
        "RoleTTL": CACHE_TTL_NS,
        "TokenMinExpirationTTL": 0,
        "TokenMaxExpirationTTL": 0,
        "ReplicationToken": "",
    })
}

impl AgentInfoSource for AgentInfo {
    fn agent_self(&self) -> Arc<Value> {
        let (members, leader) = (self.servers(), self.leader());
        let mut self_response = self.self_response.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(response) = &self_response.response
            && response["config"]["LogLevel"] == self.reloader.current().log_level.to_uppercase()
            && (&self_response.members, &self_response.leader) == (&members, &leader)
        {
            return Arc::clone(response);
        }
        let response = Arc::new(self.self_response(&members));
        *self_response = CachedSelf { members, leader, response: Some(Arc::clone(&response)) };
        response
    }

    fn members(&self) -> Value {
        // The leader tracks the last contact with each peer. Without a leader, replies to vote
        // requests show which peers are up.
        let progress = self.raft.as_ref().map(RaftHandle::progress).unwrap_or_default();
        let is_failed = |id: u64| {
            let silence = progress.get(&id).map(|progress| progress.silence);
            let is_silent =
                silence.is_some_and(|time| time.is_none_or(|time| time > MEMBER_FAILURE_TIMEOUT));
            let raft = self.raft.as_ref().filter(|raft| raft.id() != id);
            raft.is_some_and(|raft| is_silent || progress.is_empty() && raft.is_away(id))
        };
        let member = |status: &MemberStatus| {
            let mut member = self.member(status);
            if is_failed(status.id) {
                member["Status"] = "failed".into();
            }
            member
        };
        json!({
            "ServerName": self.config.name,
            "ServerRegion": self.config.region,
            "ServerDC": self.config.datacenter,
            "Members": self.servers().iter().map(member).collect::<Vec<_>>(),
        })
    }

    fn leader(&self) -> String {
        let Some(raft) = self.raft.as_ref().filter(|raft| raft.is_led()) else {
            return String::new();
        };
        let leadership = raft.leadership().borrow().clone();
        match leadership {
            Leadership::Leader { .. } => self.config.rpc_advertise.clone(),
            Leadership::Follower { leader } => {
                leader.map(|peer| peer.member.address).unwrap_or_default()
            }
        }
    }

    fn contact(&self) -> LeaderContact {
        let raft = self.raft.as_ref();
        let last = raft.map(RaftHandle::last_contact).unwrap_or_default();
        LeaderContact { is_leader_known: raft.is_some_and(RaftHandle::is_led), last }
    }

    fn peers(&self) -> Vec<String> {
        self.servers()
            .into_iter()
            .filter(|m| m.role == Role::Voter)
            .map(|m| m.member.address)
            .collect()
    }

    fn raft_configuration(&self) -> Value {
        let servers: Vec<Value> = self
            .servers()
            .iter()
            .map(|m| {
                json!({
                    "ID": m.id.to_string(),
                    "Node": format!("{}.{}", m.member.name, self.config.region),
                    "Address": m.member.address,
                    "Leader": m.is_leader,
                    "Voter": m.role == Role::Voter,
                    "RaftProtocol": "3",
                })
            })
            .collect();
        json!({ "Index": 0, "Servers": servers })
    }

    fn telemetry(&self) -> Telemetry {
        self.config.telemetry.clone()
    }

    fn safe_defaults(&self) -> bool {
        self.config.safe_defaults
    }

    fn has_public_metrics(&self) -> bool {
        self.config.has_public_metrics
    }

    fn is_local_peer(&self, peer: std::net::IpAddr) -> bool {
        let network = self.config.client.as_ref().and_then(|role| role.node.network.as_ref());
        stead_network::local_peer::is_local(peer, network.map(|network| network.bridge.as_str()))
    }

    fn search_limits(&self) -> stead_http::SearchLimits {
        self.config.search
    }

    fn job_limits(&self) -> JobLimits {
        self.config.server.as_ref().map(|role| role.job_limits).unwrap_or_default()
    }

    fn template_error(&self, name: &str, text: &str, delimiters: (&str, &str)) -> Option<String> {
        stead_template::check(name, text, delimiters).err().map(|error| error.to_string())
    }

    fn vault_uses(
        &self,
        template: &stead_model::task::Template,
    ) -> Vec<stead_http::preflight::VaultUse> {
        super::vault_uses::of(template)
    }

    fn config_error(&self, driver: &str, config: &Map<String, Value>) -> Option<String> {
        stead_driver::static_config_error(driver, config).map(|error| error.to_string())
    }

    fn start_errors(&self, task: &stead_model::Task) -> Vec<String> {
        stead_preflight::start_errors(task)
    }

    fn preflight(&self, job: &stead_model::Job, state: Option<&stead_state::State>) -> Preflight {
        let mut found = stead_preflight::check(job, state);
        found.warnings.extend(self.features.warnings(job, state));
        found
    }

    fn lacks(&self, resource: &HostResource) -> bool {
        self.config
            .client
            .as_ref()
            .is_some_and(|client| stead_preflight::host::lacks(client, resource))
    }

    fn doctor(&self) -> Option<BoxFuture<'static, NodeApiResult<Value>>> {
        Some(Box::pin(super::doctor::findings(self.config.data_dir.clone())))
    }

    fn ingress(&self) -> Option<&dyn stead_http::feature_api::IngressApi> {
        Some(&*self.features)
    }

    fn features(&self) -> Option<&dyn stead_http::feature_api::FeatureApi> {
        Some(&*self.features)
    }

    fn region(&self) -> String {
        self.config.region.clone()
    }

    fn log(&self, min_level: tracing::Level) -> BoxStream<'static, Bytes> {
        logging::follow(min_level)
    }

    fn export_log(
        &self,
        source: &LogSource,
    ) -> Option<NodeApiResult<BoxStream<'static, NodeApiResult<Bytes>>>> {
        Some(logging::export(source))
    }

    fn reload(&self) -> Option<BoxFuture<'static, Result<ReloadReport, String>>> {
        Some(Box::pin(Arc::clone(&self.reloader).reload()))
    }

    fn is_debug_enabled(&self) -> bool {
        self.config.process.enable_debug
    }

    fn host(&self) -> Value {
        stead_client::host_info::collect(&self.config.data_dir)
    }
}
