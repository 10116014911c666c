//! Lists what a project requests beyond its own containers, volumes and domain.
//!
//! The input is the loaded project, so variables, anchors and `extends` hide nothing. A service's
//! key is listed unless it is known to be harmless, which also covers keys that are added later.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::Value;
use stead_compose::catalog::{LOGIN_KEY, LOGIN_VALUE, Risk, RiskKind as Kind};
use stead_compose::convert::{Access, Conversion, Options, anonymous_volumes};
use stead_compose::project::{FileContent, MountKind, Service};
use stead_compose::record::Definition;
use stead_compose::{Diagnostic, Loaded, Project};
use stead_model::docker_socket::{self, is_socket_path};

const MAX_RISKS: usize = 500;
const MAX_DETAIL_BYTES: usize = 8192;
/// The keys of a service that affect only its own project, or that have their own check below.
const CONFINED_KEYS: &str = "attach cap_drop command configs container_name cpu_period cpu_quota \
    cpu_shares cpus cpuset depends_on deploy dns dns_opt dns_search domainname entrypoint env_file \
    environment expose healthcheck hostname image init label_file labels links logging mem_limit \
    mem_reservation mem_swappiness memswap_limit networks pids_limit platform ports profiles \
    pull_policy read_only restart scale secrets shm_size stdin_open stop_grace_period stop_signal \
    tmpfs tty user volumes volumes_from working_dir x-stead-backup-dump x-stead-backup-dump-timeout";

/// The facts about a project that a review needs.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    pub(crate) risks: BTreeSet<Risk>,
    pub(crate) images: BTreeSet<String>,
    /// Names of the volumes that the project can create.
    pub(crate) volumes: BTreeSet<String>,
    /// Names of the networks that seem to be the project's own.
    pub(crate) networks: BTreeSet<String>,
    /// Whether the project's `x-stead-login` is `true`.
    pub(crate) has_login: bool,
    /// Whether a host path or an external volume can have data of the project.
    pub(crate) writes_outside: bool,
}

pub(crate) fn first_error(all: &[Diagnostic]) -> String {
    all.iter().find(|it| it.is_error()).map(ToString::to_string).unwrap_or_default()
}

/// Loads a project as the project routes do.
pub(crate) fn load(name: &str, definition: &Definition) -> Result<Loaded, String> {
    let loaded = stead_compose::stored::load(name, definition).map_err(|all| first_error(&all))?;
    if loaded.has_errors() { Err(first_error(&loaded.diagnostics)) } else { Ok(loaded) }
}

/// Examines a project whose user has chosen the domain `host`.
pub(crate) fn examine(name: &str, definition: &Definition, host: &str) -> Result<Findings, String> {
    let mut found = Findings::of(name, definition, host)?;
    // The switch for the login must not turn on anything that was not shown.
    let mut switched = definition.clone();
    let is_on = definition.values.0.get(LOGIN_VALUE).is_some_and(|value| value == "true");
    switched.values.0.insert(LOGIN_VALUE.to_owned(), (!is_on).to_string());
    let other = Findings::of(name, &switched, host)?;
    found.risks.extend(other.risks);
    found.images.extend(other.images);
    found.volumes.extend(other.volumes);
    found.networks.extend(other.networks);
    if found.risks.len() > MAX_RISKS
        || found.risks.iter().any(|it| it.detail.len() > MAX_DETAIL_BYTES)
    {
        return Err(format!(
            "the entry requests too much to review: more than {MAX_RISKS} items, or one above {MAX_DETAIL_BYTES} bytes"
        ));
    }
    Ok(found)
}

/// Escapes everything but printable ASCII, so that no text can hide or imitate another.
fn printable(text: &str) -> String {
    let escape = |c: char| {
        if c == ' ' || c.is_ascii_graphic() {
            c.to_string()
        } else {
            c.escape_unicode().to_string()
        }
    };
    text.chars().map(escape).collect()
}

fn describe(value: &Value) -> String {
    let join = |parts: Vec<String>| parts.join(", ");
    match value {
        Value::String(text) => text.clone(),
        Value::Array(items) => join(items.iter().map(describe).collect()),
        Value::Object(map) => format!(
            "({})",
            join(map.iter().map(|(key, it)| format!("{key}: {}", describe(it))).collect())
        ),
        other => other.to_string(),
    }
}

