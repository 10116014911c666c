//! Row changes and the events that the event stream derives from them.
//!
//! Events share the state's rows, and are converted to JSON only when a subscriber reads them.

use std::sync::Arc;

use serde::Serialize;
use serde_json::{Value, json};
use stead_model::acl::{AclPolicy, AclRole, AclToken, Secret};
use stead_model::event::Event;
use stead_model::host_volume::HostVolume;
use stead_model::{
    Allocation, Deployment, Evaluation, Index, Job, JobKey, Node, SealedVariable,
    ServiceRegistration, VariableMetadata,
};

use super::key::RowKey;
use super::records::{RECORD_TABLE, Record as _};
use super::row::Row;
use super::{csi, login};

const VOLUME_REGISTERED: &str = "HostVolumeRegistered";
const VOLUME_DELETED: &str = "HostVolumeDeleted";

/// The changed row: its new value, or its last value if it was removed.
#[derive(Debug, Clone, PartialEq)]
pub enum Object {
    Node(Arc<Node>),
    Job(Arc<Job>),
    Eval(Arc<Evaluation>),
    Alloc(Arc<Allocation>),
    Deployment(Arc<Deployment>),
    Row(Arc<Row>),
    Service(Arc<ServiceRegistration>),
    AclPolicy(Arc<AclPolicy>),
    AclRole(Arc<AclRole>),
    AclToken(Arc<AclToken>),
    Variable(Arc<SealedVariable>),
    /// A row that produces no event.
    None,
}

/// A row that a command changed.
#[derive(Debug, Clone, PartialEq)]
pub struct Change {
    /// The row's key.
    pub row: RowKey,
    /// The row's new value, or its last value if it was removed.
    pub object: Object,
    /// Whether the row was removed.
    pub is_removed: bool,
}

impl Change {
    /// Returns the job that the row belongs to, if any.
    pub fn job_key(&self) -> Option<JobKey> {
        match (&self.row, &self.object) {
            (RowKey::Job(key) | RowKey::Summary(key) | RowKey::Submission(key, _), _) => {
                Some(key.clone())
            }
            (RowKey::Version(key), _) => Some(key.job.clone()),
            (_, Object::Eval(eval)) => Some(eval.job_key()),
            (_, Object::Alloc(alloc)) => Some(alloc.job_key()),
            (_, Object::Deployment(deployment)) => Some(deployment.job_key()),
            (_, Object::Service(service)) => {
                Some(JobKey::new(service.namespace.as_str(), service.job_id.as_str()))
            }
            (
                RowKey::Node(_)
                | RowKey::Eval(_)
                | RowKey::Alloc(_)
                | RowKey::Deployment(_)
                | RowKey::Row(..)
                | RowKey::Service(_)
                | RowKey::RootKey(_)
                | RowKey::Variable(_)
                | RowKey::ClusterId
                | RowKey::AclPolicy(_)
                | RowKey::AclRole(_)
                | RowKey::AclToken(_)
                | RowKey::AclBootstrap
                | RowKey::Part(_),
                Object::Node(_)
                | Object::Job(_)
                | Object::Row(_)
                | Object::AclPolicy(_)
                | Object::AclRole(_)
                | Object::AclToken(_)
                | Object::Variable(_)
                | Object::None,
            ) => None,
        }
    }
}

/// An event for subscribers of the event stream.
#[derive(Debug, Clone, PartialEq)]
pub struct StateEvent {
    /// Nomad's event type. As in Nomad, it depends on the command and not on the row: an allocation
    /// created by a scheduler has type `PlanResult`.
    pub kind: &'static str,
    /// Raft index of the command.
    pub index: Index,
    /// The changed row.
    pub object: Object,
    /// Whether the row was removed.
    pub is_removed: bool,
}

