//! Builds the environment variables of a task.
//!
//! Sources, in increasing precedence: Nomad's computed variables, the task's tokens, metadata, and
//! the job's `env` block. Tasks without an image also inherit the agent's environment, which never
//! overrides another source.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::LazyLock;

use stead_model::allocation::AllocNetworkStatus;
use stead_model::{Allocation, Job, Node, Task, TaskGroup, connect, cpuset, credential};
use stead_sys::sort::CollectMap as _;
use stead_sys::text::excerpt;

use super::interpolate::Interpolator;
use crate::connect_native::{SOCKET_DIR, SOCKET_NAME};
use crate::workload::TaskCredentials;

/// Maximum length of one `NAME=value` that Linux passes to a program, in bytes.
const MAX_VARIABLE_BYTES: usize = (128 << 10) - 1;
/// Maximum length of the whole environment, in bytes. Linux allows no more with any stack limit.
const MAX_TOTAL_BYTES: usize = 6 << 20;

/// Inputs of a task's environment.
#[derive(Debug, Clone, Copy)]
pub struct EnvInputs<'a> {
    /// The allocation.
    pub alloc: &'a Allocation,
    /// Job of the allocation.
    pub job: &'a Job,
    /// Task group of the allocation.
    pub group: &'a TaskGroup,
    /// The task.
    pub task: &'a Task,
    /// The node.
    pub node: &'a Node,
    /// Region of the node.
    pub region: &'a str,
    /// Addresses of the allocation, once its network exists.
    pub network: Option<&'a AllocNetworkStatus>,
    /// Tokens and secrets of the task.
    pub given: &'a TaskCredentials,
    /// Directories as the task sees them.
    pub dirs: Dirs<'a>,
    /// Environment of the agent, for tasks that inherit it.
    pub host: &'a BTreeMap<String, String>,
}

impl<'a> EnvInputs<'a> {
    /// Returns the inputs of a group, without a network, tokens, secrets or the agent's environment.
    pub fn public(
        alloc: &'a Allocation,
        job: &'a Job,
        group: &'a TaskGroup,
        node: &'a Node,
        region: &'a str,
    ) -> Self {
        static EMPTY: LazyLock<(Task, TaskCredentials, BTreeMap<String, String>)> =
            LazyLock::new(Default::default);
        let ((task, given, host), dirs) = (&*EMPTY, Dirs::isolated());
        Self { alloc, job, group, task, node, region, network: None, given, dirs, host }
    }
}

/// Paths of a task's directories, as the task sees them.
#[derive(Debug, Clone, Copy)]
pub struct Dirs<'a> {
    /// Shared by the group.
    pub alloc: &'a Path,
    /// Private to the task.
    pub local: &'a Path,
    /// Secrets directory of the task.
    pub secrets: &'a Path,
}

impl Dirs<'static> {
    /// Returns the paths for a task with its own root filesystem.
    pub fn isolated() -> Self {
        Self {
            alloc: Path::new("/alloc"),
            local: Path::new("/local"),
            secrets: Path::new("/secrets"),
        }
    }
}

/// Returns whether an agent variable is withheld from tasks: Nomad's default `env.denylist`,
/// systemd's variables and `STEAD_*`.
pub fn is_denied(name: &str) -> bool {
    const NAMES: &[&str] = &[
        "CONSUL_TOKEN",
        "CONSUL_HTTP_TOKEN",
        "CONSUL_HTTP_TOKEN_FILE",
        "NOMAD_TOKEN",
        "VAULT_TOKEN",
        "NOMAD_LICENSE",
        "AWS_ACCESS_KEY_ID",
        "AWS_SECRET_ACCESS_KEY",
        "AWS_SESSION_TOKEN",
        "GOOGLE_APPLICATION_CREDENTIALS",
        "NOTIFY_SOCKET",
        "INVOCATION_ID",
        "JOURNAL_STREAM",
    ];
    NAMES.contains(&name) || name.starts_with("STEAD_")
}

