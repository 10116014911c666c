//! Gives the jobs of a renamed region, or of another region's snapshot, the current name.

use std::sync::Arc;
use std::time::Duration;

use stead_feature::{Context, Feature, Route, Store};
use stead_server::gate::Gate;
use stead_state::region_name::RegionName;
use stead_state::{Table, Topic};

/// Shortest time between two scans of the jobs.
const DEBOUNCE: Duration = Duration::from_secs(5);

pub(super) struct RegionRenaming(pub(super) Arc<Context>);

impl Feature for RegionRenaming {
    fn routes() -> &'static [Route<Self>] {
        &[]
    }

    fn start(self: Arc<Self>) {
        self.0.while_leading("region name", &self, |it, store| Box::pin(lead(&it.0, store)));
    }
}

async fn lead(cx: &Context, store: &Store) {
    let (server, stop) = (&store.0, cx.tasks.stop_token());
    let changes = server.watch().wait_for(&[Topic::Table(Table::Jobs)]);
    let region = RegionName { name: cx.config.region.clone() };
    while !stop.is_cancelled() {
        let is_outdated = server.state().jobs().any(|job| job.region != region.name);
        if is_outdated {
            server.wait_until_open(Gate::REGION_RENAMING).await;
            if let Err(error) = server.put_record(RegionName::KEY, &region, None).await {
                tracing::warn!(%error, "failed to update the region of the jobs");
            }
        }
        tokio::time::sleep(DEBOUNCE).await;
        if !is_outdated {
            changes.changed().await;
        }
    }
}
