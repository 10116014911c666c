//! Devices that no node offers, and requests that can never be met or that bypass the scheduler.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::sync::Arc;

use stead_http::preflight::{HostResource, Preflight};
use stead_model::bind_mount::device_paths;
use stead_model::device::{GpuSelection, NVIDIA_GPU, cdi_gpu};
use stead_model::node::NodeDevice;
use stead_model::{JobType, Node};
use stead_scheduler::constraint::{self, ConstraintCache};
use stead_scheduler::device::DeviceRequest;

use super::Subject;

/// Maximum number of devices or values that a hint lists.
const MAX_LISTED: usize = 8;

fn list(items: impl Iterator<Item = String>) -> String {
    let items: BTreeSet<String> = items.collect();
    items.into_iter().take(MAX_LISTED).collect::<Vec<_>>().join(", ")
}

/// Explains why `request` is feasible on none of `nodes`.
pub(super) fn unavailable(request: &DeviceRequest, nodes: &[&Arc<Node>]) -> String {
    let (name, mut cache) = (&request.block.name, ConstraintCache::default());
    let named: Vec<_> = nodes.iter().flat_map(|node| request.named(node)).collect();
    let most = nodes.iter().map(|node| request.matching(node, &mut cache).len()).max();
    let (problem, hint) = if named.is_empty() {
        let offered = nodes.iter().flat_map(|node| &node.node_resources.devices);
        let offered = list(offered.map(NodeDevice::full_name));
        let fix = if name.split('/').take(2).any(|part| part == "usb") {
            "plug it in, and offer it in the agent's `plugin \"usb\"` block"
        } else {
            "install its driver on a node, and check the events in `stead node status`"
        };
        let offered =
            if offered.is_empty() { offered } else { format!("; the nodes have {offered}") };
        (String::new(), format!("{fix}{offered}"))
    } else if let Some(GpuSelection::Named(names)) = &request.borrowed {
        let ids = list(named.iter().map(|device| device.instance.id.clone()));
        (format!(" with the ID or index {}", names.join(" and ")), format!("the nodes have {ids}"))
    } else if let Some(most @ 1..) = most {
        (format!(" with count {}", request.block.count), format!("a node has at most {most}"))
    } else {
        let constraints = &request.block.constraints;
        let values = constraints.iter().flat_map(|one| {
            named.iter().map(move |device| match device.resolve(&one.left) {
                Some(value) => format!("{} = {value}", one.left),
                None => format!("no {}", one.left),
            })
        });
        let wanted = list(constraints.iter().map(constraint::text));
        (format!(" with {wanted}"), format!("the devices have {}", list(values)))
    };
    let task = &request.task;
    format!("device {name:?}{problem} of task {task:?} is on no node that it may use; hint: {hint}")
}

pub(super) fn check(subject: Subject<'_>, found: &mut Preflight) {
    let name = &subject.task.name;
    for path in subject.task.config.iter().flat_map(device_paths) {
        if stead_driver::is_cdi_name(path) && cdi_gpu(path).is_none() && !path.contains("${") {
            let warning = format!(
                "task {name:?} will not start: CDI device {path:?} is on no node that it may use; \
                 hint: put a valid spec for it in /etc/cdi"
            );
            let resource = HostResource::Device(path.to_owned());
            found.host_checks.push(subject.host_check(resource, warning));
        }
        let is_gpu =
            path.strip_prefix("/dev/nvidia").is_some_and(|rest| rest.parse::<u32>().is_ok());
        if is_gpu && subject.on_all_nodes(has_exclusive_gpu) {
            found.warnings.push(format!(
                "task {name:?} uses {path:?} directly, so the scheduler may reserve that GPU for \
                 another task; hint: request it with `device \"nvidia/gpu\"` in `resources`"
            ));
        }
    }
    let requests = DeviceRequest::all(subject.group);
    let own = requests.iter().filter(|request| request.task == *name);
    found.warnings.extend(own.filter_map(|request| shortage(subject, request)));
}

fn has_exclusive_gpu(node: &Node) -> bool {
    let gpus = node.node_resources.devices.iter().filter(|group| group.is_named(NVIDIA_GPU));
    gpus.flat_map(NodeDevice::parsed_instances).any(|gpu| !gpu.shared)
}

/// Reports a request whose devices are all unhealthy, or too few for the group's allocations.
fn shortage(subject: Subject<'_>, request: &DeviceRequest) -> Option<String> {
    let (mut cache, group, name) = (ConstraintCache::default(), subject.group, &request.block.name);
    let all: Vec<_> =
        subject.nodes.iter().flat_map(|node| request.matching(node, &mut cache)).collect();
    let first = &all.first()?.instance;
    if all.iter().all(|device| !device.instance.healthy) {
        return Some(format!(
            "group {:?} will wait: device {name:?} is unhealthy on every node that it may use: {}",
            group.name, first.health_description
        ));
    }
    let is_shared = request.borrowed.is_some() || all.iter().any(|device| device.instance.shared);
    let slots = u64::try_from(all.len()).ok()?.checked_div(request.block.count)?;
    let canaries = group.update.as_ref().map_or(0, |update| update.canary);
    let needed = u64::try_from(group.count.saturating_add(canaries)).ok()?;
    (subject.job.kind == JobType::Service && !is_shared && (1..needed).contains(&slots)).then(|| {
        format!(
            "group {:?} needs device {name:?} for {needed} allocations, including canaries, but \
             the nodes have enough for {slots}; hint: lower `count` or `canary`, or set `shared = \
             true` in the agent's `plugin` block for GPUs",
            group.name
        )
    })
}
