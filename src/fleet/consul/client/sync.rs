//! Compares a service with its entry in a Consul agent, and updates the entry.

use std::collections::BTreeMap;

use stead_model::consul::{AgentService, HealthCheck, HealthStatus};
use stead_model::service::Weights;

use super::agent::{CHECK_PREFIX, CheckDefinition, ServiceDefinition};
use super::{Client, Error};

/// Tagged addresses that Consul adds by itself.
const DERIVED_ADDRESSES: [&str; 4] = ["lan_ipv4", "wan_ipv4", "lan_ipv6", "wan_ipv6"];
/// Fields of a check that an older Consul rejects.
const NEWER_FIELDS: [&str; 4] =
    ["TLSServerName", "Body", "SuccessBeforePassing", "FailuresBeforeCritical"];

/// The services and checks of an agent, by ID.
#[derive(Debug, Clone, Default)]
pub struct AgentState {
    /// The services.
    pub services: BTreeMap<String, AgentService>,
    /// The checks.
    pub checks: BTreeMap<String, HealthCheck>,
}

impl AgentState {
    /// Returns whether the agent has `service` as it is defined.
    pub fn is_current(&self, service: &ServiceDefinition) -> bool {
        let has_check = |check: &CheckDefinition| {
            self.checks.contains_key(&check.id) && !self.lags_behind(check)
        };
        self.services.get(&service.id).is_some_and(|found| is_same(service, found))
            && service.checks.iter().all(has_check)
            && self.obsolete_checks(service).is_empty()
    }

    /// Whether `check` is known to pass, but Consul has not run it yet. Consul delays the first run
    /// by up to an interval, during which a deployment would stop the previous instance.
    fn lags_behind(&self, check: &CheckDefinition) -> bool {
        let is_unrun =
            |it: &HealthCheck| it.status == HealthStatus::Critical && it.output.is_empty();
        check.fields.get("Status").is_some_and(|status| *status == "passing")
            && !check.fields.contains_key("TTL")
            && self.checks.get(&check.id).is_some_and(is_unrun)
    }

    fn obsolete_checks(&self, service: &ServiceDefinition) -> Vec<&str> {
        let of_service = self.checks.values().filter(|check| check.service_id == service.id);
        let ids = of_service.map(|check| check.check_id.as_str());
        let is_defined = |id: &str| service.checks.iter().any(|check| check.id == id);
        ids.filter(|id| id.starts_with(CHECK_PREFIX) && !is_defined(id)).collect()
    }
}

fn is_same(wanted: &ServiceDefinition, found: &AgentService) -> bool {
    let mut addresses = found.tagged_addresses.clone();
    addresses.retain(|tag, _| {
        wanted.tagged_addresses.contains_key(tag) || !DERIVED_ADDRESSES.contains(&tag.as_str())
    });
    let weights = wanted.weights.clone().unwrap_or(Weights { passing: 1, warning: 1 });
    (&wanted.name, &wanted.address, wanted.port) == (&found.service, &found.address, found.port)
        && (wanted.enable_tag_override || wanted.tags == found.tags)
        && wanted.enable_tag_override == found.enable_tag_override
        && wanted.meta == found.meta
        && wanted.tagged_addresses == addresses
        && weights == found.weights
}

impl Client {
    /// Returns the agent's services and checks.
    pub async fn agent_state(&self) -> Result<AgentState, Error> {
        Ok(AgentState {
            services: self.agent_services().await?,
            checks: self.agent_checks().await?,
        })
    }

    /// Registers `service` unless `state` shows that the agent has it. Checks that others added to
    /// the service remain.
    pub async fn ensure_service(
        &self,
        service: &ServiceDefinition,
        state: &AgentState,
    ) -> Result<(), Error> {
        if state.is_current(service) {
            return Ok(());
        }
        // Consul applies the initial status only to a new check.
        for check in service.checks.iter().filter(|check| state.lags_behind(check)) {
            self.deregister_check(&check.id).await?;
        }
        let mut accepted = service.clone();
        if let Some(found) = state.services.get(&service.id).filter(|it| it.enable_tag_override)
            && service.enable_tag_override
        {
            accepted.tags.clone_from(&found.tags);
        }
        while let Err(error) = self.register(&accepted).await {
            if !remove_rejected_field(&mut accepted, &error) {
                return Err(error);
            }
        }
        for id in state.obsolete_checks(service) {
            self.deregister_check(id).await?;
        }
        Ok(())
    }
}

/// Removes the field that `error` calls unknown from the checks. Returns whether one had it.
fn remove_rejected_field(service: &mut ServiceDefinition, error: &Error) -> bool {
    let Error::Status { status: 400, message } = error else { return false };
    let is_unknown = |name: &&str| message.contains(&format!("unknown field \"{name}\""));
    let Some(name) = NEWER_FIELDS.into_iter().find(is_unknown) else { return false };
    service.checks.iter_mut().filter_map(|check| check.fields.remove(name)).count() > 0
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn is_current(service: &Value, checks: &[(&str, &str, &str)]) -> bool {
        let check = json!({ "CheckID": "_nomad-check-a", "TCP": "a:1", "Status": "passing" });
        let wanted = json!({ "ID": "s", "Name": "web", "Tags": ["a"], "Checks": [check] });
        let mut found = json!({
            "ID": "s", "Service": "web", "Tags": ["a"], "Weights": { "Passing": 1, "Warning": 1 },
            "TaggedAddresses": { "lan_ipv4": { "Address": "192.0.2.1", "Port": 80 } },
        });
        found.as_object_mut().unwrap().extend(service.as_object().unwrap().clone());
        let mut state = AgentState::default();
        state.services.insert("s".to_owned(), serde_json::from_value(found).unwrap());
        for (id, status, output) in checks {
            let check =
                json!({ "CheckID": id, "ServiceID": "s", "Status": status, "Output": output });
            state.checks.insert((*id).to_owned(), serde_json::from_value(check).unwrap());
        }
        state.is_current(&serde_json::from_value(wanted).unwrap())
    }

    #[test]
    fn only_a_real_difference_needs_a_registration() {
        let (same, own) = (json!({}), ("_nomad-check-a", "critical", "refused"));
        assert!(is_current(&same, &[own, ("_service_maintenance:s", "critical", "")]));
        assert!(!is_current(&same, &[]));
        assert!(!is_current(&same, &[("_nomad-check-a", "critical", "")]));
        assert!(!is_current(&same, &[own, ("_nomad-check-b", "passing", "")]));
        for changed in [
            json!({ "Tags": ["b"] }),
            json!({ "Port": 81 }),
            json!({ "Meta": { "a": "b" } }),
            json!({ "Weights": { "Passing": 2, "Warning": 1 } }),
            json!({ "TaggedAddresses": { "public": { "Address": "192.0.2.2" } } }),
        ] {
            assert!(!is_current(&changed, &[own]), "{changed}");
        }
    }
}
