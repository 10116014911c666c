//! Completes the merged tree: profiles, env files, implied dependencies and networks, and the
//! references between its parts.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::context::{Context, suggest};
use super::dotenv::EnvFile;
use super::node::{Map, Node, Value};
use super::{Step, discover, selection};
use crate::project::Source;
use crate::{Diagnostic, Text};

/// Maximum number of services, including the disabled ones.
const MAX_SERVICES: usize = 500;

/// The key under which a secret or config holds the value of its `environment`. It is not printed.
pub(super) const VARIABLE_VALUE: &str = "variable value";

/// Returns the names of the services that it removed because their profiles are not enabled.
pub(super) fn resolve(
    cx: &mut Context<'_>,
    root: &mut Node,
    project: &str,
) -> Result<Vec<String>, Diagnostic> {
    secret_values(cx, root)?;
    let mut node = root.remove("services").unwrap_or_default();
    let mut services = node.map_mut().map(std::mem::take).unwrap_or_default();
    if services.len() > MAX_SERVICES {
        return Err(Diagnostic::error(
            &node.key,
            format!("the project has more than {MAX_SERVICES} services"),
        ));
    }
    let disabled = select_profiles(cx, &mut services);
    if !cx.skips(Step::Normalization) {
        services.values_mut().for_each(add_implied);
    }
    selection::widen(cx, &services);
    for (name, service) in &mut services {
        let mut errors = vec![super::build::complete(service).err()];
        if !cx.skips(Step::EnvFiles) {
            errors.extend([environment(cx, service), labels(cx, service)].map(Result::err));
        }
        if cx.is_selected(name) {
            errors.into_iter().flatten().for_each(|error| cx.fail(error));
        }
    }
    if !cx.skips(Step::Consistency) {
        check_dependencies(cx, &services, &disabled);
    }
    for kind in ["networks", "volumes", "secrets", "configs"] {
        resources(cx, root, &services, kind, project);
    }
    root.set("services", Node { value: Value::Map(services), ..node });
    root.set("name", root.literal(project));
    Ok(disabled)
}

/// Looks up the `environment` of secrets and configs in the current scope.
pub(super) fn secret_values(cx: &mut Context<'_>, root: &mut Node) -> Result<(), Diagnostic> {
    for kind in ["secrets", "configs"] {
        for (_, object) in root.get_mut(kind).and_then(Node::map_mut).into_iter().flatten() {
            if let Some(value) =
                object.str("environment").and_then(|name| cx.scope.variables.get(name)).cloned()
            {
                cx.note_use(object.str("environment").unwrap_or_default());
                cx.spend(value.as_str().len(), &object.key)?;
                object.set(VARIABLE_VALUE, object.derive(Value::Text(value)));
            }
        }
    }
    Ok(())
}

fn select_profiles(cx: &Context<'_>, services: &mut Map) -> Vec<String> {
    let mut active: BTreeSet<&str> = cx.options.profiles.iter().map(String::as_str).collect();
    if active.is_empty() {
        cx.note_use("COMPOSE_PROFILES");
        active = discover::list(&cx.scope.variables, "COMPOSE_PROFILES", ",").collect();
    }
    if active.is_empty() {
        // A service with the profile `""` runs only while no other profile is enabled.
        active.insert("");
    }
    // Naming a service enables its profiles.
    let named = cx.selected.iter().flatten().filter_map(|name| services.get(name));
    let implied = named.flat_map(|service| service.list("profiles")).filter_map(Node::as_str);
    let implied: Vec<String> = implied.map(str::to_owned).collect();
    active.extend(implied.iter().map(String::as_str));
    let mut disabled = Vec::new();
    services.retain(|name, service| {
        let profiles = service.list("profiles");
        let is_enabled = profiles.is_empty()
            || cx.skips(Step::Interpolation)
            || active.contains("*")
            || profiles.iter().filter_map(Node::as_str).any(|profile| active.contains(profile));
        if !is_enabled {
            disabled.push(name.clone());
        }
        is_enabled
    });
    disabled
}

