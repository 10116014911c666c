//! ◇ Cores that a task asked for (`cores`) are its own: the node's other tasks are kept off them while it is there.

use std::sync::Arc;

use stead_sys::tasks::Stop;
use tokio::sync::watch;

use super::context::Site;
use super::reserved_cores::Shares;
use super::run::Lines;

/// Goes on until told to stop; does nothing while nobody has cores of its own.
pub(crate) async fn keep(site: Arc<Site>, lines: watch::Receiver<Lines>, stop: Stop) {
    // What an earlier agent did is not known.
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
            // Dropped only by the stop: it says no more than that it is time to look.
            () = site.crowd_changed.notified() => {}
        }
    }
}