/// Returns the part of the agent's environment that an isolated task inherits.
pub(super) fn without_credentials(host: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let mut inherited = host.clone();
    inherited.retain(|name, value| {
        let is_key = credential::is_generated(value) && !value.starts_with(['/', '-']);
        let is_named = credential::is_name(name) && credential::may_be_secret(name, value);
        !is_key && !is_named && credential::passwords(value).is_empty()
    });
    inherited
}

/// Removes the inherited variables that describe the agent's user from the `env` of an `exec` or
/// `java` task. The driver sets those of the task's user.
pub(super) fn drop_agent_user(
    task: &Task,
    host: &BTreeMap<String, String>,
    env: &mut BTreeMap<String, String>,
) {
    for name in ["HOME", "LOGNAME", "USER"] {
        if task.is_chrooted() && !task.env.contains_key(name) && env.get(name) == host.get(name) {
            env.remove(name);
        }
    }
}

/// Names the agent's variables that [`without_credentials`] has kept out of a task's `env`.
pub(super) fn withheld(
    host: &BTreeMap<String, String>,
    env: &BTreeMap<String, String>,
) -> Option<String> {
    let inherited = without_credentials(host);
    let is_withheld = |name: &&str| {
        !is_denied(name) && !inherited.contains_key(*name) && !env.contains_key(*name)
    };
    let names = host.keys().map(String::as_str).filter(is_withheld).collect::<Vec<_>>().join(", ");
    let hint = "hint: set them in the job, or list them in the client option `env.denylist`";
    (!names.is_empty())
        .then(|| format!("The agent's credentials are not inherited: {names}; {hint}"))
}

/// Builds the environment.
pub fn environment(inputs: &EnvInputs<'_>) -> BTreeMap<String, String> {
    let mut env = BTreeMap::new();
    add_identity(inputs, &mut env);
    add_dirs_and_limits(inputs, &mut env);
    add_ports(inputs, &mut env);
    env.extend(inputs.given.tokens.clone());
    add_metadata(inputs, &mut env);
    add_upstreams(inputs, &mut env);
    for (name, value) in inputs.host {
        if !env.contains_key(name) && !is_denied(name) {
            env.insert(name.clone(), value.clone());
        }
    }
    let known = inputs.given.among(&env);
    let interpolator = Interpolator { node: inputs.node, region: inputs.region, env: &known };
    let task_env = inputs
        .task
        .env
        .iter()
        .map(|(name, value)| (interpolator.fill(name), interpolator.fill(value)));
    env.extend(until_full(task_env));
    env.into_iter().map(|(name, value)| (sanitize_name(name), value)).collect_map()
}

/// Stops after the variable that exceeds the total limit, which [`check`] then reports.
fn until_full(
    variables: impl Iterator<Item = (String, String)>,
) -> impl Iterator<Item = (String, String)> {
    variables.scan(0, |total, (name, value)| {
        let has_room = *total <= MAX_TOTAL_BYTES;
        *total += name.len() + value.len();
        has_room.then_some((name, value))
    })
}

/// Fails if Linux could not pass `env` to a program unchanged. The error quotes no value.
pub(super) fn check(env: &BTreeMap<String, String>) -> Result<(), String> {
    let mut total = 0;
    for (name, value) in env {
        let length = name.len() + 1 + value.len();
        total += length;
        let problem = if name.contains('\0') || value.contains('\0') {
            "it contains a NUL byte".to_owned()
        } else if length > MAX_VARIABLE_BYTES {
            format!("it is longer than {MAX_VARIABLE_BYTES} bytes")
        } else {
            continue;
        };
        return Err(format!(
            "invalid environment variable {}: {problem}; hint: pass the value in a file",
            excerpt(name)
        ));
    }
    if total > MAX_TOTAL_BYTES {
        return Err(format!("the environment is larger than {} MiB", MAX_TOTAL_BYTES >> 20));
    }
    Ok(())
}

fn add_identity(inputs: &EnvInputs<'_>, env: &mut BTreeMap<String, String>) {
    env.extend(identity(inputs.alloc, inputs.job, inputs.node, inputs.region));
    if !inputs.task.name.is_empty() {
        env.insert("NOMAD_TASK_NAME".to_owned(), inputs.task.name.clone());
    }
}

