//! Warnings for single options that are accepted but have no effect, either in stead or in
//! combination with the rest of the job. `unsupported` covers whole features.
//!
//! `ui` and a check's `notes` are descriptions that the API returns, so they get no warning.
//!
//! Pure: no I/O, clock or randomness.

use serde_json::Value;
use stead_model::bind_mount::items;
use stead_model::connect::has_sidecar;
use stead_model::csi::PluginConfig;
use stead_model::task::Template;
use stead_model::task_network::Bridging;
use stead_model::{Job, JobType, NetworkResource, Service, ServiceCheck, Task, TaskGroup};

use super::errors::MultiError;

const NO_CONSUL: &str =
    "only Consul's catalog has it; hint: remove `provider = \"nomad\"`, or use `tags`";
const NO_ENTERPRISE: &str = "it needs Consul Enterprise, which is not supported; hint: remove it";
const NO_WARNING_STATE: &str = "checks either pass or fail; hint: remove it";
const NO_SELINUX: &str = "stead applies no SELinux labels; hint: remove it";

/// Whether an option is in use, its name, and the cause with the fix.
type Row<'a> = (bool, &'a str, &'a str);

/// Adds a warning for each option of `job` that has no effect.
pub(super) fn warnings(job: &Job, warnings: &mut MultiError) {
    let mut report = |kind: &str, name: &str, rows: &[Row<'_>]| {
        for (_, option, reason) in rows.iter().filter(|(is_used, ..)| *is_used) {
            warnings.push(format!("{kind} {name:?}: {option} has no effect: {reason}"));
        }
    };
    report("job", &job.id, &of_job(job));
    for group in &job.task_groups {
        for network in &group.networks {
            report("group", &group.name, &of_network(group, network));
        }
        for service in group.all_services() {
            report("service", &service.name, &of_service(service));
            for check in &service.checks {
                report("service", &service.name, &of_check(service, check));
            }
        }
        for task in group.tasks.iter().filter(|task| !task.is_built_in()) {
            report("task", &task.name, &of_task(job, task));
            report("task", &task.name, &of_propagation(task));
            if task.is_container() {
                report("task", &task.name, &of_container(task));
                report("task", &task.name, &of_mounts(task));
                report("task", &task.name, &of_podman(task));
            }
            for template in &task.templates {
                report("template", &template.dest_path, &of_template(template));
            }
        }
    }
}

/// Returns whether a namespace or cluster is another than the default one.
fn is_named(name: &str) -> bool {
    !matches!(name, "" | "default")
}

fn of_job(job: &Job) -> Vec<Row<'static>> {
    let groups = || job.task_groups.iter();
    let has_affinity = |group: &TaskGroup| {
        !group.affinities.is_empty() || group.tasks.iter().any(|task| !task.affinities.is_empty())
    };
    let has_affinity = !job.affinities.is_empty() || groups().any(has_affinity);
    let has_spread = !job.spreads.is_empty() || groups().any(|group| !group.spreads.is_empty());
    let consul_blocks = || {
        let of_tasks =
            groups().flat_map(|group| &group.tasks).filter_map(|task| task.consul.as_ref());
        groups().filter_map(|group| group.consul.as_ref()).chain(of_tasks)
    };
    let has_consul_namespace =
        is_named(&job.consul_namespace) || consul_blocks().any(|block| is_named(&block.namespace));
    let is_everywhere = job.kind == JobType::Sysbatch;
    let everywhere = "a sysbatch job runs on every node; hint: use a `constraint`";
    let no_such_server = "stead does not connect to Consul or Vault; hint: remove it";
    vec![
        (
            consul_blocks().any(|block| is_named(&block.cluster)),
            "the Consul cluster",
            NO_ENTERPRISE,
        ),
        (has_consul_namespace, "the Consul namespace", NO_ENTERPRISE),
        (!job.vault_namespace.is_empty(), "the Vault namespace", no_such_server),
        (is_everywhere && has_affinity, "`affinity`", everywhere),
        (is_everywhere && has_spread, "`spread`", everywhere),
    ]
}