/// Adds the default network, and the dependencies that other keys imply.
fn add_implied(service: &mut Node) {
    if service.str("network_mode").is_none() && service.entries_of("networks").next().is_none() {
        service.set("networks", service.object([("default", service.derive(Value::Null))]));
    }
    if service.str("pull_policy") == Some("if_not_present")
        && let Some(policy) = service.get_mut("pull_policy")
    {
        policy.value = policy.literal("missing").value;
    }
    let mut dependencies = service.remove("depends_on").unwrap_or_default();
    let mut imply = |node: &Node, name: Option<&str>, restart: bool| {
        let Some(name) = name else { return };
        if dependencies.map().is_none_or(|map| !map.contains_key(name)) {
            dependencies.set(name, node.object([("restart", node.derive(Value::Bool(restart)))]));
        }
    };
    for link in service.list("links") {
        imply(link, link.as_str().and_then(|text| text.split(':').next()), true);
    }
    for node in ["network_mode", "ipc", "pid", "uts"].into_iter().filter_map(|key| service.get(key))
    {
        imply(node, node.as_str().and_then(|text| text.strip_prefix("service:")), true);
    }
    for node in service.list("volumes_from") {
        let name = node.as_str().filter(|text| !text.starts_with("container:"));
        imply(node, name.and_then(|text| text.split(':').next()), false);
    }
    for (_, dependency) in dependencies.map_mut().into_iter().flatten() {
        dependency.set_default("condition", "service_started");
        if dependency.bool("required").is_none() {
            dependency.set("required", dependency.derive(Value::Bool(true)));
        }
    }
    if !dependencies.is_null() {
        service.set("depends_on", dependencies);
    }
}

/// Moves the variables of `env_file` into `environment`, which takes precedence.
fn environment(cx: &mut Context<'_>, service: &mut Node) -> Result<(), Diagnostic> {
    let (files, variables) =
        (service.remove("env_file").unwrap_or_default(), Rc::clone(&cx.scope.variables));
    let own = service.get("environment").and_then(Node::map);
    let lookup = |name: &str| variables.get(name).cloned().or_else(|| own?.get(name)?.scalar());
    let mut values = BTreeMap::new();
    for item in files.items() {
        let Some(path) = item.get("path").and_then(Node::as_path) else { continue };
        match cx.read_text(path, &item.location)? {
            Some(text) => {
                let file = cx.file(path);
                let source = Some(Source::EnvFile(std::sync::Arc::clone(&file.file)));
                let is_raw = item.str("format") == Some("raw");
                EnvFile { text: &text, file, source, is_raw, lookup: &lookup }
                    .read(cx, &mut values)?;
            }
            None if item.bool("required") == Some(false) || path == cx.stored.file => {}
            None => {
                let hint = "create it, or write `- {path: FILE, required: false}`";
                return Err(cx.missing(path, &item.location).with_hint(hint));
            }
        }
        if path == cx.stored.file {
            cx.spend(cx.stored.size(), &item.location)?;
            cx.stored.apply(&mut values, &item.location);
        }
    }
    add_missing(service, "environment", values, &files);
    Ok(())
}

/// Adds the labels of `label_file` to `labels`, which take precedence.
fn labels(cx: &mut Context<'_>, service: &mut Node) -> Result<(), Diagnostic> {
    let Some(files) = service.get("label_file").cloned() else { return Ok(()) };
    let mut values = BTreeMap::new();
    for item in files.items() {
        let Some(path) = item.as_path() else { continue };
        let text =
            cx.read_text(path, &item.location)?.ok_or_else(|| cx.missing(path, &item.location))?;
        let file = cx.file(path);
        EnvFile { text: &text, file, source: None, is_raw: false, lookup: &|_| None }
            .read(cx, &mut values)?;
    }
    add_missing(service, "labels", values, &files);
    Ok(())
}

fn add_missing(service: &mut Node, key: &str, values: BTreeMap<String, Text>, files: &Node) {
    if values.is_empty() {
        return;
    }
    let mut node = service.remove(key).unwrap_or_else(|| Node::new(&files.key, Value::Null));
    for (name, value) in values {
        if node.map().is_none_or(|map| !map.contains_key(&name)) {
            node.set(&name, Node::new(&value.location.clone(), Value::Text(value)));
        }
    }
    service.set(key, node);
}

