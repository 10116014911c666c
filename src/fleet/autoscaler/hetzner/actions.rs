//! Actions: a successful response only starts a change, which can still fail.

use std::time::Duration;

use reqwest::Method;
use serde_json::Value;
use stead_sys::backoff::Backoff;

use super::api::{Api, ApiError, explain};

const POLL_BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(4));
/// About two minutes.
const MAX_POLLS: usize = 32;

/// The state of one or more actions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Progress {
    Running,
    Succeeded,
    /// The cause, with a hint if there is one.
    Failed(String),
}

/// Returns the IDs of the actions that a request has started.
pub(super) fn started(response: &Value) -> Vec<u64> {
    let next = response["next_actions"].as_array().into_iter().flatten();
    std::iter::once(&response["action"]).chain(next).filter_map(|it| it["id"].as_u64()).collect()
}

impl Api {
    /// Returns the state of the first of the actions that has not succeeded.
    pub(crate) async fn progress(&self, actions: &[u64]) -> Result<Progress, ApiError> {
        for id in actions {
            let path = format!("actions/{id}");
            let body = self.call("read an action", Method::GET, &path, &[], None).await?;
            let action = &body["action"];
            if action["status"] == "error" {
                let command = action["command"].as_str().unwrap_or_default();
                let start = format!("Hetzner's action {command} ended with");
                return Ok(Progress::Failed(explain(&start, &action["error"], &self.token)));
            }
            if action["status"] != "success" {
                return Ok(Progress::Running);
            }
        }
        Ok(Progress::Succeeded)
    }

    /// Sends a request, and waits for its actions.
    pub(super) async fn perform(
        &self,
        action: &str,
        method: Method,
        path: &str,
        body: Option<Value>,
    ) -> Result<(), ApiError> {
        let actions = started(&self.call(action, method, path, &[], body).await?);
        let failed = |cause: &str| ApiError::Uncertain(format!("failed to {action}: {cause}"));
        let mut delays = POLL_BACKOFF.start();
        for _ in 0..MAX_POLLS {
            delays.sleep().await;
            match self.progress(&actions).await.map_err(|error| failed(&error.to_string()))? {
                Progress::Running => {}
                Progress::Succeeded => return Ok(()),
                Progress::Failed(cause) => return Err(failed(&cause)),
            }
        }
        Err(failed("Hetzner's action did not complete in time"))
    }
}