/// Returns the variables that identify an allocation. They are available before its network exists.
pub fn identity(
    alloc: &Allocation,
    job: &Job,
    node: &Node,
    region: &str,
) -> BTreeMap<String, String> {
    let mut env = BTreeMap::new();
    let mut put = |name: &str, value: &str| {
        if !value.is_empty() {
            env.insert(name.to_owned(), value.to_owned());
        }
    };
    put("NOMAD_ALLOC_ID", alloc.id.as_str());
    put("NOMAD_SHORT_ALLOC_ID", alloc.id.short());
    put("NOMAD_ALLOC_NAME", &alloc.name);
    put("NOMAD_GROUP_NAME", &alloc.task_group);
    put("NOMAD_JOB_ID", &job.id);
    put("NOMAD_JOB_NAME", &job.name);
    put("NOMAD_JOB_PARENT_ID", &job.parent_id);
    put("NOMAD_DC", &node.datacenter);
    put("NOMAD_REGION", region);
    put("NOMAD_NAMESPACE", &alloc.namespace);
    put("NOMAD_PARENT_CGROUP", &node.cgroup_parent);
    if let Some(index) = alloc.index() {
        put("NOMAD_ALLOC_INDEX", &index.to_string());
    }
    env
}

fn add_dirs_and_limits(inputs: &EnvInputs<'_>, env: &mut BTreeMap<String, String>) {
    let mut put = |name: &str, value: String| {
        env.insert(name.to_owned(), value);
    };
    put("NOMAD_ALLOC_DIR", inputs.dirs.alloc.display().to_string());
    put("NOMAD_TASK_DIR", inputs.dirs.local.display().to_string());
    put("NOMAD_SECRETS_DIR", inputs.dirs.secrets.display().to_string());
    if inputs.given.tokens.contains_key("NOMAD_TOKEN") {
        put("NOMAD_UNIX_ADDR", format!("unix://{}/api.sock", inputs.dirs.secrets.display()));
    }
    if connect::is_native_task(inputs.group, inputs.task) {
        let socket = inputs.dirs.alloc.join(SOCKET_DIR).join(SOCKET_NAME);
        put("CONSUL_HTTP_ADDR", format!("unix://{}", socket.display()));
    }
    let Some(resources) = inputs.alloc.allocated_resources.tasks.get(&inputs.task.name) else {
        return;
    };
    if resources.memory.memory_mb > 0 {
        put("NOMAD_MEMORY_LIMIT", resources.memory.memory_mb.to_string());
    }
    if resources.memory.memory_max_mb > 0 {
        put("NOMAD_MEMORY_MAX_LIMIT", resources.memory.memory_max_mb.to_string());
    }
    if resources.cpu.cpu_shares > 0 {
        put("NOMAD_CPU_LIMIT", resources.cpu.cpu_shares.to_string());
    }
    if !resources.cpu.reserved_cores.is_empty() {
        put("NOMAD_CPU_CORES", cpuset::list(&resources.cpu.reserved_cores));
    }
}

fn add_ports(inputs: &EnvInputs<'_>, env: &mut BTreeMap<String, String>) {
    let on_host = inputs.group.host_port_labels();
    for port in &inputs.alloc.allocated_resources.shared.ports {
        let label = &port.label;
        let host_port = port.value.to_string();
        let inside = if port.to > 0 { port.to.to_string() } else { host_port.clone() };
        let address = address(&port.host_ip, &host_port);
        let mut put = |prefix: &str, value: &str| {
            env.insert(format!("NOMAD_{prefix}_{label}"), value.to_owned());
        };
        put("ADDR", &address);
        put("HOST_ADDR", &address);
        put("IP", &port.host_ip);
        put("HOST_IP", &port.host_ip);
        put("PORT", &inside);
        put("ALLOC_PORT", &inside);
        put("HOST_PORT", &host_port);
        let network = inputs.network.filter(|_| !on_host.contains(label.as_str()));
        if let Some(network) = network.filter(|network| !network.address.is_empty()) {
            put("ALLOC_INTERFACE", &network.interface_name);
            put("ALLOC_IP", &network.address);
            put("ALLOC_ADDR", &self::address(&network.address, &inside));
        }
    }
}

