//! Job versions: retention, stability and tags.

use std::collections::HashSet;
use std::sync::Arc;

use stead_model::job::JobVersionTag;
use stead_model::{Index, Job, JobKey};

use super::job::existing;
use super::transaction::Transaction;
use crate::command::{ApplyError, Reply};
use crate::key::VersionKey;
use crate::tables::version_key;

/// Deletes old versions. Retains the newest ones, tagged ones, the latest stable one, and those
/// that an allocation references. For a purged job, only referenced versions are retained.
pub(super) fn prune(tx: &mut Transaction<'_>, key: &JobKey) {
    let all: Vec<Arc<Job>> = {
        let version = |created| VersionKey { job: key.clone(), created, version: 0 };
        let stored = tx.state.versions.range(version(0)..);
        stored.take_while(|(other, _)| other.job == *key).map(|(_, job)| Arc::clone(job)).collect()
    };
    let created = tx.state.job(key).map(|job| job.create_index);
    let (current, purged): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|job| Some(job.create_index) == created);
    let tracked = tx.state.tracked_versions();
    if purged.is_empty() && current.len() <= tracked {
        return;
    }
    let used: HashSet<(Index, u64)> = tx
        .state
        .allocs_by_job(key)
        .filter_map(|alloc| alloc.job.as_ref())
        .map(|job| (job.create_index, job.version))
        .collect();
    let old = &current[..current.len().saturating_sub(tracked)];
    let last_stable = current.iter().rev().find(|job| job.stable).map(|job| job.version);
    let old = old
        .iter()
        .filter(|job| job.version_tag.is_none() && Some(job.version) != last_stable)
        .chain(&purged)
        .filter(|job| !used.contains(&(job.create_index, job.version)));
    for job in old {
        if Some(job.create_index) == created {
            tx.remove_submission(key, job.version);
        }
        tx.remove_version(version_key(job));
    }
}

/// Marks a version as stable or unstable.
pub(super) fn set_stability(
    tx: &mut Transaction<'_>,
    key: &JobKey,
    version: u64,
    stable: bool,
) -> Result<Reply, ApplyError> {
    let current = existing(tx, key)?;
    let job = tx
        .state
        .job_version(key, version)
        .cloned()
        .ok_or_else(|| version_not_found(key, version))?;
    if job.stable != stable {
        put(tx, &current, Job { stable, ..Job::clone(&job) });
    }
    let eval_id = None;
    Ok(Reply::Job { job_modify_index: current.job_modify_index, version, eval_id })
}

/// Sets or removes a version tag.
pub(super) fn set_tag(
    tx: &mut Transaction<'_>,
    key: &JobKey,
    name: &str,
    tagged: Option<&(u64, String)>,
) -> Result<Reply, ApplyError> {
    match tagged {
        Some((version, description)) => tag(tx, key, name, *version, description),
        None => untag(tx, key, name),
    }
}

/// Tags a version. A tag name is unique within a job; tagging the same version again updates the
/// description.
fn tag(
    tx: &mut Transaction<'_>,
    key: &JobKey,
    name: &str,
    version: u64,
    description: &str,
) -> Result<Reply, ApplyError> {
    let current = existing(tx, key)?;
    let job = tx.state.job_version(key, version).cloned().ok_or_else(|| {
        ApplyError::NotFound(format!("job \"{}\" version {version} not found", key.id))
    })?;
    if tagged(tx, key, name).is_some_and(|other| other.version != version) {
        return Err(ApplyError::Conflict(format!(
            "tag \"{name}\" already exists on a different version of job \"{}\"",
            key.id
        )));
    }
    let tag = JobVersionTag {
        name: name.to_owned(),
        description: description.to_owned(),
        tagged_time: tx.time,
    };
    put(tx, &current, Job { version_tag: Some(tag), ..Job::clone(&job) });
    Ok(Reply::Job { job_modify_index: current.job_modify_index, version, eval_id: None })
}

/// Removes a tag.
fn untag(tx: &mut Transaction<'_>, key: &JobKey, name: &str) -> Result<Reply, ApplyError> {
    let current = existing(tx, key)?;
    let Some(job) = tagged(tx, key, name) else {
        return Err(ApplyError::NotFound(format!(
            "tag \"{name}\" not found on job \"{}\"",
            key.id
        )));
    };
    let version = job.version;
    put(tx, &current, Job { version_tag: None, ..Job::clone(&job) });
    prune(tx, key);
    Ok(Reply::Job { job_modify_index: current.job_modify_index, version, eval_id: None })
}

fn tagged(tx: &Transaction<'_>, key: &JobKey, name: &str) -> Option<Arc<Job>> {
    let named = |job: &&&Arc<Job>| job.version_tag.as_ref().is_some_and(|tag| tag.name == name);
    tx.state.job_versions(key).iter().find(named).map(|job| Arc::clone(job))
}

fn put(tx: &mut Transaction<'_>, current: &Job, job: Job) {
    if job.version == current.version {
        tx.put_job(job);
    } else {
        tx.put_version(job);
    }
}

fn version_not_found(key: &JobKey, version: u64) -> ApplyError {
    ApplyError::NotFound(format!(
        "job \"{}\" in namespace \"{}\" at version {version} not found",
        key.id, key.namespace
    ))
}
