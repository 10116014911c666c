//! Loads each dump of a backup into a temporary database. That is a child of the dump's job, and so
//! has its image and its values. It has no network, and mounts only configuration, read-only.

use std::path::Path;
use std::time::Duration;

use serde_json::{Map, Value, json};
use stead_feature::Store;
use stead_http::node_api::NodeApiResult;
use stead_model::bind_mount::items;
use stead_model::policy::RestartPolicy;
use stead_model::{
    ClientStatus, Constraint, Job, JobKey, JobType, Task, TaskGroup, image_pin, job_meta, project,
};
use stead_operation::feature::jobs::topics;
use stead_server::{DeregisterJob, RegisterJob};

use super::queue::Operation;
use super::records::Settings;
use super::repository::on_node;
use crate::feature::Backups;
use crate::feature::node::{self, DumpStep};
use crate::loader::NOT_LOADABLE;
use crate::manifest::{Item, Kind, Manifest};
use crate::options::Dump;
use crate::verdict::dumps;

const START_TIMEOUT: Duration = Duration::from_mins(2);
/// The keys of a task's `config` that the test keeps.
const CONFIG_KEYS: [&str; 9] = [
    "image",
    "platform",
    "entrypoint",
    "command",
    "args",
    "init",
    "shm_size",
    "work_dir",
    "volume_driver",
];
/// The mounts below these paths are configuration.
const CONFIG_DIRS: [&str; 6] =
    ["/docker-entrypoint-initdb.d", "/etc", "/run/secrets", "/secrets", "/local", "/usr"];

/// Returns a clause about each dump. Fails if one does not load.
pub(super) async fn all(
    cx: &Backups,
    store: &Store,
    settings: &Settings,
    backup: &Manifest,
    operation: &Operation,
) -> NodeApiResult<Vec<String>> {
    let mut results = Vec::new();
    for dump in backup.items.iter().filter(|it| it.kind == Kind::Dump && !it.snapshot.is_empty()) {
        operation.phase(format!("loading {} into a temporary database", dump.label()));
        let tested = Box::pin(test(cx, store, settings, dump, &operation.id)).await;
        remove(store).await;
        results.push(match tested? {
            None => format!("loaded dump {}", dump.name),
            Some(reason) => format!("dump {} is not tested, because {reason}", dump.name),
        });
    }
    Ok(results)
}

/// Removes the temporary databases, also those of a test that was interrupted.
pub(super) async fn remove(store: &Store) {
    let keys: Vec<JobKey> =
        store.0.state().jobs().filter(|it| project::is_dump_test(it)).map(|it| it.key()).collect();
    for key in keys {
        if let Err(error) = store
            .0
            .deregister_job(&key, DeregisterJob { purge: true, ..DeregisterJob::default() })
            .await
        {
            tracing::warn!(job = %key.id, %error, "failed to remove the database of a test restore");
        }
    }
}

async fn test(
    cx: &Backups,
    store: &Store,
    settings: &Settings,
    dump: &Item,
    id: &str,
) -> NodeApiResult<Option<String>> {
    if dump.reason == NOT_LOADABLE {
        return Ok(Some(dump.reason.clone()));
    }
    let node = store.0.state().node(&dump.node_id.as_str().into()).cloned();
    let Some(((job, command), node)) = temporary(store, dump).zip(node) else {
        return Ok(Some("its task is no longer there, or is no single container".to_owned()));
    };
    let key = job.key();
    store.0.register_job(RegisterJob { job, ..RegisterJob::default() }).await?;
    let has_started = |state: &stead_state::State| {
        state.allocs_by_job(&key).any(|it| it.client_status != ClientStatus::Pending).then_some(())
    };
    if store.wait_for(&topics(&key), START_TIMEOUT, has_started).await.is_none() {
        return Ok(Some(
            "its node has not started a second database within two minutes".to_owned(),
        ));
    }
    let step = DumpStep::Test {
        dump: dump.clone(),
        command,
        repository: Box::new(settings.repository()),
        job: key.id.to_string(),
    };
    on_node(store, &node, node::dump_step(cx, &node, id, step)).await
}

