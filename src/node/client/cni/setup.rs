//! Sets up the CNI network of an allocation: the host's filter, the attachment, service DNS and the
//! files in `/etc`.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;

use stead_driver::EtcFiles;
use stead_model::allocation::AllocNetworkStatus;
use stead_model::network::DnsConfig;
use stead_model::{Allocation, Node};
use stead_network::access::PortAccess;
use stead_network::cni::config::NetworkList;
use stead_network::cni::ports::{self, PortMapping};
use stead_network::cni::result::Assigned;
use stead_network::cni::{self, Attachment, Phase};
use stead_network::types::Dns;
use stead_network::{Mode, NetworkPlan, NetworkRequest, PortRequest, Protocols, etc_files};
use stead_sys::error;
use stead_sys::tasks::blocking;

use super::{DNS_SHUTDOWN_TIMEOUT, Operation, network_name};
use crate::checks::probe::OwnNetwork;
use crate::context::ClientContext;
use crate::discovery::dns::Listener;
use crate::journal::AllocRow;
use crate::task::env::{self, EnvInputs};
use crate::task::interpolate::Interpolator;
use crate::task::prepare::TaskSandbox;

/// The group's `network` block, interpolated.
struct Request {
    hostname: Option<String>,
    dns: Option<Dns>,
    args: BTreeMap<String, String>,
}

/// Attaches the allocation to its CNI network, if it has one, and describes it in `sandbox`. After
/// an agent restart, this keeps the existing attachment. `has_root` is whether a task has its own
/// root filesystem.
pub(crate) async fn set_up(
    client: &ClientContext,
    row: &mut AllocRow,
    sandbox: &mut TaskSandbox,
    has_root: bool,
) -> Result<(), String> {
    let Some(name) = network_name(&row.alloc).map(str::to_owned) else { return Ok(()) };
    // Boxed, so that allocations in other networks do not pay for the size of this future.
    let attached = Box::pin(attach(client, &name, row, sandbox, has_root)).await;
    client.cni.changed.notify_one();
    attached.map_err(|reason| format!("CNI network `{name}`: {reason}"))
}

async fn attach(
    client: &ClientContext,
    name: &str,
    row: &mut AllocRow,
    sandbox: &mut TaskSandbox,
    has_root: bool,
) -> Result<(), String> {
    let (alloc, node) = (&*row.alloc, Node::clone(&client.node.borrow()));
    let operation = Operation::begin(client, alloc.id.as_str()).await;
    let operation = operation.ok_or("this agent cannot create networks; hint: run it as root")?;
    let runtime = operation.runtime;
    let Request { hostname, dns, args } = request(alloc, &node, &client.settings.region)?;
    let mut plan = runtime.plan(alloc.id.as_str(), hostname).map_err(|error| error.to_string())?;
    let existing = recover(&operation).await?;
    let config = match &existing {
        Some(record) => record.config.clone(),
        None => runtime.load(name).await.map_err(|error| error::chain(&error))?,
    };
    let host_plan = prepare_host(client, alloc, &node, &config).await?;
    sandbox.is_new_network = existing.is_none();
    let record = if let Some(record) = existing {
        record
    } else {
        runtime.await_daemon(&config).await.map_err(|error| error::chain(&error))?;
        let port_mappings = port_mappings(alloc, &node, &config)?;
        let (alloc_id, dns) = (alloc.id.to_string(), dns.clone());
        let new =
            Attachment { alloc_id, config, args, dns, port_mappings, ..Attachment::default() };
        operation.add(new).await?
    };
    let assigned = record.assigned();
    let dns = merge_dns(dns.unwrap_or_default(), &assigned.dns);
    sandbox.status = status(&assigned, &dns);
    sandbox.hostname = Some(plan.hostname.clone());
    sandbox.netns = Some(runtime.netns(alloc.id.as_str()));
    if has_root {
        plan.dns = Some(with_service_dns(&operation, alloc, &assigned, dns).await);
        let address = assigned.v4.map(IpAddr::V4).or_else(|| assigned.v6.map(IpAddr::V6));
        sandbox.etc = write_etc(client, plan, address).await?;
    }
    drop(operation);
    row.network = host_plan.and_then(|plan| serde_json::to_value(plan).ok());
    Ok(())
}

