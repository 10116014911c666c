//! Converts the services that share a network to a group.

use std::collections::BTreeMap;
use std::time::Duration;

use stead_model::handover::OVERLAP_META;
use stead_model::project::NETWORKS_META;

use super::hcl::Block;
use super::network::{self, Mode};
use super::ports::Ports;
use super::services::{self, GroupShape};
use super::values::Values;
use super::{Context, duration, mounts, routes, task, variable_prefix};
use crate::project::{Project, Service};

/// Maximum number of replicas of a service.
pub(super) const MAX_REPLICAS: u32 = 1000;
/// The shortest time that a started service gets to become healthy.
const HEALTHY_DEADLINE: Duration = Duration::from_mins(5);
/// The time that a one-shot service gets to finish.
const ONE_SHOT_DEADLINE: Duration = Duration::from_hours(1);
const MAX_DEADLINE: Duration = Duration::from_hours(24);
/// The time for pulling an image, in addition to the deadline of health.
const PULL_TIME: Duration = Duration::from_mins(30);

/// Returns the groups of the project.
pub(super) fn convert_all(cx: &mut Context<'_>) -> Vec<Block> {
    let project = cx.project;
    let mut guests: BTreeMap<&str, Vec<&Service>> = BTreeMap::new();
    let mut owners = Vec::new();
    for service in &project.services {
        match network::owner(project, service) {
            Some(owner) if owner.name == service.name => owners.push(service),
            Some(owner) => guests.entry(&owner.name).or_default().push(service),
            None => {
                let message = "`network_mode` must name an enabled service of this project";
                let hint = "move that service here, or connect both to an external network";
                cx.error(service.location_of("network_mode"), message, hint);
            }
        }
    }
    let mut groups = Vec::new();
    for owner in owners {
        let mut members = vec![owner];
        members.extend(guests.remove(owner.name.as_str()).unwrap_or_default());
        groups.push(convert(cx, owner, &members));
    }
    groups
}

fn convert(cx: &mut Context<'_>, owner: &Service, members: &[&Service]) -> Block {
    let count = replicas(cx, owner, members);
    let shape = GroupShape { mode: Mode::of(owner), is_shared: members.len() > 1 };
    let mut ports = Ports::new(shape.mode, count);
    for service in members {
        ports.publish(cx, service);
    }
    let (mut tasks, mut registered, mut has_checks) = (Vec::new(), Vec::new(), false);
    for service in members {
        let mut path = variable_prefix(&cx.project.name) + &owner.name;
        if service.name != owner.name {
            path.extend(["/", &service.name]);
        }
        let mut values = Values::new(path, (cx.hides)(&owner.name));
        let routes = routes::convert(cx, service, &mut ports);
        let blocks = services::convert(cx, service, routes, &mut values, shape);
        let mut task = task::convert(cx, service, owner, &ports, values);
        has_checks |= blocks.of_task.is_some() || !blocks.of_group.is_empty();
        if let Some(block) = blocks.of_task {
            task.block.set("shutdown_delay", "1s").push(block);
        }
        registered.extend(blocks.of_group);
        tasks.push(task);
    }
    let endpoint = super::addresses::endpoint(cx, owner, count);
    let overlaps = shape.mode == Mode::Bridge
        && !endpoint.is_exclusive()
        && members.iter().all(|one| may_overlap(cx, one));
    if !overlaps && order(owner) == Some("start-first") {
        let message = "`start-first` is ignored: two versions of this service must not run at once";
        let hint =
            "remove it, or use the bridge without devices, writable mounts and fixed addresses";
        cx.warn(owner.location_of("deploy.update_config"), message, hint);
    }
    let mut block = Block::labelled("group", &owner.name);
    block.set_some("count", (count != 1).then_some(u64::from(count)));
    if overlaps && is_followed(cx.project, members) {
        block.comment("The old version keeps serving while its dependents are replaced.");
        block.set("shutdown_delay", "10s");
    } else {
        block.set_some("shutdown_delay", (overlaps || !registered.is_empty()).then_some("1s"));
    }
    block.comment(if overlaps {
        "An update starts the new version before it stops the old one."
    } else {
        "An update stops the old version first, so two versions never run at once."
    });
    let mut meta = vec![(OVERLAP_META.to_owned(), overlaps.to_string().into())];
    meta.extend(network::networks(cx, owner).map(|list| (NETWORKS_META.to_owned(), list.into())));
    meta.extend(super::isolation::group_meta(cx.project, owner).into_iter().chain(ports.meta()));
    meta.extend(network::meta(cx.project, owner, members, &endpoint));
    block.push(Block::map("meta", meta)).push(update(cx, owner, members, has_checks));
    block.push(ports.finish(cx));
    let logs = tasks.iter().fold(1, |sum: u64, task| sum.saturating_add(task.log_mib));
    block.nest("ephemeral_disk", |disk| {
        disk.set("size", logs);
    });
    for service in registered {
        block.push(service);
    }
    for mut task in tasks {
        task.block.push(Block::map("meta", task.meta));
        block.push(task.block);
    }
    block
}

