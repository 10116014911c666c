//! Offers to replace Traefik with the ingress, and writes the agent's `ingress` block for that.

use std::path::{Path, PathBuf};
use std::{fs, io};

use stead_api_client::v1;
use stead_model::TaskGroup;
use stead_routes::routes::Source as Tagged;
use stead_sys::error::chain;
use stead_sys::mount_table::fd_path;
use stead_traefik::Traefik;

use super::container::{Container, environment};
use super::survey::{Level, Plan};
use super::{Context, Projects, Result, probe};
use crate::exit::Failure;

const FILE: &str = "traefik.hcl";
/// Limits of the file provider's directory.
const MAX_DEPTH: usize = 4;
const MAX_FILE_BYTES: u64 = 1 << 20;

/// Removes Traefik's container from a batch, with its project if nothing else runs there.
pub(super) fn take(batch: &mut Projects) -> Option<Container> {
    let (name, all) = batch.iter_mut().find(|(_, all)| all.iter().any(Container::is_traefik))?;
    let (name, proxy) = (name.clone(), all.extract_if(.., |it| it.is_traefik()).next());
    batch.retain(|other, all| *other != name || all.iter().any(Container::is_running));
    proxy
}

/// Reads the settings of a running Traefik, with the host's addresses.
pub(super) fn read(proxy: &Container) -> Traefik {
    let config = &proxy.config;
    let words = [&config.entrypoint[..], &config.cmd[..]].concat();
    let read = |path: &str| texts(proxy.state.pid, Path::new(path), MAX_DEPTH).unwrap_or_default();
    let mut traefik = Traefik::of_container(&words, &environment(config), &config.labels, &read);
    if proxy.host.network_mode != "host" {
        traefik.publish(&|port| {
            let bound = proxy.network_settings.ports.get(port)?.as_ref()?.first()?;
            Some(match bound.host_ip.as_str() {
                "0.0.0.0" | "::" => format!(":{}", bound.host_port),
                ip if ip.contains(':') => format!("[{ip}]:{}", bound.host_port),
                ip => format!("{ip}:{}", bound.host_port),
            })
        });
    }
    traefik
}

fn texts(pid: u32, path: &Path, depth: usize) -> io::Result<Vec<String>> {
    let (file, mut found) = (probe::open(pid, path)?, Vec::new());
    let meta = file.metadata()?;
    if meta.is_dir() && depth > 0 {
        for entry in fs::read_dir(fd_path(&file))? {
            found.extend(texts(pid, &path.join(entry?.file_name()), depth - 1).unwrap_or_default());
        }
    } else if meta.is_file()
        && meta.len() <= MAX_FILE_BYTES
        && stead_sys::text::has_extension(path, &["toml", "yaml", "yml"])
    {
        found.push(fs::read_to_string(fd_path(&file))?);
    }
    Ok(found)
}

