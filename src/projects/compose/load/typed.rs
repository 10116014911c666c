//! Builds the [`Project`] from the resolved tree, and checks the rules that span several keys.

use std::collections::{BTreeMap, BTreeSet};

use stead_sys::sort::{CollectMap as _, Order as _};

use super::context::Context;
use super::node::{Node, Value};
use super::resolve::VARIABLE_VALUE;
use super::{mounts, output, ports, runtime};
use crate::project::{
    Condition, Dependency, Extension, FileContent, FileObject, FileReference, Link, Logging,
    Network, Port, Service, ServiceNetwork, TextMap, Volume, compat,
};
use crate::{Diagnostic, Location, Project, Text};

/// Returns the project without its files and disabled services.
pub(super) fn project(cx: &mut Context<'_>, root: &Node) -> Project {
    let mut nodes: Vec<_> = root.entries_of("services").collect();
    nodes.order_by_key(|(_, node)| node.order);
    let enabled: BTreeSet<&str> = nodes.iter().map(|(name, _)| name.as_str()).collect();
    let mut services: Vec<_> = nodes.iter().map(|(name, node)| service(cx, name, node)).collect();
    let mut containers = BTreeMap::new();
    for service in &mut services {
        if service.image.as_str().is_empty() {
            let name = format!("{}-{}", root.str("name").unwrap_or_default(), service.name);
            service.image = Text::literal(name.to_lowercase(), &service.location);
        }
        service.depends_on.retain(|dependency| enabled.contains(dependency.service.as_str()));
        if let Some(name) = &service.container_name
            && cx.is_selected(&service.name)
            && let Some(other) = containers.insert(name.as_str().to_owned(), service.name.clone())
        {
            let message = format!(
                "container name \"{}\" is already in use by service `{other}`",
                name.as_str()
            );
            cx.fail(
                Diagnostic::error(&name.location, message)
                    .with_hint("remove or change one of the two"),
            );
        }
    }
    check_variables(cx, root);
    Project {
        name: root.str("name").unwrap_or_default().to_owned(),
        directory: cx.scope.directory.clone(),
        services,
        volumes: each(root, "volumes", |node| volume(cx, node)),
        networks: each(root, "networks", |node| Network {
            location: node.key.clone(),
            name: node.str("name").unwrap_or_default().to_owned(),
            external: node.flag("external"),
            internal: node.flag("internal"),
        }),
        secrets: each(root, "secrets", |node| file_object(cx, node)),
        configs: each(root, "configs", |node| file_object(cx, node)),
        extensions: with_tree(root, |name| name == "networks"),
        ..Project::default()
    }
}

/// Reports the unset `environment` of the secrets and configs that the command needs.
fn check_variables(cx: &mut Context<'_>, root: &Node) {
    for kind in ["secrets", "configs"] {
        for (key, node) in root.entries_of(kind) {
            if let Some(name) = node.text("environment")
                && node.get(VARIABLE_VALUE).is_none()
                && !node.flag("external")
                && (cx.selected.is_none() || super::selection::is_used(cx, root, kind, key))
            {
                let message = format!("variable `{}` is not set", name.redacted());
                cx.report(Diagnostic::error(&name.location, message).with_hint("set it in `.env`"));
            }
        }
    }
}

fn each<T>(node: &Node, key: &str, mut convert: impl FnMut(&Node) -> T) -> BTreeMap<String, T> {
    node.entries_of(key).map(|(name, child)| (name.clone(), convert(child))).collect()
}

fn texts(node: &Node, key: &str) -> Vec<Text> {
    node.list(key).iter().filter_map(Node::scalar).collect()
}

pub(super) fn text_map(node: &Node, key: &str) -> TextMap {
    node.entries_of(key)
        .filter_map(|(name, child)| Some((name.clone(), child.scalar()?)))
        .collect_map()
}

fn extensions(node: &Node) -> BTreeMap<String, Extension> {
    let entries = node.entries().filter(|(key, _)| key.starts_with("x-"));
    let extension =
        |child: &Node| Extension { location: child.key.clone(), value: output::json(child) };
    entries.map(|(key, child)| (key.clone(), extension(child))).collect_map()
}

/// Returns the extensions of `node`, and the tree of the keys that `is_kept` selects.
fn with_tree(node: &Node, is_kept: fn(&str) -> bool) -> BTreeMap<String, Extension> {
    extensions(node).into_iter().chain([compat::extension(node, is_kept)]).collect()
}

