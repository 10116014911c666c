//! Installs a version, in the steps that [`crate::follow`] can complete or undo.

use stead_compose::record::Applied;
use stead_http::node_api::NodeApiResult;
use stead_model::{Index, Job, Timestamp, container};
use stead_plan::point::Image;
use stead_plan::version::Version;
use stead_server::RegisterJob;
use stead_sys::error::ErrorKind;

use crate::fingerprint::fingerprint;
use crate::{Entry, Record, follow, plan, variables};

/// Describes the project after a change.
pub(crate) fn applied(record: &Record, eval_id: &str) -> Applied {
    Applied {
        version: plan::current_number(record),
        eval_id: eval_id.to_owned(),
        job_version: record.store.0.state().job(&record.key).map_or(0, |job| job.version),
        ..Applied::default()
    }
}

/// Writes the variables, registers the job and adds the version, with the server's permissions.
///
/// The caller holds the project's lock. `step` names the step of an operation, which adds exactly
/// one version however often it is repeated. Without it, an unchanged project gets none.
pub async fn install(
    record: &mut Record,
    version: &Version,
    step: &str,
    enforce_index: Option<Index>,
) -> NodeApiResult<Applied> {
    if !step.is_empty() {
        record.forget_orphan();
    }
    follow::resolve(record).await?;
    let mut written = variables::read(record)?;
    for (path, items) in &version.variables {
        written.remove(path);
        written.extend(items.clone().map(|items| (path.clone(), items)));
    }
    let mut entry = None;
    if let Some(definition) = &version.definition {
        record.head.holds_risks |= record.head.entries.is_empty();
        let baseline = variables::baseline(record, &version.job, &written)?;
        let staged = record.stage(definition, &baseline, &version.author, &version.note).await?;
        let images = Some(record.write_images(&version.images).await?);
        let access = match &version.access {
            Some(access) => record.write_access(access).await?,
            None => staged.access.clone(),
        };
        entry = Some(Entry { images, access, step: step.to_owned(), ..staged });
    }
    if !version.variables.is_empty()
        || (entry.is_some() && fingerprint(&version.job) != record.fingerprint())
    {
        follow::begin(record, entry.clone(), &written).await?;
    }
    let eval_id = match submit(record, version, enforce_index).await {
        Ok(id) => id,
        // A registration that has timed out may still be committed.
        Err(error) if error.kind == ErrorKind::Unavailable => {
            let is_done = follow::resolve(record).await?;
            return if is_done { Ok(applied(record, "")) } else { Err(error) };
        }
        Err(error) => return follow::undo(record).await.and(Err(error)),
    };
    for (path, items) in &version.variables {
        if items.is_none() {
            // No task reads a leftover, and the next change deletes it.
            drop(variables::set(record, path, None).await);
        }
    }
    if let Some(entry) = entry {
        record.head.keeps_access = version.keeps_access;
        record.commit(entry).await?;
    } else if record.head.pending.take().is_some() {
        record.save().await?;
    }
    Ok(applied(record, &eval_id))
}

/// Returns the ID of the evaluation.
async fn submit(
    record: &Record,
    version: &Version,
    enforce_index: Option<Index>,
) -> NodeApiResult<String> {
    for (path, items) in &version.variables {
        if items.is_some() {
            variables::set(record, path, items.as_ref()).await?;
        }
    }
    let job = Job {
        submit_time: Timestamp::NEVER,
        stable: false,
        version_tag: None,
        ..version.job.clone()
    };
    let submission = version.submission.clone();
    let request = RegisterJob { job, submission, enforce_index, ..RegisterJob::default() };
    Ok(record.store.0.register_job(request).await?.eval_id.to_string())
}

/// Returns the [`installed`] version of a project that is down, as it would start again. Returns `None`
/// if that version has failed, or its values are no longer stored.
#[doc(hidden)]
pub fn startable(record: &Record, installed: &Version) -> NodeApiResult<Option<Version>> {
    let has_worked = record.head.entries.last().is_some_and(|it| !it.has_failed);
    if !has_worked || installed.definition.is_none() {
        return Ok(None);
    }
    let expected = variables::expected(&installed.job);
    let Ok(found) = variables::recover(record, expected, &variables::read(record)?) else {
        return Ok(None);
    };
    let mut version = installed.clone();
    version.variables.extend(found.into_iter().map(|(path, items)| (path, Some(items))));
    version.job.stop = false;
    version.job.meta.remove(container::CREATE_META);
    Ok(Some(version))
}

/// Returns the version that runs, or ran last, with all its variables.
pub fn installed(record: &Record) -> NodeApiResult<Option<Version>> {
    let (state, key) = (record.store.0.state(), &record.key);
    let job = match state.job(key) {
        Some(job) => Some(Job::clone(job)),
        None => record.last_job()?,
    };
    let Some(job) = job else { return Ok(None) };
    let (mut definition, mut recorded, mut stored) = (None, Vec::new(), variables::Managed::new());
    if let Some(entry) = record.head.entries.last().filter(|_| crate::adopt::can_have_record(&job))
    {
        let mut own = record.definition(entry)?;
        variables::absorb(&mut own, &record.load(&entry.variables)?, &variables::read(record)?);
        (definition, recorded, stored) =
            (Some(own), record.images(entry)?, variables::read_all(record)?);
    }
    let containers = container::list(&job, state.allocs_by_job(key).map(|alloc| &**alloc));

    let mut images = Image::running(&job, &containers);
    for image in images.iter_mut().filter(|it| it.id.is_empty()) {
        let known = image.find_in(&recorded).filter(|it| it.reference == image.reference);
        image.id = known.map(|it| it.id.clone()).unwrap_or_default();
    }
    Ok(Some(Version {
        submission: state.job_submission(key, job.version).map(|it| (**it).clone()),
        variables: stored.into_iter().map(|(path, items)| (path, Some(items))).collect(),
        access: definition.as_ref().map(|_| record.last_access()).transpose()?,
        job,
        images,
        definition,
        keeps_access: record.head.keeps_access,
        ..Version::default()
    }))
}
