//! Finds the agent settings that a job needs in place of Consul, Vault and Docker, from the text of
//! its configuration, environment and templates. Pure: no I/O, clock or randomness.

use stead_model::bind_mount::{bind_mounts, items};
use stead_model::consul::API_PORT_ATTRIBUTE;
use stead_model::{Job, NetworkResource, Node, Task, TaskGroup, docker_socket, vault};

use super::consul::{consul_names, is_external};
use super::references::{DOCKER_BRIDGE, lines, values};
use super::{Cluster, Subject};

/// Ways to write the address of the task's own node.
const THIS_NODE: [&str; 8] = [
    "bridge_ip",
    "127.0.0.1",
    "localhost",
    "ip-address",
    "NOMAD_IP_",
    "NOMAD_HOST_IP_",
    "host.docker.internal",
    DOCKER_BRIDGE,
];

/// Settings of common programs that read Consul's catalog or keys.
const CONSUL_READERS: [&str; 6] = [
    "consulcatalog",
    "providers.consul",
    "providers_consul",
    "consul_sd_configs",
    "fabiolb/fabio",
    "registry.consul.addr",
];

const VAULT_NAME: &str = "vault.service.consul";

/// An agent setting that is off by default.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum AgentSetting {
    /// Consul's HTTP API. A real Consul serves it too.
    ConsulApi,
    /// Consul's DNS port. A real Consul serves it too.
    ConsulDns,
    /// The read-only Docker Engine API.
    DockerApi,
    /// A real Vault, for a task that uses Vault's own API.
    VaultAddress,
}

impl AgentSetting {
    /// Returns the setting as it is written in the agent's configuration.
    pub(crate) fn hcl(self) -> &'static str {
        match self {
            Self::ConsulApi => "consul { builtin_api { enabled = true } }",
            Self::ConsulDns => "consul { builtin_dns { enabled = true } }",
            Self::DockerApi => "client { docker_api { enabled = true } }",
            Self::VaultAddress => "vault { enabled = true, address = \"…\" }",
        }
    }

    /// Returns whether the node has the setting, or a real server in its place.
    pub(crate) fn is_on(self, node: &Node) -> bool {
        let has_port = |name: &str| node.attributes.get(name).is_some_and(|port| port != "-1");
        match self {
            Self::ConsulApi => is_external(node) || has_port(API_PORT_ATTRIBUTE),
            Self::ConsulDns => is_external(node) || has_port("consul.dns.port"),
            Self::DockerApi => docker_socket::is_served_by(node),
            Self::VaultAddress => vault::is_external(node),
        }
    }
}

/// A setting that a task needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Requirement {
    pub setting: AgentSetting,
    /// The part of the task that needs it, as a sentence about the task.
    pub cause: String,
}

impl Requirement {
    /// Returns the warning for `task` if none of its nodes has the setting.
    pub(super) fn warning(&self, task: &Task) -> String {
        let (lack, alternative) = match self.setting {
            AgentSetting::ConsulApi => ("serves Consul's HTTP API", ""),
            AgentSetting::ConsulDns => ("serves Consul's DNS port", ""),
            AgentSetting::DockerApi => ("serves Docker's API", ""),
            AgentSetting::VaultAddress => (
                "uses a real Vault; the built-in store has no Vault API and no tokens",
                "read secrets with `secret` in a template, or ",
            ),
        };
        format!(
            "task {:?}: {}, and no node that it may use {lack}; hint: {alternative}set `{}` in the \
             agent's configuration",
            task.name,
            self.cause,
            self.setting.hcl()
        )
    }
}

/// Returns the settings that `task` needs, each once. Needs no cluster.
pub(crate) fn of_task(job: &Job, group: &TaskGroup, task: &Task) -> Vec<Requirement> {
    let subject = Subject { job, group, task, nodes: &[] };
    let values = values(subject);
    let lines = lines(subject, &values);
    let mounts = task.config.iter().filter(|_| task.is_container()).flat_map(bind_mounts);
    let socket = mounts.map(|mount| mount.source).find(|path| docker_socket::is_socket_path(path));
    let volumes = task.volume_mounts.iter().filter_map(|mount| group.volumes.get(&mount.volume));
    let mut volumes = volumes.map(|volume| volume.source.as_str());
    let socket = socket.or_else(|| volumes.find(|name| is_socket_volume(name)));
    let causes = [
        (AgentSetting::ConsulApi, consul_api(job, &lines)),
        (AgentSetting::ConsulDns, consul_dns(subject, &lines)),
        (AgentSetting::DockerApi, socket.map(|path| format!("it mounts {path:?}"))),
        (AgentSetting::VaultAddress, vault_api(subject, &lines)),
    ];
    let needed =
        |(setting, cause): (_, Option<String>)| Some(Requirement { setting, cause: cause? });
    causes.into_iter().filter_map(needed).collect()
}

