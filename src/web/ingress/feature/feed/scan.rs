//! Collects the services, allocations and ports of the feed from a state snapshot.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use stead_client::alloc::network::host_network;
use stead_client::task::env::{self, EnvInputs};
use stead_client::task::interpolate::Interpolator;
use stead_model::address_scope::{is_usable, own_addresses};
use stead_model::cni::NetworkInfo;
use stead_model::connect::gateway::Gateway;
use stead_model::endpoint::Endpoint;
use stead_model::exposure::{is_private, peer_addresses};
use stead_model::handover::HandoverPhase;
use stead_model::task_network::{Bridging, TaskNetwork};
use stead_model::{
    Allocation, CheckStatus, ClientStatus, Job, JobKey, JobStatus, JobType, Node, NodeId,
    Registration, Service, Task, TaskGroup, sleep,
};
use stead_routes::routes::{GatewaySource, Instance, Problem, Source};
use stead_routes::settings::{has_ingress_tag, has_traefik_tag};
use stead_routes::wake::Sleeper;
use stead_state::{JobClass, State};

use super::blocks::Blocks;
use super::{Feed, HostPort, JobPort, LanLink, Placement, Query};
use crate::feature::protection;

/// Returns whether tags define a route, or may once their variables are interpolated.
pub(crate) fn may_route(tags: &[String], traefik: bool) -> bool {
    has_ingress_tag(tags)
        || (traefik && has_traefik_tag(tags))
        || tags.iter().any(|tag| tag.starts_with("ingress=${"))
}

/// Returns the feed without its variables, or `None` if there can be no route. Lists the ports
/// of `node`, or of all nodes.
pub(crate) fn scan(state: &State, query: &Query, node: Option<&NodeId>) -> Option<Feed> {
    let mut feed = Feed::default();
    let is_routed = |tags: &[String]| may_route(tags, query.traefik);
    add_blocks(&mut feed, state, |service| is_routed(&service.tags));
    for (alloc, registration) in registrations(state) {
        let promoted = promoted_tags(alloc, registration, is_routed);
        let tags = promoted.as_deref().unwrap_or(&registration.tags);
        if is_routed(tags) {
            add_instance(&mut feed, host_of(state, alloc), alloc, registration, tags);
        }
    }
    for (_, alloc) in state.services().filter(|(_, alloc)| !alloc.is_client_terminal()) {
        add_gateways_of(&mut feed, host_of(state, alloc), alloc);
    }
    // A port that is closed without a route must still admit the other nodes, which may run Traefik.
    let needs_nodes = || {
        state.nodes().nth(1).is_some()
            && registrations(state)
                .any(|(alloc, _)| protection::route_ports(alloc).next().is_some())
    };
    if feed.sources.is_empty() && feed.gateways.is_empty() && !query.always && !needs_nodes() {
        return None;
    }
    add_auth_servers(&mut feed, state, query);
    mark_unusable(&mut feed, state, node);
    feed.ports = job_ports(state, &query.ports, node);
    feed.guards = query.guards.clone().unwrap_or_default();
    feed.nodes = node_addresses(state);
    feed.moving_jobs = super::awaited::jobs(state);
    Some(feed)
}

/// A node that is down keeps its private addresses, because its proxy outlives its agent.
pub(crate) fn node_addresses(state: &State) -> BTreeSet<IpAddr> {
    let networks = state.nodes().flat_map(|node| &node.node_resources.node_networks);
    let all = networks.flat_map(|it| &it.addresses).filter_map(|it| it.address.parse().ok());
    let public = peer_addresses(state.nodes().map(|node| &**node));
    all.filter(|ip: &IpAddr| is_private(*ip)).chain(public).collect()
}

fn host_of<'a>(state: &'a State, alloc: &Allocation) -> Option<&'a Node> {
    state.node(&alloc.node_id).map(|node| &**node)
}

