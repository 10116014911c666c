//! Deletes a project. Its versions stay as long as its data may need their passwords.
//!
//! The record changes last, so an interrupted deletion leaves a stopped project, and can be repeated.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::json;
use stead_api_client::v1;
use stead_compose::deploy;
use stead_compose::record::{Applied, Problem};
use stead_feature::{api_error, fail, now};
use stead_http::node_api::NodeApiResult;
use stead_model::host_volume::HostVolume;
use stead_model::job::JobStatus;
use stead_model::project::{ONE_OFF_INFIX, is_one_off, may_mount_host_paths};
use stead_model::trash::MOUNTED_BY;
use stead_model::{Items, JobKey};
use stead_server::DeregisterJob;
use stead_state::{RowTable, State, Table, Topic};
use stead_sys::error::ErrorKind;

use crate::install::applied;
use crate::problem::Rejection;
use crate::session::Session;
use crate::store::Deletion;
use crate::{Record, plan, problem, variables, volumes};

const EXIT_TIMEOUT: Duration = Duration::from_mins(3);
/// Time for which a deleted project's versions outlast its volumes, which may be in the trash.
const RETENTION_SECONDS: i64 = 90 * 24 * 3600;

/// `DELETE project/NAME`.
pub(crate) async fn delete(session: &Session, trashes_volumes: bool) -> NodeApiResult<Applied> {
    let (_guard, mut record) = session.open().await?;
    keep_direct_edits(session, &mut record).await?;
    Box::pin(remove(session, record, trashes_volumes)).await
}

/// `PUT project/NAME/down`: removes the jobs and their variables under one lock, so that a concurrent
/// change loses either both or neither.
///
/// Deletes the project only if it is still at the version `copied`, of which the caller has a copy.
/// Returns the version that stays, or 0.
pub(crate) async fn down(
    session: &Session,
    copied: Option<u64>,
    forgets_exposure: bool,
) -> NodeApiResult<Applied> {
    let (_guard, mut record) = session.open().await?;
    let keeps_variables = has_unmatched_edits(&record)?;
    if record.current().is_some() && !keeps_variables {
        keep_direct_edits(session, &mut record).await?;
        // The directory has no copy of a login from the switch.
        if copied == Some(plan::current_number(&record))
            && (forgets_exposure || !record.access()?.differs())
        {
            return Box::pin(remove(session, record, false)).await;
        }
    }
    for key in jobs(&record) {
        purge(session, &key).await?;
    }
    if forgets_exposure {
        Box::pin(forget_exposure(session, &mut record)).await?;
    }
    if !keeps_variables {
        let (api, key) = (session.api(), &session.key);
        deploy::remove_variables(&api, &key.namespace, &key.id).await.map_err(Rejection::from)?;
    }
    Ok(applied(&record, ""))
}

/// Adds a version without domains and public ports.
async fn forget_exposure(session: &Session, record: &mut Record) -> NodeApiResult<()> {
    let Some(entry) = record.current() else { return Ok(()) };
    // An earlier `down` may have deleted the job's variables.
    let (mut definition, variables) = (record.definition(entry)?, record.load(&entry.variables)?);
    definition.domains.clear();
    definition.public.clear();
    let note = "Forget the domains and public ports";
    let mut access = record.last_access()?;
    access.is_forgotten = true;
    let mut entry = record.stage(&definition, &variables, session.caller.name(), note).await?;
    entry.access = record.write_access(&access).await?;
    record.commit(entry).await.map(drop)
}

/// Whether a variable has a direct edit that no value of the project can hold.
fn has_unmatched_edits(record: &Record) -> NodeApiResult<bool> {
    let Some(entry) = record.current() else { return Ok(false) };
    let (recorded, stored) = (record.load(&entry.variables)?, variables::read(record)?);
    Ok(!variables::absorb(&mut record.definition(entry)?, &recorded, &stored).is_empty())
}

/// Adds a version if a value was edited in a variable.
async fn keep_direct_edits(session: &Session, record: &mut Record) -> NodeApiResult<()> {
    let entry = record.require_current()?;
    let (old, stored) = (record.definition(entry)?, variables::read(record)?);
    let mut definition = old.clone();
    variables::absorb(&mut definition, &record.load(&entry.variables)?, &stored);
    if definition != old {
        record.append(&definition, session.caller.name(), "Keep directly edited values").await?;
    }
    Ok(())
}

async fn remove(
    session: &Session,
    mut record: Record,
    trashes_volumes: bool,
) -> NodeApiResult<Applied> {
    let stored = variables::read(&record)?;
    let (own, has_host_data) = (volumes::of_project(&record)?, has_host_data(&record));
    for key in jobs(&record) {
        purge(session, &key).await?;
    }
    let mut warnings = Vec::new();
    if trashes_volumes {
        for volume in &own {
            warnings.extend(trash(session, &record, volume).await?);
        }
    }
    for path in stored.keys() {
        variables::set(&record, path, None).await?;
    }
    let names: Vec<&String> = own.iter().map(|volume| &volume.name).collect();
    let volumes = Some(record.write(json!(names), None).await?);
    record.head.deletion = Some(Deletion { volumes, has_host_data, ..Deletion::default() });
    record.save().await?;
    Ok(Applied { warnings, ..Applied::default() })
}

