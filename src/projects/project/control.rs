//! Stops, starts and restarts a project.
//!
//! A stop is that of the job. It keeps the containers' files, and unlike a stop of each container it
//! is one step, works while the node is down, and outlasts a reboot with `restart: always`.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::json;
use stead_api_client::v1;
use stead_compose::calls;
use stead_compose::record::{Applied, Edit};
use stead_feature::fail;
use stead_http::node_api::NodeApiResult;
use stead_model::container::{self, Action, Container, Control, State};
use stead_model::{EvalStatus, Job, project};
use stead_sys::error::ErrorKind;

use crate::adopt;
use crate::install::applied;
use crate::session::Session;

fn containers(session: &Session, job: &Job) -> Vec<Container> {
    let state = session.store.0.state();
    container::list(job, state.allocs_by_job(&session.key).map(Arc::as_ref))
}

pub(crate) async fn stop(session: &Session) -> NodeApiResult<Applied> {
    let (_guard, record) = session.open().await?;
    record.require_current()?;
    if record.job().is_none_or(|job| job.stop) {
        return Ok(applied(&record, ""));
    }
    Ok(applied(&record, &session.send(v1::stop_job(&session.key.id)).await?.eval_id))
}

/// Runs the job as it was stopped. Derives it again only if it was purged.
pub(crate) async fn start(session: &Session) -> NodeApiResult<Applied> {
    let (guard, record) = session.open().await?;
    if record.job().is_none()
        && let Some(eval_id) = Box::pin(adopt::resubmit(session, &record)).await?
    {
        return Ok(applied(&record, &eval_id));
    }
    // Both a save and a revert take the lock themselves, and check the version.
    drop(guard);
    let expected_version = Some(record.require_current()?.version.number);
    let Some(job) = record.job() else {
        let edit = Edit { expected_version, note: "Start".to_owned(), ..Edit::default() };
        return session.send(calls::edit_project(&session.key.id).body(&edit)).await;
    };
    if !job.stop && !containers(session, &job).iter().any(Container::needs_start) {
        if containers(session, &job).iter().any(|it| it.state == State::Sleeping) {
            session.send(v1::wake().with("job", &job.id).body(&json!({}))).await?;
        }
        // A service that waits for its node has no container. The caller gets the reason from this.
        if session
            .store
            .0
            .state()
            .evals_by_job(&session.key)
            .any(|it| it.status == EvalStatus::Blocked)
        {
            let call = v1::evaluate_job(&job.id).body(&json!({ "JobID": job.id }));
            return Ok(applied(&record, &session.send(call).await?.eval_id));
        }
        return Ok(applied(&record, ""));
    }
    let history = session.send(v1::job_versions(&job.id)).await?;
    let version = history.version_to_resume();
    // A change after the stop, such as a restore, may have replaced an image on purpose.
    let resumes = version.is_some_and(|it| it.unsigned_abs() + 1 == job.version).to_string();
    let call = match version {
        Some(version) => v1::revert_job(&job.id).body(
            &json!({ "JobVersion": version, "EnforcePriorVersion": job.version, "Start": true }),
        ),
        None => v1::update_job(&job.id).body(&history.start_request(None)),
    };
    Ok(applied(&record, &session.send(call.with("resume", &resumes)).await?.eval_id))
}

/// Restarts the containers, each after those that it depends on.
pub(crate) async fn restart(session: &Session) -> NodeApiResult<Applied> {
    let (_, record) = session.open().await?;
    record.require_current()?;
    let idle = || fail(ErrorKind::Conflict, "the project is not running; hint: start it");
    let job = record.job().filter(|job| !job.stop).ok_or_else(idle)?;
    let mut open = containers(session, &job);
    open.retain(|it| it.is_controllable && !it.is_leaving && it.state != State::Removed);
    if open.is_empty() {
        return Err(idle());
    }
    let (needs, none) = (project::group_dependencies(&job), BTreeSet::new());
    while !open.is_empty() {
        let ready = open.iter().position(|container| {
            let needed = needs.get(container.group.as_str()).unwrap_or(&none);
            open.iter().all(|other| !needed.contains(other.group.as_str()))
        });
        let Container { alloc_id, service, .. } = open.remove(ready.unwrap_or(0));
        let call = v1::control_container(&alloc_id).body(&Control::new(&service, Action::Restart));
        session.send(call).await.map_err(|error| {
            fail(error.kind, format!("failed to restart `{service}`: {}", error.text))
        })?;
    }
    Ok(applied(&record, ""))
}