/// Records the positions of the keys below `node`.
fn locate_keys(node: &Node, prefix: &str, keys: &mut BTreeMap<String, Location>) {
    for (key, child) in node.entries() {
        keys.insert(format!("{prefix}{key}"), child.key.clone());
        if !key.starts_with("x-") && prefix.len() + key.len() < 100 {
            locate_keys(child, &format!("{prefix}{key}."), keys);
        }
    }
}

fn service(cx: &mut Context<'_>, name: &str, node: &Node) -> Service {
    check_service(cx, name, node);
    let words =
        |key: &str| node.get(key).filter(|words| !words.is_null()).map(|_| texts(node, key));
    let port = |item: &Node| Some(Port { extensions: extensions(item), ..ports::port(item).ok()? });
    let mut keys = BTreeMap::new();
    locate_keys(node, "", &mut keys);
    Service {
        name: name.to_owned(),
        location: node.key.clone(),
        keys,
        image: node.text("image").unwrap_or_default(),
        platform: node.text("platform"),
        pull_policy: node.text("pull_policy"),
        command: words("command"),
        entrypoint: words("entrypoint"),
        environment: text_map(node, "environment"),
        labels: text_map(node, "labels"),
        container_name: node.text("container_name"),
        hostname: node.text("hostname"),
        domainname: node.text("domainname"),
        user: node.text("user"),
        group_add: texts(node, "group_add"),
        working_dir: node.text("working_dir"),
        ports: node.list("ports").iter().filter_map(port).collect(),
        expose: node.list("expose").iter().filter_map(|item| ports::exposed(cx, item)).collect(),
        volumes: mounts::mounts(cx, node),
        volumes_from: node
            .list("volumes_from")
            .iter()
            .filter_map(|item| volumes_from(cx, item))
            .collect(),
        secrets: node
            .list("secrets")
            .iter()
            .map(|item| reference(cx, item, "/run/secrets"))
            .collect(),
        configs: node.list("configs").iter().map(|item| reference(cx, item, "")).collect(),
        depends_on: node
            .entries_of("depends_on")
            .map(|(name, item)| dependency(name, item))
            .collect(),
        links: node.list("links").iter().map(link).collect(),
        healthcheck: node.get("healthcheck").map(runtime::healthcheck),
        restart: runtime::restart(cx, node),
        stop_signal: node.text("stop_signal"),
        stop_grace_period: node.duration("stop_grace_period"),
        deploy: runtime::deploy(cx, node),
        resources: runtime::resources(cx, node),
        devices: node.list("devices").iter().map(runtime::device).collect(),
        device_requests: runtime::device_requests(node),
        extensions: with_tree(node, |name| !matches!(name, "environment" | "labels" | "ports")),
        ..isolation(node)
    }
}

/// Returns a service with only its network, namespace and kernel settings.
fn isolation(node: &Node) -> Service {
    let host = |text: &Text| {
        text.split_once('=').map(|(host, address)| (host.as_str().to_owned(), address))
    };
    Service {
        network_mode: node.text("network_mode"),
        networks: each(node, "networks", |network| ServiceNetwork {
            location: network.key.clone(),
            aliases: texts(network, "aliases"),
        }),
        dns: texts(node, "dns"),
        dns_search: texts(node, "dns_search"),
        dns_opt: texts(node, "dns_opt"),
        extra_hosts: texts(node, "extra_hosts").iter().filter_map(host).collect(),
        cap_add: texts(node, "cap_add"),
        cap_drop: texts(node, "cap_drop"),
        security_opt: texts(node, "security_opt"),
        sysctls: text_map(node, "sysctls"),
        ulimits: each(node, "ulimits", runtime::ulimit),
        shm_size: node.int("shm_size").filter(|size: &u64| *size > 0),
        oom_score_adj: node.int("oom_score_adj"),
        privileged: node.flag("privileged"),
        read_only: node.flag("read_only"),
        init: node.flag("init"),
        tty: node.flag("tty"),
        stdin_open: node.flag("stdin_open"),
        pid: node.text("pid"),
        ipc: node.text("ipc"),
        uts: node.text("uts"),
        cgroup: node.text("cgroup"),
        userns_mode: node.text("userns_mode"),
        runtime: node.text("runtime"),
        logging: node.get("logging").map(|logging| Logging {
            location: logging.key.clone(),
            driver: logging.text("driver"),
            options: text_map(logging, "options"),
        }),
        ..Service::default()
    }
}

