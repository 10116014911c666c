//! Turns the `build` sections of a Compose project into targets.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde_json::{Map, Value, json};
use stead_compose::Project;
use stead_compose::project::{FileContent, Key, Service};
use stead_image::Platform;
use stead_sys::sort::CollectMap as _;

use crate::{BuildError, Dockerfile, Secret, Switch, Target};

/// BuildKit's limit.
const MAX_SECRET_BYTES: usize = 500 << 10;

/// Returns whether a service has a `build` section.
pub fn is_buildable(service: &Service) -> bool {
    service.key("build").is_set()
}

/// Returns the services whose images are among the `additional_contexts` of `service`.
pub fn base_services(service: &Service) -> Vec<String> {
    let sources =
        service.key("build.additional_contexts").entries().filter_map(|(_, it)| it.string());
    sources.filter_map(|it| it.strip_prefix("service:").map(str::to_owned)).collect()
}

/// Returns the targets of the `wanted` services and of their base services, in the order in which
/// they are built. Fails if a context or a Dockerfile is missing.
pub fn targets(project: &Project, wanted: &BTreeSet<String>) -> Result<Vec<Target>, BuildError> {
    let (mut pending, mut found) = (Vec::from_iter(wanted.clone()), BTreeSet::new());
    while let Some(name) = pending.pop() {
        let service =
            project.service(&name).filter(|it| is_buildable(it) && found.insert(name.clone()));
        pending.extend(service.into_iter().flat_map(base_services));
    }
    let mut targets = Vec::new();
    while let Some(first) = found.first() {
        let is_ready = |it: &&Service| {
            found.contains(&it.name) && base_services(it).iter().all(|base| !found.contains(base))
        };
        // A Dockerfile may start from the image of a service in `depends_on`.
        let waits =
            |it: &&Service| it.depends_on.iter().any(|other| found.contains(&other.service));
        let service =
            project.services.iter().filter(is_ready).min_by_key(waits).ok_or_else(|| {
                BuildError::Invalid(format!(
                    "service `{first}`: the `additional_contexts` form a cycle"
                ))
            })?;
        found.remove(&service.name);
        targets.push(target(project, service).map_err(|text| {
            let location = service.key("build").location();
            BuildError::Invalid(format!("{location}: service `{}`: {text}", service.name))
        })?);
    }
    Ok(targets)
}

fn strings(key: Key<'_>) -> Vec<String> {
    key.items().filter_map(Key::string).collect()
}

fn resolve(what: &str, path: &Path) -> Result<PathBuf, String> {
    path.canonicalize()
        .map_err(|error| format!("failed to open the {what} {}: {error}", path.display()))
}

fn context(project: &Project, source: String) -> Result<String, String> {
    if let Some(name) = source.strip_prefix("service:") {
        let base = project.service(name).filter(|it| is_buildable(it));
        let base = base.ok_or_else(|| {
            format!("invalid context `{source}`: expected a service with `build`")
        })?;
        return Ok(format!("docker-image://{}", base.image.as_str()));
    }
    if !source.starts_with('/') {
        return Ok(source);
    }
    Ok(resolve("context", &Path::new(&source).join("."))?.display().to_string())
}

fn dockerfile(build: Key<'_>, context: &Path) -> Result<Dockerfile, String> {
    if let Some(text) = build.get("dockerfile_inline").string() {
        return Ok(Dockerfile::Inline(text));
    }
    let name = build.get("dockerfile").string().unwrap_or_else(|| "Dockerfile".to_owned());
    if !context.is_absolute() {
        return Ok(Dockerfile::Path(name.into()));
    }
    let lower_case =
        || context.join("dockerfile").canonicalize().ok().filter(|_| name == "Dockerfile");
    resolve("Dockerfile", &context.join(&name))
        .or_else(|error| lower_case().ok_or(error))
        .map(Dockerfile::Path)
}