/// Adds the ingress gateways of `alloc`. Their checks do not count, because they probe the
/// listeners.
pub(super) fn add_gateways_of(feed: &mut Feed, host: Option<&Node>, alloc: &Allocation) {
    let Some(group) = alloc.group() else { return };
    for service in &group.services {
        let Some(gateway) = Gateway::of(group, service) else { continue };
        let at = placement(host, alloc);
        let Some(&address) = at.bridge.first() else { continue };
        let (namespace, job) = (alloc.namespace.clone(), alloc.job_id.clone());
        let (name, alloc) = (service.name.clone(), alloc.id.as_str().to_owned());
        if !feed.gateways.iter().any(|it| it.alloc == alloc && it.name == name) {
            feed.allocs.insert(alloc.clone(), at);
            feed.gateways.push(GatewaySource { namespace, job, name, alloc, address, gateway });
        }
    }
}

/// Records the addresses that `node`, or any node, must not dial.
fn mark_unusable(feed: &mut Feed, state: &State, node: Option<&NodeId>) {
    let nodes: Vec<_> = state.nodes().filter(|it| node.is_none_or(|id| it.id == *id)).collect();
    for (alloc, Registration { address, .. }) in registrations(state) {
        let at = feed.allocs.get_mut(alloc.id.as_str());
        if let (Some(at), Some(host), Ok(ip)) =
            (at, host_of(state, alloc), address.parse::<IpAddr>())
        {
            let others = nodes.iter().filter(|from| !is_usable(address, alloc, host, from));
            at.unusable.extend(others.map(|from| (ip.to_canonical(), from.id.clone())));
        }
    }
}

/// Adds the services without a route that the address of a forward auth middleware may name.
fn add_auth_servers(feed: &mut Feed, state: &State, query: &Query) {
    let tags = feed.sources.iter().flat_map(|source| &source.tags);
    let tags = tags.map(|tag| tag.to_ascii_lowercase()).filter(|tag| tag.contains("forwardauth"));
    let configured = query.auth_addresses.iter().map(|address| address.to_ascii_lowercase());
    let host = |text: String| Some(text.split_once("//")?.1.split(['/', ':']).next()?.to_owned());
    let hosts: BTreeSet<String> = tags.chain(configured).filter_map(host).collect();
    if hosts.is_empty() {
        return;
    }
    let has_ip = hosts.iter().any(|host| host.starts_with('[') || host.parse::<IpAddr>().is_ok());
    let fold = |name: &str| name.to_ascii_lowercase().replace('_', "-");
    let labels: BTreeSet<String> =
        hosts.iter().flat_map(|host| host.split('.')).map(fold).collect();
    // The services of a Compose project have a prefix.
    let is_server = |name: &str, tags: &[String]| {
        let name = fold(name);
        !may_route(tags, query.traefik)
            && (has_ip || name.contains("${") || labels.iter().any(|label| name.ends_with(label)))
    };
    add_blocks(feed, state, |service| is_server(&service.name, &service.tags));
    for (alloc, registration) in registrations(state) {
        if is_server(&registration.name, &registration.tags) {
            add_instance(feed, host_of(state, alloc), alloc, registration, &[]);
        }
    }
}

fn is_batch(job: &Job) -> bool {
    matches!(job.kind, JobType::Batch | JobType::Sysbatch)
}

/// Adds the selected `service` blocks of all jobs. A stopped job keeps its names.
fn add_blocks(feed: &mut Feed, state: &State, is_selected: impl Fn(&Service) -> bool) {
    for job in state.jobs_of_class(JobClass::WithServices).filter(|job| !job.is_parent()) {
        let is_stopped = job.is_stopped() || (is_batch(job) && job.status == JobStatus::Dead);
        let found = Blocks::of(job, |it| is_selected(it).then_some(&it.tags).into_iter().collect());
        // The registrations of a job beyond the limit still define its routes.
        let has_blocks = !found.is_complete || !found.sources.is_empty();
        if has_blocks && sleep::Settings::of(job).is_some() {
            let jobs = feed.sleeping_jobs.entry(job.namespace.clone()).or_default();
            let key = JobKey::new(&job.namespace, job.id.as_str());
            if jobs.insert(job.id.clone())
                && (is_stopped || crate::feature::sleep::has_stopped_service(state, &key))
            {
                let jobs = feed.stopped_sleepers.entry(job.namespace.clone());
                jobs.or_default().insert(job.id.clone());
            }
        }
        feed.sources.extend(found.sources.into_iter().map(|it| Source { is_stopped, ..it }));
    }
}