fn request(alloc: &Allocation, node: &Node, region: &str) -> Result<Request, String> {
    let (job, group) = alloc.job.as_deref().zip(alloc.group()).ok_or("the job is missing")?;
    let env = env::environment(&EnvInputs::public(alloc, job, group, node, region));
    let interpolator = Interpolator { node, region, env: &env };
    let fill = |texts: &[String]| texts.iter().map(|text| interpolator.fill(text)).collect();
    let configs = group.networks.iter().filter_map(|network| network.cni.as_ref());
    let args = configs.flat_map(|cni| &cni.args);
    let args = args.map(|(key, value)| (interpolator.fill(key), interpolator.fill(value)));
    let workload = [
        ("NOMAD_REGION", region),
        ("NOMAD_NAMESPACE", alloc.namespace.as_str()),
        ("NOMAD_JOB_ID", job.id.as_str()),
        ("NOMAD_GROUP_NAME", alloc.task_group.as_str()),
        ("NOMAD_ALLOC_ID", alloc.id.as_str()),
    ];
    let network = group.networks.first();
    let hostname = network.map(|network| interpolator.fill(&network.hostname));
    Ok(Request {
        hostname: hostname.filter(|name| !name.is_empty()),
        dns: network.and_then(|network| network.dns.as_ref()).map(|dns| Dns {
            servers: fill(&dns.servers),
            searches: fill(&dns.searches),
            options: fill(&dns.options),
        }),
        args: cni::arguments(args.collect(), &workload).map_err(|error| error.to_string())?,
    })
}

/// Returns the attachment that a previous agent completed. Deletes one that is partial or has lost
/// its namespace, because ADD is not idempotent.
async fn recover(operation: &Operation<'_>) -> Result<Option<Attachment>, String> {
    let Some(record) = operation.record() else { return Ok(None) };
    if matches!(record.phase, Phase::Added | Phase::Remapping) {
        let is_intact = operation.runtime.is_intact(&record).await;
        if is_intact.map_err(|error| format!("failed to inspect the namespace: {error}"))? {
            return Ok(Some(record));
        }
    }
    // DEL reports a daemon that is still missing.
    operation.runtime.await_daemon(&record.config).await.unwrap_or_default();
    operation.delete(record).await.map(|()| None)
}

/// Installs the host's rules before a plugin can expose anything. Returns the plan to journal.
///
/// Mapped ports are registered like ports that a task binds on the host, so the same filter and the
/// same conflict checks apply. The rules of the built-in bridge restrict the forwarding, and guard
/// the loopback addresses that `portmap` makes routable.
async fn prepare_host(
    client: &ClientContext,
    alloc: &Allocation,
    node: &Node,
    config: &NetworkList,
) -> Result<Option<NetworkPlan>, String> {
    let mut access = crate::exposure::access(alloc, node);
    let info = config.info();
    if !info.maps_ports && !alloc.group().is_some_and(stead_model::cni::has_host_task) {
        access.ports.clear();
    }
    if access.ports.is_empty() && !info.is_routed {
        return Ok(None);
    }
    let port = |port: &PortAccess| PortRequest {
        label: port.label.clone(),
        host_ip: port.host_ip,
        host_port: port.host_port,
        to: 0,
        protocols: Protocols::Both,
    };
    let (alloc_id, ports) = (alloc.id.to_string(), access.ports.iter().map(port).collect());
    let request = NetworkRequest { alloc_id, mode: Mode::Host, hostname: None, dns: None, ports };
    let prepared = async {
        let Some(network) = client.networks.get().await? else { return Ok(None) };
        network.prepare_routing().await?;
        network.setup_with(&request, access).await.map(|status| Some(status.plan))
    };
    prepared.await.map_err(|error: stead_network::NetworkError| error::chain(&error))
}

/// Returns the mappings of the allocation's ports on the host's current addresses.
pub(super) fn port_mappings(
    alloc: &Allocation,
    node: &Node,
    config: &NetworkList,
) -> Result<Vec<PortMapping>, String> {
    let allocated = &alloc.allocated_resources.shared.ports;
    if allocated.is_empty() || !config.info().maps_ports {
        return Ok(Vec::new());
    }
    let links = stead_network::host_links();
    let links = links.map_err(|error| format!("failed to list the host's addresses: {error}"))?;
    let access = crate::exposure::access(alloc, node);
    let pairs = access.ports.iter().zip(allocated);
    Ok(pairs.flat_map(|(access, port)| ports::mappings(access, port.to, &links)).collect())
}

/// Fills the fields that the job's `dns` block omits from the plugins' result.
fn merge_dns(mut own: Dns, network: &Dns) -> Dns {
    for (field, default) in [
        (&mut own.servers, &network.servers),
        (&mut own.searches, &network.searches),
        (&mut own.options, &network.options),
    ] {
        if field.is_empty() {
            field.clone_from(default);
        }
    }
    own
}