fn target(project: &Project, service: &Service) -> Result<Target, String> {
    let build = service.key("build");
    let main = context(project, build.get("context").string().unwrap_or_default())?;
    let caches = |key: &str| {
        build
            .get(key)
            .items()
            .filter_map(Key::string)
            .map(|it| cache(project, &it))
            .collect::<Vec<_>>()
    };
    let switches = [("no_cache", Switch::NoCache), ("pull", Switch::Pull)];
    let mut target = Target {
        name: service.name.clone(),
        tags: [vec![service.image.as_str().to_owned()], strings(build.get("tags"))].concat(),
        dockerfile: dockerfile(build, Path::new(&main))?,
        context: main,
        options: options(project, service),
        platform: service.key("platform").string(),
        secrets: build
            .get("secrets")
            .items()
            .map(|it| secret(project, it))
            .collect::<Result<_, _>>()?,
        cache_from: caches("cache_from"),
        cache_to: caches("cache_to"),
        entitlements: strings(build.get("entitlements")).into_iter().collect(),
        switches: switches
            .into_iter()
            .filter(|(key, _)| build.get(key).flag())
            .map(|it| it.1)
            .collect(),
        ..Target::default()
    };
    for (name, source) in build.get("additional_contexts").entries() {
        target
            .contexts
            .insert(name.to_owned(), context(project, source.string().unwrap_or_default())?);
    }
    for (id, path) in build.get("ssh").entries() {
        // The caller replaces an empty path with the socket of its agent.
        let path = path.string().map(|path| project.directory.join(path));
        target.ssh.insert(id.to_owned(), path.unwrap_or_default());
    }
    target
        .entitlements
        .extend(build.get("privileged").flag().then(|| "security.insecure".to_owned()));
    match build.get("network").string().as_deref() {
        None | Some("default") => {}
        Some(mode @ ("host" | "none")) => {
            target.options.insert("force-network-mode".into(), mode.into());
            target.entitlements.extend((mode == "host").then(|| "network.host".to_owned()));
        }
        Some(mode) => {
            return Err(format!("invalid network `{mode}`: expected `default`, `host` or `none`"));
        }
    }
    for kind in ["provenance", "sbom"] {
        attest(&mut target, kind, build.get(kind).string().as_deref());
    }
    select_platform(&mut target, &strings(build.get("platforms")))?;
    Ok(target)
}

/// The node stores the image of one platform. A push has all `platforms`.
fn select_platform(target: &mut Target, platforms: &[String]) -> Result<(), String> {
    let Some(first) = platforms.first() else { return Ok(()) };
    if let Some(own) = target.platform.as_ref().filter(|own| !platforms.contains(own)) {
        return Err(format!("`build.platforms` lacks the service's `platform`, {own}"));
    }
    if !platforms.iter().any(|it| it.parse().ok() == Some(Platform::host())) {
        target.platform.get_or_insert_with(|| first.clone());
    }
    target.push_options.insert("platform".into(), platforms.join(","));
    Ok(())
}

/// Sets the attestation `kind` of the pushed image to `true`, `false` or BuildKit's parameters.
pub fn attest(target: &mut Target, kind: &str, value: Option<&str>) {
    let key = format!("attest:{kind}");
    match value {
        None => None,
        Some("false") => target.push_options.remove(&key),
        Some("true") => target.push_options.insert(key, String::new()),
        Some(parameters) => target.push_options.insert(key, parameters.to_owned()),
    };
}

fn cache(project: &Project, text: &str) -> String {
    if !text.contains('=') {
        return format!("type=registry,ref={text}");
    }
    let field = |field: &str| match field.split_once('=') {
        Some((key @ ("src" | "dest"), path)) => {
            format!("{key}={}", project.directory.join(path).display())
        }
        _ => field.to_owned(),
    };
    text.split(',').map(field).collect::<Vec<_>>().join(",")
}

