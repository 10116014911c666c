//! Lists, finds and inspects containers. Pure: no I/O, clock or randomness.

use std::cmp::Reverse;

use serde_json::{Map, Value, json};
use stead_model::Timestamp;
use stead_sys::sort::Order as _;

use crate::error::ApiError;
use crate::filters::Filters;
use crate::query::{Query, seconds};
use crate::resources::{has_image, network_id};
use crate::types::{Health, Listed, Mount, Port, Spec, State};

const FILTERS: &str = "ancestor before expose exited health id is-task isolation label name network \
                       publish since status volume";

/// Finds a container by its ID, its name, a unique ID prefix or a unique hostname. Programs inspect
/// their hostname to find their own container.
pub(crate) fn find<'a>(all: &'a [Listed], name: &str) -> Result<&'a Listed, ApiError> {
    let name = name.trim_start_matches('/');
    let matching = |accepts: &dyn Fn(&Listed) -> bool| -> Vec<&'a Listed> {
        all.iter().filter(|container| !name.is_empty() && accepts(container)).collect()
    };
    if let Some(found) = all.iter().find(|one| one.spec.id == name || one.spec.name == name) {
        return Ok(found);
    }
    match matching(&|one| one.spec.id.starts_with(name))[..] {
        [found] => return Ok(found),
        [] => {}
        _ => return Err(ApiError::Invalid(format!("multiple IDs found with prefix {name}"))),
    }
    match matching(&|one| one.state == State::Running && one.spec.hostname == name)[..] {
        [found] => Ok(found),
        _ => Err(ApiError::NoSuch("container", name.to_owned())),
    }
}

/// `GET /containers/json`, newest first. `now` is in Unix nanoseconds.
pub(crate) fn list(all: &[Listed], query: &Query, now: i64) -> Result<Value, ApiError> {
    let filters = Filters::parse(query, FILTERS)?;
    let limit = query.text("limit").parse::<usize>().ok().filter(|limit| *limit > 0);
    let created = |filter: &str| {
        let named = filters.values(filter).last();
        named.map(|name| find(all, name).map(|found| found.spec.created)).transpose()
    };
    let (before, since) = (created("before")?, created("since")?);
    let shows_exited =
        query.is_set("all") || limit.is_some() || !filters.values("status").is_empty();
    let mut shown: Vec<&Listed> = all
        .iter()
        .filter(|one| shows_exited || one.state != State::Exited)
        .filter(|one| before.is_none_or(|time| one.spec.created < time))
        .filter(|one| since.is_none_or(|time| one.spec.created > time))
        .filter(|one| passes(one, &filters))
        .collect();
    shown.order_by_key(|one| Reverse(one.spec.created));
    shown.truncate(limit.unwrap_or(usize::MAX));
    Ok(shown.into_iter().map(|one| summary(one, Timestamp(now))).collect())
}

fn passes(container: &Listed, filters: &Filters) -> bool {
    let spec = &*container.spec;
    let has_exit_code =
        |code: &str| container.state == State::Exited && code == container.exit_code.to_string();
    let is_network = |name: &str| {
        container.networks.iter().any(|it| name == it.name || name == network_id(&it.name))
    };
    let is_mounted =
        |name: &str| spec.mounts.iter().any(|it| it.source == name || it.target == name);
    let exposes = |range: &str| spec.ports.iter().any(|port| is_in(range, port.number, port));
    let publishes = |range: &str| {
        let is_match =
            |port: &Port| port.published.as_ref().is_some_and(|to| is_in(range, to.1, port));
        spec.ports.iter().any(is_match)
    };
    (filters.allows_name(&spec.name) || filters.allows_name(&format!("/{}", spec.name)))
        && filters.allows_labels(&spec.labels)
        && filters.any("id", |prefix| spec.id.starts_with(prefix))
        && filters.allows("status", container.state.as_str())
        && filters.allows("health", container.health.map_or("none", Health::as_str))
        && filters.allows("is-task", "false")
        && filters.any("ancestor", |name| has_image(spec, name))
        && filters.any("exited", has_exit_code)
        && filters.any("network", is_network)
        && filters.any("volume", is_mounted)
        && filters.any("expose", exposes)
        && filters.any("publish", publishes)
}

