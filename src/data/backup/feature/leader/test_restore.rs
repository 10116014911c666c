//! Restores a new backup into temporary space, to prove that it holds the jobs' data.

use futures::FutureExt as _;
use stead_feature::{Store, fail};
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_model::{Job, JobType, project};
use stead_sys::error::ErrorKind;
use stead_view::{BackupOperation, Checklist};

use super::queue::{Operation, Work};
use super::records::{self, Settings};
use super::repository;
use super::run::counted;
use super::targets::{self, Results};
use super::upkeep;
use crate::Failure;
use crate::catalog::Catalog;
use crate::feature::Backups;
use crate::feature::node::{self, Tested};
use crate::history::TEST_RESTORE;
use crate::local::inventory::is_system;
use crate::local::uses::{self, Source, Use};
use crate::manifest::{Item, Kind, Manifest};

/// Exists once an operator has dismissed the checklist.
pub(crate) const DISMISSED: &str = "checklist/dismissed";

/// Queues a backup and its test, unless a test is queued.
pub(crate) fn start(cx: &Backups, store: &Store) -> NodeApiResult<BackupOperation> {
    if let Some(queued) = cx.queue.of_kind(TEST_RESTORE) {
        return Ok(queued);
    }
    let backup = cx.queue.push(store, Work::Backup, false)?;
    cx.queue.push(store, Work::TestRestore(backup.id), false)
}

pub(crate) fn checklist(cx: &Backups, store: &Store) -> NodeApiResult<Checklist> {
    let newest = |ended: Vec<BackupOperation>| ended.into_iter().find(|it| it.kind == TEST_RESTORE);
    let mut own = Vec::new();
    for settings in Settings::all(store)? {
        own.push(newest(Results::read(store, &settings.name)?.history.ended));
    }
    // A success needs a result from each current repository. Only the shared history has an
    // interrupted test.
    let own: Option<Vec<BackupOperation>> = own.into_iter().collect();
    let failed = newest(records::history(store)?.ended).filter(|it| !it.succeeded());
    let test_restore = cx
        .queue
        .of_kind(TEST_RESTORE)
        .or(failed)
        .or_else(|| own?.into_iter().min_by_key(BackupOperation::succeeded));
    let (is_dismissed, has_backups) =
        (store.contains(DISMISSED), store.contains(records::SETTINGS));
    Ok(Checklist { is_dismissed, has_backups, test_restore: test_restore.filter(|_| has_backups) })
}

pub(super) async fn execute(
    cx: &Backups,
    store: &Store,
    backup_id: String,
    operation: &Operation,
) -> NodeApiResult<String> {
    let all = Settings::select(store, "")?;
    targets::on_each(store, operation, &all, |it| {
        test(cx, store, it, &backup_id, operation).boxed()
    })
    .await
}

async fn test(
    cx: &Backups,
    store: &Store,
    settings: &Settings,
    backup_id: &str,
    operation: &Operation,
) -> NodeApiResult<String> {
    let refuse = |text: String| fail(ErrorKind::Conflict, text);
    let run = Results::read(store, &settings.name)?.history.last_run;
    if let Some(run) = run.filter(|run| run.id == backup_id && !run.succeeded()) {
        return Err(refuse(format!("the backup did not succeed: {}", run.error)));
    }
    let mut session = repository::open(cx, settings).await?;
    let catalog = Catalog::read(&mut session).await?;
    let backup = catalog.backups.iter().find(|it| it.id == backup_id && !it.is_partial());
    let backup = backup.ok_or_else(|| refuse(format!("backup {backup_id} was not completed")))?;
    let has_volumes = check_coverage(store, backup).map_err(refuse)?;
    let state = upkeep::restore_state(cx, store, settings, session, backup, operation).await?;

    let (mut volumes, mut files, mut only_read, mut has_data) = (0, 0, 0, false);
    let items = node_items(&catalog, backup);
    for (item, tested) in restore_items(cx, store, settings, items, operation).await? {
        let is_written = item.kind != Kind::Node && item.jobs.len() > item.readers.len();
        match tested {
            Tested::Failed(error) => {
                if error.failure == Failure::Damaged {
                    targets::record_damage(store, Some(&settings.repository_id), operation).await?;
                }
                return Err(refuse(format!("{}: {}", item.label(), NodeApiError::from(error))));
            }
            _ if item.kind == Kind::Node => {}
            Tested::Restored { files: count } => {
                volumes += 1;
                files += usize::try_from(count).unwrap_or_default();
                has_data |= is_written && count > 0;
            }
            Tested::OnlyRead => {
                only_read += 1;
                has_data |= is_written && item.size_bytes > 0;
            }
        }
    }
    if has_volumes && !has_data {
        let text = "the backup has no file of any app, because their volumes are empty or excluded; \
                    hint: repeat the test once an app has stored data";
        return Err(refuse(text.to_owned()));
    }
    let dumps = super::test_load::all(cx, store, settings, backup, operation).await?;
    operation.update(|view| view.size_bytes = backup.size_bytes());
    let rest = match only_read {
        0 => String::new(),
        count => format!(
            "; verified {} without a copy, for lack of disk space",
            counted(count, "volume")
        ),
    };
    let (jobs, files, volumes) =
        (counted(state.jobs, "job"), counted(files, "file"), counted(volumes, "volume"));
    let first = format!(
        "Restored and verified {jobs}, and {files} in {volumes}, from backup {backup_id}{rest}"
    );
    Ok([vec![first], dumps].concat().join("; "))
}