fn check_dependencies(cx: &mut Context<'_>, services: &Map, disabled: &[String]) {
    for (name, service) in services {
        for (other, dependency) in service.entries_of("depends_on") {
            let problem = |state: &str| {
                let message = format!("service `{name}` depends on the {state} service `{other}`");
                Diagnostic::error(&dependency.key, message)
            };
            if services.contains_key(other) {
                continue;
            }
            if !disabled.contains(other) {
                let known = services.keys().filter(|key| *key != name).map(String::as_str);
                let error = suggest(
                    problem("undefined"),
                    other,
                    known,
                    "define it, or remove the dependency",
                );
                // One error for each service bounds the time for suggestions.
                cx.fail(error);
                break;
            } else if dependency.flag("required") {
                cx.fail(
                    problem("disabled").with_hint("enable its profile, or set `required: false`"),
                );
            }
        }
    }
    let mut done = BTreeSet::new();
    if let Some(error) =
        services.keys().find_map(|name| cycle(services, name, &mut Vec::new(), &mut done))
    {
        cx.fail(error);
    }
}

/// Searches depth first for a cycle of dependencies.
fn cycle<'a>(
    services: &'a Map,
    name: &'a str,
    path: &mut Vec<&'a str>,
    done: &mut BTreeSet<&'a str>,
) -> Option<Diagnostic> {
    let service = services.get(name).filter(|_| !done.contains(name))?;
    path.push(name);
    for (other, dependency) in service.entries_of("depends_on") {
        if let Some(start) = path.iter().position(|name| *name == other.as_str()) {
            let message = format!("dependency cycle: {} -> {other}", path[start..].join(" -> "));
            return Some(
                Diagnostic::error(&dependency.key, message)
                    .with_hint("remove one dependency of the cycle"),
            );
        } else if let Some(error) = cycle(services, other, path, done) {
            return Some(error);
        }
    }
    path.pop();
    done.insert(name);
    None
}

/// Returns the names of the resources of one `kind` that a service uses.
pub(super) fn references<'a>(service: &'a Node, kind: &str) -> Vec<(&'a str, &'a Node)> {
    let items =
        service.list(kind).iter().filter(|item| item.str("type").is_none_or(|t| t == "volume"));
    let items = items.chain(service.get("build").into_iter().flat_map(|build| build.list(kind)));
    let items = items.filter_map(|item| Some((item.str("source")?, item)));
    items.chain(service.entries_of(kind).map(|(name, node)| (name.as_str(), node))).collect()
}

/// Keeps the resources of one `kind` that are used, and gives each its name in Docker.
fn resources(cx: &mut Context<'_>, root: &mut Node, services: &Map, kind: &str, project: &str) {
    let mut declared =
        root.remove(kind).as_mut().and_then(Node::map_mut).map(std::mem::take).unwrap_or_default();
    let mut used = Map::new();
    for (service, node) in services {
        for (name, reference) in references(node, kind) {
            if used.contains_key(name) {
                continue;
            }
            let implicit = || {
                (kind == "networks" && name == "default").then(|| Node::new(&node.key, Value::Null))
            };
            let Some(resource) = declared.remove(name).or_else(implicit) else {
                let message = format!(
                    "service `{service}` uses `{name}`, which is not in the top-level `{kind}`"
                );
                let path =
                    if kind == "volumes" { ", or start a path on the host with `./`" } else { "" };
                let known = declared.keys().chain(used.keys()).take(100).map(String::as_str);
                let error = Diagnostic::error(&reference.key, message);
                if !cx.skips(Step::Consistency) {
                    cx.fail_with(|| {
                        suggest(error, name, known, &format!("add `{name}:` there{path}"))
                    });
                }
                continue;
            };
            used.insert(name.to_owned(), resource);
        }
    }
    if cx.skips(Step::Pruning) {
        used.extend(declared);
    }
    for (name, resource) in &mut used {
        if resource.str("name").is_none() && !cx.skips(Step::Normalization) {
            let full =
                if resource.flag("external") { name.clone() } else { format!("{project}_{name}") };
            resource.set("name", resource.literal(full));
        }
    }
    if !used.is_empty() {
        root.set(kind, root.derive(Value::Map(used)));
    }
}