/// Returns whether `number` and the port's protocol match `first[-last][/protocol]`.
fn is_in(range: &str, number: u16, port: &Port) -> bool {
    let (range, protocol) = range.split_once('/').unwrap_or((range, "tcp"));
    let (first, last) = range.split_once('-').unwrap_or((range, range));
    let bounds = first.parse::<u16>().ok().zip(last.parse::<u16>().ok());
    protocol == port.protocol
        && bounds.is_some_and(|(first, last)| (first..=last).contains(&number))
}

fn summary(container: &Listed, now: Timestamp) -> Value {
    let spec = &*container.spec;
    let port = |port: &Port| {
        let mut entry = json!({ "PrivatePort": port.number, "Type": port.protocol });
        if let Some((address, number)) = &port.published {
            (entry["IP"], entry["PublicPort"]) = (json!(address), json!(number));
        }
        entry
    };
    let ports = spec.ports.iter().filter(|_| container.state == State::Running).map(port);
    let health = container.health.map_or("none", Health::as_str);
    json!({
        "Id": spec.id,
        "Names": [format!("/{}", spec.name)],
        "Image": spec.image_name,
        "ImageID": image_id(spec),
        "Command": command_line(spec).join(" "),
        "Created": seconds(spec.created),
        "Ports": ports.collect::<Vec<_>>(),
        "Labels": spec.labels,
        "State": container.state.as_str(),
        "Status": status(container, now),
        "Health": { "Status": health },
        "HostConfig": { "NetworkMode": spec.network.name },
        "NetworkSettings": { "Networks": networks(container) },
        "Mounts": spec.mounts.iter().map(mount).collect::<Vec<_>>(),
    })
}

/// `GET /containers/{id}/json`. `Tty` is always false, because logs are always multiplexed.
pub(crate) fn inspect(container: &Listed) -> Value {
    let spec = &*container.spec;
    let words = command_line(spec);
    let (mut exposed, mut ports, mut bindings) = (Map::new(), Map::new(), Map::new());
    for port in &spec.ports {
        let key = format!("{}/{}", port.number, port.protocol);
        let to = port.published.as_ref();
        let to = to.map(|(ip, number)| json!([{ "HostIp": ip, "HostPort": number.to_string() }]));
        bindings.extend(to.clone().map(|to| (key.clone(), to)));
        exposed.insert(key.clone(), json!({}));
        if container.state == State::Running {
            ports.insert(key, to.unwrap_or_default());
        }
    }
    let networks = networks(container);
    let own = &networks[spec.network.name.as_str()];
    let config = json!({
        "Hostname": spec.hostname, "User": spec.user, "Tty": false, "OpenStdin": false,
        "ExposedPorts": exposed, "Env": [], "Cmd": spec.command, "Entrypoint": spec.entrypoint,
        "Image": spec.image_name, "WorkingDir": spec.work_dir, "Labels": spec.labels,
    });
    let host_config = json!({
        "NetworkMode": spec.network.name, "PortBindings": bindings,
        "LogConfig": { "Type": "json-file", "Config": {} },
        "RestartPolicy": { "Name": "no", "MaximumRetryCount": 0 },
        "Privileged": spec.is_privileged, "Memory": spec.memory_limit_bytes,
        "CpuShares": spec.cpu_shares,
    });
    json!({
        "Id": spec.id,
        "Name": format!("/{}", spec.name),
        "Created": spec.created.rfc3339(),
        "Path": words.first().copied().unwrap_or_default(),
        "Args": words.get(1..).unwrap_or_default(),
        "State": state(container),
        "Image": image_id(spec),
        "RestartCount": container.restarts,
        "Driver": "overlayfs",
        "Platform": "linux",
        "Config": config,
        "HostConfig": host_config,
        "Mounts": spec.mounts.iter().map(mount).collect::<Vec<_>>(),
        "NetworkSettings": {
            "Ports": ports, "IPAddress": own["IPAddress"], "Gateway": own["Gateway"],
            "Networks": networks,
        },
    })
}

