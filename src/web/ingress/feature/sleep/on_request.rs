//! Puts an app to sleep for the operator. Only its idle period is shortened, so the leases of the
//! proxies, open connections and maintenance still keep it awake.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;
use stead_feature::fail;
use stead_http::feature_api::FeatureRequest;
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_model::sleep::{AFTER_META, Settings};
use stead_model::{Job, JobKey};
use stead_state::State;
use stead_sys::clock;
use stead_sys::error::ErrorKind;

use super::calls::{NodeCall, Verdict};
use super::relay::hosts;
use super::{authorized_job, policy};
use crate::feature::Ingress;

/// Time for leases and holds to expire, and for the tasks to exit.
const TIMEOUT: Duration = Duration::from_mins(1);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

fn refusal(reason: &str) -> NodeApiError {
    fail(ErrorKind::Conflict, format!("the job is not sleeping: {reason}"))
}

impl Ingress {
    /// Serves `PUT /v1/ingress/sleep`. Returns once the tasks have exited.
    pub(crate) async fn sleep_now(&self, request: FeatureRequest<'_>) -> NodeApiResult<()> {
        let (job, started) = (authorized_job(&request)?, clock::monotonic());
        loop {
            let state = self.server()?.state();
            let call = NodeCall::Hurry(job.clone(), self.groups_to_stop(&state, &job)?);
            let results = self.send_to_all(&hosts(&state, &job), call).await;
            if results.is_empty() {
                return Err(refusal("it runs on no node"));
            }
            if results.iter().all(|result| matches!(result, Ok(Value::Bool(true)))) {
                return Ok(());
            }
            if started.elapsed() > TIMEOUT {
                return Err(match self.survey(&state, job).await? {
                    Verdict::Blocked(reason) => refusal(&reason),
                    Verdict::Sleep(_) => refusal("its tasks are still stopping"),
                    Verdict::Busy => refusal("it is in use, being changed or unhealthy"),
                });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn groups_to_stop(&self, state: &State, key: &JobKey) -> NodeApiResult<BTreeSet<String>> {
        let job = state.job(key).filter(|job| !job.is_stopped());
        let job = job.ok_or_else(|| fail(ErrorKind::NotFound, "job not found, or stopped"))?;
        if Settings::of(job).is_none() {
            return Err(refusal(&format!("its meta has no `{AFTER_META}`")));
        }
        let others: Vec<&Job> = state.jobs().map(|other| &**other).collect();
        let plan = policy::plan(job, &others, self.settings().traefik.is_some());
        if plan.sleeping.is_empty() {
            let reason = plan.reasons.first().map_or("a one-off container runs", String::as_str);
            return Err(refusal(reason));
        }
        Ok(plan.sleeping)
    }
}
