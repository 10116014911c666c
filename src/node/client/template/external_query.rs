//! Runs one blocking query of Consul or Vault for a template.

use std::sync::Arc;

use stead_template::{ExternalData, ExternalQuery};

use super::external_cache::{ExternalRequest, ExternalResult};
use crate::context::ClientContext;
use crate::upstream::TaskIdentity;

/// Runs `request`, after a delay if it has failed before.
pub(super) async fn run(
    client: Arc<ClientContext>,
    task: TaskIdentity,
    request: ExternalRequest,
) -> ExternalResult {
    if request.failures > 0 {
        let delay = client.templates.retry_of(&request.query).delay(request.failures);
        tokio::time::sleep(delay).await;
    }
    let result = match &request.query {
        ExternalQuery::Consul(query) => {
            // A restarted Consul may never reach the old index.
            let after = if request.failures > 0 { 0 } else { request.after };
            let read = client.consul.read(Some(&task), query, after).await;
            read.map(|(index, response)| (index, ExternalData::Consul(response)))
        }
        ExternalQuery::Vault(query) => {
            let read = client.vault.read(&task, query, request.after).await;
            read.map(|(index, response)| (index, ExternalData::Vault(response)))
        }
    };
    ExternalResult { request, result }
}
