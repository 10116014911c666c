//! Compares the jobs of a snapshot with the current ones, whose data a restore leaves as it is.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::Value;
use serde_json::value::to_raw_value;
use stead_api_client::v1;
use stead_model::container;
use stead_model::{Allocation, Job, JobKey, StoredRow};
use stead_plan::compare::{Facts, is_downgrade, risks};
use stead_plan::point::Image;
use stead_plan::risk::{Kind, Origin};

use super::{open, read_failure};
use crate::client::Client;
use crate::exit::Failure;
use crate::output;

/// Prints the risks, and returns the jobs that would run older code on newer data. A state that
/// cannot be read must not prevent its own repair, and the server reports a corrupt file.
pub(super) async fn report(client: &Client, path: &Path) -> Result<BTreeSet<JobKey>, Failure> {
    let (mut jobs, mut allocs, mut older) = (Vec::<Job>::new(), Vec::new(), BTreeSet::new());
    let Some(volumes) = client.find(v1::host_volumes().namespace("*")).await else {
        return Ok(older);
    };
    for StoredRow(table, _, value) in open(path)?.flatten() {
        match table.as_str() {
            "jobs" => jobs.extend(
                stead_sys::json::from_str::<Job>(value.get())
                    .ok()
                    .filter(|it| !it.stop && it.parent_id.is_empty()),
            ),
            "allocs" => allocs.extend(
                stead_sys::json::from_str::<Allocation>(value.get())
                    .ok()
                    .filter(|it| !it.is_terminal()),
            ),
            _ => {}
        }
    }
    for job in &jobs {
        let (key, namespace) = (job.key(), job.namespace.as_str());
        let current = client.find(v1::job(&job.id).namespace(namespace).json()).await;
        let current = current.and_then(|it| stead_sys::json::from_value::<Job>(it).ok());
        let Some(current) = current.filter(|it| it.submit_time != job.submit_time) else {
            continue;
        };
        let own = volumes.iter().filter(|it| it.namespace == namespace).map(|it| it.name.clone());
        let mut facts = Facts {
            origin: Origin::StateSnapshot,
            volumes: Some(own.collect()),
            ..Facts::default()
        };
        if current.submit_time > job.submit_time {
            let running = client.find(v1::job_containers(&job.id).namespace(namespace)).await;
            let now = Image::running(&current, &running.unwrap_or_default());
            let then = container::list(job, allocs.iter().filter(|it| it.job_key() == key));
            let is_older = |old: &Image| {
                old.find_in(&now).is_some_and(|new| {
                    old.reference != new.reference
                        && !old.is_same(new)
                        && !is_downgrade(&old.reference, &new.reference)
                })
            };
            facts
                .older
                .extend(Image::running(job, &then).into_iter().filter(is_older).map(|it| it.task));
        }
        for risk in risks(&current, job, &facts) {
            output::note(format!("risk: job {}: {risk}", job.id));
            older.extend((risk.kind == Kind::OlderCode).then(|| key.clone()));
        }
    }
    Ok(older)
}

/// Returns the snapshot with these jobs stopped. A stop after the restore would come too late,
/// because the nodes start the restored allocations at once.
pub(super) fn with_stopped(path: &Path, jobs: &BTreeSet<JobKey>) -> Result<Vec<u8>, Failure> {
    let (mut snapshot, failed) = (open(path)?, read_failure(path));
    let mut rows = snapshot.by_ref().collect::<Result<Vec<_>, _>>().map_err(|it| failed(&it))?;
    for StoredRow(table, _, raw) in &mut rows {
        let (id, field, stopped) = match table.as_str() {
            "jobs" => ("ID", "Stop", Value::from(true)),
            "allocs" => ("JobID", "DesiredStatus", Value::from("stop")),
            _ => continue,
        };
        let mut row: Value = serde_json::from_str(raw.get()).map_err(|it| failed(&it))?;
        if jobs.iter().any(|key| row["Namespace"] == *key.namespace && row[id] == *key.id) {
            row[field] = stopped;
            *raw = to_raw_value(&row).map_err(|it| failed(&it))?;
        }
    }
    let mut bytes = Vec::new();
    let written =
        stead_api::snapshot::write(&mut bytes, snapshot.manifest, || rows.iter().cloned());
    written.map(|()| bytes).map_err(|it| failed(&it))
}
