//! The leader's loop, which passes each journaled change to the engine.

use futures::FutureExt as _;
use stead_alert::Event;
use stead_feature::Store;
use stead_http::node_api::NodeApiResult;
use stead_operation::feature::{Request, drive_all, load};
use stead_sys::tasks::CancellationToken;

use crate::journal::{self, JOURNALS, Journal};
use crate::run::Run;
use crate::{Changes, copies, finish};

/// Runs each journaled change to its end. Never returns.
pub(super) async fn lead(cx: &Changes, store: &Store) {
    let open = || Ok([JOURNALS, copies::LEFTOVERS].map(|it| journal::paths(store, it)).concat());
    tokio::select! {
        () = drive_all(store, open, |path| drive(cx, store, path).boxed()) => {}
        () = crate::variables::follow(store) => {}
    }
}

async fn drive(cx: &Changes, store: &Store, path: String) -> NodeApiResult<()> {
    if path == copies::LEFTOVERS {
        return copies::retire_leftovers(cx, store).await;
    }
    let Some(journal) = load::<Journal>(store, &path).await? else { return Ok(()) };
    let mut run = Run { cx, proposal: journal.proposal(store)?, journal };
    let request =
        Request { is_new: false, cancel: CancellationToken::new(), alert: Event::UpdateFailed };
    Box::pin(cx.backups.engine.run(store, &mut run, request)).await;
    Box::pin(finish::record(cx, store, run.journal, &run.proposal)).await
}