/// Whether an update of a group's `members` restarts another group.
fn is_followed(project: &Project, members: &[&Service]) -> bool {
    let is_member = |name: &str| members.iter().any(|member| member.name == name);
    let others = project.services.iter().filter(|other| !is_member(&other.name));
    others.flat_map(|other| &other.depends_on).any(|one| one.restart && is_member(&one.service))
}

fn replicas(cx: &mut Context<'_>, owner: &Service, members: &[&Service]) -> u32 {
    let count = owner.deploy.replicas.unwrap_or(1);
    if count > MAX_REPLICAS {
        let message = format!("a service can have at most {MAX_REPLICAS} replicas");
        cx.error(owner.location_of("deploy.replicas"), message, "lower the number");
    }
    for service in members {
        if service.deploy.replicas.unwrap_or(1) != count {
            let message = format!("`{}` has as many replicas as `{}`", service.name, owner.name);
            let hint = "set the same `replicas` in services that share a network";
            cx.warn(service.location_of("network_mode"), message, hint);
        }
    }
    count
}

fn order(service: &Service) -> Option<&str> {
    service.deploy.update_config.as_ref()?.order.as_deref()
}

fn may_overlap(cx: &Context<'_>, service: &Service) -> bool {
    order(service) != Some("stop-first")
        && !task::is_one_shot(cx.project, service)
        && !mounts::writes_data(service)
        && !super::ports::has_range(cx.project, service)
        && service.devices.is_empty()
        && service.device_requests.is_empty()
}

fn update(cx: &Context<'_>, owner: &Service, members: &[&Service], has_checks: bool) -> Block {
    let config = owner.deploy.update_config.clone().unwrap_or_default();

    let needed = |service: &&Service| {
        let is_one_shot = task::is_one_shot(cx.project, service);
        let least = if is_one_shot { ONE_SHOT_DEADLINE } else { HEALTHY_DEADLINE };
        services::time_to_health(service).clamp(least, MAX_DEADLINE)
    };
    let healthy = members.iter().map(needed).max().unwrap_or(HEALTHY_DEADLINE);
    let grace = members.iter().map(|service| task::grace_period(service)).max().unwrap_or_default();
    let default = Duration::from_secs(if has_checks { 1 } else { 3 });
    let observed = config.monitor.max(config.delay).map(|time| time.min(MAX_DEADLINE));
    let healthy = healthy + observed.unwrap_or_default();
    let extra = if grace > PULL_TIME { grace.min(MAX_DEADLINE) } else { PULL_TIME };
    let count = owner.deploy.replicas.unwrap_or(1).max(1);
    let parallel = config.parallelism.map(|it| if it == 0 { count } else { it.min(count) });
    let mut block = Block::new("update");
    block.set_some("max_parallel", parallel.map(u64::from));
    block.set("min_healthy_time", duration(observed.unwrap_or(default)));
    block.set("healthy_deadline", duration(healthy));
    block.set("progress_deadline", duration(healthy + extra));
    block
}
