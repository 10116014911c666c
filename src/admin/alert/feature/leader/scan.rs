//! Runs the detection of problems in jobs, nodes and certificates when their state changes.

use std::time::Duration;

use http::Method;
use stead_acme::status::{Summary, format_time};
use stead_feature::calls::read_json;
use stead_feature::{Store, now};
use stead_http::Body;
use stead_http::node_api::NodeApiResult;
use stead_raft::{MemberStatus, RaftHandle};
use stead_state::{Table, Topic};

use crate::detect::{self, ServerContact};
use crate::feature::Alerts;
use crate::ledger::{Finding, Ledger};
use crate::{Alert, Event};

/// Shortest time between two scans.
const DEBOUNCE: Duration = Duration::from_secs(1);
/// Time between scans while a problem exists or a server can fail.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// Time between checks of unchanged certificates, which only time can affect.
const CERTIFICATE_INTERVAL: Duration = Duration::from_mins(5);
/// Time for which the orders of a certificate must fail. The first retries are within it.
const ORDER_GRACE: i64 = 900;

/// Scans the jobs and nodes.
pub(crate) async fn state(cx: &Alerts, store: &Store) {
    let tables = [Table::Jobs, Table::Allocs, Table::Deployments, Table::Evals, Table::Nodes];
    let changes = store.0.watch().wait_for(&tables.map(Topic::Table));
    let (raft, stop) = (store.0.raft(), cx.tasks.stop_token());
    let (mut members, mut edits) = (raft.follow_members(), cx.journal.subscribe());
    while !stop.is_cancelled() {
        let state = store.0.state();
        let scan = |ledger: &mut Ledger| {
            // A leader without a quorum would report all other servers as lost.
            if raft.is_led() && !state.is_restoring() {
                detect::scan_jobs(ledger, &state, now());
                detect::scan_nodes(ledger, &state, &servers(raft), now());
            }
            ledger.is_unsettled()
        };
        let is_unsettled = cx.journal.edit(store, scan).unwrap_or(true);
        drop(state);
        let must_poll = is_unsettled || members.borrow_and_update().len() > 1;
        tokio::time::sleep(DEBOUNCE).await;
        tokio::select! {
            () = changes.changed() => {}
            Ok(()) = members.changed() => {}
            Ok(()) = edits.changed() => {}
            () = tokio::time::sleep(POLL_INTERVAL), if must_poll => {}
        }
    }
}

fn servers(raft: &RaftHandle) -> Vec<ServerContact> {
    let contact = |server: MemberStatus| {
        let is_reached = raft.reached_since(server.id).is_some();
        let is_reachable = (is_reached || raft.is_away(server.id)).then_some(is_reached);
        ServerContact { name: server.member.name, is_reachable }
    };
    raft.members().into_iter().map(contact).collect()
}

/// Scans the certificates of the ingress.
pub(super) async fn certificates(cx: &Alerts, store: &Store) {
    let (changes, stop) = (store.changes(), cx.tasks.stop_token());
    while !stop.is_cancelled() {
        let list = list_certificates(cx).await;
        if let Ok(list) = &list {
            let findings: Vec<_> = list.iter().filter_map(certificate_problem).collect();
            let events = [Event::CertificateFailed];
            cx.journal.edit(store, |ledger| ledger.observe(&events, findings, now()));
        }
        drop(list);
        tokio::time::sleep(POLL_INTERVAL).await;
        tokio::select! {
            () = changes.changed() => {}
            () = tokio::time::sleep(CERTIFICATE_INTERVAL) => {}
        }
    }
}

async fn list_certificates(cx: &Alerts) -> NodeApiResult<Vec<Summary>> {
    read_json(cx.call_api(Method::GET, "ingress/certificates", Body::empty()).await?).await
}

/// Omits the explanation, which can quote the response of a DNS provider.
fn certificate_problem(certificate: &Summary) -> Option<Finding> {
    let (name, expiry) = (&certificate.name, format_time(certificate.not_after));
    let (predicate, grace) = match (certificate.status.as_str(), certificate.source.as_str()) {
        ("failed", _) => ("cannot be obtained".to_owned(), ORDER_GRACE),
        ("expired", _) => (format!("expired at {expiry}"), 0),
        ("expiring", "own") => (format!("must be replaced before {expiry}"), 0),
        ("expiring", _) => (format!("cannot be renewed, and expires at {expiry}"), ORDER_GRACE),
        _ => return None,
    };
    let alert = Alert::new(
        Event::CertificateFailed,
        &format!("certificate {name}"),
        &format!("The certificate for {name} {predicate}"),
        "Run `stead ingress cert list` for the cause.",
    );
    Some(Finding { alert, grace })
}
