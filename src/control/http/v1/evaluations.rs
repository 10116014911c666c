//! `/v1/evaluations` and `/v1/evaluation/<id>`.

use std::sync::Arc;

use axum::body::Bytes;
use serde::Deserialize;
use serde_json::{Value, json};
use stead_model::{EvalId, Evaluation};
use stead_state::{RowKey, State, Table, Topic};
use stead_sys::sort::Order as _;

use super::allocations::{check_id, check_prefix, stubs};
use super::view::{self, AllocStubOptions};
use crate::context::Context;
use crate::error::HttpError;
use crate::query::Query;
use crate::response::{self, HandlerResult};
use crate::{blocking_query, body, list};

/// Body of `DELETE /v1/evaluations`. Exactly one field must be set.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct EvalDeleteRequest {
    #[serde(rename = "EvalIDs")]
    eval_ids: Vec<String>,
    /// Filter expression that selects the evaluations.
    filter: String,
}

/// The `prefix`, `job` and `status` parameters of a list query.
struct EvalFilter {
    prefix: String,
    job: String,
    status: String,
}

impl EvalFilter {
    fn from_query(query: &Query) -> Result<Self, HttpError> {
        let selection = Self {
            prefix: query.text("prefix").to_owned(),
            job: query.text("job").to_owned(),
            status: query.text("status").to_owned(),
        };
        check_prefix("eval", &selection.prefix)?;
        let narrowed = !selection.job.is_empty() || !selection.status.is_empty();
        if narrowed && query.non_empty("filter").is_some() {
            return Err(HttpError::bad_request(
                "Filter expression cannot be used with other filter parameters",
            ));
        }
        Ok(selection)
    }

    fn matches(&self, eval: &Evaluation) -> bool {
        let status = view::value(&eval.status);
        (self.job.is_empty() || eval.job_id == self.job)
            && (self.status.is_empty() || status.as_str() == Some(&self.status))
    }
}

/// `GET /v1/evaluations`.
pub(crate) async fn list(cx: &Context, query: &Query) -> HandlerResult {
    let selection = EvalFilter::from_query(query)?;
    let find = |state: &State| {
        let evals = state.evals_by_prefix(&selection.prefix);
        let mut found: Vec<_> = evals
            .filter(|e| query.includes_namespace(&e.namespace) && selection.matches(e))
            .collect();
        // One Raft entry can create several evaluations, so the creation time breaks ties.
        found.order_by_key(|e| (e.create_index, e.create_time, e.id.clone()));
        let rows =
            found.into_iter().map(|e| (format!("{}.{}", e.create_index, e.id), Arc::clone(e)));
        (state.table_index(Table::Evals), rows.collect())
    };
    let filter_view = |eval: &Arc<Evaluation>| view::eval_view(eval);
    let render = |_: &State, eval: Arc<Evaluation>| view::eval_view(&eval);
    blocking_query::typed_rows(cx, query, &[Topic::Table(Table::Evals)], find, filter_view, render)
        .await
}

/// `GET /v1/evaluations/count`.
pub(crate) fn count(cx: &Context, query: &Query) -> HandlerResult {
    let selection = EvalFilter::from_query(query)?;
    let state = cx.state()?;
    let evals =
        state.evals_by_prefix(&selection.prefix).filter(|e| query.includes_namespace(&e.namespace));
    let rows =
        evals.filter(|e| selection.matches(e)).map(|e| (e.id.to_string(), Arc::clone(e))).collect();
    let page = list::page(query, rows, |eval: &Arc<Evaluation>| view::eval_view(eval))?;
    let index = state.table_index(Table::Evals).max(1);
    let count = json!({
        "Count": page.rows.len(),
        "Index": index,
        "KnownLeader": true,
        "LastContact": 0,
        "NextToken": "",
    });
    response::indexed(query, index, &count)
}

pub(crate) async fn eval(cx: &Context, query: &Query, id: &EvalId) -> HandlerResult {
    check_id("eval", id.as_str())?;
    let related = query.flag("related", false)?;
    let topics = [Topic::Row(RowKey::Eval(id.clone()))];
    blocking_query::object(cx, query, &topics, "eval not found", |state| match state.eval(id) {
        Some(eval) => {
            let mut view = view::eval_view(eval);
            if related {
                let others =
                    state.evals_by_job(&eval.job_key()).filter(|other| other.id != eval.id);
                view["RelatedEvals"] = others.map(|other| view::eval_stub(other)).collect();
            }
            (eval.modify_index, Some(view))
        }
        None => (state.table_index(Table::Evals), None),
    })
    .await
}

pub(crate) async fn allocations(cx: &Context, query: &Query, id: &EvalId) -> HandlerResult {
    let options = AllocStubOptions { resources: false, task_states: true };
    stubs(cx, query, &[Topic::AllocsOfEval(id.clone())], options, |state| {
        let newest = state.allocs_by_eval(id).map(|alloc| alloc.modify_index).max();
        (newest, state.allocs_by_eval(id).cloned().collect())
    })
    .await
}

/// `DELETE /v1/evaluations`.
pub(crate) async fn delete(cx: &Context, query: &Query, body: &Bytes) -> HandlerResult {
    let request: EvalDeleteRequest = body::decode(body)?;
    let ids: Vec<EvalId> = match (request.eval_ids.is_empty(), request.filter.is_empty()) {
        (true, true) => {
            return Err(HttpError::bad_request("evals must be deleted by either ID or filter"));
        }
        (false, false) => {
            return Err(HttpError::bad_request("evals cannot be deleted by both ID and filter"));
        }
        (false, true) => request.eval_ids.iter().map(|id| EvalId::from(id.as_str())).collect(),
        (true, false) => {
            let state = cx.state()?;
            let evals = state.evals().filter(|e| query.includes_namespace(&e.namespace));
            let rows = evals.map(|e| (e.id.to_string(), view::eval_view(e))).collect();
            let found = list::filtered(&request.filter, rows, Value::clone)?;
            found.into_iter().map(|(id, _)| EvalId::from(id)).collect()
        }
    };
    let count = ids.len();
    let index = cx.server()?.delete_evals(ids).await?;
    response::indexed(query, index, &json!({ "Count": count, "Index": index }))
}
