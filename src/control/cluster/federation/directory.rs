//! Keeps the records of other regions current. The leader fetches each region's directory when
//! gossip reports a change, and so learns new servers and the CAs of further regions.

use std::time::Duration;

use stead_gossip::directory::{self, Directory};

use super::Federation;
use super::listener::DIRECTORY_PATH;
use super::transport::CALL_TIMEOUT;
use crate::{RpcError, lock};

/// Interval between updates without a change in gossip.
const REFRESH_INTERVAL: Duration = Duration::from_mins(1);
/// The same, after a failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

impl Federation {
    /// Describes this region and the others that it trusts.
    pub(super) fn directory(&self) -> Directory {
        let mut own = self.own_region();
        own.servers.sort();
        let others = self.regions().into_iter().map(|it| it.into_description(&own)).collect();
        Directory { own, others }
    }

    /// Updates the records until the future is dropped. Leader only.
    pub(super) async fn follow_directories(&self) {
        let mut alive = self.alive.subscribe();
        loop {
            alive.mark_unchanged();
            let regions = self.regions();
            let updates = regions.iter().map(|region| self.update_from(&region.name));
            let is_done = !futures::future::join_all(updates).await.contains(&false);
            let interval = if is_done { REFRESH_INTERVAL } else { RETRY_INTERVAL };
            if let Ok(Err(_)) = tokio::time::timeout(interval, alive.changed()).await {
                return;
            }
        }
    }

    /// Merges one region's directory, and records a failure for the status. Returns whether it
    /// succeeded.
    async fn update_from(&self, region: &str) -> bool {
        let result = self.merge_from(region).await;
        let mut errors = lock(&self.errors);
        match &result {
            Ok(()) => errors.remove(region),
            Err(error) => errors.insert(region.to_owned(), error.reason.clone()),
        };
        result.is_ok()
    }

    async fn merge_from(&self, sender: &str) -> Result<(), RpcError> {
        let received: Directory = self.call(sender, DIRECTORY_PATH, &(), CALL_TIMEOUT).await?;
        let records = self.records();
        for record in directory::merge(&self.own_region(), &records.regions(), sender, received) {
            self.put_region(&records, &record).await?;
            if records.active(&record.name).is_none() {
                tracing::info!(
                    region = record.name,
                    through = sender,
                    "federated with another region"
                );
            }
        }
        Ok(())
    }
}