/// As in Nomad, each variable has the service's name as written, and as a shell accepts it.
fn add_upstreams(inputs: &EnvInputs<'_>, env: &mut BTreeMap<String, String>) {
    let interpolator = Interpolator { node: inputs.node, region: inputs.region, env };
    let mut added = Vec::new();
    let sidecars = connect::proxies(inputs.group).into_iter();
    for upstream in sidecars.filter(|it| it.inbound_label.is_some()).flat_map(|it| it.upstreams) {
        let name = interpolator.fill(&upstream.destination_name);
        let ip = match interpolator.fill(&upstream.local_bind_address).as_str() {
            "0.0.0.0" | "::" | "localhost" => "127.0.0.1".to_owned(),
            ip => ip.to_owned(),
        };
        let port = upstream.local_bind_port.to_string();
        for (kind, value) in [("ADDR", address(&ip, &port)), ("IP", ip), ("PORT", port)] {
            let variable = format!("NOMAD_UPSTREAM_{kind}_{name}");
            added.extend([(for_shell(&variable), value.clone()), (variable, value)]);
        }
    }
    env.extend(added);
}

fn address(ip: &str, port: &str) -> String {
    if ip.contains(':') { format!("[{ip}]:{port}") } else { format!("{ip}:{port}") }
}

fn add_metadata(inputs: &EnvInputs<'_>, env: &mut BTreeMap<String, String>) {
    let mut meta: BTreeMap<&str, &str> = BTreeMap::new();
    if let Some(parameterized) =
        inputs.job.parameterized_job.as_ref().filter(|_| inputs.job.dispatched)
    {
        meta.extend(parameterized.meta_optional.iter().map(|key| (key.as_str(), "")));
    }
    for level in [&inputs.job.meta, &inputs.group.meta, &inputs.task.meta] {
        meta.extend(level.iter().map(|(key, value)| (key.as_str(), value.as_str())));
    }
    let interpolator = Interpolator { node: inputs.node, region: inputs.region, env };
    let filled = meta.into_iter().map(|(key, value)| (key.to_owned(), interpolator.fill(value)));
    let filled: Vec<(String, String)> = until_full(filled).collect();
    for (key, value) in filled {
        env.insert(format!("NOMAD_META_{}", key.to_uppercase()), value.clone());
        env.insert(format!("NOMAD_META_{key}"), value);
    }
}

/// Replaces characters that a shell rejects with `_` in names derived from labels and keys, as
/// Nomad does.
fn sanitize_name(name: String) -> String {
    const DERIVED_PREFIXES: &[&str] = &["ADDR_", "IP_", "PORT_", "HOST_PORT_", "META_"];
    let is_derived = name
        .strip_prefix("NOMAD_")
        .is_some_and(|rest| DERIVED_PREFIXES.iter().any(|prefix| rest.starts_with(prefix)));
    if is_derived { for_shell(&name) } else { name }
}

fn for_shell(name: &str) -> String {
    name.chars()
        .map(|c| if c.is_ascii_alphanumeric() || matches!(c, '_' | '.') { c } else { '_' })
        .collect()
}

#[cfg(test)]
mod tests {
    use stead_model::resources::{AllocatedPort, AllocatedTaskResources};

    use super::*;

