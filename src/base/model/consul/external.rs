//! Nodes, services and checks that are registered through the API instead of by a job.
//!
//! stead runs none of these checks. A check keeps the status that was last reported, and a check
//! with a TTL becomes critical when no report arrives in time. Expiry is derived from the current
//! time, so it needs no timer.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{AgentService, CatalogNode, HealthCheck, HealthStatus};
use crate::service::Weights;
use crate::{Index, Nanos, Timestamp};

const MAX_NAME_BYTES: usize = 256;

/// A node with everything that is registered on it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ExternalNode {
    /// The node. A node of the cluster with the same name takes its place in the catalog.
    pub node: CatalogNode,
    /// Service instances by ID.
    pub services: BTreeMap<String, AgentService>,
    /// Checks by ID.
    pub checks: BTreeMap<String, ExternalCheck>,
}

/// A check whose status is reported through the API.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ExternalCheck {
    /// The check as last reported.
    pub check: HealthCheck,
    /// Time after a report at which the check becomes critical, or 0 for never.
    #[serde(rename = "TTL")]
    pub ttl: Nanos,
    /// Time after the TTL's expiry at which the service leaves the catalog, or 0 for never.
    pub deregister_after: Nanos,
    /// Time of the last report. Set by the server, and only with a TTL.
    pub reported_at: Timestamp,
}

/// A change to one external node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExternalChange {
    Register(Box<ExternalRegistration>),
    Deregister(ExternalDeregistration),
    UpdateCheck(CheckUpdate),
}

/// Adds or replaces a node, and optionally a service and checks on it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ExternalRegistration {
    /// The node. Its name and address are required.
    pub node: CatalogNode,
    /// Whether an existing node stays as it is.
    pub skip_node_update: bool,
    /// A service instance. Its ID defaults to its name.
    pub service: Option<AgentService>,
    /// Checks. An ID defaults to the check's name.
    pub checks: Vec<ExternalCheck>,
    /// Whether the service's other checks are removed.
    pub replace_checks: bool,
}

/// Removes a service with its checks, a check, or without either the whole node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ExternalDeregistration {
    /// Node name.
    pub node: String,
    /// ID of the service instance, or empty.
    #[serde(rename = "ServiceID")]
    pub service_id: String,
    /// ID of the check, or empty.
    #[serde(rename = "CheckID")]
    pub check_id: String,
}

/// Reports the status of a check, and restarts its TTL.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CheckUpdate {
    /// Node name.
    pub node: String,
    /// ID of the check.
    #[serde(rename = "CheckID")]
    pub check_id: String,
    /// The new status.
    pub status: HealthStatus,
    /// The new output.
    pub output: String,
}

/// A rejected [`ExternalChange`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ExternalError {
    /// A field is missing or invalid.
    #[error("{0}")]
    Invalid(String),
    /// The service or check is not registered.
    #[error("{0}")]
    NotFound(String),
}

impl ExternalChange {
    /// Returns the name of the node that changes.
    pub fn node(&self) -> &str {
        match self {
            Self::Register(registration) => &registration.node.node,
            Self::Deregister(deregistration) => &deregistration.node,
            Self::UpdateCheck(update) => &update.node,
        }
    }
}

impl ExternalCheck {
    fn expires_at(&self) -> Option<Timestamp> {
        (self.ttl > Nanos::ZERO).then(|| self.reported_at.plus(self.ttl))
    }

    fn deregisters_at(&self) -> Option<Timestamp> {
        let expiry = self.expires_at().filter(|_| self.deregister_after > Nanos::ZERO);
        expiry.map(|expiry| expiry.plus(self.deregister_after))
    }
}

