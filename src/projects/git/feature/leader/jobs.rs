//! Proposes the job files of a commit as one change, so that all roll back together.

use std::collections::BTreeSet;
use std::path::PathBuf;

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use stead_api_client::v1;
use stead_change::Part;
use stead_feature::fail;
use stead_http::node_api::NodeApiResult;
use stead_model::reason::WarningKind;
use stead_plan::api::Started;
use stead_project::Record;
use stead_sys::tasks::cpu_bound;
use stead_view::{DiffHeader, JobPlan};

use super::run::Run;
use crate::feature::invalid;
use crate::feature::record::JOB_META;
use crate::fetch::Checkout;
use crate::source;

pub(super) async fn apply(
    run: &mut Run<'_>,
    checkout: &Checkout,
    paths: &[PathBuf],
) -> NodeApiResult<Started> {
    if run.record.has_created_project {
        return Err(invalid("the commit has no Compose file; hint: set the file's new path"));
    }
    if !run.record.domains.is_empty() {
        run.warn("domains apply only to a Compose project, and were not used").await;
    }
    let values = stead_compose::dotenv_values(run.record.values.reveal(), &[].into());
    let (values, _) = values.map_err(|it| invalid(source::errors(&it)))?;
    let (mut found, mut proposal) = (BTreeSet::new(), run.proposal());
    for path in paths {
        let (job, text) = cpu_bound(|| source::job(checkout, path, &values.0)).map_err(invalid)?;
        let id = job["ID"].as_str().unwrap_or_default().to_owned();
        if !found.insert(id.clone()) {
            return Err(invalid(format!(
                "{}: another file also has the job {id:?}",
                path.display()
            )));
        }
        let key = run.record.job_key(&id);
        run.await_idle(&key).await;
        let planned = plan(run, &id, job, &text).await;
        if let Some(request) =
            planned.map_err(|it| fail(it.kind, format!("{}: {it}", path.display())))?
        {
            let draft = run.session(key.clone())?.admit(&request).await?;
            proposal.parts.push(Part::new(
                &Record::read(run.store, &key)?,
                draft.version,
                draft.index,
            )?);
            run.log(&format!("Registering {id}")).await;
        }
    }
    for id in run.record.jobs(run.store) {
        if !found.contains(&id) {
            run.warn(&format!("the job {id} has no file any more, and runs until you stop it"))
                .await;
        }
    }
    run.propose(None, proposal).await
}

/// Returns the request that registers a job, unless the job is unchanged or stopped.
async fn plan(
    run: &mut Run<'_>,
    id: &str,
    mut job: Value,
    text: &str,
) -> NodeApiResult<Option<Value>> {
    let (name, namespace) = (run.record.name.clone(), run.record.namespace.clone());
    if job["Namespace"].as_str().is_some_and(|it| !it.is_empty() && it != namespace) {
        return Err(invalid(format!("the job is not in the repository's namespace, {namespace}")));
    }
    if job["Region"]
        .as_str()
        .is_some_and(|it| !["", "global", run.git.config.region.as_str()].contains(&it))
    {
        return Err(invalid("the job is in another region; hint: add the repository there"));
    }
    if run.api()?.project(id, &[]).await.is_ok_and(|it| it.is_some()) {
        return Err(invalid(format!("{id:?} is a project; hint: rename the job")));
    }
    let stored = run.store.0.state().job(&run.record.job_key(id)).cloned();
    if stored.as_ref().is_some_and(|it| it.meta.get(JOB_META) != Some(&name)) {
        return Err(invalid(format!(
            "the job {id:?} exists, and is not from this repository; hint: to hand it over, run it \
             once with `meta {{ {JOB_META} = \"{name}\" }}`"
        )));
    }
    let index = stored.as_ref().map_or(0, |it| it.job_modify_index);
    let digest = format!("{:.12x}", Sha256::digest(job.to_string()));
    // Garbage collection removes the jobs that were stopped or have completed.
    let is_automatic = run.current.request.user.is_none();
    let collected =
        run.record.digests.get(id).filter(|_| stored.is_none() && is_automatic).cloned();
    let runs_once = matches!(job["Type"].as_str(), Some("batch" | "sysbatch"))
        && job["Periodic"].is_null()
        && job["ParameterizedJob"].is_null();
    run.current.digests.insert(id.to_owned(), digest.clone());
    if runs_once && collected == Some(digest) {
        return Ok(None);
    }
    let is_stopped = stored.is_some_and(|it| it.stop) && run.record.halted.get(id) != Some(&index);
    if is_stopped || (collected.is_some() && !runs_once) {
        run.warn(&format!("the job {id} is stopped, and was not updated")).await;
        return Ok(None);
    }
    job["Namespace"] = json!(namespace);
    job["Meta"][JOB_META] = json!(name);
    let call = v1::plan_job(id).body(&json!({ "Job": job, "Diff": true }));
    let JobPlan { diff, warnings, failed_tg_allocs, .. } = run.api()?.send(call).await?;
    if stead_sys::json::from_value::<DiffHeader>(diff).is_ok_and(|it| it.kind == "None") {
        run.output(&format!("{id} is unchanged")).await;
        return Ok(None);
    }
    if let Some(line) =
        warnings.lines().find(|it| WarningKind::of(it) == WarningKind::PreventsStart)
    {
        return Err(invalid(line.trim().trim_start_matches("* ")));
    }
    if job["Type"] != "system" && !failed_tg_allocs.is_empty() {
        return Err(invalid("no node can run the job; hint: plan the file to see the reasons"));
    }
    run.output(&warnings).await;
    let submission = json!({ "Source": text, "Format": "hcl2" });
    Ok(Some(
        json!({ "Job": job, "Submission": submission, "EnforceIndex": true, "JobModifyIndex": index }),
    ))
}