/// Returns the temporary job for a dump, with the command that wrote it.
fn temporary(store: &Store, dump: &Item) -> Option<(Job, String)> {
    let owner = dump.jobs.first()?;
    let parent = store.0.state().job(&JobKey::new(&owner.namespace, owner.id.as_str())).cloned()?;
    let (group, task) = image_pin::tasks(&parent).find(|(group, task)| {
        task.is_container()
            && dumps::declared(&parent, group, task, 0).is_some_and(|it| it.name == dump.name)
    })?;
    let own = isolated(task);
    let group = TaskGroup {
        name: group.name.clone(),
        count: 1,
        restart_policy: own.restart_policy.clone(),
        tasks: vec![own],
        ephemeral_disk: stead_model::group::EphemeralDisk {
            sticky: false,
            migrate: false,
            ..group.ephemeral_disk.clone()
        },
        ..TaskGroup::default()
    };
    let id = format!("{}{}{:.8}", parent.id, project::DUMP_TEST_INFIX, stead_sys::ids::uuid());
    let Job { region, namespace, priority, datacenters, node_pool, mut meta, .. } =
        Job::clone(&parent);
    meta.retain(|key, _| {
        !key.starts_with("stead_")
            || key == job_meta::PROJECT_META
            || key.starts_with(job_meta::USER_NAMESPACE_META)
    });
    meta.insert(job_meta::ONE_OFF_META.to_owned(), "remove".to_owned());
    let node = Constraint {
        left: "${node.unique.id}".to_owned(),
        right: dump.node_id.clone(),
        operator: "=".to_owned(),
    };
    let job = Job {
        name: id.clone(),
        id,
        parent_id: parent.id.clone(),
        kind: JobType::Batch,
        constraints: vec![node],
        task_groups: vec![group].into(),
        region,
        namespace,
        priority,
        datacenters,
        node_pool,
        meta,
        ..Job::default()
    };
    Some((job, Dump::of(task)?.command))
}

fn isolated(task: &Task) -> Task {
    let Task {
        name,
        driver,
        config,
        env,
        mut resources,
        mut meta,
        kill_timeout,
        log_config,
        vault,
        templates,
        secrets,
        identity,
        identities,
        restart_policy,
        ..
    } = task.clone();
    meta.retain(|key, _| !key.starts_with("stead_") || key == job_meta::HOST_PATHS_META);
    meta.insert(job_meta::PULL_POLICY_META.to_owned(), "never".to_owned());
    resources.networks.clear();
    resources.devices.clear();
    let restart_policy = RestartPolicy { attempts: 0, mode: "fail".to_owned(), ..restart_policy };
    let config = config.map(without_data);
    Task {
        name,
        driver,
        config,
        env,
        resources,
        restart_policy,
        meta,
        kill_timeout,
        log_config,
        vault,
        templates,
        secrets,
        identity,
        identities,
        ..Task::default()
    }
}

fn without_data(mut config: Map<String, Value>) -> Map<String, Value> {
    let is_config = |target: &str| CONFIG_DIRS.iter().any(|it| Path::new(target).starts_with(it));
    let volumes: Vec<Value> = items(&config, "volumes")
        .iter()
        .filter_map(|it| {
            let mut parts = it.as_str()?.split(':');
            Some(json!(format!(
                "{}:{}:ro",
                parts.next()?,
                parts.next().filter(|it| is_config(it))?
            )))
        })
        .collect();
    let binds = items(&config, "mount")
        .iter()
        .filter(|it| it["type"] == "bind" && it["target"].as_str().is_some_and(is_config));
    let binds: Vec<Value> = binds.map(|it| json!({ "type": "bind", "source": it["source"], "target": it["target"], "readonly": true })).collect();
    config.retain(|key, _| CONFIG_KEYS.contains(&key.as_str()));
    config.insert("network_mode".to_owned(), "none".into());
    let mounts = [("volumes", volumes), ("mount", binds)].into_iter().filter(|it| !it.1.is_empty());
    config.extend(mounts.map(|(key, all)| (key.to_owned(), all.into())));
    config
}
