//! Wakes the sleeping groups that another job begins to use directly. Their own node sees such a
//! job only if it runs there too.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use stead_feature::feed::watch;
use stead_model::sleep;
use stead_model::{Job, JobKey};
use stead_server::Server;
use stead_state::{JobClass, State, Table};

use super::calls::{NodeCall, Purpose};
use super::policy;
use super::relay::hosts;
use crate::feature::Ingress;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the groups of each app that stay awake only because of other jobs.
fn used_groups(state: &State) -> Vec<(JobKey, BTreeSet<String>)> {
    let jobs = LazyCell::new(|| state.jobs().map(|job| &**job).collect::<Vec<&Job>>());
    let apps = state.jobs_of_class(JobClass::WithSleep).filter(|job| !job.is_stopped());
    let used = apps.filter_map(|job| {
        // The server that allowed the sleep may read Traefik's tags although this one does not.
        let alone = policy::plan(job, &[], true).sleeping;
        let groups = &alone - &policy::plan(job, &jobs, true).sleeping;
        (!groups.is_empty()).then(|| (JobKey::new(&job.namespace, job.id.as_str()), groups))
    });
    used.collect()
}

/// Returns the apps to wake, or `None` while there are used groups and all of them are awake.
fn due(state: &State) -> Option<Vec<JobKey>> {
    let (used, mut jobs) = (used_groups(state), Vec::new());
    for (job, groups) in &used {
        let mut allocs = state.allocs_by_job_non_terminal(job);
        if allocs.any(|it| groups.contains(&it.task_group) && sleep::is_sleeping(it)) {
            jobs.push(job.clone());
        }
    }
    (used.is_empty() || !jobs.is_empty()).then_some(jobs)
}

/// Runs during one term. It watches allocations only while an app has such a client.
pub(crate) async fn lead(ingress: &Ingress, server: &Server) {
    while !ingress.stop.is_cancelled() {
        let any_used = || Ok::<_, Infallible>(used_groups(&server.state()).pop().map(drop));
        let Ok(()) = watch(server, &[Table::Jobs], None, any_used).await;
        let read = || Ok::<_, Infallible>(due(&server.state()));
        let Ok(jobs) = watch(server, &[Table::Jobs, Table::Allocs], None, read).await;
        for job in jobs {
            let nodes = hosts(&server.state(), &job);
            // After a failure the app still sleeps, so the next round retries.
            Box::pin(ingress.send_to_all(&nodes, NodeCall::BeginWake(job, Purpose::Use))).await;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