fn of_network(group: &TaskGroup, network: &NetworkResource) -> Vec<Row<'static>> {
    let mode = network.mode.as_str();
    let is_host = matches!(mode, "" | "host") && group.bridging() == Bridging::None;
    let is_mapped = network.ports().any(|port| port.to > 0 && port.to != port.value);
    let assigned = "the node assigns it; hint: select an interface with a port's `host_network`";
    vec![
        (
            is_host && is_mapped,
            "a port's `to`",
            "the host network maps no ports; hint: set `mode = \"bridge\"`, or replace `to` with \
             `static`",
        ),
        (
            is_host && !network.hostname.is_empty(),
            "the network's `hostname`",
            "the group uses the host network; hint: set `mode = \"bridge\"`",
        ),
        (
            network.dns.is_some() && group.tasks.iter().all(Task::is_unconfined),
            "the network's `dns` block",
            "qemu and raw_exec tasks read the host's /etc/resolv.conf; hint: use the `exec` driver",
        ),
        (
            network.cni.is_some() && !mode.starts_with("cni/"),
            "the network's `cni` block",
            "the group is in no CNI network; hint: set `mode = \"cni/NAME\"`, or remove it",
        ),
        (!network.device.is_empty(), "the network's `device`", assigned),
        (!network.cidr.is_empty(), "the network's `cidr`", assigned),
        (!network.ip.is_empty(), "the network's `ip`", assigned),
    ]
}

fn of_service(service: &Service) -> Vec<Row<'static>> {
    let is_native = service.provider == "nomad";
    vec![
        (is_native && !service.meta.is_empty(), "`meta`", NO_CONSUL),
        (is_native && !service.canary_meta.is_empty(), "`canary_meta`", NO_CONSUL),
        (is_native && !service.tagged_addresses.is_empty(), "`tagged_addresses`", NO_CONSUL),
        (is_native && service.weights.is_some(), "`weights`", NO_CONSUL),
        (is_native && service.enable_tag_override, "`enable_tag_override`", NO_CONSUL),
        (is_native && service.identity.is_some(), "`identity`", NO_CONSUL),
        (!service.kind.is_empty(), "`kind`", "only Envoy's gateways use it; hint: remove it"),
        (is_named(&service.cluster), "`cluster`", NO_ENTERPRISE),
    ]
}

fn of_check(service: &Service, check: &ServiceCheck) -> Vec<Row<'static>> {
    let is_not = |kind: &str| check.kind != kind;
    let http = "only an HTTP check uses it; hint: set `type = \"http\"`, or remove it";
    let script = "only a script check uses it; hint: set `type = \"script\"`, or remove it";
    let grpc = "only a gRPC check uses it; hint: set `type = \"grpc\"`, or remove it";
    let ignores_warnings = check.on_update == "ignore_warnings"
        || check.check_restart.as_ref().is_some_and(|restart| restart.ignore_warnings);
    vec![
        (check.failures_before_warning != 0, "`failures_before_warning`", NO_WARNING_STATE),
        (ignores_warnings, "`ignore_warnings`", NO_WARNING_STATE),
        (
            check.expose && (!has_sidecar(service) || (is_not("http") && is_not("grpc"))),
            "a check's `expose`",
            "it requires Consul Connect's `sidecar_service` and an HTTP or gRPC check; hint: remove it",
        ),
        (is_not("http") && !check.path.is_empty(), "a check's `path`", http),
        (is_not("http") && !check.method.is_empty(), "a check's `method`", http),
        (is_not("http") && !check.header.is_empty(), "a check's `header`", http),
        (is_not("http") && !check.body.is_empty(), "a check's `body`", http),
        (is_not("http") && check.protocol == "https", "a check's `protocol`", http),
        (is_not("script") && !check.command.is_empty(), "a check's `command`", script),
        (is_not("grpc") && !check.grpc_service.is_empty(), "a check's `grpc_service`", grpc),
        (is_not("grpc") && check.grpc_use_tls, "a check's `grpc_use_tls`", grpc),
    ]
}