/// Returns whether the name of a host volume suggests Docker's socket, such as `docker-sock-ro`.
pub(super) fn is_socket_volume(name: &str) -> bool {
    name.contains("sock") && (name.contains("docker") || name.contains("podman"))
}

/// Returns those of the task's requirements that none of its nodes meets.
pub(super) fn unmet(subject: Subject<'_>, cluster: &Cluster<'_>) -> Vec<Requirement> {
    let mut all = of_task(subject.job, subject.group, subject.task);
    all.retain(|needed| {
        // Another job may run Vault.
        let is_registered = needed.cause.contains(VAULT_NAME) && (cluster.has_service)("vault");
        !is_registered && subject.on_all_nodes(|node| !needed.setting.is_on(node))
    });
    all
}

fn mentions(lines: &[&str], word: &str) -> bool {
    lines.iter().any(|line| line.to_ascii_lowercase().contains(word))
}

/// Returns whether a line has `port` on the task's own node, or on a name of Consul's agents.
fn has_local_port(lines: &[&str], port: &str) -> bool {
    let is_local = |line: &str| {
        line.contains("consul.service.") || THIS_NODE.iter().any(|address| line.contains(address))
    };
    let has_port = |line: &str| {
        line.split(port).skip(1).any(|rest| !rest.starts_with(|c: char| c.is_ascii_digit()))
    };
    lines.iter().any(|line| has_port(line) && is_local(line))
}

fn listens_on(job: &Job, number: i64) -> bool {
    let networks = job.task_groups.iter().flat_map(|group| &group.networks);
    networks.flat_map(NetworkResource::ports).any(|port| port.value == number || port.to == number)
}

fn consul_api(job: &Job, lines: &[&str]) -> Option<String> {
    let reader = |line: &&str| {
        let line = line.to_ascii_lowercase();
        // Traefik's providers may be switched off by name.
        let is_off = line.contains("consulcatalog=false") || line.contains("consul=false");
        CONSUL_READERS.into_iter().find(|setting| !is_off && line.contains(setting))
    };
    if let Some(setting) = lines.iter().find_map(reader) {
        return Some(format!("`{setting}` reads from Consul"));
    }
    let uses_port = mentions(lines, "consul") && has_local_port(lines, ":8500");
    (uses_port && !listens_on(job, 8500)).then(|| "it connects to Consul on port 8500".to_owned())
}

fn consul_dns(subject: Subject<'_>, lines: &[&str]) -> Option<String> {
    let uses_port = [":8600", "#8600", "@8600"].into_iter().any(|port| has_local_port(lines, port));
    if uses_port && mentions(lines, "consul") && !listens_on(subject.job, 8600) {
        return Some("it queries Consul's DNS on port 8600".to_owned());
    }
    let resolver = own_resolver(subject)?;
    let name = lines.iter().copied().flat_map(consul_names).next()?;
    Some(format!("its resolver {resolver:?} has to forward {name:?} to port 8600"))
}

/// Returns the task's first DNS server, if that replaces the node's.
pub(super) fn own_resolver(subject: Subject<'_>) -> Option<&str> {
    let of_task = subject.task.config.iter().flat_map(|config| items(config, "dns_servers"));
    let of_group = subject.group.networks.iter().filter_map(|network| network.dns.as_ref());
    let of_group = of_group.flat_map(|dns| &dns.servers).map(String::as_str);
    let first = of_task.filter_map(serde_json::Value::as_str).chain(of_group).next()?;
    (first != DOCKER_BRIDGE && !first.contains("bridge_ip")).then_some(first)
}

fn vault_api(subject: Subject<'_>, lines: &[&str]) -> Option<String> {
    let mut services = subject.job.task_groups.iter().flat_map(TaskGroup::all_services);
    if services.any(|service| service.name == "vault") || listens_on(subject.job, 8200) {
        return None;
    }
    let brings_token =
        subject.task.env.get("VAULT_TOKEN").is_some_and(|token| !token.contains("${"));
    let uses_token = mentions(lines, "vault_token") || mentions(lines, "vault_addr");
    if subject.task.vault.is_some() && uses_token && !brings_token {
        return Some("it uses its Vault token".to_owned());
    }
    let mut names = lines.iter().copied().flat_map(consul_names);
    let is_vault = |name: &str| name == VAULT_NAME || name.ends_with(".vault.service.consul");
    names.any(is_vault).then(|| format!("it connects to {VAULT_NAME}"))
}