pub(crate) fn blocks(group: &TaskGroup) -> impl Iterator<Item = (Option<&Task>, &Service)> {
    let of_tasks =
        group.tasks.iter().flat_map(|task| task.services.iter().map(move |it| (Some(task), it)));
    group.services.iter().map(|service| (None, service)).chain(of_tasks)
}

/// Substitutes the variables that are equal for all allocations of a group. Subtracts the size of
/// the work from `left`, and returns `None` if that is too small.
pub(super) fn interpolate_within(
    job: &Job,
    group: &TaskGroup,
    task: Option<&Task>,
    texts: &[String],
    left: &mut usize,
) -> Option<Vec<String>> {
    let mut charge = |bytes: usize| {
        *left = left.saturating_sub(bytes);
        (*left > 0).then_some(())
    };
    charge(texts.iter().map(String::len).sum())?;
    if !texts.iter().any(|text| text.contains("${")) {
        return Some(texts.to_vec());
    }
    // The node is unknown, so its variables stand for themselves.
    let node = &Node {
        id: "${node.unique.id}".into(),
        name: "${node.unique.name}".to_owned(),
        datacenter: "${node.datacenter}".to_owned(),
        node_class: "${node.class}".to_owned(),
        node_pool: "${node.pool}".to_owned(),
        ..Node::default()
    };
    let (namespace, task_group) = (job.namespace.clone(), group.name.clone());
    let alloc = Allocation { namespace, task_group, ..Allocation::default() };
    let inputs = EnvInputs::public(&alloc, job, group, node, &job.region);
    let env = env::environment(&EnvInputs { task: task.unwrap_or(inputs.task), ..inputs });
    charge(env.iter().map(|(name, value)| 4 + (name.len() + value.len()) / 16).sum())?;
    let interpolator = Interpolator { node, region: &job.region, env: &env };
    let fill = |text: &String| {
        let filled = interpolator.fill(text);
        charge(filled.len().saturating_sub(text.len())).map(|()| filled)
    };
    texts.iter().map(fill).collect()
}

/// Substitutes the variables of `alloc` on `node`.
pub(crate) fn interpolate_for(
    alloc: &Allocation,
    node: &Node,
    job: &Job,
    group: &TaskGroup,
    task: Option<&Task>,
    texts: &[String],
) -> Vec<String> {
    let inputs = EnvInputs::public(alloc, job, group, node, &job.region);
    let env = env::environment(&EnvInputs { task: task.unwrap_or(inputs.task), ..inputs });
    let interpolator = Interpolator { node, region: &job.region, env: &env };
    texts.iter().map(|text| interpolator.fill(text)).collect()
}

fn registrations(state: &State) -> impl Iterator<Item = (&Allocation, &Registration)> {
    state.services().flat_map(|(key, alloc)| {
        let listed = alloc.services.iter().filter(move |it| !it.withdrawn && it.name == *key.name);
        listed.map(move |registration| (&**alloc, registration))
    })
}

fn is_canary(alloc: &Allocation) -> bool {
    alloc.deployment_status.as_ref().is_some_and(|status| status.canary)
}

