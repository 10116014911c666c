//! Requests the addresses of a project's allocation, and sets up its resolver and `/etc` files.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{fs, io};

use serde_json::Value;
use stead_model::endpoint::{Endpoint, IpNet, Membership, Names, Subnet};
use stead_model::{Allocation, Job, TaskGroup, bind_mount, isolation, job_meta, project};
use stead_network::endpoint::{Assignment, EndpointRequest, RESOLVER, Replica};
use stead_network::{Network, etc_files};
use stead_sys::error;
use stead_sys::tasks::blocking;

use crate::context::ClientContext;
use crate::discovery::dns::peer::Upstream;
use crate::journal::AllocRow;
use crate::task::env::identity;
use crate::task::interpolate::Interpolator;
use crate::task::prepare::TaskSandbox;

/// The addresses and subnets of the node's projects. The lock is never held across an await.
#[derive(Debug, Default)]
pub(crate) struct Endpoints(Mutex<Known>);

/// By allocation ID.
#[derive(Debug, Default)]
struct Known {
    assigned: BTreeMap<String, Assignment>,
    defined: BTreeMap<String, Definition>,
}

#[derive(Debug)]
struct Definition {
    namespace: String,
    job_id: String,
    endpoint: Endpoint,
}

impl Endpoints {
    fn lock(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn recover(&self, assigned: BTreeMap<String, Assignment>) {
        self.lock().assigned = assigned;
    }

    pub(crate) fn assigned(&self, alloc_id: &str) -> Option<Assignment> {
        self.lock().assigned.get(alloc_id).cloned()
    }

    pub(crate) fn remove(&self, alloc_id: &str) {
        let mut known = self.lock();
        known.assigned.remove(alloc_id);
        known.defined.remove(alloc_id);
    }

    /// Records the subnets of an allocation for the projects that join its networks.
    pub(super) fn define(&self, alloc: &Allocation, group: &TaskGroup) {
        let (namespace, endpoint) = (alloc.namespace.clone(), Endpoint::of(group));
        if !endpoint.networks.is_empty() && job_meta::host_links(group).is_set() {
            self.lock().defined.insert(
                alloc.id.to_string(),
                Definition { namespace, job_id: alloc.job_id.clone(), endpoint },
            );
        }
    }

    /// Completes an external network from the project that defines it. Without one, a fixed address
    /// gets the usual subnet around it. Returns whether there is one.
    fn inherit(&self, alloc: &Allocation, name: &str, network: &mut Membership) -> bool {
        let known = self.lock();
        let visible = known
            .defined
            .values()
            .filter(|it| it.namespace == alloc.namespace && it.job_id != alloc.job_id);
        let mut defined = visible.filter_map(|it| it.endpoint.networks.get(name));
        if let Some(defined) = defined.find(|it| !it.subnets.is_empty()) {
            (network.subnets, network.lan) = (defined.subnets.clone(), defined.lan.clone());
            true
        } else {
            let around = |it: &IpAddr| IpNet::new_assert(*it, if it.is_ipv4() { 24 } else { 64 });
            network.subnets = network.addresses.iter().map(around).map(Subnet::new).collect();
            false
        }
    }
}

fn of_project(alloc: &Allocation) -> Option<(&Job, &TaskGroup)> {
    alloc.job.as_deref().filter(|job| project::is_project(job)).zip(alloc.group())
}

fn values<'a>(group: &'a TaskGroup, key: &'a str) -> impl Iterator<Item = &'a Value> {
    let configs = group.tasks.iter().filter_map(|task| task.config.as_ref());
    configs.flat_map(move |config| bind_mount::items(config, key))
}

/// Returns the words of a `config` key of all tasks, after interpolation.
fn words(client: &ClientContext, alloc: &Allocation, key: &str) -> Vec<String> {
    let found = of_project(alloc).filter(|(_, group)| values(group, key).next().is_some());
    let Some((job, group)) = found else { return Vec::new() };
    let (node, region) = (Arc::clone(&client.node.borrow()), &client.settings.region);
    let interpolator =
        Interpolator { node: &node, region, env: &identity(alloc, job, &node, region) };
    let texts = values(group, key).filter_map(Value::as_str).map(|text| interpolator.fill(text));
    texts.collect::<Vec<_>>().join(" ").split_whitespace().map(str::to_owned).collect()
}

/// Returns the upstream of a group whose queries must not leave from the host: it names its
/// resolvers, has no way out, or can change its routes, as a VPN does.
pub(super) fn upstream(client: &ClientContext, alloc: &Allocation) -> Option<Upstream> {
    let (job, group) = of_project(alloc)?;
    let named = words(client, alloc, "dns_servers");
    let named = named.iter().filter_map(|text| text.parse::<IpAddr>().ok());
    let named: Vec<IpAddr> = named.filter(|server| *server != RESOLVER).collect();
    let servers = (!named.is_empty() || isolation::is_internal(job, group)).then_some(named);
    let mut added = values(group, "cap_add").filter_map(Value::as_str).map(str::to_ascii_uppercase);
    let may_route = added.any(|name| name == "ALL" || name.ends_with("NET_ADMIN"))
        || values(group, "privileged").any(|value| value.as_bool() != Some(false));
    let netns = client.networks.netns(alloc.id.as_str())?;
    (servers.is_some() || may_route).then_some(Upstream { netns, servers })
}

/// Requests the addresses that the setup of `alloc` is to assign.
pub(crate) fn request(
    client: &ClientContext,
    subsystem: &Network,
    alloc: &Allocation,
) -> Result<(), String> {
    let Some((job, group)) = of_project(alloc) else { return Ok(()) };
    Names::read(group)?;
    let (mut written, mut request) = (Endpoint::read(group)?, EndpointRequest::default());
    let is_permitted = job_meta::host_links(group).is_set();
    for name in project::networks(job, group) {
        let mut network = written.networks.remove(&name).unwrap_or_default();
        let is_unlisted = network == Membership::default();
        let is_required = network.is_required(job);
        // Any job of the namespace may join a subnet that an operator has put on the bridge.
        let is_inherited = (network.subnets.is_empty() || !is_permitted)
            && client.projects.endpoints.inherit(alloc, &name, &mut network);
        let is_denied = !is_permitted && (!is_inherited || network.lan.is_some());
        if is_denied && is_required {
            return Err(format!(
                "network `{name}`: subnets, macvlan and ipvlan need an operator's permission; \
                 hint: submit the project with a management token"
            ));
        }
        if is_denied || network.subnets.is_empty() || (is_unlisted && network.lan.is_some()) {
            request.uses_node_subnet = true;
            continue;
        }
        network.check().map_err(|reason| format!("network `{name}`: {reason}"))?;
        let groups = job.task_groups.iter().map(Endpoint::of);
        let fixed: Vec<IpAddr> = groups.flat_map(|it| it.fixed().collect::<Vec<_>>()).collect();
        for subnet in &mut network.subnets {
            subnet.reserved.extend(&fixed);
        }
        request.uses_node_subnet |= network.subnets.iter().all(|it| it.gateway.is_ipv6());
        request.endpoint.networks.insert(name, network);
    }
    let (namespace, job_id) = (alloc.namespace.clone(), alloc.job_id.clone());
    request.replica = Replica { namespace, job_id, name: alloc.name.clone() };
    request.has_own_resolver = client.resolver.is_some() && upstream(client, alloc).is_some();
    subsystem.expect_endpoint(alloc.id.as_str(), request).map_err(|error| error::chain(&error))
}

/// Makes names resolve in an allocation whose network and `/etc` files exist. Idempotent.
pub(crate) async fn set_up(
    client: &ClientContext,
    row: &AllocRow,
    sandbox: &TaskSandbox,
) -> Result<(), String> {
    let (alloc, id) = (&row.alloc, row.alloc.id.as_str());
    let Some((_, group)) = of_project(alloc) else { return Ok(()) };
    let Some(subsystem) = client.networks.opened().await else { return Ok(()) };
    let assigned = subsystem.assignment(id).await.map_err(|error| error::chain(&error))?;
    let Some(assigned) = assigned else { return Ok(()) };
    let address = assigned.address();
    client.projects.endpoints.lock().assigned.insert(id.to_owned(), assigned);
    super::announce(client, row, super::rank(row, false), super::Presence::default());
    if let Some(resolver) = &client.resolver {
        let served = resolver.serve_peer(id).await;
        served.map_err(|error| format!("failed to start the resolver at {RESOLVER}: {error}"))?;
    }
    let Some(dir) = sandbox.etc.shared_dir() else { return Ok(()) };
    let files = SharedFiles {
        dir,
        is_new: sandbox.is_new_network,
        hosts: etc_files::hosts_of(sandbox.hostname.as_deref().unwrap_or_default(), address, &[]),
        searches: words(client, alloc, "dns_search_domains"),
        options: words(client, alloc, "dns_options"),
        has_resolver: client.resolver.is_some() && group.networks.iter().all(|it| it.dns.is_none()),
    };
    let written = blocking(move || files.write()).await;
    written.map_err(|error| format!("failed to write the containers' /etc files: {error}"))
}

/// The files that all containers of the allocation mount, and may change.
struct SharedFiles {
    dir: PathBuf,
    is_new: bool,
    hosts: String,
    searches: Vec<String>,
    options: Vec<String>,
    has_resolver: bool,
}

impl SharedFiles {
    fn write(&self) -> io::Result<()> {
        fs::create_dir_all(&self.dir)?;
        let put = |name: &str, text: &str| {
            let path = self.dir.join(name);
            if self.is_new || !path.exists() { fs::write(path, text) } else { Ok(()) }
        };
        if self.has_resolver {
            let host = fs::read_to_string(etc_files::HOST_RESOLV_CONFS[0]).unwrap_or_default();
            put(
                "resolv.conf",
                &etc_files::project_resolv_conf(&host, &self.searches, &self.options),
            )?;
        }
        put("initial-hosts", &self.hosts)?;
        put("hosts", &self.hosts)
    }
}
