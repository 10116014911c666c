//! Findings about the missing disks of tasks and of backup targets.

use std::collections::BTreeMap;
use std::path::Path;

use stead_backup::target::unmounted_disk;
use stead_sys::tasks::blocking;
use stead_view::{Allocation, BackupOverview, TaskState};

use super::{Finding, TIMEOUT, backups, bad, hinted, names, warning};

pub(super) const CHECK: &str = "task data";
const WAIT_EVENT: &str = "Missing Data";
/// Types of the task events that start or end a wait.
const EVENTS: [&str; 4] = [WAIT_EVENT, "Driver", "Driver Failure", "Started"];

/// Returns the cause and its fix if the task with this state waits for its data.
fn wait(state: &TaskState) -> Option<&str> {
    let event = state.events.iter().rfind(|it| EVENTS.contains(&it.kind.as_str()));
    let event = event.filter(|it| it.kind == WAIT_EVENT && state.state != "dead")?;
    Some(event.display_message.split_once(": ")?.1)
}

/// Returns one finding for each node and cause in a list of allocations.
pub(super) fn of_tasks(allocs: &[Allocation]) -> Vec<Finding> {
    let mut waiting = BTreeMap::<_, Vec<String>>::new();
    for alloc in allocs.iter().filter(|it| matches!(&*it.client_status, "pending" | "running")) {
        for (task, state) in &alloc.task_states {
            let Some(problem) = wait(state) else { continue };
            let name = format!("`{}/{task}`", alloc.job_id);
            waiting.entry((&alloc.node_name, problem)).or_default().push(name);
        }
    }
    let findings = waiting.into_iter().map(|((node, problem), tasks)| {
        let (cause, hint) = hinted(problem, "see docs/concepts/volumes.md");
        let tasks = names(tasks.into_iter()).unwrap_or_default();
        bad(CHECK, format!("{tasks} cannot start on {node}: {cause}"), hint)
    });
    findings.collect()
}

/// Returns one finding for each directory target that this host lacks.
pub(super) async fn of_targets(overview: &BackupOverview) -> Vec<Finding> {
    let mut findings = Vec::new();
    let targets = overview.targets.iter().map(|it| &it.config.target);
    for target in targets.filter(|it| it.starts_with('/')) {
        let path = target.clone();
        let check = blocking(move || Ok(absence(Path::new(&path))));
        if let Ok(Ok(cause)) = tokio::time::timeout(TIMEOUT, check).await {
            let found = cause.map(|it| format!("the target {target} is unavailable: {it}"));
            findings.extend(found.map(|it| bad(backups::CHECK, it, "mount its disk")));
        } else {
            let found = format!("the target {target} does not respond");
            findings.push(warning(backups::CHECK, found, "check its disk or file server"));
        }
    }
    findings
}

/// Blocks.
fn absence(directory: &Path) -> Option<String> {
    unmounted_disk(directory).map(|disk| format!("{disk} is not mounted")).or_else(|| {
        let is_absent = matches!(directory.join("config").try_exists(), Ok(false));
        is_absent.then(|| "it has no repository".to_owned())
    })
}