fn of_task(job: &Job, task: &Task) -> Vec<Row<'static>> {
    let lifecycle = task.lifecycle.as_ref();
    vec![
        (
            task.dispatch_payload.is_some() && job.parameterized_job.is_none(),
            "`dispatch_payload`",
            "the job cannot be dispatched; hint: add a `parameterized` block",
        ),
        (
            lifecycle.is_some_and(|lifecycle| lifecycle.sidecar && lifecycle.hook == "poststop"),
            "`sidecar`",
            "a poststop task runs once; hint: remove it",
        ),
        (
            task.identities.iter().any(|identity| !identity.env && !identity.file),
            "a named `identity`",
            "its token is not given to the task; hint: set `env` or `file`",
        ),
        (
            task.volume_mounts.iter().any(|mount| !mount.selinux_label.is_empty()),
            "`selinux_label`",
            NO_SELINUX,
        ),
    ]
}

fn of_container(task: &Task) -> Vec<Row<'static>> {
    let Some(config) = &task.config else { return Vec::new() };
    let has = |key: &str| !items(config, key).is_empty();
    let is = |key: &str, value: &str| items(config, key).iter().any(|item| *item == value);
    let has_hard_limit = config.get("cpu_hard_limit").is_some_and(|flag| *flag != false);
    vec![
        (
            has("healthchecks"),
            "`healthchecks`",
            "an image's HEALTHCHECK never runs; hint: use a service's `check`, or remove it",
        ),
        (
            has("container_exists_attempts"),
            "`container_exists_attempts`",
            "container names cannot collide; hint: remove it",
        ),
        (
            items(config, "auth").iter().any(|auth| !auth["email"].is_null()),
            "`auth.email`",
            "registries do not use it; hint: remove it",
        ),
        (
            config.get("seccomp").is_some_and(|flag| *flag == false) && !has("privileged"),
            "`seccomp = false`",
            "the default filter applies; hint: remove it, or set a `seccomp_profile`",
        ),
        (is("runtime", "runc"), "`runtime`", "the runtime is built in; hint: remove it"),
        (
            is("ipc_mode", "shareable"),
            "`ipc_mode = \"shareable\"`",
            "containers cannot join each other's IPC namespace; hint: remove it",
        ),
        (
            has("cpu_cfs_period") && !has_hard_limit,
            "`cpu_cfs_period`",
            "the task has no CPU quota; hint: set `cpu_hard_limit = true`",
        ),
        (
            is("security_opt", "label=disable") || is("security_opt", "label:disable"),
            "`security_opt` \"label=disable\"",
            NO_SELINUX,
        ),
    ]
}

fn of_podman(task: &Task) -> Vec<Row<'static>> {
    let Some(config) = task.config.as_ref().filter(|_| task.driver == "podman") else {
        return Vec::new();
    };
    let has = |key: &str| !items(config, key).is_empty();
    let mut options = items(config, "security_opt").iter().filter_map(Value::as_str);
    let has_label =
        options.any(|option| option.starts_with("label") && !option.ends_with("disable"));
    vec![
        (has("init_path"), "`init_path`", "the init is built in; hint: set only `init = true`"),
        (has("selinux_opts"), "`selinux_opts`", NO_SELINUX),
        (has_label, "a `label` in `security_opt`", NO_SELINUX),
        (
            items(config, "socket").iter().any(|name| *name != "default"),
            "`socket`",
            "there is no rootless Podman, so root in the container is root on the host; hint: set \
             the task's `user`",
        ),
        (
            items(config, "auth").iter().any(|auth| auth["tls_verify"] == false),
            "`auth.tls_verify`",
            "only the operator can turn off verification; hint: add the registry to the agent's \
             `client.insecure_registries`",
        ),
    ]
}

