//! Converts the keys of a service that become the container driver's `config`.

use super::Context;
use super::hcl::{Block, Template, Value};
use super::mounts::{Mounts, has_docker_socket};
use super::network::{self, Mode};
use super::ports::Ports;
use super::routes::{OPTION_LABELS, is_traefik_label};
use super::values::{Field, Values, config_text};
use crate::project::{DeviceRequest, Project, Service, Text};

/// Maximum `count` of a request for GPUs.
const MAX_GPUS: u32 = 64;

/// Returns the value of a key that is set and not empty.
pub(super) fn given(text: Option<&Text>) -> Option<&str> {
    text.map(Text::as_str).filter(|text| !text.is_empty())
}

fn texts(list: &[Text]) -> impl Iterator<Item = Value> {
    list.iter().map(|text| config_text(text.as_str()))
}

/// Returns the `config` block. `owner` is the service whose network it uses.
pub(super) fn config(
    cx: &mut Context<'_>,
    service: &Service,
    owner: &Service,
    ports: &Ports,
    values: &mut Values,
    mounts: Mounts,
) -> Block {
    let mut config = Block::new("config");
    process(cx, service, values, &mut config);
    connect(cx, service, owner, ports, &mut config);
    privileges(cx, service, &mut config);
    namespaces(cx, service, &mut config);
    limits(cx, service, &mut config);
    super::cgroup::convert(cx, service, &mut config);
    mounts.write(&mut config);
    devices(cx, service, &mut config);
    config.push(container_labels(cx.project, service, values));
    config
}

/// Returns the labels, which any project's proxy or dashboard may read through Docker's socket.
fn container_labels(project: &Project, service: &Service, values: &mut Values) -> Block {
    let has_reader = project.services.iter().any(has_docker_socket);
    // The file of a project from 0.2.0 is reconstructed, and must give the same job again.
    let keeps_traefik = has_reader || super::isolation::choice(project).is_some();
    let is_visible = has_reader || super::routes::has_traefik_tags(service);
    let mut entries = Vec::new();
    for (key, text) in &service.labels {
        let (is_kept, is_plain) = if is_traefik_label(key) {
            (keeps_traefik, is_visible)
        } else {
            (has_reader || !OPTION_LABELS.contains(&key.as_str()), false)
        };
        if is_kept && text.has_variables() && !is_plain {
            entries.push((key.clone(), values.text("label", text, Field::Config)));
        } else if is_kept {
            entries.push((key.clone(), config_text(text.as_str())));
        }
    }
    Block::map("labels", entries)
}

/// Returns a volume's `labels`. They cannot refer to a variable, so such a label is omitted.
pub(super) fn labels<'a>(
    cx: &mut Context<'_>,
    labels: impl Iterator<Item = (&'a String, &'a Text)>,
) -> Block {
    let mut entries = Vec::new();
    for (key, text) in labels {
        if text.has_variables() && !is_traefik_label(key) {
            let message = format!("label `{key}` is omitted, because its value may be secret");
            cx.warn(&text.location, message, "write the value in the Compose file");
        } else {
            entries.push((key.clone(), config_text(text.as_str())));
        }
    }
    Block::map("labels", entries)
}

fn process(cx: &mut Context<'_>, service: &Service, values: &mut Values, config: &mut Block) {
    config.set("image", config_text(service.image.as_str()));
    config.set_some("platform", given(service.platform.as_ref()).map(config_text));
    let is_forced = given(service.pull_policy.as_ref()) == Some("always");
    config.set_some("force_pull", is_forced.then_some(true));
    let mut words = |name: &str, list: &[Text]| -> Vec<Value> {
        list.iter().map(|word| values.text(name, word, Field::Config)).collect()
    };
    match service.entrypoint.as_deref() {
        Some([]) => config.list("entrypoint", [""]),
        list => config.list("entrypoint", words("entrypoint", list.unwrap_or_default())),
    };
    config.list("args", words("argument", service.command.as_deref().unwrap_or_default()));
    if let Some(directory) = given(service.working_dir.as_ref()) {
        if !directory.starts_with('/') {
            let hint = "start it with `/`";
            cx.error(service.location_of("working_dir"), "`working_dir` must be absolute", hint);
        }
        config.set("work_dir", config_text(directory));
    }
    config.list("group_add", texts(&service.group_add));
    for (key, is_set) in [
        ("init", service.init),
        ("tty", service.tty),
        ("interactive", service.stdin_open),
        ("readonly_rootfs", service.read_only),
    ] {
        config.set_some(key, is_set.then_some(true));
    }
}

