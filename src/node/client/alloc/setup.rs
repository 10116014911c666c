//! Creates the directory and network of an allocation before its tasks start, and removes them
//! afterwards.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine as _;
use stead_driver::{EtcFiles, Isolation};
use stead_model::ephemeral_disk::is_sticky;
use stead_model::isolation::Membership;
use stead_model::task_network::TaskNetwork;
use stead_model::{Allocation, Task, TaskGroup};
use stead_network::types::Attachment;
use stead_network::{Mode, NetworkPlan, NetworkStatus, etc_files};
use stead_sys::{error, remove_tree};

use super::dir::{AllocDir, DirError};
use super::{bridge_options, disk, host_resolv_conf, network};
use crate::context::ClientContext;
use crate::journal::{AllocRow, Entry};
use crate::task::env::identity;
use crate::task::interpolate::Interpolator;
use crate::task::prepare::TaskSandbox;
use crate::task::{kept_layer, stray_files};
use crate::volume;

/// Creates the directory and the network concurrently, and journals them before they are used.
/// Skips the journal write if a previous agent recorded the same. After a failure, [`tear_down`]
/// removes the partial result.
pub(super) async fn set_up_alloc(
    client: Arc<ClientContext>,
    mut row: AllocRow,
    dir: AllocDir,
    is_journaled: bool,
) -> Result<(TaskSandbox, AllocRow), String> {
    let journaled = is_journaled.then(|| row.network.clone());
    let Some(group) = row.alloc.group().cloned() else {
        return Err(format!(
            "alloc {}: task group {} is not in its job",
            row.alloc.id, row.alloc.task_group
        ));
    };
    let has_root = group.tasks.iter().filter(|task| !task.is_built_in()).any(|task| {
        let driver = client.drivers.get(&task.driver);
        driver.is_ok_and(|driver| driver.isolation() != Isolation::None)
    });
    if has_root {
        client.drivers.expect_starts();
    }
    if let Some(ingress) = &client.ingress {
        if !is_journaled {
            ingress.release_ports(&row.alloc).await;
        }
        ingress.protect_ports(&row.alloc).await;
    }
    // The transfer of a sticky disk journals the row without its network.
    let may_queue = !is_journaled && !is_sticky(&group);
    let network = async {
        let status = set_up_network(&client, &row).await;
        let known = status.as_ref().ok().and_then(Option::as_ref);
        let is_queued = may_queue && known.is_some_and(|it| queue_row(&client, &row, &it.plan));
        (status, is_queued)
    };
    let (built, (status, is_queued)) =
        tokio::join!(create_dirs(&client, dir, group, &row), network);
    built?;
    disk::receive(&client, &row).await?;
    let mut sandbox = TaskSandbox { is_made: true, ..TaskSandbox::default() };
    if let Some(status) = status? {
        store_plan(&mut row, &status.plan)?;
        sandbox.status = network::reported_status(&row.alloc, &status);
        sandbox.hostname = match status.netns {
            Some(_) => Some(status.plan.hostname.clone()),
            None => nix::unistd::gethostname().ok().and_then(|name| name.into_string().ok()),
        };
        sandbox.is_new_network = status.is_new && status.netns.is_some();
        sandbox.netns = status.netns;
        let searches =
            client.resolver.as_ref().map(|r| r.register_alloc(&row.alloc, status.address));
        bridge_options::add_aliases(&client, &row.alloc, status.address);
        if has_root {
            let searches = searches.into_iter().flatten().collect();
            sandbox.etc = etc(&client, row.alloc.id.as_str(), &status.plan, searches).await?;
            Box::pin(set_up_host_dns(&client, &row.alloc, &status.plan, &sandbox.etc)).await?;
        }
        Box::pin(crate::project::endpoint::set_up(&client, &row, &sandbox)).await?;
    }
    crate::cni::set_up(&client, &mut row, &mut sandbox, has_root).await?;
    // Until this row is written, the next agent would treat the directory and network as leftovers.
    if journaled.as_ref() != Some(&row.network) {
        // A commit also waits for the rows that were queued before it.
        let entries = if is_queued { Vec::new() } else { vec![Entry::Alloc(&row)] };
        let written = client.journal.commit(entries).await;
        written.map_err(|error| error::chain(&error))?;
    }
    Ok((sandbox, row))
}