    fn build(host: &[(&str, &str)]) -> BTreeMap<String, String> {
        let node = Node { datacenter: "dc1".to_owned(), ..Node::default() };
        let mut alloc = Allocation {
            id: "32734d69-a3a0-4c9b-d8a0-8acb8ec34fb9".into(),
            name: "web.app[3]".to_owned(),
            namespace: "default".to_owned(),
            task_group: "app".to_owned(),
            ..Allocation::default()
        };
        let mut resources = AllocatedTaskResources::default();
        resources.cpu.cpu_shares = 100;
        resources.cpu.reserved_cores = vec![5, 0, 1, 2];
        resources.memory.memory_mb = 64;
        alloc.allocated_resources.tasks.insert("main".to_owned(), resources);
        alloc.allocated_resources.shared.ports.push(AllocatedPort {
            label: "http-alt".to_owned(),
            value: 20123,
            to: 80,
            host_ip: "10.0.0.7".to_owned(),
            ignore_collision: false,
        });
        let map = |pairs: &[(&str, &str)]| -> BTreeMap<String, String> {
            pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect()
        };
        let job = Job {
            id: "web".to_owned(),
            meta: map(&[("a-b", "job"), ("only", "${node.datacenter}")]),
            ..Job::default()
        };
        let group = TaskGroup { meta: map(&[("a-b", "group")]), ..TaskGroup::default() };
        let task = Task {
            name: "main".to_owned(),
            env: map(&[
                ("URL", "http://${NOMAD_ADDR_http-alt}"),
                ("PATH", "/job"),
                ("PASSWORD", "${secret.db.password}"),
            ]),
            ..Task::default()
        };
        let network = AllocNetworkStatus {
            interface_name: "eth0".to_owned(),
            address: "172.26.64.9".to_owned(),
            ..AllocNetworkStatus::default()
        };
        let given = TaskCredentials {
            tokens: map(&[("NOMAD_TOKEN", "a.b.c")]),
            secrets: map(&[("secret.db.password", "p")]),
        };
        environment(&EnvInputs {
            alloc: &alloc,
            job: &job,
            group: &group,
            task: &task,
            node: &node,
            region: "global",
            network: Some(&network),
            given: &given,
            dirs: Dirs::isolated(),
            host: &map(host),
        })
    }

    #[test]
    fn environment_has_identity_directories_and_ports() {
        let env = build(&[]);
        let expected = [
            ("NOMAD_ALLOC_DIR", "/alloc"),
            ("NOMAD_ALLOC_INDEX", "3"),
            ("NOMAD_SHORT_ALLOC_ID", "32734d69"),
            ("NOMAD_CPU_CORES", "0-2,5"),
            ("NOMAD_CPU_LIMIT", "100"),
            ("NOMAD_MEMORY_LIMIT", "64"),
            ("NOMAD_PORT_http_alt", "80"),
            ("NOMAD_HOST_PORT_http_alt", "20123"),
            ("NOMAD_ADDR_http_alt", "10.0.0.7:20123"),
            ("NOMAD_ALLOC_ADDR_http-alt", "172.26.64.9:80"),
            ("NOMAD_META_A_B", "group"),
            ("NOMAD_META_a_b", "group"),
            ("NOMAD_META_ONLY", "dc1"),
            ("URL", "http://10.0.0.7:20123"),
            ("NOMAD_TOKEN", "a.b.c"),
            ("NOMAD_UNIX_ADDR", "unix:///secrets/api.sock"),
            ("PASSWORD", "p"),
        ];
        for (name, value) in expected {
            assert_eq!(env.get(name).map(String::as_str), Some(value), "{name}");
        }
        assert!(
            !env.contains_key("NOMAD_JOB_PARENT_ID") && !env.contains_key("secret.db.password")
        );
    }

    #[test]
    fn a_value_that_linux_cannot_pass_is_an_error() {
        let error = |value: &str| check(&build(&[("KEY", value)])).unwrap_err();
        assert!(error("s3cret\0").contains("KEY: it contains a NUL"));
        assert!(!error("s3cret\0").contains("s3cret"));
        assert!(error(&"x".repeat(128 << 10)).contains("longer than"));
        assert_eq!(check(&build(&[("KEY", "a\n\u{1b}")])), Ok(()));
    }

    #[test]
    fn agent_environment_has_low_precedence_and_is_filtered() {
        let env = build(&[
            ("PATH", "/agent"),
            ("HOME", "/root"),
            ("NOMAD_TOKEN", "x"),
            ("STEAD_TOKEN", "x"),
        ]);
        assert_eq!(env["PATH"], "/job");
        assert_eq!(env["HOME"], "/root");
        assert!(env["NOMAD_TOKEN"] != "x" && !env.contains_key("STEAD_TOKEN"));
    }
}
