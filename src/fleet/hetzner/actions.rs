//! Actions: a successful response only starts a change, which can still fail.

use std::time::Duration;

use reqwest::Method;
use serde_json::Value;
use stead_sys::backoff::Backoff;

use super::api::{Api, ApiError, Cause, explain, view};

const POLL_BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(4));
/// About two minutes.
const MAX_POLLS: usize = 32;

/// The state of one or more actions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Progress {
    Running,
    Succeeded,
    /// The cause, with a hint if there is one.
    Failed(String),
}

stead_api_client::views! { "snake_case"
    struct Actions { action: Action, next_actions: Vec<Action> }
    struct Action { id: Option<u64>, status: String, command: String, error: Cause }
}

/// Returns the IDs of the actions that a request has started.
pub(super) fn started(response: Value) -> Result<Vec<u64>, ApiError> {
    let Actions { action, next_actions } = view(response)?;
    Ok(std::iter::once(action).chain(next_actions).filter_map(|it| it.id).collect())
}

impl Api {
    /// Returns the state of the first of the actions that has not succeeded.
    pub async fn progress(&self, actions: &[u64]) -> Result<Progress, ApiError> {
        for id in actions {
            let path = format!("actions/{id}");
            let body = self.call("read an action", Method::GET, &path, &[], None).await?;
            let Action { status, command, error, .. } = view::<Actions>(body)?.action;
            if status == "error" {
                let start = format!("Hetzner's action {command} ended with");
                return Ok(Progress::Failed(explain(&start, error, &self.token)));
            }
            if status != "success" {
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
        let actions = started(self.call(action, method, path, &[], body).await?)?;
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
