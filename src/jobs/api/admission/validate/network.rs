//! Validation of networks and ports. Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use stead_model::port_binding::Binding;
use stead_model::{NetworkResource, TaskGroup};

use crate::admission::MultiError;

const MAX_PORT: i64 = 65_535;

/// Validates the networks of a group and its tasks.
pub(super) fn networks(group: &TaskGroup) -> MultiError {
    let mut errors = MultiError::default();
    let mut used = UsedPorts::default();
    let mut arguments: BTreeSet<&str> = BTreeSet::new();
    for network in &group.networks {
        mode(network, &mut errors);
        ports(network, "taskgroup network", &mut used, &mut errors);
        for (key, value) in network.cni.iter().flat_map(|cni| &cni.args) {
            let kinds = [(key, "key"), (value, "value")];
            for (text, kind) in kinds.into_iter().filter(|(text, _)| text.contains(';')) {
                errors.push(format!("invalid ';' character in CNI arg {kind} \"{text}\""));
            }
            errors.check(arguments.insert(key), || format!("duplicate CNI arg \"{key}\""));
        }
    }
    for task in &group.tasks {
        let owner = format!("task {}", task.name);
        for network in &task.resources.networks {
            ports(network, &owner, &mut used, &mut errors);
        }
    }
    errors
}

fn mode(network: &NetworkResource, errors: &mut MultiError) {
    let mode = network.mode.as_str();
    let known = ["", "host", "bridge", "none"].contains(&mode)
        || mode.strip_prefix("cni/").is_some_and(|name| !name.is_empty());
    errors.check(known, || {
        format!("Invalid network mode \"{mode}\"; must be one of \"none\", \"host\", \"bridge\" or \"cni/*\"")
    });
}

/// A port's host network and number, whether it is only UDP, and its only address.
type StaticPort<'a> = (&'a str, i64, bool, Option<IpAddr>);

/// Ports declared so far in a group, each with its owner for error messages.
#[derive(Default)]
struct UsedPorts<'a> {
    labels: BTreeMap<&'a str, String>,
    statics: BTreeMap<StaticPort<'a>, String>,
}

fn ports<'a>(
    network: &'a NetworkResource,
    owner: &str,
    used: &mut UsedPorts<'a>,
    errors: &mut MultiError,
) {
    for port in network.ports() {
        let label = port.label.as_str();
        if let Some(other) = used.labels.insert(label, owner.to_owned()) {
            errors.push(format!("Port label {label} already in use by {other}"));
        }
        let host = ["", "host"].contains(&network.mode.as_str());
        errors.check(!port.ignore_collision || host, || {
            format!(
                "Port \"{label}\" collision may not be ignored on non-host network mode \"{}\"",
                network.mode
            )
        });
        if port.value > MAX_PORT || port.value < 0 {
            let bound = if port.value < 0 { "less than 0" } else { "greater than 65535" };
            errors.push(format!("Port {label} ({}) cannot be {bound}", port.value));
        } else if port.value > 0 && !port.ignore_collision {
            let only = Binding::of(label).unwrap_or_default();
            let key = (port.host_network.as_str(), port.value, only.is_udp, only.address);
            if let Some(other) = used.statics.insert(key, format!("{owner}:{label}")) {
                errors.push(format!("Static port {} already reserved by {other}", port.value));
            }
        }
        errors.check(port.to <= MAX_PORT, || {
            format!("Port \"{label}\" cannot be mapped to a port ({}) greater than 65535", port.to)
        });
        errors.check(port.to >= -1, || {
            format!("Port \"{label}\" cannot be mapped to negative value {}", port.to)
        });
    }
}