fn of_mounts(task: &Task) -> Vec<Row<'static>> {
    let Some(config) = &task.config else { return Vec::new() };
    let has_option = |wanted: &[&str]| {
        let volumes = items(config, "volumes").iter().filter_map(Value::as_str);
        let options = volumes.filter_map(|volume| volume.splitn(3, ':').nth(2));
        options.flat_map(|options| options.split(',')).any(|option| wanted.contains(&option))
    };
    let has_key = |kind: &str, key: &str| {
        let mut mounts = items(config, "mount").iter().chain(items(config, "mounts"));
        mounts.any(|mount| {
            mount["type"] == kind && !mount[key].is_null() && mount[key] != "" && mount[key] != kind
        })
    };
    let other_type = "it belongs to another mount type; hint: check the mount's `type`";
    vec![
        (has_option(&["z", "Z"]), "the volume option `z` or `Z`", NO_SELINUX),
        (
            has_option(&["nocopy", "cached", "delegated", "consistent"]),
            "the volume option `nocopy`, `cached`, `delegated` or `consistent`",
            "it does not apply to bind mounts on Linux; hint: remove it",
        ),
        (has_key("bind", "tmpfs_options"), "`tmpfs_options`", other_type),
        (has_key("tmpfs", "bind_options"), "`bind_options`", other_type),
        (has_key("tmpfs", "source"), "a tmpfs mount's `source`", other_type),
    ]
}

fn of_propagation(task: &Task) -> Vec<Row<'static>> {
    let list =
        |key: &str| task.config.as_ref().map(|config| items(config, key)).unwrap_or_default();
    let is_admin = |name: &str| {
        matches!(name.to_ascii_lowercase().trim_start_matches("cap_"), "sys_admin" | "all")
    };
    let can_mount = task.is_unconfined()
        || list("privileged").iter().any(|flag| *flag != false)
        || list("cap_add").iter().filter_map(Value::as_str).any(is_admin);
    if can_mount {
        return Vec::new();
    }
    let options =
        list("volumes").iter().filter_map(|volume| volume.as_str()?.splitn(3, ':').nth(2));
    let blocks = list("mount").iter().chain(list("mounts")).filter_map(Value::as_object);
    let named = blocks.flat_map(|mount| items(mount, "bind_options"));
    let mut modes = (options.flat_map(|options| options.split(',')))
        .chain(named.filter_map(|options| options["propagation"].as_str()));
    let inward = "the task cannot mount, so it only receives the host's mounts; hint: set \
                  `privileged = true`";
    vec![
        (
            task.volume_mounts.iter().any(|mount| mount.propagation_mode == "bidirectional"),
            "propagation_mode \"bidirectional\"",
            inward,
        ),
        (modes.any(|mode| matches!(mode, "shared" | "rshared")), "`rshared` propagation", inward),
        (
            PluginConfig::of(task).is_some_and(|plugin| plugin.kind.is_node()),
            "the node service of `csi_plugin`",
            "the task cannot mount volumes; hint: set `privileged = true`",
        ),
    ]
}

fn of_template(template: &Template) -> Vec<Row<'static>> {
    let is_not = |mode: &str| template.change_mode != mode;
    vec![
        (
            is_not("signal") && !template.change_signal.is_empty(),
            "`change_signal`",
            "`change_mode` is not \"signal\"; hint: set `change_mode = \"signal\"`, or remove it",
        ),
        (
            is_not("script")
                && template.change_script.as_ref().is_some_and(|s| !s.run_on_first_render),
            "`change_script`",
            "`change_mode` is not \"script\"; hint: set `change_mode = \"script\"`, or remove it",
        ),
    ]
}
