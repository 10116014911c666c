//! Consul Connect: adds the tasks and ports that a sidecar or an ingress gateway needs.
//!
//! The tasks are stored as in Nomad, with Envoy's settings. The node's proxy takes their place:
//! see `stead_model::connect`.
//!
//! Pure: no I/O, clock or randomness.

use serde_json::{Value, json};
use stead_model::connect::block::SidecarService;
use stead_model::connect::{INGRESS_KIND, SIDECAR_KIND, gateway, has_sidecar, inner_port};
use stead_model::policy::RestartPolicy;
use stead_model::task::{Lifecycle, LogConfig};
use stead_model::{
    Constraint, Job, Nanos, NetworkResource, Port, Resources, Service, Task, TaskGroup,
};

use super::errors::MultiError;

/// Adds sidecar tasks and ports, and records an error for each unsupported Connect configuration.
pub(super) fn mutate(job: &mut Job, errors: &mut MultiError) {
    for group in &mut job.task_groups {
        expose_checks(group);
        for at in 0..group.services.len() {
            let service = group.services[at].clone();
            let gateway = service.gateway().unwrap_or_default();
            if let Some(block) = service.sidecar() {
                if !has_own_network(group) {
                    let mode = group.network_mode();
                    let mode = if mode.is_empty() { "host" } else { mode };
                    errors.push(format!(
                        "connect sidecar: invalid network mode for Consul Connect: group \"{}\" uses \
                         network mode \"{mode}\"; must be \"bridge\" or \"cni/*\"",
                        group.name
                    ));
                    continue;
                }
                sidecar(group, &service, &block);
                transparent_proxy_ports(group, block, errors);
            } else if service.is_connect_native() {
                let kind = format!("connect-native:{}", service.name);
                if let ([only], "") = (&group.tasks[..], service.task_name.as_str()) {
                    group.services[at].task_name.clone_from(&only.name);
                }
                let name = &group.services[at].task_name;
                for task in group.tasks.iter_mut().filter(|task| task.name == *name) {
                    task.kind.clone_from(&kind);
                }
            } else if gateway.terminating.is_some() || gateway.mesh.is_some() {
                errors.push(format!(
                    "group \"{}\": service \"{}\": terminating and mesh gateways are not \
                     supported; hint: remove the gateway, and let tasks connect to the address",
                    group.name, service.name
                ));
            } else if gateway.ingress.is_some() {
                ingress_gateway(group, &service, errors);
            }
        }
        super::connect_checks::validate(group, errors);
    }
}

/// Adds the task of an ingress gateway. Its listeners need a network namespace, so a gateway in the
/// host's network moves to the bridge, where each listener gets a static port.
fn ingress_gateway(group: &mut TaskGroup, service: &Service, errors: &mut MultiError) {
    if matches!(group.network_mode(), "" | "host") && group.tasks.iter().all(Task::is_built_in) {
        let gateways = group.services.iter().filter_map(|it| gateway::Gateway::of(group, it));
        let listeners = gateways.flat_map(|gateway| gateway.listeners);
        let ports: Vec<i64> = listeners.map(|listener| i64::from(listener.port)).collect();
        if group.networks.is_empty() {
            group.networks.push(NetworkResource::default());
        }
        let network = &mut group.networks[0];
        "bridge".clone_into(&mut network.mode);
        for value in ports {
            if network.reserved_ports.iter().all(|port| port.value != value) {
                let (label, host_network) = (format!("listener-{value}"), "default".to_owned());
                network.reserved_ports.push(Port { label, value, host_network, ..Port::default() });
            }
        }
    }
    if group.network_mode() != "bridge" {
        errors.push(format!(
            "group \"{}\": service \"{}\": an ingress gateway needs the bridge; hint: set `mode = \
             \"bridge\"` in the group's `network`, and declare a port for each listener",
            group.name, service.name
        ));
    }
    let kind = format!("{INGRESS_KIND}{}", service.name);
    if !group.tasks.iter().any(|task| task.kind == kind) {
        let task = sidecar_task(&service.name, kind, &group.restart_policy);
        let name = format!("connect-ingress-{}", service.name);
        let mut task = Task { name, lifecycle: None, ..task };
        merge(&mut task, service);
        group.tasks.push(task);
    }
}

fn has_own_network(group: &TaskGroup) -> bool {
    group.networks.first().is_some_and(|n| n.mode == "bridge" || n.mode.starts_with("cni/"))
}

fn sidecar(group: &mut TaskGroup, service: &Service, block: &SidecarService) {
    let kind = format!("{SIDECAR_KIND}{}", service.name);
    if !group.tasks.iter().any(|task| task.kind == kind) {
        let mut task = sidecar_task(&service.name, kind, &group.restart_policy);
        merge(&mut task, service);
        group.tasks.push(task);
    }
    if let Some(network) = group.networks.first_mut().filter(|_| block.port.is_empty()) {
        add_port(network, format!("connect-proxy-{}", service.name));
    }
}

fn add_port(network: &mut NetworkResource, label: String) {
    if network.ports().all(|port| port.label != label) {
        network.dynamic_ports.push(Port {
            label,
            to: -1,
            host_network: "default".to_owned(),
            ..Port::default()
        });
    }
}

