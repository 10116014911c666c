//! The services that a command concerns. The values of the others may be incomplete.

use std::collections::BTreeSet;

use super::context::Context;
use super::node::{Map, Node};
use super::resolve::references;

/// Adds the services to which `edges` lead from `names`, directly or not.
fn close(names: &mut BTreeSet<String>, edges: &[(&str, &str)]) {
    let mut open: Vec<String> = names.iter().cloned().collect();
    while let Some(name) = open.pop() {
        let next = edges.iter().filter(|(from, _)| *from == name).map(|(_, to)| (*to).to_owned());
        open.extend(next.filter(|other| names.insert(other.clone())));
    }
}

fn dependencies(services: &Map) -> impl Iterator<Item = (&str, &str, &Node)> {
    services.iter().flat_map(|(name, service)| {
        service.entries_of("depends_on").map(move |(other, entry)| (&**name, &**other, entry))
    })
}

/// Adds the dependencies of the selected services, and the services that are replaced with them.
pub(super) fn widen(cx: &mut Context<'_>, services: &Map) {
    let Some(names) = &mut cx.selected else { return };
    let mut edges = Vec::new();
    for (name, other, entry) in dependencies(services) {
        edges.push((name, other));
        edges.extend(entry.flag("restart").then_some((other, name)));
    }
    for (name, service) in services {
        let mode = service.str("network_mode").and_then(|mode| mode.split_once(':'));
        let Some((_, owner)) = mode else { continue };
        for (other, node) in services {
            if other == owner || node.str("container_name") == Some(owner) {
                edges.extend([(&**name, &**other), (&**other, &**name)]);
            }
        }
    }
    close(names, &edges);
}

/// Whether a selected service uses the resource `name` of this `kind`.
pub(super) fn is_used(cx: &Context<'_>, root: &Node, kind: &str, name: &str) -> bool {
    let mut selected = root.entries_of("services").filter(|(service, _)| cx.is_selected(service));
    selected.any(|(_, service)| references(service, kind).iter().any(|(used, _)| *used == name))
}

/// Removes all but the `named` services and their dependencies.
pub(super) fn keep_services(root: &mut Node, named: &[String]) {
    let Some(services) = root.get_mut("services").and_then(Node::map_mut) else { return };
    let mut names = named.iter().cloned().collect();
    let edges: Vec<_> = dependencies(services).map(|(name, other, _)| (name, other)).collect();
    close(&mut names, &edges);
    services.retain(|name, _| names.contains(name));
}

/// Removes the resources that no service uses.
pub(super) fn prune(root: &mut Node) {
    for kind in ["networks", "volumes", "secrets", "configs"] {
        let used = root.entries_of("services").flat_map(|(_, service)| references(service, kind));
        let used: BTreeSet<String> = used.map(|(name, _)| name.to_owned()).collect();
        if used.is_empty() {
            root.remove(kind);
        } else if let Some(resources) = root.get_mut(kind).and_then(Node::map_mut) {
            resources.retain(|name, _| used.contains(name));
        }
    }
}
