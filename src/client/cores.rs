//! Enforces `resources.cores`: keeps all other tasks off the cores that a task has reserved.

use std::sync::Arc;

use stead_sys::tasks::Stop;
use tokio::sync::watch;

use super::context::Site;
use super::reserved_cores::Shares;
use super::run::Lines;

/// Updates the cpusets whenever the set of allocations changes. Idle while no cores are reserved.
pub(crate) async fn keep(site: Arc<Site>, lines: watch::Receiver<Lines>, stop: Stop) {
    // The previous agent may have left restricted cpusets, so always apply once.
    let mut was_shared = false;
    loop {
        let mut shares = Shares::default();
        for line in lines.borrow().clone().values() {
            let view = line.view.borrow();
            if !view.ended {
                shares.add(&view.alloc);
            }
        }
        let is_shared = shares.taken.is_empty();
        if !(is_shared && was_shared) {
            let parent = &site.settings.cgroup_parent;
            let is_done = site.drivers.keep_off(parent, shares.taken, shares.others).await;
            was_shared = is_shared && is_done;
        }
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            // Cancel safe: the notification carries no data.
            () = site.crowd_changed.notified() => {}
        }
    }
}
