//! The servers' side of the built-in ingress: the blocking query for everything that routes are
//! built from, and the RPCs of nodes.

mod admission;
mod awaited;
mod blocks;
mod claims;
mod guards;
mod offline;
mod pace;
mod preview;
mod query;
pub(crate) mod rpc;
mod scan;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use stead_model::{Index, JobKey, NodeId};
use stead_routes::extensions::{ExtendedRoutes, ExtendedSettings};
use stead_routes::middleware::Middleware;
use stead_routes::routes::{GatewaySource, Problem, Source};
use stead_routes::wake::Sleeper;
use stead_sys::tasks::cpu_bound;

pub(crate) use self::admission::excess;
pub use self::blocks::job_sources;
pub(crate) use self::claims::{CLAIMS_PREFIX, encode_claims};
pub(crate) use self::guards::Guards;
pub(crate) use self::pace::Pace;
pub(crate) use self::preview::{preview, routes_with};
pub(crate) use self::query::{read, watch};
pub(crate) use self::scan::{blocks, interpolate_for, job_ports, may_route, node_addresses, scan};
pub(crate) use stead_feature::Items;

/// Total length of the tags up to which a table is built on the runtime's worker.
const SMALL_TAG_BYTES: usize = 2048;

/// Runs `build`. A large table takes up to seconds. A small one is not worth another thread.
fn building<T>(sources: &[Source], build: impl FnOnce() -> T) -> T {
    let bytes: usize = sources.iter().flat_map(|it| &it.tags).map(String::len).sum();
    if bytes > SMALL_TAG_BYTES { cpu_bound(build) } else { build() }
}

/// Variables by path.
pub(crate) type Variables = BTreeMap<String, Items>;

/// The parts of an agent's settings that select the contents of its feed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Query {
    /// Whether Traefik's tags count.
    pub traefik: bool,
    /// Whether variables and ports are needed even if no service has a route.
    pub always: bool,
    /// Ports of the entry points.
    pub ports: Vec<u16>,
    /// Addresses of the forward auth middlewares, which may name services without tags.
    pub auth_addresses: Vec<String>,
    /// The leader replaces a node's with its own. `None` from a release that ignores them.
    pub guards: Option<Guards>,
    /// The entry points that serve everyone. `None` from 0.4.0 or earlier.
    pub open: Option<Vec<String>>,
    /// The [`Feed::digest`] that the caller has. `None` returns at once.
    pub known: Option<String>,
}

impl Query {
    pub(crate) fn of(settings: &ExtendedSettings) -> Self {
        let auth_address = |middleware: &Middleware| match middleware {
            Middleware::ForwardAuth(auth) => Some(auth.address.clone()),
            _ => None,
        };
        let middlewares = settings.middlewares.values().flatten();
        let open = settings.entry_points.iter().filter(|it| !it.private);
        Self {
            traefik: settings.traefik.is_some(),
            always: settings.ui.is_some()
                || settings.extensions.services.values().any(|it| !it.tags.is_empty()),
            ports: settings.ports().collect(),
            auth_addresses: middlewares.filter_map(auth_address).collect(),
            guards: Some(Guards::of(settings)),
            open: Some(open.map(|it| it.name.clone()).collect()),
            known: None,
        }
    }
}

/// Everything in the cluster's state that an agent's routes depend on. It is empty while no route
/// exists.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Feed {
    /// Raft index of the state.
    pub index: Index,
    /// Hash of the contents, equal on all servers. Empty if there is no route.
    pub digest: String,
    /// The `service` blocks and registrations.
    pub sources: Vec<Source>,
    /// The running ingress gateways of Connect.
    pub gateways: Vec<GatewaySource>,
    /// The allocations of the registrations, by ID.
    pub allocs: BTreeMap<String, Placement>,
    /// IDs of the jobs that may sleep, by namespace.
    pub sleeping_jobs: BTreeMap<String, BTreeSet<String>>,
    /// Those of them that are stopped, or have a stopped service.
    pub stopped_sleepers: BTreeMap<String, BTreeSet<String>>,
    /// The jobs that move to another node, or that a change has stopped.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub moving_jobs: BTreeSet<JobKey>,
    /// Registrations that cannot be backends.
    pub problems: Vec<Problem>,
    /// The entry points' ports that jobs use.
    pub ports: Vec<JobPort>,
    /// The addresses from which the nodes' proxies connect.
    pub nodes: BTreeSet<IpAddr>,
    /// The leader's restrictions.
    pub guards: Guards,
    /// Decrypted variables of the ingress. A node gets only those that its proxy needs.
    pub variables: Variables,
}

stead_sys::redacted_debug!(Feed, index);

impl Feed {
    /// Returns whether the feed can have no route.
    pub(crate) fn is_empty(&self) -> bool {
        self.digest.is_empty()
    }

    /// Builds the routes of an agent with `settings`.
    pub(crate) fn routes(&self, settings: &ExtendedSettings) -> ExtendedRoutes {
        let claims = claims::decode(&self.variables);
        let build = || stead_routes::extended_routes(settings, &self.sources, &claims);
        let mut routes = building(&self.sources, build);
        self.guards.close(&Guards::of(settings), &mut routes);
        routes.problems.extend(self.problems.iter().cloned());
        for gateway in &self.gateways {
            gateway.add_to(&mut routes, settings);
        }
        routes
    }

    /// Decodes the certificates and challenges.
    pub(crate) fn stored(&self) -> stead_acme::stored::Stored {
        let variables = self.variables.iter().map(|(path, items)| (path.as_str(), items));
        stead_acme::stored::Stored::read(variables)
    }
}

/// The location and the addresses of an allocation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Placement {
    pub node: NodeId,
    pub node_name: String,
    /// The node's advertised address.
    pub node_address: Option<IpAddr>,
    /// Its addresses on the node's bridge, IPv4 first.
    pub bridge: Vec<IpAddr>,
    /// Its addresses in a CNI network.
    pub cni: Vec<IpAddr>,
    /// Whether it has a macvlan or ipvlan link, whose traffic the node neither routes nor filters.
    pub lan: Option<LanLink>,
    /// The registered addresses that do not lead to it from another node, each with that node.
    pub unusable: BTreeSet<(IpAddr, NodeId)>,
    pub ports: Vec<HostPort>,
    /// Whether a task runs in the host's network.
    pub uses_host_network: bool,
    /// The allocation to which the static ports still lead.
    pub predecessor: Option<String>,
    /// Whether it waits to replace another allocation, and gets no traffic until then.
    #[serde(rename = "is_standby")]
    pub is_waiting: bool,
    /// Set if it may sleep, whether or not it does.
    pub sleeper: Option<Sleeper>,
}

/// The role of an allocation's macvlan or ipvlan link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum LanLink {
    /// It is the only link, as in a CNI network.
    Only,
    /// The allocation is also on the bridge, as in a Compose project.
    BesideBridge,
}

/// A port that is allocated on a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HostPort {
    pub address: IpAddr,
    pub port: u16,
    /// The allocation's port to which it is published.
    pub to: Option<u16>,
    pub is_static: bool,
    /// Whether a Compose file lists it in `ports`.
    #[serde(default)]
    pub is_published: bool,
    /// The name of its host network.
    #[serde(default)]
    pub network: String,
}

/// A port that a job uses on a node, or will use there again.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct JobPort {
    pub node: NodeId,
    pub port: u16,
    pub namespace: String,
    pub job: String,
}