/// Returns the regular tags of a promoted canary that is still registered with its `canary_tags`.
/// The old allocations stop at once, so the route would be empty until the node has registered it
/// again.
fn promoted_tags(
    alloc: &Allocation,
    registration: &Registration,
    is_routed: impl Fn(&[String]) -> bool,
) -> Option<Vec<String>> {
    let (job, group) = (alloc.job.as_deref().filter(|_| !is_canary(alloc))?, alloc.group()?);
    let mut left = super::blocks::MAX_BYTES;
    let (task, service) = blocks(group).find(|(task, service)| {
        let mut fill = |texts: &[String]| interpolate_within(job, group, *task, texts, &mut left);
        !service.canary_tags.is_empty()
            && is_routed(&service.tags)
            && fill(&service.canary_tags).is_some_and(|it| it == registration.tags)
            && fill(std::slice::from_ref(&service.name))
                .is_some_and(|it| it.concat() == registration.name)
    })?;
    let tags = interpolate_within(job, group, task, &service.tags, &mut left)?;
    tags.iter().all(|tag| !tag.contains("${")).then_some(tags)
}

pub(super) fn add_instance(
    feed: &mut Feed,
    host: Option<&Node>,
    alloc: &Allocation,
    registration: &Registration,
    tags: &[String],
) {
    let (namespace, job) = (alloc.namespace.clone(), alloc.job_id.clone());
    let name = registration.name.clone();
    let Ok(ip) = registration.address.parse::<IpAddr>() else {
        let message = format!(
            "the address {:?} is not an IP address, so the instance gets no traffic; hint: change \
             or remove the service's `address`",
            registration.address
        );
        feed.problems.push(Problem {
            namespace,
            job,
            service: name,
            route: String::new(),
            message,
        });
        return;
    };
    let id = alloc.id.as_str().to_owned();
    let placement = feed.allocs.entry(id.clone()).or_insert_with(|| placement(host, alloc));
    let healthy = registration.status == CheckStatus::Success
        && alloc.client_status != ClientStatus::Unknown
        && !placement.is_waiting;
    let address = SocketAddr::new(ip, registration.port);
    let instance = Some(Instance { address, alloc: id, healthy });
    let (tags, index) = (tags.to_vec(), registration.create_index);
    feed.sources.push(Source { namespace, job, name, tags, index, is_stopped: false, instance });
}

fn placement(host: Option<&Node>, alloc: &Allocation) -> Placement {
    let group = alloc.group();
    let is_bridged = group.is_some_and(|group| group.bridging() != Bridging::None);
    let bridge = if is_bridged { own_addresses(alloc) } else { Vec::new() };
    let cni = group.zip(host).and_then(|(group, host)| NetworkInfo::of(group, host));
    let maps_ports = !bridge.is_empty() || cni.as_ref().is_some_and(|cni| cni.maps_ports);
    let has_lan =
        |group: &TaskGroup| Endpoint::of(group).networks.values().any(|it| it.lan.is_some());
    let lan = match &cni {
        Some(cni) => (!cni.is_routed).then_some(LanLink::Only),
        None => group.is_some_and(has_lan).then_some(LanLink::BesideBridge),
    };
    let attribute = |node: &Node| node.attributes.get("unique.network.ip-address")?.parse().ok();
    let node_address: Option<IpAddr> = host.and_then(attribute);
    let on_host = group.map(TaskGroup::host_port_labels).unwrap_or_default();
    let ports = alloc.allocated_resources.shared.ports.iter().filter_map(|port| {
        let is_published = maps_ports && !on_host.contains(port.label.as_str());
        Some(HostPort {
            address: port.host_ip.parse().ok().or(node_address)?,
            port: port.value,
            to: is_published.then_some(if port.to > 0 { port.to } else { port.value }),
            is_static: alloc.static_ports().any(|it| it == port),
            is_published: protection::is_published(alloc, port),
            network: host_network(alloc, &port.label).unwrap_or_default().to_owned(),
        })
    });
    let mut ports: Vec<HostPort> = ports.collect();
    // After a change of the node's address, its ports answer at the new one.
    let has_moved = |port: &&HostPort| {
        let networks = host.iter().flat_map(|it| &it.node_resources.node_networks);
        let mut own =
            networks.flat_map(|it| &it.addresses).filter_map(|it| it.address.parse().ok());
        port.to.is_some()
            && !port.is_static
            && !port.address.is_loopback()
            && !own.any(|it: IpAddr| it == port.address)
    };
    let at_node = |it: &HostPort| {
        Some(HostPort { address: node_address.filter(|new| *new != it.address)?, ..it.clone() })
    };
    ports.extend(ports.iter().filter(has_moved).filter_map(at_node).collect::<Vec<_>>());
    let phase = alloc.handover_phase();
    let lacks_ports = matches!(phase, Some(HandoverPhase::Standby | HandoverPhase::Switching));
    let predecessor = alloc.handover.as_ref().filter(|_| lacks_ports);
    Placement {
        node: alloc.node_id.clone(),
        node_name: alloc.node_name.clone(),
        node_address,
        ports,
        bridge,
        cni: cni.map(|_| own_addresses(alloc)).unwrap_or_default(),
        lan,
        unusable: BTreeSet::new(),
        uses_host_network: group.is_some_and(|group| {
            group.tasks.iter().any(|task| group.task_network(task) == TaskNetwork::Host)
        }),
        predecessor: predecessor.map(|handover| handover.from.as_str().to_owned()),
        is_waiting: phase == Some(HandoverPhase::Standby) && !is_canary(alloc),
        sleeper: sleeper(alloc),
    }
}

