//! Gives the containers of a project the names, labels, networks and ports that Compose would.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use stead_docker::{Network, Port, Spec};
use stead_driver::{DriverError, TaskContext};
use stead_model::port_binding::Binding;
use stead_model::task::secret_references;
use stead_model::{Allocation, TaskState, container, job_meta, project};

use super::describe::{entries, scalar, strings};
use crate::context::ClientContext;
use crate::task::interpolate::Interpolator;
use crate::task::prepare::TaskRef;
use crate::workload::TaskCredentials;

/// File in the task's private directory with the labels that use the project's values.
const LABELS_FILE: &str = "labels.json";

/// Maximum number of ports from `expose` that a container shows.
const MAX_EXPOSED_PORTS: usize = 1024;

/// Stores the labels that reference secrets, so that the next agent has them without a server.
pub(crate) fn store_labels(
    client: &ClientContext,
    TaskRef { job, task, .. }: TaskRef<'_>,
    credentials: &TaskCredentials,
    context: &TaskContext,
) -> Result<(), DriverError> {
    let mut written: Vec<_> = task.config.iter().flat_map(|it| entries(it, "labels")).collect();
    written.retain(|(_, it)| it.as_str().is_some_and(|it| secret_references(it).next().is_some()));
    if written.is_empty() || !project::is_project(job) {
        return Ok(());
    }
    let (node, none) = (std::sync::Arc::clone(&client.node.borrow()), BTreeMap::new());
    let env = &credentials.among(&none);
    let interpolator = Interpolator { node: &node, region: &client.settings.region, env };
    let written = written.into_iter().map(|(key, it)| (key.clone(), it.clone())).collect();
    let text = scalar(&interpolator.fill_value(&written));
    fs::write(context.dirs.private.join(LABELS_FILE), text).map_err(|error| DriverError::Start {
        task: context.task.clone(),
        reason: format!("failed to store the labels: {error}"),
    })
}

/// Reads the result of [`store_labels`]. Blocks.
pub(super) fn stored_labels(private: &Path) -> BTreeMap<String, String> {
    let bytes = fs::read(private.join(LABELS_FILE)).unwrap_or_default();
    stead_sys::json::from_slice(&bytes).unwrap_or_default()
}

/// Completes the description of a project's task.
pub(super) fn complete(
    client: &ClientContext,
    task_ref: TaskRef<'_>,
    state: &TaskState,
    spec: &mut Spec,
) {
    let TaskRef { alloc, job, task, .. } = task_ref;
    let replica = alloc.index().unwrap_or_default().saturating_add(1);
    spec.id = container::id(alloc, &task.name, state);
    spec.name = container::name(job, task, replica);
    spec.labels.extend(container::labels(job, task, replica, &[]));
    let more = [
        ("oneoff", if project::is_one_off(job) { "True" } else { "False" }),
        ("project.config_files", job_meta::files(job).text.unwrap_or_default()),
    ];
    spec.labels.extend(more.map(|(key, it)| (format!("com.docker.compose.{key}"), it.to_owned())));
    if let Some(first) = networks(client, alloc, &spec.network).into_iter().next() {
        spec.network = first;
    }
}

/// Returns the networks of a container whose link is in `main`.
pub(super) fn networks(client: &ClientContext, alloc: &Allocation, main: &Network) -> Vec<Network> {
    let job =
        alloc.job.as_deref().filter(|job| project::is_project(job) && !main.gateway.is_empty());
    let Some((job, group)) = job.zip(alloc.group()) else { return vec![main.clone()] };
    let assigned = client.projects.endpoints.assigned(alloc.id.as_str());
    let describe = |name: String| {
        let Some(assigned) = &assigned else { return Network { name, ..main.clone() } };
        let (addresses, (gateway, prefix_len)) =
            (assigned.addresses_in(&name), assigned.gateway_in(&name));
        let [address, address_v6] = [true, false].map(|is_ipv4| {
            let found = addresses.iter().find(|it| it.is_ipv4() == is_ipv4);
            found.map(ToString::to_string).unwrap_or_default()
        });
        Network { name, address, address_v6, gateway: gateway.to_string(), prefix_len }
    };
    project::networks(job, group).into_iter().map(describe).collect()
}

/// Returns the service's `ports` and `expose`. The port of a route is left out, because it may be
/// a guess, and a proxy takes the lowest port for its default.
pub(super) fn ports(TaskRef { alloc, task, .. }: TaskRef<'_>) -> Vec<Port> {
    let labels = task.config.as_ref().map(|it| strings(it, "ports")).unwrap_or_default();
    let mut ports = Vec::new();
    for port in
        alloc.allocated_resources.shared.ports.iter().filter(|it| labels.contains(&it.label))
    {
        ports.extend(Binding::of(&port.label).map(|binding| Port {
            number: if port.to == 0 { port.value } else { port.to },
            protocol: if binding.is_udp { "udp" } else { "tcp" }.to_owned(),
            published: Some((port.host_ip.clone(), port.value)),
        }));
    }
    let exposed = job_meta::expose(task).text.unwrap_or_default().split(',').filter_map(|entry| {
        let (range, protocol) = entry.split_once('/')?;
        let (first, last) = range.split_once('-')?;
        Some(
            (first.parse::<u16>().ok()?..=last.parse().ok()?).map(move |number| (number, protocol)),
        )
    });
    for (number, protocol) in exposed.flatten().take(MAX_EXPOSED_PORTS) {
        super::describe::expose(&mut ports, number, protocol);
    }
    ports
}