fn sidecar_task(service: &str, kind: String, restart: &RestartPolicy) -> Task {
    let constraint = |left: &str, operator: &str, right: &str| Constraint {
        left: left.to_owned(),
        right: right.to_owned(),
        operator: operator.to_owned(),
    };
    let config = json!({
        "image": "${meta.connect.sidecar_image}",
        "args": [
            "-c",
            "${NOMAD_SECRETS_DIR}/envoy_bootstrap.json",
            "-l",
            "${meta.connect.log_level}",
            "--concurrency",
            "${meta.connect.proxy_concurrency}",
            "--disable-hot-restart",
        ],
    });
    Task {
        name: format!("connect-proxy-{service}"),
        kind,
        driver: "docker".to_owned(),
        config: config.as_object().cloned(),
        constraints: vec![
            constraint("${attr.consul.version}", "semver", ">= 1.8.0"),
            constraint("${attr.consul.grpc}", ">", "0"),
        ],
        lifecycle: Some(Lifecycle { hook: "prestart".to_owned(), sidecar: true }),
        resources: Resources { cpu: 250, memory_mb: 128, ..Resources::default() },
        log_config: LogConfig { max_files: 2, max_file_size_mb: 2, disabled: false },
        kill_timeout: Nanos::from_secs(5),
        shutdown_delay: Nanos::from_secs(5),
        restart_policy: restart.clone(),
        ..Task::default()
    }
}

/// Returns the `sidecar_task` block, which is stored like a task, with its defaults filled in.
fn overrides(service: &Service) -> Option<Task> {
    stead_sys::json::from_ref::<Option<_>>(&service.connect.as_ref()?["SidecarTask"]).ok()?
}

/// Applies the job's `sidecar_task` overrides to the default sidecar task.
fn merge(task: &mut Task, service: &Service) {
    let Some(over) = overrides(service) else { return };
    if !over.driver.is_empty() && over.driver != task.driver {
        (task.driver, task.config) = (over.driver, None);
    }
    let texts = [&mut task.name, &mut task.user, &mut task.kill_signal];
    for (text, new) in texts.into_iter().zip([over.name, over.user, over.kill_signal]) {
        if !new.is_empty() {
            *text = new;
        }
    }
    if let Some(config) = over.config {
        task.config.get_or_insert_default().extend(config);
    }
    task.env.extend(over.env);
    task.meta.extend(over.meta);
    merge_resources(&mut task.resources, over.resources);
    // Nomad applies the log sizes but ignores `disabled`.
    task.log_config = LogConfig { disabled: task.log_config.disabled, ..over.log_config };
    (task.kill_timeout, task.shutdown_delay) = (over.kill_timeout, over.shutdown_delay);
    task.volume_mounts.extend(over.volume_mounts);
    task.identities.extend(over.identities);
}

fn merge_resources(base: &mut Resources, over: Resources) {
    let or = |over: i64, base: i64| if over == 0 { base } else { over };
    base.cpu = or(over.cpu, base.cpu);
    base.cores = or(over.cores, base.cores);
    base.memory_mb = or(over.memory_mb, base.memory_mb);
    base.memory_max_mb = or(over.memory_max_mb, base.memory_max_mb);
    base.secrets_mb = or(over.secrets_mb, base.secrets_mb);
    if !over.networks.is_empty() {
        base.networks = over.networks;
    }
    if !over.devices.is_empty() {
        base.devices = over.devices;
    }
}

/// Adds a proxy expose path for each HTTP or gRPC check with `expose = true`, and a dynamic port if
/// the check names none.
fn expose_checks(group: &mut TaskGroup) {
    for at in 0..group.services.len() {
        let local = inner_port(group, &group.services[at].port_label);
        let service = &mut group.services[at];
        let is_proxied = has_sidecar(service);
        let Some(connect) = service.connect.as_mut().filter(|_| is_proxied) else { continue };
        for (number, check) in service.checks.iter_mut().enumerate() {
            if !check.expose || !matches!(check.kind.as_str(), "http" | "grpc") {
                continue;
            }
            if let Some(network) =
                group.networks.first_mut().filter(|_| check.port_label.is_empty())
            {
                check.port_label = format!("svc_{at}_ck_{number}");
                add_port(network, check.port_label.clone());
            }
            let (path, protocol) = match check.kind.as_str() {
                "grpc" => ("/grpc.health.v1.Health/Check", "http2"),
                _ => (check.path.as_str(), check.protocol.as_str()),
            };
            let path = json!({
                "Path": path,
                "Protocol": protocol,
                "LocalPathPort": local,
                "ListenerPort": check.port_label,
            });
            expose(connect, path);
        }
    }
}

fn expose(connect: &mut Value, path: Value) {
    let proxy = &mut connect["SidecarService"]["Proxy"];
    if proxy.is_null() {
        *proxy = json!({
            "LocalServiceAddress": "",
            "LocalServicePort": 0,
            "Upstreams": null,
            "Expose": null,
            "TransparentProxy": null,
            "Config": null,
        });
    }
    let paths = &mut proxy["Expose"]["Paths"];
    match paths.as_array_mut() {
        Some(paths) => {
            // Earlier releases stored the path of a check without its port.
            paths.retain(|old| old["Path"] != path["Path"] || old["ListenerPort"] != "");
            if !paths.contains(&path) {
                paths.push(path);
            }
        }
        None => *paths = json!([path]),
    }
}

fn transparent_proxy_ports(group: &TaskGroup, block: SidecarService, errors: &mut MultiError) {
    let ports = block.proxy.and_then(|proxy| proxy.transparent_proxy?.exclude_inbound_ports);
    for port in ports.unwrap_or_default() {
        let mut reserved = group.networks.iter().flat_map(|network| &network.reserved_ports);
        let label = reserved.any(|p| p.label == port);
        if port.parse::<u16>().is_err() && !label {
            errors.push(format!(
                "Consul Connect transparent proxy port \"{port}\" must be numeric or one of network.port labels"
            ));
        }
    }
}
