//! Builds the driver's input in a dry run, and has the driver examine it.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use stead_driver::{Plan, TaskContext, TaskDirs};
use stead_image::{Image, Request};
use stead_model::vault::shell_word;
use stead_model::{cni, csi, host_volume};

use super::image;
use super::interpolate::Interpolator;
use super::prepare::{self, PrepareError, TaskRef, TaskSandbox};
use crate::closed_ports::{self, ClosedPorts};
use crate::dry_run::DryRun;

/// `rendered` has the host path and the mode of each template's file.
pub(crate) fn examine(
    run: &mut DryRun<'_>,
    sandbox: &TaskSandbox,
    env: BTreeMap<String, String>,
    dirs: TaskDirs,
    rendered: &[(PathBuf, u32)],
) -> Result<(), PrepareError> {
    let (client, task_ref) = (run.client, run.task_ref);
    let TaskRef { alloc, group, task, .. } = task_ref;
    let (driver, node) = (client.drivers.get(&task.driver)?, Arc::clone(&client.node.borrow()));
    let interpolator = Interpolator { node: &node, region: &client.settings.region, env: &env };
    let mut config = prepare::full_config(task_ref, interpolator, sandbox)?;
    crate::docker_api::take_mounts(client, task_ref, &mut config);
    if !stead_model::bind_mount::items(&config, "sysctl").is_empty() {
        run.unverified("its `sysctl` settings were not applied");
    }
    let mut plan = prepare::checked_plan(client, &driver, task_ref, config)?;
    let mut arrival = run.arrival.cloned().unwrap_or_default();
    arrival.volumes.extend(node.host_volumes.clone());
    let (mut requests, mut offered) = (group.volumes.clone(), BTreeMap::new());
    for request in requests.values_mut().filter(|it| host_volume::is_host(it)) {
        request.source = host_volume::source_name(request, alloc.index().unwrap_or_default());
        let found = host_volume::resolve(&arrival.volumes, &alloc.namespace, &request.source);
        offered.extend(found.map(|(_, info)| (request.source.clone(), info.clone())));
    }
    let requested = prepare::requested_mounts(task_ref, interpolator, driver.isolation())?;
    let mounts = prepare::driver_mounts(crate::volume::binds(&requested, &requests, &offered)?);
    note_plugins(run, &mut plan);
    let stored = stored_image(run, &plan)?;
    prepare::kill_signal(task_ref, driver.stop_signal())?;
    let base = prepare::context(client, task_ref, sandbox, env, dirs);
    let mut context = TaskContext { mounts, image: stored.as_ref().map(image::root), ..base };
    super::network::leave_namespace(task_ref, &mut context);
    run.report.warnings.extend(plan.warnings(&context));
    if plan.is_in_host_network(&context) {
        note_closed_ports(run, stored.as_ref());
    }
    let TaskDirs { local, secrets, shared, logs, task: own, .. } = &context.dirs;
    let created = [
        local.clone(),
        logs.clone(),
        secrets.join("api.sock"),
        shared.join("data"),
        shared.join("tmp"),
        own.join("tmp"),
    ];
    match driver.dry_run(&plan, &context) {
        Ok(absent) => {
            let arrives = |path: &PathBuf| arrival.paths.iter().any(|it| path.starts_with(it));
            for file in absent.iter().filter(|file| !file.candidates.iter().any(arrives)) {
                let usable =
                    rendered.iter().filter(|(_, mode)| !file.is_program || mode & 0o111 != 0);
                let mut all = usable.map(|(path, _)| path).chain(&created);
                if !all.any(|path| file.candidates.iter().any(|it| path.starts_with(it))) {
                    run.absent_file(&file.error);
                }
            }
        }
        Err(error) => run.problem(error),
    }
    Ok(())
}

/// Reports the ports of the running version, or else those of the image, that the node would close.
fn note_closed_ports(run: &mut DryRun<'_>, image: Option<&Image>) {
    let Some(public) = closed_ports::policy(run.client) else { return };
    let TaskRef { alloc, job, group, task } = run.task_ref;
    let mut ports = std::mem::take(&mut run.listening);
    let has_evidence = !ports.is_empty();
    if !has_evidence && alloc.allocated_resources.shared.ports.is_empty() {
        let exposed = image.iter().flat_map(|image| &image.config.exposed_ports);
        ports.extend(exposed.filter_map(|port| port.split('/').next()?.parse::<u16>().ok()));
    }
    let closed = ClosedPorts::among(ports, alloc, &public).map(|it| it.message());
    let general =
        || closed_ports::warning(job, group, task).filter(|_| !has_evidence).map(str::to_owned);
    run.report.warnings.extend(closed.or_else(general));
}

/// Reports the steps that other programs or hosts perform.
fn note_plugins(run: &mut DryRun<'_>, plan: &mut Plan) {
    let group = run.task_ref.group;
    for volume in csi::requests(group) {
        run.unverified(format!("CSI volume {:?} is available, but was not mounted", volume.source));
    }
    if let Some(name) = cni::network_name(group.network_mode()) {
        run.unverified(format!("CNI network {name:?} exists, but its plugins were not run"));
    }
    if plan.named_volumes().iter().any(|volume| volume.mount.is_some()) {
        run.unverified("a volume with driver options was not mounted");
    }
    for mount in plan.image_mounts() {
        run.unverified(format!("the mounted image {:?} was not pulled", mount.reference));
    }
}

/// Returns the task's image if the node has it. No registry is contacted.
fn stored_image(run: &mut DryRun<'_>, plan: &Plan) -> Result<Option<Image>, PrepareError> {
    let Some(wanted) = &plan.image else { return Ok(None) };
    let (client, name) = (run.client, || wanted.reference.clone());
    let store = client.images.as_ref().ok_or_else(|| PrepareError::NoStore(name()))?;
    // The tag may still name another image than the one that arrives.
    if run.arrival.is_some() {
        return Ok(None);
    }
    if plan.image_archive().is_some() {
        run.unverified("its image archive was not loaded");
        return Ok(None);
    }
    let reference = (wanted.reference.parse::<stead_image::Reference>())
        .map_err(|source| PrepareError::Reference { image: name(), source })?;
    let platform = (wanted.platform.as_deref().map(str::parse).transpose())
        .map_err(|source| PrepareError::Platform { image: name(), source })?;
    let stored = store.find(&Request::new(reference).for_platform(platform));
    if stored.is_none() {
        run.unverified(format!(
            "image {:?} is not on node {} yet; hint: run `stead image pull {}` there, and check again",
            wanted.reference,
            client.node.borrow().name,
            shell_word(&wanted.reference)
        ));
    } else if wanted.force_pull {
        run.unverified("`force_pull` needs the registry, which was not contacted");
    }
    Ok(stored)
}
