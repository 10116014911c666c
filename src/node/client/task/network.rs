//! Puts a task in the network that its group and its `network_mode` select.

use serde_json::{Map, Value};
use stead_driver::TaskContext;
use stead_model::job_meta;
use stead_model::project;
use stead_model::task::CONTAINERD;
use stead_model::task_network::{self, Bridging, NetworkMode, TaskNetwork};

use super::interpolate::Interpolator;
use super::prepare::{PrepareError, TaskRef};
use crate::context::ClientContext;

/// Options that a container takes from the task whose network it joins, as under Docker.
const INHERITED: [&str; 6] =
    ["hostname", "extra_hosts", "dns_servers", "dns_search_domains", "dns_options", "domainname"];

/// Replaces a `network_mode` that depends on the group with one that the driver can apply. `config`
/// is the task's, interpolated.
pub(super) fn resolve_mode(
    task_ref: TaskRef<'_>,
    interpolator: Interpolator<'_>,
    config: &mut Map<String, Value>,
) -> Result<(), PrepareError> {
    let TaskRef { group, task, .. } = task_ref;
    if !task.is_container() {
        return Ok(());
    }
    // This variant carries any text, and is permanent.
    let failed = PrepareError::Secret;
    if let Some(problem) = task_network::start_error(group, task) {
        return Err(failed(problem));
    }
    let owner = group.network_owner(task).map_err(failed)?;
    if owner.name != task.name {
        let of_owner = owner.config.clone().unwrap_or_default();
        // Podman's driver has only the first two.
        let known = if task.driver == "podman" { &INHERITED[..2] } else { &INHERITED[..] };
        for (key, value) in of_owner.iter().filter(|(key, _)| known.contains(&key.as_str())) {
            config.entry(key).or_insert_with(|| interpolator.fill_value(value));
        }
    }
    if task.driver == CONTAINERD {
        // The group's namespace and `dns` block take precedence.
        if group.mode_of(task) != NetworkMode::of(task) {
            config.remove("host_network");
        }
        if group.networks.iter().any(|network| network.dns.is_some()) {
            config.remove("host_dns");
        }
    } else if owner.name != task.name || group.mode_of(task) != NetworkMode::of(task) {
        let is_on_host = group.task_network(task) == TaskNetwork::Host;
        config.insert("network_mode".to_owned(), if is_on_host { "host" } else { "" }.into());
    }
    let mode = config.get("network_mode").and_then(Value::as_str).unwrap_or_default();
    if matches!(NetworkMode::parse(mode), NetworkMode::Task(_)) {
        return Err(failed(format!(
            "`network_mode` {mode:?} comes from a variable, but the group's network is set up \
             before that is known; hint: write `task:<task>` in the job"
        )));
    }
    Ok(())
}

/// Puts a one-off container in the network namespace of a running service of its project.
pub(super) fn join_service(
    client: &ClientContext,
    task_ref: TaskRef<'_>,
    context: &mut TaskContext,
) -> Result<(), PrepareError> {
    let TaskRef { alloc, job, group, task } = task_ref;
    let name = job_meta::network_of(task).text.filter(|_| project::is_one_off(job));
    let Some(name) = name else { return Ok(()) };
    let failed = |cause: &str| {
        PrepareError::Secret(format!("failed to join the network of `{name}`: {cause}"))
    };
    let running = client.projects.running(alloc, name);
    let running = running.ok_or_else(|| failed("its container is not running"))?;
    let owner = TaskRef::find(&running, name)?.group;
    // The servers keep both keys only for a management token.
    let reaches_host = job_meta::host_links(owner).is_set()
        || owner.tasks.iter().any(stead_model::grant::reaches_host);
    if reaches_host && !job_meta::host_links(group).is_set() {
        return Err(failed(
            "it uses the host's links or paths, or has privileges; hint: use a management token",
        ));
    }
    let state = client.task_state_dir(running.id.as_str(), name);
    context.join_network(&state).map_err(|error| failed(&error.to_string()))
}

/// Takes a host-network task out of the namespace that the containers of its group have.
pub(super) fn leave_namespace(task_ref: TaskRef<'_>, context: &mut TaskContext) {
    let TaskRef { group, task, .. } = task_ref;
    if group.bridging() == Bridging::Mixed && group.task_network(task) == TaskNetwork::Host {
        context.netns = None;
        context.hostname = nix::unistd::gethostname().ok().and_then(|name| name.into_string().ok());
    }
}