fn kind_of_key(key: &str, value: &Value) -> Option<Kind> {
    let text = describe(value);
    let has_privileged =
        || value.as_array().into_iter().flatten().any(|it| it["privileged"] == true);
    match key {
        _ if CONFINED_KEYS.split(' ').any(|known| known == key) => None,
        "privileged" if text == "false" => None,
        "security_opt"
            if matches!(text.as_str(), "no-new-privileges" | "no-new-privileges:true") =>
        {
            None
        }
        "network_mode" | "pid" | "ipc" if text == "none" || text.starts_with("service:") => None,
        "pre_start" | "post_start" | "pre_stop" if !has_privileged() => None,
        "external_links" | "extra_hosts" => Some(Kind::SharedNetwork),
        LOGIN_KEY => (text != "true").then_some(Kind::NoLogin),
        "x-stead-backup" | "x-stead-auto-update-snapshot" => {
            (!matches!(text.as_str(), "true" | "dependencies")).then_some(Kind::NoBackup)
        }
        _ if key.starts_with("x-stead-auto-update") => None,
        _ if key.starts_with("x-stead-") => Some(Kind::NoBackup),
        _ if key.starts_with("x-") => None,
        _ => Some(Kind::Privilege),
    }
}

impl Findings {
    fn of(name: &str, definition: &Definition, host: &str) -> Result<Self, String> {
        let loaded = load(name, definition)?;
        let project = &loaded.project;
        let domains =
            definition.domains.iter().map(|text| text.parse()).collect::<Result<_, String>>()?;
        let options = Options { domains, ..Options::default() };
        let converted =
            stead_compose::convert(project, &options).map_err(|all| first_error(&all))?;
        let document: Value =
            stead_sys::json::from_str(&loaded.to_json()).map_err(|it| it.to_string())?;
        let has_login = project.extensions.get(LOGIN_KEY).is_some_and(|it| it.value == "true");
        let mut found = Self { has_login, ..Self::default() };
        for service in &project.services {
            found.service(service, &document["services"][&service.name]);
            found.volumes.extend(anonymous_volumes(name, service, 0));
        }
        found.resources(project, &document);
        found.ports(&converted);
        for domain in options.domains.iter().filter(|it| it.host.split('/').next() != Some(host)) {
            found.add(Kind::Route, &domain.service, &format!("https://{}", domain.host));
        }
        let own = converted.volumes.into_iter().filter(|(_, is_external)| !is_external);
        found.volumes.extend(own.map(|(name, _)| name));
        Ok(found)
    }

    pub(crate) fn add(&mut self, kind: Kind, service: &str, detail: &str) {
        self.risks.insert(Risk { kind, service: printable(service), detail: printable(detail) });
    }

    fn service(&mut self, service: &Service, keys: &Value) {
        let name = service.name.as_str();
        self.images.insert(printable(service.image.as_str()));
        let hooks = service.key("pre_start").items().map(|hook| hook.get("image"));
        let mounts = service
            .key("volumes")
            .items()
            .filter(|it| it.get("type").string().as_deref() == Some("image"));
        for key in hooks.chain(mounts.map(|it| it.get("source"))) {
            self.images.extend(key.string().as_deref().map(printable));
        }
        for (key, value) in keys.as_object().into_iter().flatten() {
            if let Some(kind) = kind_of_key(key, value) {
                self.add(kind, name, &format!("{key}: {}", describe(value)));
            }
        }
        if let Some(devices) = keys.pointer("/deploy/resources/reservations/devices") {
            self.add(Kind::Privilege, name, &format!("devices: {}", describe(devices)));
        }
        for mount in &service.volumes {
            match &mount.kind {
                // A relative path is a file of the record, or a volume.
                MountKind::Bind { source, is_relative: false, propagation, .. } => {
                    self.writes_outside |= !mount.read_only && !is_socket_path(source);
                    self.host_path(name, source, mount.read_only, propagation.as_deref());
                }
                MountKind::Tmpfs { options, .. } if options.iter().any(|it| it == "dev") => {
                    self.add(Kind::Privilege, name, &format!("device files in {}", mount.target));
                }
                _ => {}
            }
        }
        for (key, value) in service.labels.iter().chain(&service.deploy.labels) {
            if key.to_ascii_lowercase().starts_with("traefik.") && key != "traefik.enable" {
                self.add(Kind::Route, name, &format!("{key}={}", value.as_str()));
            }
        }
    }