impl ExternalNode {
    /// Applies the TTLs that have expired at `now`. Returns the time of the next expiry.
    pub fn expire(&mut self, now: Timestamp) -> Option<Timestamp> {
        let has_passed = |time: Option<Timestamp>| time.is_some_and(|time| time <= now);
        let abandoned = self.checks.values().filter(|check| has_passed(check.deregisters_at()));
        let abandoned: Vec<_> = abandoned.map(|one| one.check.service_id.clone()).collect();
        for id in &abandoned {
            self.remove_service(id);
        }
        for expired in self.checks.values_mut().filter(|check| has_passed(check.expires_at())) {
            expired.check.status = HealthStatus::Critical;
            "TTL expired".clone_into(&mut expired.check.output);
        }
        let times = self.checks.values().flat_map(|one| [one.expires_at(), one.deregisters_at()]);
        times.flatten().filter(|time| *time > now).min()
    }

    /// Applies `change`, which is stored at about `index`. A removed node has an empty name.
    pub fn apply(
        &mut self,
        change: &ExternalChange,
        index: Index,
        now: Timestamp,
    ) -> Result<(), ExternalError> {
        self.expire(now);
        match change {
            ExternalChange::Register(registration) => self.register(registration, index, now),
            ExternalChange::Deregister(target) => self.deregister(target),
            ExternalChange::UpdateCheck(update) => {
                let found = self.checks.get(&update.check_id);
                let mut updated =
                    found.cloned().ok_or_else(|| unknown("check", &update.check_id))?;
                updated.check.status = update.status;
                updated.check.output.clone_from(&update.output);
                self.put_check(updated, index, now)
            }
        }
    }

    fn register(
        &mut self,
        registration: &ExternalRegistration,
        index: Index,
        now: Timestamp,
    ) -> Result<(), ExternalError> {
        let ExternalRegistration { node, service, checks, .. } = registration;
        check_name("node name", &node.node)?;
        if self.node.node.is_empty() || !registration.skip_node_update {
            check_name("node address", &node.address)?;
            let CatalogNode { create_index, modify_index, .. } = self.node;
            let same = CatalogNode { create_index, modify_index, ..node.clone() };
            if same != self.node {
                let create_index = if create_index == 0 { index } else { create_index };
                self.node = CatalogNode { create_index, modify_index: index, ..same };
            }
        }
        if let Some(service) = service {
            let id = self.put_service(service.clone(), index)?;
            if registration.replace_checks {
                let is_kept = |check: &str| checks.iter().any(|new| new.check.check_id == check);
                self.checks.retain(|check, old| old.check.service_id != id || is_kept(check));
            }
        }
        checks.iter().try_for_each(|check| self.put_check(check.clone(), index, now))
    }

    /// Stores a service and returns its ID.
    fn put_service(
        &mut self,
        mut new: AgentService,
        index: Index,
    ) -> Result<String, ExternalError> {
        check_name("service name", &new.service)?;
        if new.id.is_empty() {
            new.id.clone_from(&new.service);
        }
        check_name("service ID", &new.id)?;
        if !new.address.is_empty() {
            check_name("service address", &new.address)?;
        }
        if new.weights.passing < 1 {
            new.weights = Weights { passing: 1, warning: 1 };
        }
        let old = self.services.get(&new.id);
        (new.create_index, new.modify_index) =
            old.map_or((index, index), |old| (old.create_index, old.modify_index));
        if old != Some(&new) {
            new.modify_index = index;
        }
        let id = new.id.clone();
        self.services.insert(id.clone(), new);
        Ok(id)
    }

    fn put_check(
        &mut self,
        mut new: ExternalCheck,
        index: Index,
        now: Timestamp,
    ) -> Result<(), ExternalError> {
        let check = &mut new.check;
        if check.check_id.is_empty() {
            check.check_id.clone_from(&check.name);
        }
        check_name("check ID", &check.check_id)?;
        if !check.service_id.is_empty() && !self.services.contains_key(&check.service_id) {
            return Err(unknown("service", &check.service_id));
        }
        let old = self.checks.get(&check.check_id).map(|old| &old.check);
        (check.create_index, check.modify_index) =
            old.map_or((index, index), |old| (old.create_index, old.modify_index));
        if old != Some(&*check) {
            check.modify_index = index;
        }
        new.reported_at = if new.ttl > Nanos::ZERO { now } else { Timestamp::default() };
        self.checks.insert(new.check.check_id.clone(), new);
        Ok(())
    }