fn store_plan(row: &mut AllocRow, plan: &NetworkPlan) -> Result<(), String> {
    if !is_bare(plan) {
        let plan = serde_json::to_value(plan);
        row.network = Some(plan.map_err(|error| format!("alloc {}: {error}", row.alloc.id))?);
    }
    Ok(())
}

/// Queues the row with `plan`, so that its fsync overlaps the rest of the setup, which the next agent
/// repeats in any case. Returns whether the row is queued.
fn queue_row(client: &ClientContext, row: &AllocRow, plan: &NetworkPlan) -> bool {
    let mut row = row.clone();
    store_plan(&mut row, plan).is_ok() && client.journal.note(vec![Entry::Alloc(&row)]).is_ok()
}

/// Returns the decoded dispatch payload.
fn payload(row: &AllocRow) -> Vec<u8> {
    let text = row.alloc.job.as_ref().and_then(|job| job.payload.as_deref());
    // The servers encoded it, so it is valid base64.
    base64::engine::general_purpose::STANDARD.decode(text.unwrap_or_default()).unwrap_or_default()
}

/// Creates the directories of the allocation and its tasks. Idempotent.
pub(super) async fn create_dirs(
    client: &ClientContext,
    dir: AllocDir,
    group: TaskGroup,
    row: &AllocRow,
) -> Result<(), String> {
    disk::expect(client, &row.alloc, &dir).await?;
    let (private, payload) = (client.private_dir(&row.alloc.id), payload(row));
    let create = move || {
        dir.build(&group)?;
        private.build_private(&group)?;
        for task in group.tasks.iter().filter(|_| !payload.is_empty()) {
            if let Some(dispatch) = &task.dispatch_payload {
                dir.put_local(&task.name, Path::new(&dispatch.file), &payload)?;
            }
        }
        Ok(())
    };
    blocking(move || create().map_err(|error: DirError| error::chain(&error))).await
}

/// Sets up the network. After an agent restart, this returns the existing one.
async fn set_up_network(
    client: &ClientContext,
    row: &AllocRow,
) -> Result<Option<NetworkStatus>, String> {
    if crate::cni::network_name(&row.alloc).is_some() {
        return Ok(None);
    }
    crate::user_namespace::set_up(client, &row.alloc).await;
    let node = Arc::clone(&client.node.borrow());
    let region = &client.settings.region;
    let job = row.alloc.job.as_ref();
    let env = job.map(|job| identity(&row.alloc, job, &node, region)).unwrap_or_default();
    let interpolator = Interpolator { node: &node, region, env: &env };
    let alloc = super::handover::for_setup(&row.alloc);
    let alloc = bridge_options::prepare(client, row, alloc, &interpolator).await?;
    let request = network::request(&alloc, &interpolator).map_err(|error| error::chain(&error))?;
    let access = crate::exposure::access(&row.alloc, &node);
    if let Some(status) = network::without_setup(&request).filter(|_| access.ports.is_empty()) {
        return Ok(Some(status));
    }
    let subsystem = client.networks.get().await.map_err(|error| error::chain(&error))?;
    match subsystem {
        Some(subsystem) => {
            if let Some(member) = Membership::of(&row.alloc) {
                subsystem.join(&request.alloc_id, member).map_err(|error| error::chain(&error))?;
            }
            crate::project::endpoint::request(client, subsystem, &row.alloc)?;
            let status = subsystem.setup_with(&request, access).await;
            let status = status.map_err(|error| error::chain(&error))?;
            // A static port that is in use must fail the successor now. Once it is healthy, the
            // servers stop its predecessor and the handover cannot be aborted.
            let is_starting = status.is_new && !row.alloc.is_server_terminal();
            if let Some(from) = row.alloc.standby_for().filter(|_| is_starting) {
                let all = network::request(&row.alloc, &interpolator);
                let all = all.map_err(|error| error::chain(&error))?;
                let checked = subsystem.check_ports(&all, from.as_str()).await;
                checked.map_err(|error| error::chain(&error))?;
            }
            Ok(Some(status))
        }
        None if request.mode == Mode::Host || network::is_bridged(&row.alloc) => Ok(None),
        None => Err("network: this agent cannot create networks; hint: run it as root".to_owned()),
    }
}