/// Fails if the backup predates a service's volume. Returns whether any service writes to one.
fn check_coverage(store: &Store, backup: &Manifest) -> Result<bool, String> {
    if backup.find(Kind::Jobs).is_none_or(|all| all.jobs.is_empty()) {
        return Err("the backup has no app; hint: add one, and repeat the test".to_owned());
    }
    if let Some(item) = backup.items.iter().find(|it| it.is_uncovered()) {
        return Err(format!("{} is {}", item.label(), item.reason));
    }
    let (state, mut has_volumes) = (store.0.state(), false);
    for used in state.jobs().flat_map(|job| written(job)) {
        let name = match &used.source {
            Source::Named(name) | Source::Block(name) => name.as_str(),
            Source::Path(path) if !is_system(path) => path.to_str().unwrap_or_default(),
            Source::Path(_) | Source::Unsupported { .. } => continue,
        };
        has_volumes = true;
        let is_it = |item: &Item| {
            let is_named = [&item.name, &item.host_path]
                .map(std::path::Path::new)
                .contains(&std::path::Path::new(name));
            is_named && item.jobs.contains(&used.job) && !item.is_absent()
        };
        if !backup.items.iter().any(is_it) {
            let job = &used.job.id;
            return Err(format!(
                "the backup lacks volume {name}; hint: repeat the test once {job} has started"
            ));
        }
    }
    Ok(has_volumes)
}

/// Returns the writable mounts of a service that should be running.
fn written(job: &Job) -> Vec<Use> {
    let is_service = matches!(job.kind, JobType::Service) && !job.stop && !project::is_one_off(job);
    let groups = job.task_groups.iter().filter(|group| is_service && group.count > 0);
    groups.flat_map(|group| uses::declared(job, group, 0)).filter(|used| used.writes).collect()
}

/// Returns everything that the nodes have saved. Their local images count as their own files.
fn node_items(catalog: &Catalog, backup: &Manifest) -> Vec<Item> {
    let mut items: Vec<Item> = backup.saved().cloned().collect();
    for image in &catalog.details(&backup.id).local_images {
        let item = Item {
            kind: Kind::Node,
            node_id: image.task.node_id.clone(),
            node_name: image.task.node_name.clone(),
            snapshot: image.snapshot.clone().unwrap_or_default(),
            path: crate::images::PATH.to_owned(),
            ..Item::default()
        };
        if !items.contains(&item) {
            items.push(item);
        }
    }
    items.retain(|it| !it.node_id.is_empty() && !it.snapshot.is_empty());
    items
}

/// Has each node restore its own items.
async fn restore_items(
    cx: &Backups,
    store: &Store,
    settings: &Settings,
    mut rest: Vec<Item>,
    operation: &Operation,
) -> NodeApiResult<Vec<(Item, Tested)>> {
    let mut results = Vec::new();
    let access = settings.repository();
    for node in repository::nodes(store) {
        let items: Vec<Item> = rest.extract_if(.., |it| it.node_id == node.id.as_str()).collect();
        if items.is_empty() {
            continue;
        }
        let progress = |progress: node::Progress| {
            operation.phase(progress.phase);
            operation.progress(progress.done, progress.total);
        };
        let request =
            node::test_restore(cx, &node, &access, &operation.id, items.clone(), progress);
        let tested = repository::on_node(store, &node, Box::pin(request)).await?;
        results.extend(items.into_iter().zip(tested));
    }
    match rest.first() {
        Some(item) => {
            Err(fail(ErrorKind::Conflict, format!("node {} was removed", item.node_name)))
        }
        None => Ok(results),
    }
}