    fn deregister(&mut self, target: &ExternalDeregistration) -> Result<(), ExternalError> {
        let ExternalDeregistration { node, service_id, check_id } = target;
        if !service_id.is_empty() {
            self.remove_service(service_id).ok_or_else(|| unknown("service", service_id))?;
        } else if !check_id.is_empty() {
            self.checks.remove(check_id).ok_or_else(|| unknown("check", check_id))?;
        } else if std::mem::take(self).node.node.is_empty() {
            return Err(unknown("node", node));
        }
        Ok(())
    }

    fn remove_service(&mut self, id: &str) -> Option<AgentService> {
        let removed = self.services.remove(id)?;
        self.checks.retain(|_, one| one.check.service_id != id);
        Some(removed)
    }
}

fn unknown(kind: &str, id: &str) -> ExternalError {
    let id: String = id.chars().take(MAX_NAME_BYTES).collect();
    ExternalError::NotFound(format!("external {kind} {id:?} not found"))
}

fn check_name(field: &str, text: &str) -> Result<(), ExternalError> {
    if text.is_empty() || text.len() > MAX_NAME_BYTES || text.contains(char::is_control) {
        return Err(ExternalError::Invalid(format!(
            "invalid {field}: expected 1 to {MAX_NAME_BYTES} bytes without control characters"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn at(secs: i64) -> Timestamp {
        Timestamp(Nanos::from_secs(secs).0)
    }

    fn register(checks: &serde_json::Value) -> ExternalChange {
        let node = json!({ "Node": "nas", "Address": "10.0.0.9" });
        let body = json!({ "Node": node, "Service": { "Service": "smb" }, "Checks": checks });
        ExternalChange::Register(serde_json::from_value(body).unwrap())
    }

    #[test]
    fn repeated_registration_changes_nothing() {
        let (mut node, change) = (ExternalNode::default(), register(&json!([])));
        node.apply(&change, 5, at(1)).unwrap();
        let first = node.clone();
        node.apply(&change, 9, at(2)).unwrap();
        assert_eq!(node, first);
        assert_eq!(
            (node.services["smb"].modify_index, node.services["smb"].weights.passing),
            (5, 1)
        );
    }

    #[test]
    fn check_without_reports_fails_and_then_removes_its_service() {
        let (ttl, after) = (Nanos::from_secs(10), Nanos::from_secs(60));
        let check = json!({ "Name": "alive", "ServiceID": "smb" });
        let checks = json!([{ "Check": check, "TTL": ttl, "DeregisterAfter": after }]);
        let mut node = ExternalNode::default();
        node.apply(&register(&checks), 5, at(100)).unwrap();
        let report = CheckUpdate { check_id: "alive".into(), ..CheckUpdate::default() };
        node.apply(&ExternalChange::UpdateCheck(report), 6, at(105)).unwrap();
        assert_eq!(node.expire(at(114)), Some(at(115)));
        assert_eq!(node.checks["alive"].check.status, HealthStatus::Passing);
        assert_eq!(node.expire(at(115)), Some(at(175)));
        assert_eq!(node.checks["alive"].check.status, HealthStatus::Critical);
        assert_eq!(node.expire(at(175)), None);
        assert!(node.services.is_empty() && node.checks.is_empty());
    }

    #[test]
    fn check_needs_its_service() {
        let change = register(&json!([{ "Check": { "Name": "x", "ServiceID": "nfs" } }]));
        let error = ExternalNode::default().apply(&change, 1, at(1)).unwrap_err();
        assert_eq!(error.to_string(), "external service \"nfs\" not found");
    }
}