fn check_service(cx: &mut Context<'_>, name: &str, node: &Node) {
    if node.str("image").is_none() && node.get("build").is_none() && node.get("provider").is_none()
    {
        let at = &node.get("image").unwrap_or(node).key;
        cx.fail(
            Diagnostic::error(at, format!("service `{name}` has no image"))
                .with_hint("set `image`"),
        );
    }
    if let Some(networks) =
        node.get("networks").filter(|networks| networks.entries().next().is_some())
        && node.str("network_mode").is_some()
    {
        let error =
            Diagnostic::error(&networks.key, "`networks` cannot be used with `network_mode`");
        cx.fail(error.with_hint("remove one of the two"));
    }
    let policies = ["always", "never", "build", "missing", "refresh", "daily", "weekly"];
    if let Some((policy, text)) = node.get("pull_policy").zip(node.str("pull_policy"))
        && !policies.contains(&text)
        && text.strip_prefix("every_").and_then(super::number::duration).is_none()
    {
        cx.fail(policy.invalid(
            "pull_policy",
            "`always`, `never`, `missing`, `daily`, `weekly` or `every_12h`",
        ));
    }
    if let Some(container) = node.get("container_name")
        && node.int::<u32>("scale").or_else(|| node.int("deploy.replicas")) > Some(1)
    {
        let error = Diagnostic::error(
            &container.key,
            "a service with `container_name` cannot have replicas",
        );
        cx.fail(error.with_hint("remove `container_name`"));
    }
}

fn volumes_from(cx: &mut Context<'_>, node: &Node) -> Option<(String, bool)> {
    let text = node.as_str()?;
    if let (name, mode @ ("ro" | "rw")) = text.split_once(':').unwrap_or((text, "rw")) {
        return Some((name.to_owned(), mode == "ro"));
    }
    let error = node.invalid("volumes_from", "`service[:ro]`");
    cx.report(error.with_hint("share data with another project through an `external` volume"));
    None
}

fn reference(cx: &mut Context<'_>, node: &Node, directory: &str) -> FileReference {
    let source = node.str("source").unwrap_or_default();
    let target = node.str("target").unwrap_or(source);
    let mut id = |key: &str| {
        let id: Option<u32> = node.str(key)?.parse().ok();
        if id.is_none() {
            cx.report(node.get(key)?.invalid(key, "a number"));
        }
        id
    };
    FileReference {
        location: node.location.clone(),
        source: source.to_owned(),
        target: if target.starts_with('/') {
            target.to_owned()
        } else {
            format!("{directory}/{target}")
        },
        uid: id("uid"),
        gid: id("gid"),
        mode: node.int("mode"),
    }
}

fn dependency(name: &str, node: &Node) -> Dependency {
    Dependency {
        location: node.key.clone(),
        service: name.to_owned(),
        condition: match node.str("condition") {
            Some("service_healthy") => Condition::Healthy,
            Some("service_completed_successfully") => Condition::CompletedSuccessfully,
            _ => Condition::Started,
        },
        restart: node.flag("restart"),
        required: node.flag("required"),
    }
}

fn link(node: &Node) -> Link {
    let mut names = node.as_str().unwrap_or_default().splitn(2, ':').map(str::to_owned);
    Link {
        location: node.location.clone(),
        service: names.next().unwrap_or_default(),
        alias: names.next(),
    }
}

fn volume(cx: &mut Context<'_>, node: &Node) -> Volume {
    for key in ["driver", "driver_opts", "labels"] {
        if let Some(child) = node.get(key).filter(|_| node.flag("external")) {
            let error =
                Diagnostic::error(&child.key, format!("an external volume cannot have `{key}`"));
            cx.fail(error.with_hint("remove one of the two keys"));
        }
    }
    Volume {
        location: node.key.clone(),
        name: node.str("name").unwrap_or_default().to_owned(),
        external: node.flag("external"),
        driver: node.text("driver"),
        driver_opts: text_map(node, "driver_opts"),
        labels: text_map(node, "labels"),
    }
}

fn file_object(cx: &mut Context<'_>, node: &Node) -> FileObject {
    let sources =
        ["file", "environment", "content"].iter().filter(|key| node.get(key).is_some()).count();
    if sources > 1 || (sources == 0 && !node.flag("external") && node.get("driver").is_none()) {
        let message = "invalid secret or config: expected one of `file`, `environment`, `content` and `external`";
        cx.fail(Diagnostic::error(&node.key, message));
    }
    let text = node.get("content").or_else(|| node.get(VARIABLE_VALUE)).and_then(Node::scalar);
    let content = if node.flag("external") {
        FileContent::External
    } else if let Some(Value::Path { path, .. }) = node.get("file").map(|file| &file.value) {
        FileContent::File { path: path.clone(), bytes: cx.read(path, &node.key).ok().flatten() }
    } else {
        FileContent::Text(text.unwrap_or_default())
    };
    FileObject {
        location: node.key.clone(),
        name: node.str("name").unwrap_or_default().to_owned(),
        content,
    }
}