/// Adds the replacement to the plan, or else the offer. `own` are the containers of the batch.
pub(super) async fn check(cx: &Context<'_>, own: &[&Container], plan: &mut Plan) {
    let Some(proxy) = own.iter().find(|it| it.is_traefik()) else { return };
    let (traefik, name) = (read(proxy), proxy.name());
    let mut losses = traefik.losses();
    for other in own.iter().filter(|it| it.id != proxy.id) {
        let is_unset = !other.config.labels.contains_key("traefik.enable");
        if is_unset && proxy.routes_to(other) && !traefik.exposes_by_default() {
            losses.push(format!("{} is served without `traefik.enable`", other.name()));
        }
        if other.mentions(proxy) {
            losses.push(format!("{} no longer reaches {name} by name", other.name()));
        }
    }
    let mut file = prepare(cx, &traefik, plan, &mut losses);
    if cx.stead.find(v1::ingress().with("brief", "true")).await.is_none_or(|it| !it.status.enabled)
    {
        file = Err("the agent needs `ingress { enabled = true }`".to_owned());
    }
    if own.iter().filter(|it| it.is_traefik()).count() > 1 {
        file = Err("several containers run Traefik".to_owned());
    }
    let list = |all: Vec<String>| format!("\n  - {}", all.join("\n  - "));
    if plan.replaced_proxy.is_none() {
        let all = list([Vec::from_iter(file.err()), losses, traefik.differences()].concat());
        return plan.notes.push(format!("{name} keeps running. -replace-traefik serves its routes with stead's ingress instead. Differences:{all}"));
    }
    plan.notes.push(format!(
        "The ingress replaces {name}; remove that service from its files. Differences:{}",
        list(traefik.differences())
    ));
    let hint = "omit -replace-traefik, or write the agent's `ingress` block, with `traefik_tags`";
    if !losses.is_empty() {
        plan.add(Level::Risk, format!("without {name}:{}", list(losses)), hint);
    }
    match file {
        Ok(file) => plan.ingress_file = file,
        Err(cause) => {
            plan.add(Level::Error, format!("the ingress cannot replace {name}: {cause}"), hint);
        }
    }
}

/// Returns the file to add to the agent's, unless those have `traefik_tags`. Adds the faults of the
/// planned routes to `losses`.
fn prepare(
    cx: &Context<'_>,
    traefik: &Traefik,
    plan: &Plan,
    losses: &mut Vec<String>,
) -> Result<Option<(PathBuf, String)>, String> {
    let paths = stead_config::last_config::paths(&cx.places.journal_dir.with_file_name(""));
    let paths = paths
        .ok()
        .filter(|all| all.iter().all(|it| it.is_absolute()))
        .ok_or("the agent's configuration files are unknown")?;
    let mut files = stead_config::read::read(&paths).map_err(|it| chain(&it))?;
    let mut settings = stead_config::route_settings(&files).map_err(|it| chain(&it))?;
    let mut text = None;
    if settings.traefik.is_none() {
        files.push((FILE.to_owned(), text.insert(traefik.block().join("\n") + "\n").clone()));
        settings = stead_config::route_settings(&files).map_err(|it| chain(&it))?;
    }
    let defaults =
        |name: &str| settings.extensions.entry_defaults.get(&settings.entry_point(name)?.name);
    losses.extend(
        traefik.warnings(|name| defaults(name).is_some_and(|it| !it.middlewares.is_empty())),
    );
    let mut tagged = Vec::new();
    for job in &plan.jobs {
        tagged.extend(job.task_groups.iter().flat_map(TaskGroup::all_services).map(|it| Tagged {
            namespace: cx.namespace.clone(),
            job: job.id.clone(),
            name: it.name.clone(),
            tags: it.tags.clone(),
            ..Tagged::default()
        }));
    }
    tagged.retain(|it| !it.tags.iter().any(|tag| tag.ends_with("=api@internal")));
    let problems = stead_routes::extended_routes(&settings, &tagged, &[]).base.problems;
    losses.extend(problems.iter().map(|it| format!("{}: {}", it.service, it.message)));
    let Some(text) = text else { return Ok(None) };
    let path =
        paths.iter().rfind(|it| it.is_dir()).map(|dir| dir.join(FILE)).filter(|it| !it.exists());
    Ok(Some((
        path.ok_or_else(|| format!("the agent has no `-config` directory for a new {FILE}"))?,
        text,
    )))
}

/// Writes or removes the file, and reloads the agent.
pub(super) async fn configure(cx: &Context<'_>, path: &Path, text: Option<&str>) -> Result<()> {
    let changed = match text {
        Some(text) => stead_sys::fs::write_atomic(path, text.as_bytes(), 0o600),
        None => stead_sys::fs::remove_with_temporaries(path),
    };
    changed.map_err(|it| {
        Failure::with_context(&format!("failed to change {}", path.display()), &it)
    })?;
    cx.stead.call(v1::reload(), "Error reloading the agent").await.map(drop)
}
