//! Gives a record to each project whose job was submitted without one: by 0.2.0, by `job run`, or by
//! a `compose up` that was interrupted. The job is not changed.

use serde_json::json;
use stead_api_client::v1;
use stead_compose::deploy::{self, Exposure, Request};
use stead_compose::reconstruct::{is_reconstructed, reconstruct};
use stead_compose::record::{Definition, Edit, Source};
use stead_compose::stored;
use stead_feature::{Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::container::CREATE_META;
use stead_model::project::is_one_off;
use stead_model::{Job, JobKey, VariableKey, job_meta};
use stead_sys::error::ErrorKind;

use crate::fingerprint::matches;
use crate::problem::Rejection;
use crate::session::{Session, is_valid_name};
use crate::variables::{self, Managed};
use crate::{Record, follow, plan};

const MAX_NAMED_DIFFERENCES: usize = 5;

/// Whether the job is a project's own, and not a one-off container or a renamed copy.
pub(crate) fn can_have_record(job: &Job) -> bool {
    job_meta::project(job).text == Some(job.id.as_str())
        && !is_one_off(job)
        && is_valid_name(&job.id)
}

/// Stores the job as it is at `index`, unless its record describes it.
pub(crate) async fn catch_up(store: &Store, key: &JobKey, index: u64) -> NodeApiResult<()> {
    let mut record = follow::settle(store, key).await?;
    if record.job().is_none_or(|job| job.job_modify_index != index) {
        return Ok(());
    }
    if let Some(entry) = record.current() {
        // Any other text is the original, and stays. A notice reports the difference.
        let is_copy =
            |it: Definition| matches!(it.source, Source::Directory { .. }) || is_reconstructed(&it);
        if matches(&entry.job, &record.fingerprint()) || !is_copy(record.definition(entry)?) {
            return Ok(());
        }
    }
    append(&mut record).await
}

/// Adds a version that is reconstructed from the stored job.
pub(crate) async fn append(record: &mut Record) -> NodeApiResult<()> {
    let Some(job) = record.job() else { return Ok(()) };
    // Those of `compose convert` may lack the salt.
    let mut definition = reconstruct(&job, &variables::read_all(record)?);
    if let Some(entry) = record.current() {
        stored::inherit(&record.definition(entry)?, &mut definition);
    }
    record.append(&definition, "stead", "Reconstructed from the job").await.map(drop)
}

/// Submits the kept job after a purge, with its variables. Returns the ID of the evaluation, or
/// `None` if no job is kept or its volumes have left its node.
pub(crate) async fn resubmit(session: &Session, record: &Record) -> NodeApiResult<Option<String>> {
    let (entry, Some(copy)) = (record.require_current()?, &record.head.job) else {
        return Ok(None);
    };
    let definition = record.definition(entry)?;
    if !is_reconstructed(&definition) || plan::node(record, &definition) != record.head.node {
        return Ok(None);
    }
    plan::check_target(record, &Edit::default())?;
    session.require_secrets()?;
    for (path, items) in record.load::<Managed>(&entry.variables)? {
        let key = VariableKey::new(&*record.key.namespace, path.as_str());
        if record.store.0.state().variable(&key).is_none() {
            let body = json!({ "Items": items });
            session.send(v1::put_variable(&path).with("cas", "0").body(&body).json()).await?;
        }
    }
    let mut job = Job { stop: false, stable: false, version_tag: None, ..record.load(copy)? };
    job.meta.remove(CREATE_META);
    let body = json!({ "Job": job, "EnforceIndex": true, "JobModifyIndex": 0 });
    Ok(Some(session.send(v1::register_job().body(&body)).await?.eval_id))
}

/// Fails if the `old` file is reconstructed, is still in use, and does not give the stored job. An
/// edit would then change more than it names.
pub(crate) async fn check(
    session: &Session,
    record: &Record,
    old: &Definition,
    new: &Definition,
    request: &Request,
) -> Result<(), Rejection> {
    if !(is_reconstructed(old) && is_reconstructed(new)) {
        return Ok(());
    }
    let hint = match &old.source {
        Source::Directory { path } => format!("run `stead compose up` in {path} once"),
        _ => "paste the original file, or delete this file's first line to accept that".to_owned(),
    };
    if session.store.0.state().job(&session.key).is_none() {
        let text = format!(
            "the Compose file is reconstructed, and may lack settings of the removed job; hint: \
             start the project before a change, or {hint}"
        );
        return Err(fail(ErrorKind::Conflict, text).into());
    }
    let mut unchanged = Request { exposure: Exposure::default(), ..request.clone() };
    unchanged.recreate.clear();
    let (mut loaded, choices) = (stored::load(&session.key.id, old)?, stored::choices(old));
    record.access()?.follow(&loaded.project, &old.domains).apply(&mut loaded.project);
    let plan = Box::pin(deploy::plan_with(&session.api(), &loaded, &unchanged, &choices)).await?;
    let found: Vec<String> = plan.differences().into_iter().take(MAX_NAMED_DIFFERENCES).collect();
    if found.is_empty() {
        return Ok(());
    }
    let text = format!(
        "the Compose file is reconstructed, and saving it would also change {}; hint: {hint}",
        found.join(", ")
    );
    Err(fail(ErrorKind::Conflict, text).into())
}