impl StateEvent {
    /// Returns the event for a change, or `None` if such changes are not published.
    pub(crate) fn from_change(change: &Change, kind: &'static str, index: Index) -> Option<Self> {
        if let Some(kind) = csi::event_type(change).or_else(|| login::event_type(change)) {
            return Some(Self {
                kind,
                index,
                object: change.object.clone(),
                is_removed: change.is_removed,
            });
        }
        let is_volume = matches!(&change.row,
            RowKey::Row(table, key) if *table == RECORD_TABLE && key.starts_with(HostVolume::PREFIX));
        let is_published = match (&change.object, &change.row) {
            (Object::Row(_), RowKey::Row(super::command::RowTable::NodePools, _)) => true,
            (Object::Row(_) | Object::None, _) => is_volume,
            // Nomad publishes no events for deleted evaluations, allocations and deployments.
            (Object::Eval(_) | Object::Alloc(_) | Object::Deployment(_), _) => !change.is_removed,
            (Object::Job(_), RowKey::Job(_)) | (Object::Node(_) | Object::Service(_), _) => true,
            (
                Object::AclPolicy(_)
                | Object::AclRole(_)
                | Object::AclToken(_)
                | Object::Variable(_),
                _,
            ) => true,
            (Object::Job(_), _) => false,
        };
        // Nomad registers and deregisters services with separate commands, which have their own
        // event types.
        let kind = match (&change.object, change.is_removed) {
            (Object::Service(_), false) => "ServiceRegistration",
            (Object::Service(_), true) => "ServiceDeregistration",
            (Object::Variable(_), _) => "VariableUpdated",
            (_, false) if is_volume => VOLUME_REGISTERED,
            (_, true) if is_volume => VOLUME_DELETED,
            (_, _) => kind,
        };
        let is_removed = change.is_removed;
        is_published.then(|| Self { kind, index, object: change.object.clone(), is_removed })
    }

    fn is_host_volume(&self) -> bool {
        matches!(self.kind, VOLUME_REGISTERED | VOLUME_DELETED)
    }

    fn is_csi_volume(&self) -> bool {
        self.kind.starts_with(csi::EVENT_TOPIC)
    }

    fn is_auth_method(&self) -> bool {
        self.kind.starts_with(login::METHOD_TOPIC)
    }

    fn is_binding_rule(&self) -> bool {
        self.kind.starts_with(login::RULE_TOPIC)
    }

