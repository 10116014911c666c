//! The periodic job loop: launches the jobs that are due and sleeps until the next one.

use stead_model::{JobKey, Timestamp};
use stead_sys::cluster_clock;
use stead_sys::tasks::TaskSet;
use tokio::sync::mpsc;

use super::{Periodic, is_missed, overlaps};
use crate::Server;
use crate::leader::event_loop;
use crate::lease::hold::Hold;

/// Runs the loop. `changed` receives the keys of jobs that may have changed.
pub(crate) async fn run(server: Server, tasks: TaskSet, changed: mpsc::Receiver<JobKey>) {
    let mut periodic = Periodic::default();
    let mut known_jump = None;
    let turn = |mut changed: Vec<JobKey>, _: Timestamp| {
        let (state, timeline) = (server.state(), cluster_clock::lead());
        let (now, jump) = (Timestamp(timeline.now()), timeline.total_jump());
        if known_jump.replace(jump) != Some(jump) {
            changed.extend(state.jobs().filter(|job| job.periodic.is_some()).map(|job| job.key()));
        }
        for key in changed {
            periodic.look_at(&state, &key, now);
        }
        for (key, at) in periodic.due(now) {
            let Some(job) = state.job(&key).cloned() else { continue };
            if overlaps(&state, &job) {
                tracing::info!(job = %job.id, "skipping periodic launch: the previous launch is still running");
                continue;
            }
            // A clock that was ahead may have used this time already.
            let free = server.free_launch_time(&job, at);
            let (server, stop) = (server.clone(), tasks.stop_token());
            tasks.spawn("launch", async move {
                let launch = || async {
                    let state = server.state();
                    let is_active = state
                        .job(&job.key())
                        .is_some_and(|now| !now.is_stopped() && Hold::on(&state, now).is_empty());
                    // If retries ran past the next launch time, drop this launch in favour of that
                    // one.
                    if !is_active || is_missed(&job, at, crate::now()) || overlaps(&state, &job) {
                        return Ok(());
                    }
                    server.launch(&job, free).await.map(drop)
                };
                let launched = event_loop::retry(&stop, launch).await;
                if let Err(error) = launched {
                    tracing::warn!(job = %job.id, %error, "failed to launch periodic job");
                }
            });
        }
        periodic.deadline().map(event_loop::to_steady)
    };
    event_loop::drive(changed, tasks.stop_token(), turn).await;
}
