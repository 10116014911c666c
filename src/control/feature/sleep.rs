//! Wakes a [sleeping job](stead_model::sleep) on all its nodes, through the routes of the ingress.

use std::time::Duration;

use http::Method;
use stead_http::node_api::NodeApiResult;
use stead_model::JobKey;

use super::Context;
use super::calls::json_body;

/// A third of the time for which a node keeps a hold.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(5);

impl Context {
    /// Wakes `job`, waits until it is ready, and keeps it awake for 15 seconds. Does nothing for a
    /// job that cannot sleep.
    pub async fn wake_job(&self, job: &JobKey) -> NodeApiResult<()> {
        Box::pin(self.call_api(Method::PUT, "ingress/hold", json_body(job))).await.map(drop)
    }

    /// Wakes `job`, and keeps it awake while `work` runs.
    pub async fn while_awake<T>(
        &self,
        job: &JobKey,
        work: impl Future<Output = T>,
    ) -> NodeApiResult<T> {
        self.wake_job(job).await?;
        let mut work = std::pin::pin!(work);
        loop {
            let renewal = async {
                tokio::time::sleep(RENEWAL_INTERVAL).await;
                // The next renewal retries, and `work` notices a task that has failed.
                drop(self.wake_job(job).await);
            };
            tokio::select! {
                result = &mut work => return Ok(result),
                () = renewal => {}
            }
        }
    }
}
