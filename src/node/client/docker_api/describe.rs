//! Describes a task as a Docker container.
//!
//! The description is built from the job, not from the running task, whose arguments and labels may
//! hold secrets. Only Nomad's own variables are interpolated; a reference to any other stays as it
//! is written.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Map, Value};
use stead_docker::{Image, Mount, Network, Port, Spec};
use stead_image::{Digest, ImageConfig, Reference, Store};
use stead_model::allocation::AllocNetworkStatus;
use stead_model::bind_mount::{is_read_only, items, mount_type};
use stead_model::project::is_project;
use stead_model::task_network::{NetworkMode, TaskNetwork};
use stead_model::{Allocation, Node, Task, Timestamp};

use crate::alloc::dir::AllocDir;
use crate::bridge_subnet;
use crate::context::ClientContext;
use crate::task::env::{self, Dirs, EnvInputs};
use crate::task::handle::TaskSnapshot;
use crate::task::interpolate::Interpolator;
use crate::task::prepare::{self, TaskRef, TaskSandbox};
use crate::workload::TaskCredentials;

type Config = Map<String, Value>;

/// Returns `None` if the allocation's job is lost. Blocks on the image store.
pub(super) fn spec(
    client: &ClientContext,
    alloc: &Allocation,
    name: &str,
    sandbox: &TaskSandbox,
    snapshot: &TaskSnapshot,
) -> Option<Spec> {
    let task_ref = TaskRef::find(alloc, name).ok()?;
    let (task, node) = (task_ref.task, Arc::clone(&client.node.borrow()));
    // After a restart of the agent, a proxy may list a running task before its network is recovered.
    let status = sandbox.status.as_ref().or(alloc.network_status.as_ref());
    let env = public_env(client, task_ref, &node, status);
    let interpolator = Interpolator { node: &node, region: &client.settings.region, env: &env };
    let config = task.config.as_ref().map(|it| interpolator.fill_map(it)).unwrap_or_default();
    let image_name = if task.is_container() {
        text(&config, "image").unwrap_or_default().trim_start_matches("docker://").to_owned()
    } else {
        format!("localhost/{}", task.driver)
    };
    let stored = client.images.as_ref().zip(snapshot.image);
    let stored = stored.and_then(|(store, id)| stored_image(store, id, &image_name));
    let (image, defaults) =
        stored.unwrap_or_else(|| (empty_image(&image_name, alloc), Arc::default()));
    let (entrypoint, command) = command_line(&config, &defaults);
    let network = network(task_ref, &node, status);
    let resources = alloc.allocated_resources.tasks.get(name);
    let limited = resources.filter(|it| it.memory.memory_max_mb >= 0);
    let memory_mb = limited.map_or(0, |it| it.memory.memory_max_mb.max(it.memory.memory_mb));
    let user = Some(interpolator.fill(&task.user)).filter(|user| !user.is_empty());
    let work_dir =
        ["work_dir", "working_dir", "cwd"].into_iter().find_map(|key| text(&config, key));
    let mut spec = Spec {
        id: Digest::of(format!("{}/{name}", alloc.id).as_bytes()).hex(),
        name: format!("{name}-{}", alloc.id),
        alloc_id: alloc.id.to_string(),
        task: name.to_owned(),
        created: alloc.create_time,
        image_name,
        image: Some(image),
        entrypoint,
        command,
        user: user.unwrap_or_else(|| defaults.user.clone()),
        work_dir: work_dir.unwrap_or(&defaults.working_dir).to_owned(),
        hostname: hostname(&config, &network, sandbox, alloc, &node),
        labels: labels(task_ref, &node, &config, &defaults),
        ports: ports(task_ref, &config, &defaults),
        mounts: mounts(task_ref, &config, interpolator),
        network,
        is_privileged: config.get("privileged").is_some_and(|flag| *flag == true),
        memory_limit_bytes: u64::try_from(memory_mb).unwrap_or(0).saturating_mul(1 << 20),
        cpu_shares: resources.and_then(|it| u64::try_from(it.cpu.cpu_shares).ok()).unwrap_or(0),
    };
    if is_project(task_ref.job) {
        super::project::complete(client, task_ref, &snapshot.state, &mut spec);
    }
    Some(spec)
}

/// Returns the variables that Nomad computes, without tokens. None comes from the job's `env`, a
/// template, a secret or the agent's environment.
fn public_env(
    client: &ClientContext,
    task_ref: TaskRef<'_>,
    node: &Node,
    network: Option<&AllocNetworkStatus>,
) -> BTreeMap<String, String> {
    let TaskRef { alloc, job, group, task } = task_ref;
    let dir = AllocDir::new(&client.settings.alloc_dir, &alloc.id);
    let on_host = prepare::task_dirs(client, &dir, alloc, &task.name);
    let on_host = Dirs { alloc: &on_host.shared, local: &on_host.local, secrets: &on_host.secrets };
    env::environment(&EnvInputs {
        alloc,
        job,
        group,
        task: &Task { env: BTreeMap::new(), ..task.clone() },
        node,
        region: &client.settings.region,
        network,
        given: &TaskCredentials::default(),
        dirs: if task.is_unconfined() { on_host } else { Dirs::isolated() },
        host: &BTreeMap::new(),
    })
}