    /// Returns the event's topic.
    pub fn topic(&self) -> &'static str {
        match self.object {
            Object::Node(_) => "Node",
            Object::Job(_) => "Job",
            Object::Eval(_) => "Evaluation",
            Object::Alloc(_) => "Allocation",
            Object::Deployment(_) => "Deployment",
            Object::Service(_) => "Service",
            Object::AclPolicy(_) => "ACLPolicy",
            Object::AclRole(_) => "ACLRole",
            Object::AclToken(_) => "ACLToken",
            Object::Variable(_) => "Variable",
            Object::Row(_) if self.is_host_volume() => "HostVolume",
            Object::Row(_) if self.is_csi_volume() => csi::EVENT_TOPIC,
            Object::Row(_) if self.is_auth_method() => login::METHOD_TOPIC,
            Object::Row(_) if self.is_binding_rule() => login::RULE_TOPIC,
            Object::Row(_) | Object::None => "NodePool",
        }
    }

    /// Returns the ID of the changed object.
    pub fn key(&self) -> &str {
        match &self.object {
            Object::Node(node) => node.id.as_str(),
            Object::Job(job) => &job.id,
            Object::Eval(eval) => eval.id.as_str(),
            Object::Alloc(alloc) => alloc.id.as_str(),
            Object::Deployment(deployment) => deployment.id.as_str(),
            Object::Service(service) => &service.id,
            Object::AclPolicy(policy) => &policy.name,
            Object::AclRole(role) => &role.id,
            Object::AclToken(token) => &token.accessor_id,
            Object::Variable(variable) => &variable.metadata.key.path,
            Object::Row(row) if self.is_host_volume() || self.is_csi_volume() => field(row, "ID"),
            Object::Row(row) if self.is_binding_rule() => field(row, "ID"),
            Object::Row(row) => field(row, "Name"),
            Object::None => "",
        }
    }

    /// Returns the object's namespace, or an empty string if it has none.
    pub fn namespace(&self) -> &str {
        match &self.object {
            Object::Job(job) => &job.namespace,
            Object::Eval(eval) => &eval.namespace,
            Object::Alloc(alloc) => &alloc.namespace,
            Object::Deployment(deployment) => &deployment.namespace,
            Object::Service(service) => &service.namespace,
            Object::Variable(variable) => &variable.metadata.key.namespace,
            Object::Row(row) if self.is_host_volume() || self.is_csi_volume() => {
                field(row, "Namespace")
            }
            Object::Node(_)
            | Object::Row(_)
            | Object::AclPolicy(_)
            | Object::AclRole(_)
            | Object::AclToken(_)
            | Object::None => "",
        }
    }

    /// Returns related IDs that a subscription can match instead of the key. As in Nomad, empty IDs
    /// stay in the list.
    pub fn filter_keys(&self) -> Vec<String> {
        match &self.object {
            Object::Eval(eval) => vec![eval.job_id.clone(), eval.deployment_id.to_string()],
            Object::Alloc(alloc) => vec![alloc.job_id.clone(), alloc.deployment_id.to_string()],
            Object::Deployment(deployment) => vec![deployment.job_id.clone()],
            Object::Service(service) => {
                vec![service.job_id.clone(), service.service_name.clone()]
            }
            Object::Row(row) if self.is_host_volume() || self.is_csi_volume() => {
                ["ID", "Name", "PluginID"].map(|name| field(row, name).to_owned()).into()
            }
            Object::Node(_)
            | Object::Job(_)
            | Object::Row(_)
            | Object::AclPolicy(_)
            | Object::AclRole(_)
            | Object::AclToken(_)
            | Object::Variable(_)
            | Object::None => Vec::new(),
        }
    }

    /// Converts the event to its API form.
    pub fn to_model(&self) -> Event {
        let row = match &self.object {
            Object::Node(node) => {
                // Redact the node's secret.
                let mut row = value(&Node { secret_id: String::new(), ..Node::clone(node) });
                row["Drain"] = node.drain_strategy.is_some().into();
                row
            }
            Object::Job(job) => value(&**job),
            Object::Eval(eval) => value(&**eval),
            Object::Alloc(alloc) => {
                value(&Allocation { job: None, services: Vec::new(), ..Allocation::clone(alloc) })
            }
            Object::Deployment(deployment) => value(&**deployment),
            Object::Service(service) => value(&**service),
            Object::AclPolicy(policy) => {
                let mut policy = value(&**policy);
                // Nomad sends only the rules text.
                policy["RulesJSON"] = Value::Null;
                policy
            }
            Object::AclRole(role) => value(&**role),
            // Redact the token's secret.
            Object::AclToken(token) => {
                value(&AclToken { secret_id: Secret::default(), ..AclToken::clone(token) })
            }
            // Omit the items, and the lock, whose ID proves ownership.
            Object::Variable(variable) => {
                value(&VariableMetadata { lock: None, ..variable.metadata.clone() })
            }
            Object::Row(row) if self.is_csi_volume() => csi::event_payload(row),
            Object::Row(row) => row.value.clone(),
            Object::None => Value::Null,
        };
        Event {
            topic: self.topic().to_owned(),
            kind: self.kind.to_owned(),
            key: self.key().to_owned(),
            namespace: self.namespace().to_owned(),
            filter_keys: self.filter_keys(),
            index: self.index,
            payload: if matches!(self.object, Object::Variable(_)) {
                json!({ "Metadata": row, "Deleted": self.is_removed })
            } else if self.is_host_volume() || self.is_csi_volume() {
                json!({ "Volume": row })
            } else if self.is_auth_method() {
                json!({ "AuthMethod": row })
            } else {
                json!({ self.topic(): row })
            },
        }
    }
}

fn field<'a>(row: &'a Row, name: &str) -> &'a str {
    row.value[name].as_str().unwrap_or_default()
}

fn value<T: Serialize>(row: &T) -> Value {
    serde_json::to_value(row).unwrap_or_default()
}
