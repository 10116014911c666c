//! Checks that the configured Vault server is reachable and unsealed.

use std::time::Duration;

use stead_config::Config;
use stead_sys::error;
use stead_vault::{Client, Health};

use super::checks::{Finding, Severity};

/// Time that the server has to respond.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Returns `None` if the agent uses the built-in store.
pub(super) fn finding(config: &Config) -> Option<Finding> {
    let client = Client::new(config.vault.node.as_ref()?.connection.clone());
    let address = client.address();
    let unreachable = "start Vault, or correct the `vault` block of the agent configuration";
    let (problem, cure) = match health(&client) {
        Ok(health) => {
            let Some(problem) = health.problem() else {
                let found = format!("Vault {} at {address} is unsealed", health.version);
                return Some(Finding { check: "vault", state: Severity::Good, found, cure: None });
            };
            (problem.to_owned(), "run `vault operator unseal`, or `vault operator init` once")
        }
        Err(problem) => (problem, unreachable),
    };
    let found =
        format!("{address}: {problem}; running tasks keep their secrets, and new ones wait");
    Some(Finding { check: "vault", state: Severity::Bad, found, cure: Some(cure.to_owned()) })
}

fn health(client: &Client) -> Result<Health, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| error::chain(&error))?;
    let result = runtime.block_on(async { tokio::time::timeout(TIMEOUT, client.health()).await });
    // A DNS lookup may still be running.
    runtime.shutdown_background();
    let late = |_| format!("no response in {} s", TIMEOUT.as_secs());
    result.map_err(late)?.map_err(|error| error::chain(&error))
}
