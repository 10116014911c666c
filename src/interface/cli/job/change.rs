//! Takes a job file along the path of a change, for `job run -rollback`.

use serde_json::Value;
use stead_api_client::v1;
use stead_model::job_meta::PULLED_META;
use stead_plan::api::{Request, Started};

use crate::compose::api::optional;
use crate::exit::Failure;
use crate::project::{Record, report_problems};
use crate::{change, output};

/// Marks the held tasks of `job` whose tag was pulled since.
pub(super) async fn release_pulled(record: Record<'_>, job: &mut Value) {
    let holds = record.holds().await.into_iter().flatten();
    let names: Vec<String> = holds.filter(|it| it.is_pulled).map(|it| it.pin.task).collect();
    if !names.is_empty() {
        job["Meta"][PULLED_META] = names.join(",").into();
    }
}

/// Returns the exit code, or `None` if the job is new or restarts no task, and so needs no change.
pub(super) async fn run(
    record: Record<'_>,
    mut registration: Value,
    args: &super::run::Args,
) -> Result<Option<u8>, Failure> {
    let Record { client, job } = record;
    let Some(stored) =
        optional(client, job.at(v1::job).json(), 404, "Error reading the job").await?
    else {
        return Ok(None);
    };
    let too_old = || Failure::new("-rollback needs an agent of stead 0.5.0 or later");
    record.holds().await.ok_or_else(too_old)?;
    if registration["JobModifyIndex"].is_null() {
        registration["JobModifyIndex"] = stored["JobModifyIndex"].clone();
    }
    let mut request = Request { registration: Some(registration), ..Request::default() };
    let mut plan = record.review(&request).await?.ok_or_else(too_old)?;
    if plan.new_code.is_empty() && plan.preview.errors.is_empty() {
        return Ok(None);
    }
    plan.preview
        .warnings
        .retain(|it| plan.risks.iter().all(|risk| !it.message.contains(&risk.message)));
    report_problems(&plan.preview)?;
    for store in &plan.stores {
        output::note(format!("{}: {}", store.name, store.describe()));
    }
    request.consent = change::consent(&plan.risks, args.yes)?;
    let Started { progress, .. } =
        record.propose(&request, &plan.risks).await?.ok_or_else(too_old)?;
    output::line("Job registration successful");
    if !args.detach {
        output::line("==> Waiting until the new version is healthy");
        output::line(format!("Result: {}", record.verdict(&progress).await?));
        super::run::print_notices(client, job).await;
    }
    Ok(Some(0))
}