/// An allocation can still be asleep for a moment after its job has lost the settings.
fn sleeper(alloc: &Allocation) -> Option<Sleeper> {
    let settings = alloc.job.as_deref().and_then(sleep::Settings::of);
    let settings = settings.or_else(|| sleep::is_sleeping(alloc).then(sleep::Settings::default))?;
    let mut sleeper = Sleeper::default();
    (sleeper.node, sleeper.alloc) = (alloc.node_id.to_string(), alloc.id.to_string());
    (sleeper.after, sleeper.ignore_paths) = (settings.after.to_std(), settings.ignore_paths);
    Some(sleeper)
}

/// Returns the uses of `ports` on `node`, or on all nodes.
pub(crate) fn job_ports(state: &State, ports: &[u16], node: Option<&NodeId>) -> Vec<JobPort> {
    let mut found = BTreeSet::new();
    let mut add = |alloc: &Allocation| {
        let allocated = alloc.allocated_resources.shared.ports.iter().map(|port| port.value);
        for port in allocated.filter(|port| ports.contains(port)) {
            if !alloc.is_client_terminal() || may_return(state, alloc, port) {
                let (namespace, job) = (alloc.namespace.clone(), alloc.job_id.clone());
                found.insert(JobPort { node: alloc.node_id.clone(), port, namespace, job });
            }
        }
    };
    match node {
        Some(node) => state.allocs_by_node(node).for_each(|alloc| add(alloc)),
        None => state.allocs().for_each(|alloc| add(alloc)),
    }
    found.into_iter().collect()
}

/// Returns whether the job of an allocation that has ended is between two allocations with the
/// static `port` on that node.
fn may_return(state: &State, ended: &Allocation, port: u16) -> bool {
    let key = ended.job_key();
    let Some(job) = state.job(&key).filter(|job| !job.is_stopped() && !is_batch(job)) else {
        return false;
    };
    let Some(group) = job.group(&ended.task_group).filter(|group| group.count > 0) else {
        return false;
    };
    let of_tasks = group.tasks.iter().flat_map(|task| &task.resources.networks);
    let mut reserved = group.networks.iter().chain(of_tasks).flat_map(|it| &it.reserved_ports);
    if !reserved.any(|reserved| reserved.value == i64::from(port)) {
        return false;
    }
    if job.kind == JobType::System {
        return true;
    }
    let is_replaced = state
        .allocs_by_job(&key)
        .any(|other| other.name == ended.name && other.create_index > ended.create_index);
    let is_wanted = |index: u64| i64::try_from(index).is_ok_and(|index| index < group.count);
    !is_replaced && ended.index().is_none_or(is_wanted)
}