fn secret(project: &Project, item: Key<'_>) -> Result<(String, Secret), String> {
    let name = item.get("source").string().unwrap_or_default();
    let bytes = match project.secrets.get(&name).map(|secret| &secret.content) {
        Some(FileContent::File { bytes, .. }) => bytes.clone(),
        Some(FileContent::Text(text)) => Some(text.as_str().into()),
        Some(FileContent::External) | None => None,
    };
    let bytes = bytes.filter(|bytes| bytes.len() <= MAX_SECRET_BYTES).ok_or_else(|| {
        format!("invalid secret `{name}`: expected a readable `file` or an `environment` of at most 500 KiB")
    })?;
    Ok((item.get("target").string().unwrap_or(name), Secret(bytes)))
}

fn options(project: &Project, service: &Service) -> BTreeMap<String, String> {
    let build = service.key("build");
    let ulimits = build.get("ulimits").entries().map(|(name, limit)| {
        let part = |key: &str| limit.int::<i64>().or_else(|| limit.get(key).int()).unwrap_or(0);
        format!("{name}={}:{}", part("soft"), part("hard"))
    });
    let plain = [
        ("target", build.get("target").string().unwrap_or_default()),
        ("add-hosts", strings(build.get("extra_hosts")).join(",")),
        (
            "shm-size",
            build.get("shm_size").int::<u64>().map(|it| it.to_string()).unwrap_or_default(),
        ),
        ("ulimit", ulimits.collect::<Vec<_>>().join(",")),
        ("no-cache", strings(build.get("no_cache_filter")).join(",")),
        ("label:com.docker.compose.project", project.name.clone()),
        ("label:com.docker.compose.service", service.name.clone()),
    ];
    let plain = plain.into_iter().filter(|(_, value)| !value.is_empty());
    let mut options: BTreeMap<_, _> =
        plain.map(|(key, value)| (key.to_owned(), value)).collect_map();
    for (key, prefix) in [("args", "build-arg"), ("labels", "label")] {
        let entries = build.get(key).text_map().into_iter();
        options.extend(
            entries.map(|(name, value)| (format!("{prefix}:{name}"), value.as_str().to_owned())),
        );
    }
    options
}

/// Returns the targets as a file for `docker buildx bake`. Secrets have only their IDs.
pub fn bake_file(targets: &[Target]) -> Value {
    let describe = |target: &Target| {
        let prefixed = |prefix: &str| -> Value {
            target
                .options
                .iter()
                .filter_map(|(key, value)| Some((key.strip_prefix(prefix)?, value.as_str())))
                .collect()
        };
        let fields = [
            ("context", json!(target.context)),
            ("contexts", json!(target.contexts)),
            match &target.dockerfile {
                Dockerfile::Path(path) => ("dockerfile", json!(path.to_string_lossy())),
                Dockerfile::Inline(text) => ("dockerfile-inline", json!(text)),
            },
            ("args", prefixed("build-arg:")),
            ("labels", prefixed("label:")),
            ("tags", json!(target.tags)),
            ("target", json!(target.options.get("target"))),
            ("platforms", json!(target.platform.as_slice())),
            ("secret", target.secrets.keys().map(|id| format!("id={id}")).collect()),
            ("cache-from", json!(target.cache_from)),
            ("cache-to", json!(target.cache_to)),
            ("entitlements", json!(target.entitlements)),
            ("no-cache", json!(target.switches.contains(&Switch::NoCache))),
            ("pull", json!(target.switches.contains(&Switch::Pull))),
        ];
        let unset = [Value::Null, json!([]), json!({}), json!(false)];
        (
            target.name.clone(),
            fields.into_iter().filter(|(_, it)| !unset.contains(it)).collect::<Value>(),
        )
    };
    let all: Map<String, Value> = targets.iter().map(describe).collect();
    json!({ "group": { "default": { "targets": all.keys().collect::<Vec<_>>() } }, "target": all })
}