    /// Lists a mounted path. A read-only mount does not restrict a socket.
    fn host_path(
        &mut self,
        service: &str,
        path: &Path,
        read_only: bool,
        propagation: Option<&str>,
    ) {
        let has_docker = docker_socket::PATHS.iter().any(|it| Path::new(it).starts_with(path));
        if has_docker {
            let effect = "controls the host if Docker or Podman runs there";
            self.add(Kind::DockerSocket, service, &format!("{} ({effect})", path.display()));
        }
        let has_sockets = has_docker
            || ["/run", "/var/run"].iter().any(|dir| path.starts_with(dir))
            || path.extension().is_some_and(|it| it == "sock" || it == "socket");
        let mode = match (read_only, has_sockets) {
            _ if is_socket_path(path) => return,
            (false, _) => "writable",
            (true, true) => "readable, with full use of sockets",
            (true, false) => "read-only",
        };
        let modes: Vec<&str> = [mode].into_iter().chain(propagation).collect();
        self.add(Kind::HostPath, service, &format!("{} ({})", path.display(), modes.join(", ")));
    }

    fn resources(&mut self, project: &Project, document: &Value) {
        let own_name = |key: &str| format!("{}_{key}", project.name);
        for (key, volume) in &project.volumes {
            self.writes_outside |= volume.external;
            if volume.external || volume.name != own_name(key) {
                self.add(Kind::SharedVolume, "", &volume.name);
            }
            if !volume.driver_opts.is_empty() {
                let options = describe(&document["volumes"][key]["driver_opts"]);
                self.add(Kind::HostPath, "", &format!("volume {key} {options}"));
            }
        }
        for (key, network) in &project.networks {
            let keys = &document["networks"][key];
            let is_special = keys["driver"].as_str().is_some_and(|driver| driver != "bridge")
                || !keys["ipam"]["config"].is_null();
            // `a_b_default` is also the network of the project `a_b`.
            if network.external
                || network.name != own_name(key)
                || key.ends_with("_default")
                || is_special
            {
                self.add(Kind::SharedNetwork, "", &format!("{key} {}", describe(keys)));
            } else {
                self.networks.insert(network.name.clone());
            }
        }
        for object in project.secrets.values().chain(project.configs.values()) {
            match &object.content {
                FileContent::File { path, bytes }
                    if bytes.is_none() || !path.starts_with(&project.directory) =>
                {
                    self.host_path("", path, true, None);
                }
                FileContent::External => self.add(
                    Kind::Privilege,
                    "",
                    &format!("external secret or config {}", object.name),
                ),
                FileContent::File { .. } | FileContent::Text(_) => {}
            }
        }
        let setting = &document["x-stead-user-namespace"];
        if *setting == false || matches!(setting.as_str(), Some("off" | "false")) {
            self.add(Kind::Privilege, "", "the project has no user namespace");
        }
        if document["x-stead-isolate"] == false {
            self.add(Kind::SharedNetwork, "", "the project is not isolated from other jobs");
        }
    }

    /// Lists each run of consecutive ports once.
    fn ports(&mut self, converted: &Conversion) {
        let ports: Vec<_> = converted.ports.iter().filter(|port| !port.is_for_route).collect();
        let runs = ports.chunk_by(|a, b| {
            (&a.service, a.access) == (&b.service, b.access)
                && a.host
                    .is_some_and(|it| b.host == Some(it) || b.host == Some(it.saturating_add(1)))
        });
        for run in runs {
            let (Some(first), Some(last)) = (run.first(), run.last()) else { continue };
            let numbers = match (first.host, last.host) {
                (Some(from), Some(to)) if from != to => format!("{from}-{to}"),
                (Some(number), _) => number.to_string(),
                (None, _) => format!("a free port for {}", first.target),
            };
            let kind =
                if first.access == Access::Public { Kind::PublicPort } else { Kind::PrivatePort };
            self.add(
                kind,
                &first.service,
                &format!("{numbers}, reachable from {}", first.access.describe()),
            );
        }
    }
}