/// Whether the plan needs no setup: host networking without ports.
fn is_bare(plan: &NetworkPlan) -> bool {
    plan.attachment == Attachment::Host && plan.ports.is_empty()
}

/// Writes the `/etc` files for tasks with their own root filesystem.
async fn etc(
    client: &ClientContext,
    alloc: &str,
    plan: &NetworkPlan,
    searches: Vec<String>,
) -> Result<EtcFiles, String> {
    let (dir, plan) = (etc_dir(client, alloc), plan.clone());
    let failed = |path: &Path, error: &std::io::Error| {
        format!("failed to write `{}`: {error}", path.display())
    };
    blocking(move || {
        let read = |path: &Path| std::fs::read_to_string(path).unwrap_or_default();
        let resolvers = etc_files::HOST_RESOLV_CONFS.map(|path| read(Path::new(path)));
        let resolvers = resolvers.each_ref().map(String::as_str);
        let texts = etc_files::texts(&plan, &[], &resolvers, &searches);
        std::fs::create_dir_all(&dir).map_err(|error| failed(&dir, &error))?;
        let write = |name: &str, text: &str| {
            let path = dir.join(name);
            // Running tasks have the file mounted, so avoid truncating it needlessly.
            if read(&path) != text {
                std::fs::write(&path, text).map_err(|error| failed(&path, &error))?;
            }
            Ok::<PathBuf, String>(path)
        };
        let gateway = match &plan.attachment {
            Attachment::Bridge { v4, .. } => Some(v4.gateway.into()),
            Attachment::Host | Attachment::None { .. } => None,
        };
        Ok(EtcFiles {
            gateway,
            hosts: Some(write("hosts", &texts.hosts)?),
            resolv_conf: Some(write("resolv.conf", &texts.resolv_conf)?),
        })
    })
    .await
}

/// Makes the agent a resolver of the tasks that have their own root and the host's network.
async fn set_up_host_dns(
    client: &ClientContext,
    alloc: &Allocation,
    plan: &NetworkPlan,
    files: &EtcFiles,
) -> Result<(), String> {
    let (Some(group), Some(path)) = (alloc.group(), files.host_resolv_conf()) else {
        return Ok(());
    };
    let is_user = |task: &Task| {
        group.task_network(task) == TaskNetwork::Host
            && client.drivers.get(&task.driver).is_ok_and(|it| it.isolation() != Isolation::None)
    };
    if !group.tasks.iter().any(is_user) {
        return Ok(());
    }
    let served = match (&client.resolver, host_resolv_conf::rank(alloc, plan)) {
        (Some(resolver), Some(rank)) => resolver.serve_host(&alloc.id, rank).await.zip(Some(rank)),
        _ => None,
    };
    let plan = NetworkPlan { attachment: Attachment::Host, ..plan.clone() };
    blocking(move || {
        let Some((agent, rank)) = served else {
            // A previous agent may have written it.
            std::fs::remove_file(&path).unwrap_or_default();
            return Ok(());
        };
        let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
        let host = etc_files::HOST_RESOLV_CONFS.map(read);
        let base = etc_files::texts(&plan, &[], &host.each_ref().map(String::as_str), &[]);
        let text = host_resolv_conf::text(&base.resolv_conf, agent, rank);
        let is_current = std::fs::read_to_string(&path).is_ok_and(|stored| stored == text);
        let written = if is_current { Ok(()) } else { std::fs::write(&path, text) };
        written.map_err(|error| format!("failed to write `{}`: {error}", path.display()))
    })
    .await
}

fn etc_dir(client: &ClientContext, alloc: &str) -> PathBuf {
    client.settings.state_dir.join("etc").join(alloc)
}

