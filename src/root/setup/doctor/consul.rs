//! Checks that the configured Consul agent is reachable, accepts the token and has a leader.

use stead_config::Config;
use stead_consul::{Client, Error};
use stead_model::consul::Query;

use super::checks::{Finding, bad, good};

/// Returns `None` if the agent uses the built-in catalog.
pub(super) fn finding(config: &Config) -> Option<Finding> {
    let client = Client::new(config.consul.connection.clone()?);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    let result = runtime.block_on(version(&client));
    // A DNS lookup may still be running.
    runtime.shutdown_background();
    Some(match result {
        Ok(version) => good("consul", format!("Consul {version} at {} responds", client.address())),
        Err(error) => {
            let (problem, hint) = client.explain(&error);
            let found = format!("{problem}; running tasks keep their files, and new ones may wait");
            bad("consul", found, hint)
        }
    })
}

async fn version(client: &Client) -> Result<String, Error> {
    let info = client.agent_info().await?;
    client.read(&Query::Node(info.node_name().to_owned()).into(), 0).await?;
    Ok(info.text("/Config/Version").to_owned())
}
