//! Saves an edit, in the steps that [`crate::follow`] can complete or undo.

use stead_compose::deploy::{self, ApiError};
use stead_compose::record::{Applied, Edit};
use stead_feature::fail;
use stead_http::node_api::NodeApiResult;
use stead_sys::error::ErrorKind;

use crate::plan::{self, Prepared};
use crate::problem::Rejection;
use crate::session::Session;
use crate::{Record, edit, follow, variables};

/// Describes the project after a change.
pub(crate) fn applied(record: &Record, eval_id: &str) -> Applied {
    Applied {
        version: plan::current_number(record),
        eval_id: eval_id.to_owned(),
        job_version: record.job().map_or(0, |job| job.version),
        ..Applied::default()
    }
}

/// `PUT project/NAME`.
pub(crate) async fn save(session: &Session, edit: &Edit) -> NodeApiResult<Applied> {
    let (_guard, mut record) = session.open_for(edit).await?;
    if edit.is_deployed {
        return record_deployed(session, &mut record, edit).await;
    }
    let Prepared { definition, plan, preview } = plan::prepare(session, &record, edit).await?;
    let note = match edit.revert_to {
        Some(number) if edit.note.is_empty() => format!("Revert to version {number}"),
        _ => edit.note.clone(),
    };
    let mut written = variables::read(&record)?;
    plan.change_variables(&mut written);
    let entry = record.stage(&definition, &written, session.caller.name(), &note).await?;
    follow::begin(&mut record, Some(entry.clone()), &written).await?;
    let eval_id = match Box::pin(plan.apply(&session.api())).await {
        Ok(result) => record.commit(entry).await.map(|_| result.eval_id)?,
        Err(deploy::Error::Failed(ApiError { status: None, message, .. })) => {
            if !follow::resolve(&mut record).await? {
                return Err(fail(ErrorKind::Unavailable, message));
            }
            String::new()
        }
        Err(error) => {
            follow::undo(&mut record).await?;
            return Err(Rejection::from(error).into());
        }
    };
    Ok(Applied { warnings: preview.warnings, ..applied(&record, &eval_id) })
}

/// Stores the definition of a job that the caller has submitted.
async fn record_deployed(
    session: &Session,
    record: &mut Record,
    edit: &Edit,
) -> NodeApiResult<Applied> {
    plan::check_target(record, edit)?;
    if record.job().is_none() {
        return Err(fail(ErrorKind::Conflict, "the project's job has not been submitted"));
    }
    if !edit.dotenv.reveal().is_empty() {
        // Its references are resolved with the stored values.
        session.require_secrets()?;
    }
    let old = record.current().map(|entry| record.definition(entry)).transpose()?;
    let mut definition = old.unwrap_or_default();
    edit::apply(&mut definition, edit)?;
    if matches!(definition.source, stead_compose::record::Source::Git { .. }) {
        // The next commit would deploy this unchecked version with another user's permissions.
        return Err(fail(ErrorKind::Invalid, "a project from git changes only through a plan"));
    }
    record.append(&definition, session.caller.name(), &edit.note).await?;
    Ok(applied(record, ""))
}
