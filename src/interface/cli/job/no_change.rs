//! Reports that a job command changed nothing, and names the command that would.
//!
//! The report is advice on stderr. It never changes the exit code, and is left out if a request for
//! it fails.

use std::time::Duration;

use stead_api_client::v1;
use stead_model::plan::DesiredUpdates;
use stead_sys::escape::ShellWord;
use stead_view::status::{ClientStatus, DeploymentStatus, DesiredStatus, EvalStatus};
use stead_view::{Allocation, Deployment, Evaluation, Job};

use crate::client::Client;
use crate::resolve::JobRef;
use crate::{format, output};

/// Maximum wait for the evaluation, which normally takes milliseconds.
const EVAL_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the command line that runs `stead job <words>` on `job`, in backquotes.
pub(crate) fn command(words: &str, job: &JobRef) -> String {
    match job.namespace.as_str() {
        "default" | "" => format!("`stead job {words} {}`", ShellWord(&job.id)),
        namespace => format!("`stead job {words} -namespace {namespace} {}`", ShellWord(&job.id)),
    }
}

/// Prints `subject`, the job's state and a hint, unless the evaluation has work to do. `eval_id` is
/// empty for a periodic or parameterized job.
pub(super) async fn report(client: &Client, job: &JobRef, eval_id: &str, subject: &str) {
    if let Some((state, hint)) = fetch_advice(client, job, eval_id).await {
        output::note(format!("{subject}: {state}"));
        output::note(format!("hint: {hint}"));
    }
}

async fn fetch_advice(client: &Client, job: &JobRef, eval_id: &str) -> Option<(String, String)> {
    if !eval_id.is_empty() {
        let eval = tokio::time::timeout(EVAL_TIMEOUT, processed(client, job, eval_id)).await;
        eval.ok().flatten().filter(is_idle)?;
    }
    let query = job.query();
    let current = client.find(v1::job(&job.id).query(&query)).await?;
    let allocs = client.find(v1::job_allocs(&job.id).query(&query)).await?;
    let latest = client.find(v1::job_deployment(&job.id).query(&query)).await?;
    let deployment = latest.filter(|latest| {
        (latest.job_create_index, latest.job_version) == (current.create_index, current.version)
    });
    Some(advice(job, &current, deployment.as_ref(), &allocs))
}

async fn processed(client: &Client, job: &JobRef, id: &str) -> Option<Evaluation> {
    let mut index = 0;
    loop {
        let eval = client.watch(v1::eval(id).query(&job.query()), &mut index, "").await.ok()?;
        if eval.status() != EvalStatus::Pending {
            return Some(eval);
        }
    }
}

/// Whether the evaluation found nothing to place, update or stop.
fn is_idle(eval: &Evaluation) -> bool {
    let changes = |group: &DesiredUpdates| {
        [group.place, group.stop, group.migrate, group.canary]
            .into_iter()
            .chain([group.in_place_update, group.destructive_update])
            .any(|count| count > 0)
    };
    eval.status() == EvalStatus::Complete
        && eval.failed_tg_allocs.is_empty()
        && !eval.plan_annotations.desired_tg_updates.values().any(changes)
}

