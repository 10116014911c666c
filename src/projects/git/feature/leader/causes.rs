//! Logs the events and the output of the tasks that have made a commit fail.

use std::time::Duration;

use stead_api_client::v1;
use stead_change::journal::{Journal, Scope};
use stead_http::node_api::NodeApiResult;
use stead_state::State;

use super::run::Run;

const LOG_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_EXPLAINED_TASKS: usize = 4;

pub(super) async fn log(run: &mut Run<'_>, change: &Journal) {
    for (alloc, task, events) in suspects(&run.store.0.state(), change) {
        run.output(&events).await;
        for stream in ["stdout", "stderr"] {
            let tail = tokio::time::timeout(LOG_TIMEOUT, tail(run, &alloc, &task, stream)).await;
            for line in tail.ok().and_then(Result::ok).unwrap_or_default().lines() {
                run.output(&format!("{task} | {line}")).await;
            }
        }
    }
}

/// Returns the allocation, the name and the last events of the new tasks that are not healthy.
fn suspects(state: &State, change: &Journal) -> Vec<(String, String, String)> {
    let mut found = Vec::new();
    let keys: Vec<_> = change.scopes.iter().map(Scope::key).collect();
    let new = change.begun_at.unwrap_or(u64::MAX)..=change.returned_at.unwrap_or(u64::MAX);
    for alloc in keys.iter().flat_map(|key| state.allocs_by_job(key)) {
        let is_healthy =
            alloc.deployment_status.as_ref().is_some_and(|it| it.healthy == Some(true));
        for (name, task) in &alloc.task_states {
            if new.contains(&alloc.create_index)
                && (!is_healthy || task.failed || task.restarts > 0)
            {
                let last = task.events.iter().skip(task.events.len().saturating_sub(4));
                let events: Vec<_> =
                    last.map(|it| format!("{name}: {}", it.display_message)).collect();
                found.push((alloc.id.to_string(), name.clone(), events.join("\n")));
            }
        }
    }
    found.truncate(MAX_EXPLAINED_TASKS);
    found
}

async fn tail(run: &Run<'_>, alloc: &str, task: &str, stream: &str) -> NodeApiResult<String> {
    let end = [("origin", "end"), ("offset", "1500"), ("plain", "true")];
    let call = v1::logs(alloc).with("task", task).with("type", stream).query(&end);
    let bytes = run.api()?.bytes(call).await?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
