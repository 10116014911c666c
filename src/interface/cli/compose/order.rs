//! The order in which a command changes services, and its wait for their dependencies.

use std::collections::{BTreeMap, BTreeSet};

use stead_compose::project::{Condition, Dependency};
use stead_model::container::{Container, Health, State};
use stead_sys::sort::CollectMap as _;

use super::stack::{self, Stack};
use crate::exit::Failure;
use crate::job::sleep;
use crate::output;

/// Groups `containers` so that each comes after those that it depends on, also indirectly.
pub(super) fn waves<'a>(stack: &Stack, containers: &[&'a Container]) -> Vec<Vec<&'a Container>> {
    let services = stack.containers.iter().map(|it| it.service.as_str());
    let mut open: BTreeMap<_, _> =
        services.map(|name| (name, stack.dependencies(name))).collect_map();
    let mut waves = Vec::new();
    while !open.is_empty() {
        let is_open = |one: &Dependency| open.contains_key(one.service.as_str());
        let ready = open.iter().filter(|(_, wanted)| !wanted.iter().any(is_open));
        let mut ready: BTreeSet<&str> = ready.map(|(name, _)| *name).collect();
        // Only a job that was written by hand has a cycle.
        if ready.is_empty() {
            ready.extend(open.keys().copied());
        }
        open.retain(|name, _| !ready.contains(name));
        waves.push(containers.iter().copied().filter(|it| ready.contains(&*it.service)).collect());
    }
    waves
}

/// Returns `services` and all that `next` leads to from them.
pub(super) fn closure(
    mut services: Vec<String>,
    next: impl Fn(&str) -> Vec<String>,
) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    while let Some(name) = services.pop() {
        if !found.contains(&name) {
            services.extend(next(&name));
            found.insert(name);
        }
    }
    found
}

/// Waits until the `dependencies` are healthy or have completed, as their conditions demand.
pub(super) async fn wait_for_all(
    stack: &Stack,
    dependencies: &[Dependency],
) -> Result<(), Failure> {
    for one in dependencies.iter().filter(|one| one.condition != Condition::Started) {
        let Err(Failure { text, .. }) = wait_for(stack, &one.service, one.condition).await else {
            continue;
        };
        if one.required {
            return Err(Failure::new(format!("dependency failed to start: {text}")));
        }
        output::note(format!("warning: optional dependency \"{}\" failed: {text}", one.service));
    }
    Ok(())
}

/// Waits for a service's containers. With `Started`, they must run and pass a check if they have one.
pub(super) async fn wait_for(
    stack: &Stack,
    service: &str,
    condition: Condition,
) -> Result<(), Failure> {
    let is_own = |it: &&Container| it.service == service && !it.is_leaving;
    let report =
        |text| stack.containers.iter().filter(is_own).for_each(|it| stack.status(it, text));
    report("Waiting");
    let (mut index, mut is_met) = (0, stack.files.is_dry_run());
    while !is_met {
        is_met = true;
        let all = stack::containers(&stack.client, &stack.job, &mut index).await?;
        sleep::wake_for(&stack.client, &stack.job, all.iter().filter(is_own)).await?;
        for it in all.iter().filter(is_own) {
            is_met &= meets(it, condition)
                .map_err(|cause| Failure::new(format!("container {} {cause}", it.name)))?;
        }
    }
    report(if condition == Condition::CompletedSuccessfully { "Exited" } else { "Healthy" });
    Ok(())
}

/// Fails with the cause if waiting is pointless.
fn meets(container: &Container, condition: Condition) -> Result<bool, String> {
    let must_exit = condition == Condition::CompletedSuccessfully;
    match (container.state, container.health) {
        (State::Exited, _) if must_exit && container.exit_code == 0 => Ok(true),
        (State::Exited | State::Restarting, _) => Err(format!("exited ({})", container.exit_code)),
        (State::Running, _) if must_exit => Ok(false),
        (State::Running, Some(Health::Unhealthy)) => Err("is unhealthy".to_owned()),
        // As in `up`, a container without a check is healthy once it runs.
        (State::Running, health) => Ok(health != Some(Health::Starting)),
        (State::Created, _) if container.hold.is_none() && !container.failed => Ok(false),
        (State::Sleeping | State::Waking, _) => Ok(false),
        (state, _) => Err(format!("is {}", state.as_str())),
    }
}