fn connect(
    cx: &mut Context<'_>,
    service: &Service,
    owner: &Service,
    ports: &Ports,
    config: &mut Block,
) {
    match ports.mode {
        Mode::Host => {
            config.set("network_mode", "host");
        }
        Mode::Bridge if owner.name != service.name => {
            let container = Template::default().text(&format!("container:{}-", owner.name));
            config.set("network_mode", container.reference("NOMAD_ALLOC_ID"));
        }
        Mode::Bridge | Mode::None => {}
    }
    if ports.mode == Mode::Bridge {
        config.list("network_aliases", network::aliases(cx, service));
        config.set_some("mac_address", super::addresses::bridge_mac(cx, service));
    }
    config.list("ports", ports.labels(service));
    config.set_some("hostname", given(service.hostname.as_ref()).map(config_text));
    config.set_some("domainname", given(service.domainname.as_ref()).map(config_text));
    let hosts = service.extra_hosts.iter();
    config.list(
        "extra_hosts",
        hosts.map(|(name, ip)| config_text(&format!("{name}:{}", ip.as_str()))),
    );
    config.list("dns_servers", network::dns_servers(cx, service));
    config.list("dns_search_domains", texts(&service.dns_search));
    config.list("dns_options", texts(&service.dns_opt));
}

fn privileges(cx: &mut Context<'_>, service: &Service, config: &mut Block) {
    config.set_some("privileged", service.privileged.then_some(true));
    let name =
        |text: &Text| text.as_str().to_ascii_lowercase().trim_start_matches("cap_").to_owned();
    config.list("cap_add", service.cap_add.iter().map(name));
    config.list("cap_drop", service.cap_drop.iter().map(name));
    let mut options = Vec::new();
    for text in &service.security_opt {
        let option = text.as_str();
        match option.split_once(['=', ':']).unwrap_or((option, "")) {
            ("no-new-privileges" | "apparmor", _)
            | ("seccomp", "builtin" | "default" | "unconfined") => {}
            // No SELinux label is applied.
            ("label", "disable") => continue,
            _ => {
                let hint = "use `no-new-privileges`, `seccomp=unconfined` or `apparmor=PROFILE`";
                cx.warn(&text.location, format!("`{}` is ignored", text.redacted()), hint);
                continue;
            }
        }
        options.push(config_text(option));
    }
    config.list("security_opt", options);
}

/// Returns the service that `service:NAME` or `container:NAME` refers to.
fn peer<'a>(project: &'a Project, mode: &'a str) -> Option<&'a str> {
    mode.strip_prefix("service:").or_else(|| {
        let name = mode.strip_prefix("container:")?;
        let mut services = project.services.iter();
        services.find(|it| given(it.container_name.as_ref()) == Some(name)).map(|it| &*it.name)
    })
}

/// Whether a service may need a [`stead_model::grant`] for more than its host paths. The servers
/// determine the rights.
pub(super) fn requests_grant(project: &Project, service: &Service, mode: Mode) -> bool {
    let is_socket = |mount: &crate::project::Mount| match &mount.kind {
        crate::project::MountKind::Bind { source, .. } => {
            stead_model::docker_socket::is_socket_path(source)
        }
        _ => false,
    };
    service.privileged
        || mode == Mode::Host
        || super::isolation::choice(project) == Some(false)
        || !(service.cap_add.is_empty() && service.devices.is_empty())
        || service.security_opt.iter().any(|it| it.as_str().ends_with("unconfined"))
        || [&service.pid, &service.ipc, &service.uts, &service.cgroup].iter().any(|it| it.is_some())
        || ["device_cgroup_rules", "post_start", "pre_stop"]
            .iter()
            .any(|it| service.key(it).is_set())
        || super::mounts::collect(project, service).iter().any(|(_, mount)| is_socket(mount))
}