fn text<'a>(config: &'a Config, key: &str) -> Option<&'a str> {
    config.get(key)?.as_str().filter(|text| !text.is_empty())
}

pub(super) fn scalar(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

pub(super) fn strings(config: &Config, key: &str) -> Vec<String> {
    items(config, key).iter().map(scalar).collect()
}

/// Returns the entries of a map, which a job may write as several blocks.
pub(super) fn entries<'a>(config: &'a Config, key: &str) -> Vec<(&'a String, &'a Value)> {
    items(config, key).iter().filter_map(Value::as_object).flatten().collect()
}

/// Describes the image of a task that has none in the store. Clients expect one for each container.
fn empty_image(name: &str, alloc: &Allocation) -> Image {
    let has_version = name.rsplit('/').next().is_some_and(|last| last.contains(':'));
    Image {
        id: format!("sha256:{}", Digest::of(name.as_bytes()).hex()),
        tags: vec![if has_version { name.to_owned() } else { format!("{name}:latest") }],
        digests: Vec::new(),
        stored: alloc.create_time,
        size_bytes: 0,
        architecture: String::new(),
        labels: BTreeMap::new(),
    }
}

/// The image has only the name that this task uses. Its others may belong to other namespaces.
fn stored_image(store: &Store, id: Digest, name: &str) -> Option<(Image, Arc<ImageConfig>)> {
    let stored = store.get(&Reference::Id(id))?;
    let (mut tags, mut digests) = (Vec::new(), Vec::new());
    if let Ok(Reference::Registry(name)) = name.parse::<Reference>() {
        let repository = match name.registry() {
            "docker.io" => name.repository().trim_start_matches("library/").to_owned(),
            registry => format!("{registry}/{}", name.repository()),
        };
        tags.extend(name.tag().map(|tag| format!("{repository}:{tag}")));
        let digest = name.digest().copied().or_else(|| store.pulled_digest(&name, &id));
        digests.extend(digest.map(|digest| format!("{repository}@{digest}")));
    }
    let age = store.stored_at(&id).and_then(|at| at.duration_since(std::time::UNIX_EPOCH).ok());
    let image = Image {
        id: id.to_string(),
        tags,
        digests,
        stored: Timestamp(age.and_then(|age| i64::try_from(age.as_nanos()).ok()).unwrap_or(0)),
        size_bytes: stored.size,
        architecture: stored.config.architecture.clone(),
        labels: stored.config.labels.clone(),
    };
    Some((image, Arc::clone(&stored.config)))
}

/// Returns the entrypoint and the command, with the image's defaults.
pub(crate) fn command_line(config: &Config, image: &ImageConfig) -> (Vec<String>, Vec<String>) {
    let mut command: Vec<String> = text(config, "command").map(str::to_owned).into_iter().collect();
    command.extend(strings(config, "args"));
    let mut entrypoint = strings(config, "entrypoint");
    if command.is_empty() && entrypoint.iter().all(String::is_empty) {
        command.clone_from(&image.cmd);
    }
    if entrypoint.is_empty() {
        entrypoint.clone_from(&image.entrypoint);
    } else if entrypoint == [""] {
        entrypoint.clear();
    }
    (entrypoint, command)
}

/// Returns the image's labels, the job's, and those that Nomad's Docker driver can add.
fn labels(
    task_ref: TaskRef<'_>,
    node: &Node,
    config: &Config,
    image: &ImageConfig,
) -> BTreeMap<String, String> {
    let TaskRef { alloc, job, task, .. } = task_ref;
    let mut labels = image.labels.clone();
    labels
        .extend(entries(config, "labels").into_iter().map(|(name, it)| (name.clone(), scalar(it))));
    let nomad = [
        ("alloc_id", alloc.id.as_str()),
        ("job_id", job.id.as_str()),
        ("job_name", job.name.as_str()),
        ("parent_job_id", job.parent_id.as_str()),
        ("task_group_name", alloc.task_group.as_str()),
        ("task_name", task.name.as_str()),
        ("namespace", alloc.namespace.as_str()),
        ("node_id", node.id.as_str()),
        ("node_name", node.name.as_str()),
    ];
    for (name, value) in nomad.into_iter().filter(|(_, value)| !value.is_empty()) {
        labels.insert(format!("com.hashicorp.nomad.{name}"), value.to_owned());
    }
    labels
}