fn state(container: &Listed) -> Value {
    let mut state = json!({
        "Status": container.state.as_str(),
        "Running": container.state == State::Running,
        "Restarting": container.state == State::Restarting,
        "Paused": false,
        "Dead": false,
        "OOMKilled": container.is_oom_killed,
        "Pid": container.pid,
        "ExitCode": container.exit_code,
        "Error": "",
        "StartedAt": container.started.rfc3339(),
        "FinishedAt": container.finished.rfc3339(),
    });
    if let Some(health) = container.health {
        state["Health"] = json!({ "Status": health.as_str(), "Log": [] });
    }
    state
}

fn image_id(spec: &Spec) -> &str {
    spec.image.as_ref().map_or("", |image| &image.id)
}

fn command_line(spec: &Spec) -> Vec<&str> {
    spec.entrypoint.iter().chain(&spec.command).map(String::as_str).collect()
}

fn networks(container: &Listed) -> Value {
    let while_running = |text| if container.state == State::Running { text } else { "" };
    let endpoints = container.networks.iter().map(|network| {
        let endpoint = json!({
            "NetworkID": network_id(&network.name),
            "IPAddress": while_running(network.address.as_str()),
            "IPPrefixLen": network.prefix_len,
            "Gateway": while_running(network.gateway.as_str()),
            "GlobalIPv6Address": while_running(network.address_v6.as_str()),
        });
        (network.name.clone(), endpoint)
    });
    endpoints.collect()
}

fn mount(mount: &Mount) -> Value {
    let mut entry = json!({
        "Type": mount.kind, "Source": mount.source, "Destination": mount.target,
        "Mode": if mount.read_only { "ro" } else { "" }, "RW": !mount.read_only,
    });
    if mount.kind == "volume" {
        (entry["Name"], entry["Source"]) = (json!(mount.source), json!(""));
    }
    entry
}

/// Returns the status column of `docker ps`, which some clients parse.
fn status(container: &Listed, now: Timestamp) -> String {
    let since = |time: Timestamp| rough_duration(seconds(now) - seconds(time));
    let (code, health) = (container.exit_code, container.health);
    match (container.state, health) {
        (State::Running, None) => format!("Up {}", since(container.started)),
        (State::Running, Some(Health::Starting)) => {
            format!("Up {} (health: starting)", since(container.started))
        }
        (State::Running, Some(health)) => {
            format!("Up {} ({})", since(container.started), health.as_str())
        }
        (State::Restarting, _) if container.finished.is_never() => "Restarting".to_owned(),
        (State::Restarting, _) => format!("Restarting ({code}) {} ago", since(container.finished)),
        (State::Exited, _) if container.spec.labels.contains_key(crate::SLEEPING_LABEL) => {
            format!("Exited ({code}) {} ago (sleeping)", since(container.finished))
        }
        (State::Exited, _) => format!("Exited ({code}) {} ago", since(container.finished)),
    }
}

fn rough_duration(seconds: i64) -> String {
    let hours = (seconds + 1800) / 3600;
    match (seconds, hours / 24) {
        (..=0, _) => "Less than a second".to_owned(),
        (1, _) => "1 second".to_owned(),
        (2..60, _) => format!("{seconds} seconds"),
        (60..120, _) => "About a minute".to_owned(),
        (120..3600, _) => format!("{} minutes", seconds / 60),
        (3600..5400, _) => "About an hour".to_owned(),
        (_, ..2) => format!("{hours} hours"),
        (_, days @ 2..14) => format!("{days} days"),
        (_, days @ 14..60) => format!("{} weeks", days / 7),
        (_, days @ 60..730) => format!("{} months", days / 30),
        (_, days) => format!("{} years", days / 365),
    }
}