/// As in Nomad, the main address is the IPv6 one if there is no other.
fn status(assigned: &Assigned, dns: &Dns) -> Option<AllocNetworkStatus> {
    let v6 = assigned.v6.map(|address| address.to_string());
    let address = assigned.v4.map(|address| address.to_string()).or_else(|| v6.clone())?;
    let Dns { servers, searches, options } = dns.clone();
    Some(AllocNetworkStatus {
        interface_name: assigned.interface.clone(),
        address,
        address_ipv6: v6.unwrap_or_default(),
        dns: (*dns != Dns::default()).then_some(DnsConfig { servers, searches, options }),
    })
}

fn host_resolv_confs() -> [String; 2] {
    etc_files::HOST_RESOLV_CONFS.map(|path| std::fs::read_to_string(path).unwrap_or_default())
}

/// Serves service names inside the namespace, unless the job or the network names its own servers.
/// The tasks get a real name server, which responds itself while no agent runs.
async fn with_service_dns(
    operation: &Operation<'_>,
    alloc: &Allocation,
    assigned: &Assigned,
    mut dns: Dns,
) -> Dns {
    let client = operation.client;
    let (Some(resolver), Some(own), true) = (&client.resolver, assigned.v4, dns.servers.is_empty())
    else {
        return dns;
    };
    let host = host_resolv_confs();
    let Some(nameserver): Option<Ipv4Addr> = etc_files::first_reachable(&host, own) else {
        return dns;
    };
    let previous = client.cni.state().dns.remove(operation.alloc_id);
    if let Some(tasks) = previous {
        tasks.shutdown(DNS_SHUTDOWN_TIMEOUT).await;
    }
    let sockets = operation.runtime.intercept_dns(operation.alloc_id, nameserver).await;
    match sockets.and_then(|it| Ok((Listener::from_std(it.udp, it.tcp)?, it.redirect))) {
        Ok((listener, redirect)) => {
            let tasks = resolver.serve_alloc(alloc, listener);
            let stop = tasks.stop_token();
            tasks.spawn("redirect", async move {
                stop.cancelled().await;
                drop(redirect);
            });
            client.cni.state().dns.insert(operation.alloc_id.to_owned(), tasks);
        }
        Err(error) => {
            client.emit_node_event(&format!(
                "Service names do not resolve in allocation {}: {error}",
                alloc.id.short()
            ));
            return dns;
        }
    }
    dns.servers = vec![nameserver.to_string()];
    if dns.searches.is_empty() {
        let of_host = host.iter().map(|text| etc_files::searches(text)).find(|it| !it.is_empty());
        dns.searches = resolver.register_alloc(alloc, None).to_vec();
        dns.searches.extend(of_host.into_iter().flatten().map(str::to_owned));
    }
    dns
}

async fn write_etc(
    client: &ClientContext,
    mut plan: NetworkPlan,
    address: Option<IpAddr>,
) -> Result<EtcFiles, String> {
    let dir = client.settings.state_dir.join("etc").join(&plan.alloc_id);
    let own = address.map(|address| (std::mem::take(&mut plan.hostname), address));
    let host = host_resolv_confs();
    let texts = etc_files::texts(&plan, own.as_slice(), &host.each_ref().map(String::as_str), &[]);
    let files = EtcFiles {
        gateway: None,
        hosts: Some(dir.join("hosts")),
        resolv_conf: Some(dir.join("resolv.conf")),
    };
    let failed = format!("failed to write to `{}`", dir.display());
    let write = move || {
        std::fs::create_dir_all(&dir)?;
        write_if_changed(&dir.join("hosts"), &texts.hosts)?;
        write_if_changed(&dir.join("resolv.conf"), &texts.resolv_conf)
    };
    blocking(write).await.map(|()| files).map_err(|error| format!("{failed}: {error}"))
}

/// Running tasks have the file mounted, so it is neither replaced nor truncated needlessly.
fn write_if_changed(path: &Path, text: &str) -> std::io::Result<()> {
    if std::fs::read_to_string(path).is_ok_and(|old| old == text) {
        return Ok(());
    }
    std::fs::write(path, text)
}

/// Returns the network from which checks probe the allocation's own addresses, in a CNI network.
pub(crate) fn own_network(alloc: &Allocation, sandbox: &TaskSandbox) -> Option<OwnNetwork> {
    network_name(alloc)?;
    let status = sandbox.status.as_ref()?;
    let addresses = [&status.address, &status.address_ipv6].into_iter();
    let addresses = addresses.filter_map(|text| text.parse().ok()).collect();
    Some(OwnNetwork { netns: sandbox.netns.clone()?, addresses })
}
