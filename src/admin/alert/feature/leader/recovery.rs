//! Reports the servers that run again after a forced recovery removed them.

use stead_feature::{Store, now};

use crate::feature::Alerts;
use crate::ledger::Finding;
use crate::{Alert, Event};

pub(super) async fn watch(cx: &Alerts, store: &Store) {
    let mut returned = store.0.raft().returned_servers().subscribe();
    returned.mark_changed();
    while returned.changed().await.is_ok() {
        let findings = returned.borrow().iter().map(|(name, it)| finding(name, *it)).collect();
        cx.journal.edit(store, |ledger| ledger.observe(&[Event::QuorumLost], findings, now()));
    }
}

fn finding(name: &str, is_fenced: bool) -> Finding {
    let title = format!("Server {name} is running although a forced recovery removed it");
    let status = if is_fenced {
        "The server is fenced now, but may have run apps from old data."
    } else {
        "The server belongs to a second cluster, which may run the same apps from other data."
    };
    let detail = format!(
        "{status} Check its volumes for writes that you need.\nThen stop its agent, move `server` \
         out of its data directory and start it again."
    );
    Alert::new(Event::QuorumLost, &format!("removed server {name}"), &title, &detail).into()
}
