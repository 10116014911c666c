//! `/v1/job/<id>/action`: runs the command of an `action` block, in a session like that of `exec`.
//!
//! The request is served by the allocation's node, and runs the action of the job version that the
//! allocation has.

use axum::body::Bytes;
use axum::http::Request;
use stead_model::{Allocation, job_alias};

use super::exec::{self, Program};
use crate::context::Context;
use crate::error::HttpError;
use crate::middleware::permissions::RouteAuth;
use crate::query::{Query, unescape};
use crate::response::HandlerResult;

/// The action that a request names.
#[derive(Debug)]
pub(super) struct ActionRef {
    /// ID or alias of the job.
    job: String,
    name: String,
}

impl ActionRef {
    /// Returns the program and its arguments. As in Nomad, they are not interpolated.
    pub(super) fn command(&self, alloc: &Allocation, task: &str) -> Result<Vec<String>, String> {
        let Self { job, name } = self;
        let is_alias = || job_alias::alias(alloc.job_id.as_bytes()).is_some_and(|it| it == *job);
        if alloc.job_id != *job && !is_alias() {
            return Err(format!("job {job} does not have allocation {}", alloc.id));
        }
        let mut tasks = alloc.group().into_iter().flat_map(|group| &group.tasks);
        let found = tasks.find(|one| one.name == task).ok_or("task not found")?;
        let action = found.actions.iter().find(|action| action.name == *name);
        let action = action.ok_or_else(|| format!("action {name} not found in task {task}"))?;
        Ok(std::iter::once(&action.command).chain(&action.args).cloned().collect())
    }
}

/// `GET /v1/job/<id>/action`. `job` is not percent-decoded.
pub(crate) async fn run(
    cx: &Context,
    query: &Query,
    job: &str,
    request: &Request<Bytes>,
    route: &RouteAuth,
) -> HandlerResult {
    let required = |name: &str| {
        query.non_empty(name).ok_or_else(|| {
            HttpError::bad_request(format!(
                "missing parameter `{name}`: an action needs `action`, `task` and `allocID`"
            ))
        })
    };
    let action = ActionRef { job: unescape(job), name: required("action")?.to_owned() };
    required("task")?;
    exec::upgrade(cx, query, required("allocID")?, Ok(Program::Action(action)), request, route)
        .await
}