fn namespaces(cx: &mut Context<'_>, service: &Service, config: &mut Block) {
    for (key, option, text) in [
        ("pid", "pid_mode", &service.pid),
        ("ipc", "ipc_mode", &service.ipc),
        ("uts", "uts_mode", &service.uts),
        ("cgroup", "cgroupns", &service.cgroup),
    ] {
        match given(text.as_ref()) {
            None | Some("private" | "shareable") => {}
            Some("host") => {
                config.set(option, "host");
            }
            Some(mode) => {
                let peer = peer(cx.project, mode).filter(|_| matches!(key, "pid" | "ipc"));
                config.set_some(option, peer.map(|name| format!("service:{name}")));
                if peer.is_none() {
                    let hint = "use `host`, or in `pid` and `ipc` a service of this project";
                    cx.warn(service.location_of(key), format!("this `{key}` is ignored"), hint);
                }
            }
        }
    }
    config.set_some("userns_mode", super::user_namespace::mode(cx, service));
    match given(service.runtime.as_ref()) {
        None | Some("runc" | "crun") => {}
        Some("nvidia") => {
            config.set("runtime", "nvidia");
        }
        Some(_) => {
            let hint = "remove it, or use `nvidia`";
            cx.error(service.location_of("runtime"), "this `runtime` is not supported", hint);
        }
    }
}

fn limits(cx: &mut Context<'_>, service: &Service, config: &mut Block) {
    config.set_some("shm_size", service.shm_size);
    config.set_some("pids_limit", service.resources.pids_limit);
    config.set_some("cpuset_cpus", service.resources.cpuset.as_deref().map(config_text));
    config.set_some("oom_score_adj", service.oom_score_adj.filter(|score| *score > 0));
    if service.oom_score_adj.is_some_and(|score| score < 0) {
        let hint = "raise the score of the other services";
        cx.warn(
            service.location_of("oom_score_adj"),
            "a negative `oom_score_adj` is ignored",
            hint,
        );
    }
    let ulimits = service.ulimits.iter();
    let ulimits =
        ulimits.map(|(name, it)| (name.clone(), format!("{}:{}", it.soft, it.hard).into()));
    config.push(Block::map("ulimit", ulimits.collect()));
    for (name, text) in &service.sysctls {
        let starts = ["net.", "fs.mqueue.", "kernel.shm", "kernel.msg", "kernel.sem"];
        if !starts.iter().any(|start| name.starts_with(start)) {
            let message = format!("sysctl `{name}` would change the host");
            cx.error(&text.location, message, "set it in the host's /etc/sysctl.d");
        }
    }
    let sysctls = service.sysctls.iter().map(|(name, it)| (name.clone(), config_text(it.as_str())));
    config.push(Block::map("sysctl", sysctls.collect()));
}

fn devices(cx: &mut Context<'_>, service: &Service, config: &mut Block) {
    for device in &service.devices {
        let is_path = device.source.starts_with('/');
        if is_path && !device.source.starts_with("/dev/") {
            cx.error(&device.location, "a device must be in /dev", "use `volumes` for other paths");
        }
        config.nest("devices", |block| {
            block.set("host_path", config_text(&device.source));
            let is_moved = is_path && !device.target.is_empty() && device.target != device.source;
            block.set_some("container_path", is_moved.then(|| config_text(&device.target)));
            let is_limited = !matches!(device.permissions.as_str(), "" | "rwm");
            block.set_some("cgroup_permissions", is_limited.then_some(&*device.permissions));
        });
    }
    for request in &service.device_requests {
        for name in cdi_names(cx, request) {
            config.nest("devices", |block| {
                block.set("host_path", config_text(&name));
            });
        }
    }
}

/// Returns CDI names, with which several services can use one GPU, as under Docker.
fn cdi_names(cx: &mut Context<'_>, request: &DeviceRequest) -> Vec<String> {
    let is_gpu = request.capabilities.iter().any(|capability| capability == "gpu");
    match request.driver.as_deref().unwrap_or_default() {
        "cdi" => return request.device_ids.clone(),
        "nvidia" => {}
        "" if is_gpu => {}
        _ => {
            let hint = "list the device nodes in `devices`, such as /dev/dri and /dev/kfd";
            cx.error(&request.location, "only NVIDIA GPUs and CDI devices can be reserved", hint);
        }
    }
    let ids = match request.count {
        _ if !request.device_ids.is_empty() => request.device_ids.clone(),
        Some(count) => (0..count.min(MAX_GPUS)).map(|index| index.to_string()).collect(),
        None => vec!["all".to_owned()],
    };
    ids.iter().map(|id| format!("nvidia.com/gpu={id}")).collect()
}
