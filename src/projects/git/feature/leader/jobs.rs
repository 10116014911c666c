//! Deploys job files. All are planned before the first is registered, and all roll back together.

use std::collections::BTreeSet;
use std::path::PathBuf;

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use stead_api_client::v1;
use stead_feature::fail;
use stead_http::node_api::NodeApiResult;
use stead_model::reason::WarningKind;
use stead_model::{JobKey, JobType};
use stead_operation::feature::jobs;
use stead_sys::error::ErrorKind;
use stead_sys::tasks::cpu_bound;
use stead_view::{DiffHeader, JobPlan};

use super::health;
use super::run::Run;
use crate::feature::invalid;
use crate::feature::record::{self, JOB_META};
use crate::fetch::Checkout;
use crate::source;

pub(super) async fn apply(
    run: &mut Run<'_>,
    checkout: &Checkout,
    paths: &[PathBuf],
) -> NodeApiResult<()> {
    if run.record.has_created_project {
        return Err(invalid("the commit has no Compose file; hint: set the file's new path"));
    }
    if !run.record.domains.is_empty() || !run.record.values.reveal().is_empty() {
        run.warn("values and domains apply only to a Compose project, and were not used").await;
    }
    let (mut found, mut ids, mut requests) = (BTreeSet::new(), Vec::new(), Vec::new());
    for path in paths {
        let (job, text) = cpu_bound(|| source::job(checkout, path)).map_err(invalid)?;
        let id = job["ID"].as_str().unwrap_or_default().to_owned();
        if !found.insert(id.clone()) {
            return Err(invalid(format!(
                "{}: another file also has the job {id:?}",
                path.display()
            )));
        }
        let planned = plan(run, &id, job, &text).await;
        if let Some(request) =
            planned.map_err(|it| fail(it.kind, format!("{}: {it}", path.display())))?
        {
            ids.push(id);
            requests.push(request);
        }
    }
    for id in run.record.jobs(run.store) {
        if !found.contains(&id) {
            run.warn(&format!("the job {id} has no file any more, and runs until you stop it"))
                .await;
        }
    }
    let keys: Vec<JobKey> = ids.iter().map(|id| run.record.job_key(id)).collect();
    let _turn = run.exclude(&keys).await;
    for (id, request) in ids.iter().zip(&requests) {
        let key = run.record.job_key(id);
        let index = run.store.0.state().job(&key).map_or(0, |job| job.job_modify_index);
        if request["JobModifyIndex"] != index {
            return Err(fail(ErrorKind::Unavailable, format!("{id} was changed meanwhile")));
        }
        run.protect(std::slice::from_ref(id)).await?;
        run.log(&format!("Registering {id}")).await;
        run.api()?.send(v1::register_job().body(request)).await?;
    }
    Ok(())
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
    let is_automatic = run.journal.request.user.is_none();
    let collected =
        run.record.digests.get(id).filter(|_| stored.is_none() && is_automatic).cloned();
    let runs_once = matches!(job["Type"].as_str(), Some("batch" | "sysbatch"))
        && job["Periodic"].is_null()
        && job["ParameterizedJob"].is_null();
    run.journal.digests.insert(id.to_owned(), digest.clone());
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
    if serde_json::from_value::<DiffHeader>(diff).is_ok_and(|it| it.kind == "None") {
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

/// Restores the previous versions, and stops the new jobs. It needs no permission, because those
/// versions were running.
pub(super) async fn roll_back(run: &mut Run<'_>) -> NodeApiResult<&'static str> {
    let (store, changed) = (run.store, run.journal.jobs.clone());
    let keys: Vec<JobKey> = changed.keys().map(|id| run.record.job_key(id)).collect();
    run.await_leases(&keys).await;
    let (since, mut restored) = (store.0.state().index(), Vec::new());
    for (key, (id, version)) in keys.iter().zip(changed) {
        let Some(job) = store.0.state().job(key).cloned() else { continue };
        if job.stop && version.is_some() {
            continue;
        }
        if version.is_some_and(|it| store.0.state().job_version(key, it).is_none()) {
            return Err(invalid(format!("the previous version of {id} is no longer stored")));
        }
        // The previous version of a batch job would run a second time.
        let is_batch = matches!(job.kind, JobType::Batch | JobType::Sysbatch) && !job.is_parent();
        let stops = version.is_none() || is_batch;
        run.log(&format!("{} {id}", if stops { "Stopping" } else { "Rolling back" })).await;
        jobs::edit(store, key, version, |job, _| job.stop = stops).await?;
        if stops {
            let index = store.0.state().job(key).map_or(0, |job| job.job_modify_index);
            record::update(run.git, &run.record, |it| it.halted.extend([(id, index)])).await?;
        } else {
            restored.push(key);
        }
    }
    for key in &restored {
        health::await_healthy(run.git, store, key, since).await?;
    }
    Ok(if restored.is_empty() {
        "The changed jobs are stopped"
    } else {
        "The previous versions are running"
    })
}