/// Returns the state of the job, and the hint that fits it.
fn advice(
    target: &JobRef,
    job: &Job,
    deployment: Option<&Deployment>,
    allocs: &[Allocation],
) -> (String, String) {
    let command = |words: &str| command(words, target);
    let has_failed = allocs.iter().any(|alloc| {
        alloc.client_status() == ClientStatus::Failed
            && alloc.desired_status() == DesiredStatus::Run
            && alloc.next_allocation.is_empty()
            && alloc.version() == job.version
    });
    let is_active =
        |alloc: &Allocation| alloc.is_running() || alloc.client_status() == ClientStatus::Pending;
    let (is_active, kind) = (allocs.iter().any(is_active), job.kind.as_str());
    if let Some(advice) = deployment.and_then(|deployment| deployment_advice(target, deployment)) {
        return advice;
    }
    let (state, hint) = if job.stop {
        ("the job is stopped", format!("start it with {}", command("start")))
    } else if job.parameterized_job.is_some() && !job.dispatched {
        ("nothing was dispatched", format!("run an instance with {}", command("dispatch")))
    } else if job.periodic.is_some() {
        ("nothing was launched", format!("launch it now with {}", command("periodic force")))
    } else if has_failed && kind != "sysbatch" {
        let retry = command("eval -force-reschedule");
        ("its failed allocations were not replaced", format!("retry them now with {retry}"))
    } else if is_active {
        ("nothing was restarted", format!("restart its tasks with {}", command("restart")))
    } else if kind == "batch" && !allocs.is_empty() {
        let (stop, start) = (command("stop"), command("start"));
        ("this version has already run", format!("run it again with {stop} and {start}"))
    } else if kind == "sysbatch" && !allocs.is_empty() {
        let purge = command("stop -purge");
        ("it has already run on every node", format!("run {purge}, and then submit it again"))
    } else if kind == "sysbatch" {
        let hint = "compare its datacenters, constraints and drivers with `stead node status`";
        ("no node can run it", hint.to_owned())
    } else {
        ("it has no allocations to run", format!("set a count with {}", command("scale")))
    };
    (state.to_owned(), hint)
}

fn deployment_advice(target: &JobRef, deployment: &Deployment) -> Option<(String, String)> {
    let id = format::id(&deployment.id, false);
    let mut groups = deployment.task_groups.values();
    let has_canaries = groups.any(|group| group.desired_canaries > 0 && !group.promoted);
    let hint = match deployment.status() {
        DeploymentStatus::Failed => {
            "try it again by running the same file with `stead job run`".to_owned()
        }
        DeploymentStatus::Paused => format!("continue it with `stead deployment resume {id}`"),
        DeploymentStatus::Running if has_canaries => {
            format!("once the canaries are healthy, continue with {}", command("promote", target))
        }
        DeploymentStatus::Running => {
            format!("follow it with `stead deployment status -monitor {id}`")
        }
        _ => return None,
    };
    Some((format!("deployment \"{id}\" has the status \"{}\"", deployment.status), hint))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::request::decode;

    fn hint(job: Value, deployment: Value, status: &str) -> String {
        let target = JobRef { namespace: "lab".into(), id: "web".into() };
        let alloc = decode(json!({ "ClientStatus": status, "DesiredStatus": "run" })).unwrap();
        let deployment: Option<Deployment> = decode(deployment).unwrap();
        advice(&target, &decode(job).unwrap(), deployment.as_ref(), &[alloc]).1
    }

    #[test]
    fn hint_follows_the_state_of_the_job() {
        let (service, batch) = (json!({ "Type": "service" }), json!({ "Type": "batch" }));
        let canaries =
            json!({ "Status": "running", "TaskGroups": { "a": { "DesiredCanaries": 1 } } });
        for (job, deployment, status, expected) in [
            (&service, json!({ "Status": "successful" }), "running", "restart -namespace lab web"),
            (&service, json!({ "Status": "failed" }), "failed", "stead job run"),
            (&service, json!({ "Status": "paused" }), "running", "deployment resume"),
            (&service, canaries, "running", "job promote"),
            (&batch, Value::Null, "failed", "job eval -force-reschedule"),
            (&batch, Value::Null, "complete", "job stop"),
            (&json!({ "Type": "sysbatch" }), Value::Null, "failed", "job stop -purge"),
            (&json!({ "Stop": true }), Value::Null, "complete", "job start"),
            (&json!({ "Periodic": {} }), Value::Null, "", "job periodic force"),
        ] {
            let hint = hint(job.clone(), deployment, status);
            assert!(hint.contains(expected), "{job} {status}: {hint}");
        }
    }
}
