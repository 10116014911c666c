//! Explains why a template waits for Consul or Vault. Pure: no I/O, clock or randomness.

use stead_model::{consul, vault};
use stead_template::{Dependencies, DependencyStatus, ExternalDependency, ExternalQuery};

use super::external_cache::ExternalCache;

/// A dependency that a template waits for.
#[derive(Debug, Default)]
pub(super) struct Missing {
    /// Its name in Nomad's task events.
    pub name: String,
    /// The cause and the fix, once they are known.
    pub cause: Option<String>,
    /// Whether it is a write, whose errors may quote the data.
    pub is_write: bool,
    /// Whether the configured number of attempts is used up.
    pub is_final: bool,
}

/// Returns the awaited dependencies on Consul and Vault.
pub(super) fn external(reads: &Dependencies, cache: &ExternalCache) -> Vec<Missing> {
    let awaited = reads.external().filter(|(_, status)| *status == DependencyStatus::Awaited);
    let explain = |ExternalDependency { query, name }: &ExternalDependency| {
        let failure = cache.failure(query);
        let absence = || cache.data(query).map(|_| absence(query).to_owned());
        Missing {
            name: name.clone(),
            cause: failure.map(|failure| failure.reason.clone()).or_else(absence),
            is_write: matches!(query, ExternalQuery::Vault(vault::Query::Write { .. })),
            is_final: failure.is_some_and(|failure| failure.is_final),
        }
    };
    awaited.map(|(dependency, _)| explain(dependency)).collect()
}

/// Describes a result that lacks what the template requires.
fn absence(query: &ExternalQuery) -> &'static str {
    match query {
        ExternalQuery::Consul(request) if matches!(request.query, consul::Query::Service(_)) => {
            "the template fails without an instance; hint: check the service's name, tag and \
             health, and use `nomadService` if it has `provider = \"nomad\"`"
        }
        ExternalQuery::Consul(_) => {
            "no such key; hint: create it with `stead consul kv put`, or in Consul if the agent \
             uses a real one"
        }
        ExternalQuery::Vault(_) => {
            "no secret exists at this path; hint: create it with `stead vault kv put`, or in Vault \
             if the agent uses a real one"
        }
    }
}