/// Deletes a project whose namespace is gone. Only a management token can bring it back.
pub(crate) async fn follow_namespace(record: &mut Record) -> NodeApiResult<()> {
    if record.store.0.state().row(RowTable::Namespaces, &record.key.namespace).is_some()
        || record.head.entries.is_empty()
        || record.job().is_some_and(|job| job.status != JobStatus::Dead)
    {
        return Ok(());
    }
    if !record.is_orphan() {
        crate::points::clear(&record.store, &record.key).await?;
        let mut deletion = record.head.deletion.take().unwrap_or_default();
        deletion.has_host_data |= has_host_data(record);
        let volumes = Some(record.write(json!([]), None).await?);
        record.head.deletion = Some(Deletion { volumes, is_orphan: true, ..deletion });
        record.save().await?;
    }
    if record.job().is_some() {
        let request = DeregisterJob { purge: true, ..DeregisterJob::default() };
        let purged = Box::pin(record.store.0.deregister_job(&record.key, request)).await;
        purged.map_err(|error| api_error(&error))?;
    }
    Ok(())
}

/// Whether the record has the only copy of passwords that data in a host path may need.
fn has_host_data(record: &Record) -> bool {
    let Ok(Some(job)) = record.last_job() else { return false };
    job.task_groups.iter().flat_map(|group| &group.tasks).any(may_mount_host_paths)
}

/// Returns the jobs of the project's one-off containers, and then its own.
fn jobs(record: &Record) -> Vec<JobKey> {
    let (state, prefix) = (record.store.0.state(), format!("{}{ONE_OFF_INFIX}", record.key.id));
    let one_offs = state.jobs().filter(|job| {
        *job.namespace == *record.key.namespace && job.id.starts_with(&prefix) && is_one_off(job)
    });
    one_offs.map(|job| job.key()).chain(record.job().map(|job| job.key())).collect()
}

/// Stops a job, waits until its tasks have released their volumes, and purges it.
async fn purge(session: &Session, key: &JobKey) -> NodeApiResult<()> {
    session.send(v1::stop_job(&key.id).with("no_shutdown_delay", "true")).await?;
    let topics = [Topic::OfJob(Table::Allocs, key.clone())];
    let exited =
        |state: &State| state.allocs_by_job(key).all(|it| it.is_client_terminal()).then_some(());
    if session.store.wait_for(&topics, EXIT_TIMEOUT, exited).await.is_none() {
        let text = "the services are still stopping, so nothing was deleted; hint: try again later";
        return Err(fail(ErrorKind::Unavailable, text));
    }
    session.send(v1::stop_job(&key.id).with("purge", "true")).await.map(drop)
}

/// Moves a volume to the trash. Returns a warning if it may belong to another job, and so is kept.
async fn trash(
    session: &Session,
    record: &Record,
    volume: &HostVolume,
) -> NodeApiResult<Option<Problem>> {
    let name = &volume.name;
    let kept = |cause: &str| Some(problem::plain(&format!("the volume `{name}` is kept: {cause}")));
    let is_elsewhere = match &record.head.node {
        Some(node) => volume.node_id.as_str() != node,
        None => volumes::on_node(record, None).iter().filter(|it| it.name == *name).count() > 1,
    };
    if is_elsewhere {
        return Ok(kept("the project may not have run on its node"));
    }
    match session.send(v1::delete_host_volume(&volume.id).with("if_unused", "true")).await {
        Ok(_) => Ok(None),
        Err(error) if error.text.starts_with(MOUNTED_BY) => Ok(kept(&error.text)),
        Err(error) => {
            let text = format!("the project is stopped, but its volume `{name}` was not deleted");
            Err(fail(error.kind, format!("{text}: {error}")))
        }
    }
}

/// Whether data of a deleted project is known to exist.
fn has_data(record: &Record) -> NodeApiResult<bool> {
    let Some(Deletion { volumes: Some(blob), has_host_data, .. }) = &record.head.deletion else {
        return Ok(false);
    };
    let names: BTreeSet<String> = record.load(blob)?;
    Ok(*has_host_data || volumes::on_node(record, None).iter().any(|it| names.contains(&it.name)))
}

/// Returns the values with which a project starts: all those of a deleted project of its name whose
/// data is kept.
pub fn inherited_values(record: &Record) -> NodeApiResult<Items> {
    let Some(entry) = record.head.entries.last() else { return Ok(Items::default()) };
    let inherits = !record.is_orphan() && has_data(record)?;
    Ok(if inherits { record.definition(entry)?.values } else { Items::default() })
}

fn min_age_secs(since: i64) -> i64 {
    stead_sys::cluster_clock::lead().min_age(since.saturating_mul(1_000_000_000)) / 1_000_000_000
}

/// Removes the versions of a deleted project once its data has been gone for long enough.
pub(crate) async fn expire(record: &mut Record) -> NodeApiResult<()> {
    let is_used = has_data(record)?;
    let Some(deletion) = record.head.deletion.as_mut().filter(|it| it.volumes.is_some()) else {
        return Ok(());
    };
    match (is_used, deletion.unused_since) {
        (true, Some(_)) => deletion.unused_since = None,
        (false, None) => deletion.unused_since = Some(now()),
        (false, Some(since)) if min_age_secs(since) > RETENTION_SECONDS => {
            *deletion = Deletion::default();
            record.head.entries.clear();
            crate::points::clear(&record.store, &record.key).await?;
        }
        _ => return Ok(()),
    }
    record.save().await
}