/// Removes the volume mounts, the network and the secrets, but keeps the other files. Continues
/// after a failure and returns all errors. Idempotent.
pub(super) async fn tear_down(
    client: Arc<ClientContext>,
    row: AllocRow,
    dir: AllocDir,
) -> Vec<String> {
    // This comes first, because a snapshot or a move follows the exit of the tasks.
    let not_kept = Box::pin(volume::host::image::set_aside(&client, &row.alloc)).await;
    client.sidecars.remove(&row.alloc.id);
    if let Some(resolver) = &client.resolver {
        resolver.release_host(&row.alloc.id);
    }
    Box::pin(client.consul.log_out(&row.alloc)).await;
    Box::pin(volume::csi::release(&client, &row.alloc.id)).await;
    let unshared = volume::propagation::release(&client, &row.alloc.id).await;
    let network = async {
        // The filter must outlive the plugins' port mappings.
        crate::cni::tear_down(&client, row.alloc.id.as_str()).await;
        match client.networks.opened().await {
            Some(subsystem) => bridge_options::tear_down(&client, subsystem, &row.alloc).await,
            None => Ok(()),
        }
    };
    let group = row.alloc.group().cloned().unwrap_or_default();
    let private = client.private_dir(&row.alloc.id);
    let layers = client.task_state_dir(row.alloc.id.as_str(), stead_driver::layer::LAYERS);
    let is_spent = !kept_layer::is_passed_on(&row.alloc)
        && stray_files::keep(&client, &row.alloc).await.is_ok();
    let layers = is_spent.then_some(layers);
    let unmounted = blocking(move || {
        // The removal of the allocation tries again.
        drop(layers.as_deref().map(remove_tree::remove));
        let failures = dir.take_secrets(&group).into_iter().chain(private.remove().err());
        Ok(failures.map(|error| error::chain(&error)).collect::<Vec<_>>())
    });
    let (network, unmounted) = tokio::join!(network, unmounted);
    let mut failures = unmounted.unwrap_or_else(|failure| vec![failure]);
    failures.extend(unshared);
    failures.extend(crate::user_namespace::release(&client, &row.alloc).await);
    volume::writers::release(&client, &row.alloc.id).await;
    failures.extend(not_kept);
    failures.extend(network.err().map(|error| error::chain(&error)));
    failures
}

/// Like [`tear_down`], and also removes all files. Idempotent.
pub(super) async fn remove(
    client: Arc<ClientContext>,
    row: AllocRow,
    dir: AllocDir,
) -> Vec<String> {
    let id = row.alloc.id.clone();
    let records = client.settings.state_dir.join("tasks").join(id.as_str());
    let etc = etc_dir(&client, id.as_str());
    if row.alloc.job.is_none() {
        // The task list is lost, so no task runner will stop the processes.
        client.drivers.end_unknown(&client.settings.cgroup_parent, id.as_str()).await;
    }
    let alloc = Arc::clone(&row.alloc);
    let mut failures = tear_down(Arc::clone(&client), row, dir.clone()).await;
    // Most allocations have no lease, and the next boot removes a remaining one.
    drop(std::fs::remove_dir_all(stead_driver::fence::lease_dir(id.as_str())));
    if let Err(failure) = stray_files::keep(&client, &alloc).await {
        failures.push(failure);
        return failures;
    }
    if super::retain::is_marked(&client, &id) {
        let released = blocking(move || {
            dir.unmount_all().map_err(|error| error::chain(&error))?;
            let removed = remove_tree::remove(&records);
            removed.map_err(|error| format!("failed to remove `{}`: {error}", records.display()))
        });
        failures.extend(released.await.err());
        return failures;
    }
    let kept = volume::trash::keep_image_volumes(&client, &id, Some(&alloc)).await;
    if let Err(failure) = kept {
        failures.push(failure);
        return failures;
    }
    let image_volumes = client.image_volumes_dir(&id);
    let removed = blocking(move || {
        let mut failures: Vec<String> =
            dir.remove().err().map(|error| error::chain(&error)).into_iter().collect();
        for dir in [records, etc, image_volumes] {
            let failed = remove_tree::remove(&dir).err();
            failures.extend(
                failed.map(|error| format!("failed to remove `{}`: {error}", dir.display())),
            );
        }
        Ok(failures)
    });
    failures.extend(removed.await.unwrap_or_else(|failure| vec![failure]));
    if failures.is_empty() {
        failures.extend(disk::settle(&client, &id).await.err());
    }
    failures
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    tokio::task::spawn_blocking(work)
        .await
        .unwrap_or_else(|error| Err(format!("blocking task failed: {error}")))
}