fn network(task_ref: TaskRef<'_>, node: &Node, status: Option<&AllocNetworkStatus>) -> Network {
    let TaskRef { group, task, .. } = task_ref;
    let named = |name: &str| Network { name: name.to_owned(), ..Network::default() };
    let status = match (group.task_network(task), status) {
        (TaskNetwork::Group, Some(status)) => status,
        (TaskNetwork::Host, _) => return named("host"),
        (TaskNetwork::Loopback | TaskNetwork::Group, _) => return named("none"),
    };
    let (address, address_v6) = (status.address.clone(), status.address_ipv6.clone());
    if let Some(cni) = group.networks.first().filter(|network| network.mode.starts_with("cni/")) {
        return Network { address, address_v6, ..named(&cni.mode) };
    }
    let name = if let NetworkMode::Named(name) = group.mode_of(task) { name } else { "bridge" };
    let subnet = node.attributes.get(bridge_subnet::ACTIVE).and_then(|it| it.split_once('/'));
    Network {
        name: name.to_owned(),
        address,
        address_v6,
        gateway: node.attributes.get(bridge_subnet::GATEWAY).cloned().unwrap_or_default(),
        prefix_len: subnet.and_then(|(_, length)| length.parse().ok()).unwrap_or(0),
    }
}

fn hostname(
    config: &Config,
    network: &Network,
    sandbox: &TaskSandbox,
    alloc: &Allocation,
    node: &Node,
) -> String {
    let host = node.attributes.get("unique.hostname").filter(|_| network.name == "host");
    let inherited = host.or(sandbox.hostname.as_ref()).map(String::as_str);
    let from_id =
        || alloc.id.as_str().chars().filter(char::is_ascii_alphanumeric).take(12).collect();
    text(config, "hostname").or(inherited).map_or_else(from_id, str::to_owned)
}

/// Returns the ports in the task's `config`, for TCP and UDP as in Nomad, and the image's. Other
/// tasks have none, so a proxy that exposes all containers does not expose them.
fn ports(task_ref: TaskRef<'_>, config: &Config, image: &ImageConfig) -> Vec<Port> {
    let mut labels = strings(config, "ports");
    labels.extend(entries(config, "port_map").into_iter().map(|(label, _)| label.clone()));
    let allocated = task_ref.alloc.allocated_resources.shared.ports.iter();
    let mut ports = Vec::new();
    for port in allocated.filter(|port| labels.contains(&port.label)) {
        ports.extend(["tcp", "udp"].map(|protocol| Port {
            number: if port.to == 0 { port.value } else { port.to },
            protocol: protocol.to_owned(),
            published: Some((port.host_ip.clone(), port.value)),
        }));
    }
    if is_project(task_ref.job) {
        ports = super::project::ports(task_ref);
    }
    for exposed in &image.exposed_ports {
        let (number, protocol) = exposed.split_once('/').unwrap_or((exposed, "tcp"));
        let Ok(number) = number.parse::<u16>() else { continue };
        expose(&mut ports, number, protocol);
    }
    ports
}

/// Adds an unpublished port, unless it is listed.
pub(super) fn expose(ports: &mut Vec<Port>, number: u16, protocol: &str) {
    if !ports.iter().any(|port| port.number == number && port.protocol == protocol) {
        ports.push(Port { number, protocol: protocol.to_owned(), published: None });
    }
}

/// Returns the mounts without their options, which may hold the password of a network share.
fn mounts(task_ref: TaskRef<'_>, config: &Config, interpolator: Interpolator<'_>) -> Vec<Mount> {
    let mount = |kind: &str, source: &str, target: &str, read_only: bool| Mount {
        kind: kind.to_owned(),
        source: source.to_owned(),
        target: target.to_owned(),
        read_only,
    };
    let mut mounts = Vec::new();
    for entry in strings(config, "volumes") {
        let mut parts = entry.split(':');
        let (Some(source), Some(target)) = (parts.next(), parts.next()) else { continue };
        let is_named = text(config, "volume_driver").is_some() && !source.contains('/');
        let read_only = parts.next().is_some_and(|options| options.split(',').any(|it| it == "ro"));
        mounts.push(mount(if is_named { "volume" } else { "bind" }, source, target, read_only));
    }
    for block in items(config, "mount").iter().chain(items(config, "mounts")) {
        let field = |name: &str| block[name].as_str();
        let (source, target) = (field("source").unwrap_or(""), field("target").unwrap_or(""));
        mounts.push(mount(mount_type(block), source, target, is_read_only(block)));
    }
    for one in &task_ref.task.volume_mounts {
        let Some(request) = task_ref.group.volumes.get(&one.volume) else { continue };
        let (target, read_only) =
            (interpolator.fill(&one.destination), one.read_only || request.read_only);
        mounts.push(mount("volume", &request.source, &target, read_only));
    }
    mounts
}
