//! Typed views of API responses, with only the fields that the CLI and the web UI read.
//!
//! The agent may be older or newer than the CLI, so decoding is lenient. `stead_api::decode`
//! treats `null` and missing fields as zero values and ignores unknown fields. Statuses are
//! strings rather than `model`'s enums, so that an unknown status is shown instead of rejected.
//! [`status`] has the enums for decisions.
//! Nested objects without enums reuse `model`'s types.
//!
//! These types are never serialized: `-json` and `-t` print the server's JSON, not a copy of it.
//! They gain fields in any release, and are not part of the stable interface.
//!
//! Pure: no I/O, clock or randomness.

#[doc(hidden)]
pub mod access;
pub mod account;
mod alert;
mod alloc;
mod auth;
mod backup;
mod backup_health;
mod backup_setup;
mod backup_target;
mod capacity;
mod cluster;
mod connect;
mod data;
pub mod devices;
mod failover;
pub mod failures;
mod frames;
pub mod git;
mod health;
mod history;
mod ingress;
mod job;
mod join;
mod mesh;
mod moves;
mod node;
mod objects;
mod operation;
pub mod placement;
mod port;
pub mod reach;
mod scaling;
mod scheduling;
#[doc(hidden)]
pub mod server_move;
mod standby;
mod start;
pub mod status;
mod update;

pub use alert::*;
pub use alloc::*;
pub use auth::*;
pub use backup::*;
pub use backup_health::*;
pub use backup_setup::*;
pub use backup_target::*;
pub use capacity::*;
pub use cluster::*;
pub use connect::*;
pub use data::*;
pub use failover::*;
pub use frames::*;
pub use health::*;
pub use history::*;
pub use ingress::*;
pub use job::*;
pub use join::*;
pub use mesh::*;
pub use moves::*;
pub use node::*;
pub use objects::*;
pub use operation::*;
pub use port::*;
pub use scaling::*;
pub use scheduling::*;
pub use standby::*;
pub use stead_model::trash::{TrashEntry, TrashList, trash_notice};
pub use update::*;

// The responses that several crates read.
stead_sys::share_json_readers![
    AclPolicy,
    AclToken,
    AgentSelf,
    AlertReport,
    AllocStats,
    Allocation,
    AuthMethod,
    AutoscalerStatus,
    BackupConfigured,
    BackupOverview,
    BackupSetup,
    CheckResult,
    ClusterHealth,
    ConnectStatus,
    DataCopies,
    DataListing,
    DataOperation,
    Deployment,
    Evaluation,
    Failover,
    Finding,
    HostStats,
    ImageUpdates,
    IngressReport,
    Job,
    JobData,
    JobPlan,
    JobStub,
    JobVersions,
    Members,
    MeshStatus,
    Move,
    Namespace,
    Node,
    NodeStub,
    RaftConfiguration,
    RestorePlan,
    ScaleStatus,
    ServiceInstance,
    Standby,
    UsageHistory,
    VariableStub,
    WriteResult,
    account::User,
    git::Log,
    git::Repository,
    reach::AppReach
];

#[cfg(test)]
mod tests {
    use serde::de::value::Error;
    use serde::de::{DeserializeOwned, Deserializer, Error as _, Visitor};
    use serde_json::{Value, json};
    use stead_api::decode::from_value as decode;

    use super::*;

    /// A deserializer that only records the field names of the struct that it is used for.
    struct FieldNames<'a>(&'a mut &'static [&'static str]);

    impl<'de> Deserializer<'de> for FieldNames<'_> {
        type Error = Error;

        fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
            Err(Error::custom("not a struct"))
        }

        fn deserialize_struct<V: Visitor<'de>>(
            self,
            _: &'static str,
            fields: &'static [&'static str],
            _: V,
        ) -> Result<V::Value, Error> {
            *self.0 = fields;
            Err(Error::custom("recorded"))
        }

        serde::forward_to_deserialize_any! {
            bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit
            unit_struct newtype_struct seq tuple tuple_struct map enum identifier ignored_any
        }
    }

    /// Asserts that `T` decodes with all fields missing, with all fields null, and with an extra
    /// one.
    fn check<T: DeserializeOwned>() {
        let name = std::any::type_name::<T>();
        let mut fields: &[&str] = &[];
        assert!(T::deserialize(FieldNames(&mut fields)).is_err() && !fields.is_empty(), "{name}");
        let nulls = fields.iter().map(|field| (*field, Value::Null)).collect();
        for json in [Value::Null, json!({}), nulls, json!({ "AddedLater": [{ "A": 1 }] })] {
            if let Err(error) = decode::<T>(json.clone()) {
                panic!("{name} from {json}: {error}");
            }
        }
    }

    #[test]
    fn job_and_allocation_types_tolerate_null_missing_and_unknown_fields() {
        check::<Allocation>();
        check::<AllocHealth>();
        check::<TaskState>();
        check::<TaskEvent>();
        check::<CheckResult>();
        check::<AllocStats>();
        check::<TaskStats>();
        check::<ResourceUsage>();
        check::<CpuStats>();
        check::<MemoryStats>();
        check::<FileInfo>();
        check::<StreamFrame>();
        check::<ExecFrame>();
        check::<ExecOutput>();
        check::<ExecResult>();
        check::<Job>();
        check::<TaskGroup>();
        check::<Task>();
        check::<TaskAction>();
        check::<JobStub>();
        check::<JobReport>();
        check::<Suspect>();
        check::<CountLimits>();
        check::<JobVersions>();
        check::<DiffHeader>();
        check::<JobAction>();
        check::<WriteResult>();
        check::<JobPlan>();
        check::<JobValidation>();
        check::<ScaleStatus>();
        check::<GroupScaleStatus>();
        check::<ScalingEvent>();
        check::<AutoscalerStatus>();
        check::<AutoscalerPolicy>();
        check::<AutoscalerCheck>();
        check::<Evaluation>();
        check::<DeletedEvals>();
        check::<Deployment>();
        check::<SchedulerConfigResponse>();
        check::<SchedulerConfig>();
        check::<PreemptionConfig>();
        check::<SchedulerConfigUpdate>();
    }

    #[test]
    fn node_and_cluster_types_tolerate_null_missing_and_unknown_fields() {
        check::<Node>();
        check::<NodeStub>();
        check::<NodeMeta>();
        check::<HostStats>();
        check::<HostMemory>();
        check::<HostDisk>();
        check::<UsageHistory>();
        check::<UsageSeries>();
        check::<UsageFigures>();
        check::<NodePool>();
        check::<Image>();
        check::<ImageUser>();
        check::<ImageEvent>();
        check::<LayerProgress>();
        check::<RemovedImages>();
        check::<Namespace>();
        check::<NamespaceCapabilities>();
        check::<Described>();
        check::<NamespaceServices>();
        check::<ServiceStub>();
        check::<ServiceInstance>();
        check::<Finding>();
        check::<IngressStatus>();
        check::<IngressRoute>();
        check::<MeshStatus>();
        check::<MeshNode>();
        check::<Standby>();
        check::<VariableStub>();
        check::<AclPolicy>();
        check::<AclToken>();
        check::<AuthMethod>();
        check::<AuthMethodConfig>();
        check::<ClientAssertion>();
        check::<BindingRule>();
        check::<AuthUrl>();
        check::<CreatedOneTimeToken>();
        check::<OneTimeToken>();
        check::<ExchangedToken>();
        check::<SearchResult>();
        check::<PrefixMatch>();
        check::<AgentSelf>();
        check::<AgentConfig>();
        check::<UiConfig>();
        check::<SteadConfig>();
        check::<AgentHttp>();
        check::<ServerConfig>();
        check::<Members>();
        check::<Member>();
        check::<JoinResult>();
        check::<JoinToken>();
        check::<RaftConfiguration>();
        check::<RaftPeer>();
        check::<RaftInfo>();
        check::<ResizeEvent>();
        check::<AutopilotConfig>();
        check::<ClusterHealth>();
        check::<ServerHealth>();
        check::<RootKey>();
        check::<RotatedKey>();
    }

    #[test]
    fn reused_model_types_tolerate_null_missing_and_unknown_fields() {
        check::<stead_model::AllocMetric>();
        check::<stead_model::AllocatedResources>();
        check::<stead_model::NetworkResource>();
        check::<stead_model::acl::AclRole>();
        check::<stead_model::acl::JobAcl>();
        check::<stead_model::deployment::DeploymentState>();
        check::<stead_model::job::JobSubmission>();
        check::<stead_model::job::JobSummary>();
        check::<stead_model::job::JobVersionTag>();
        check::<stead_model::metric::NodeScore>();
        check::<stead_model::node::DrainStrategy>();
        check::<stead_model::node::DriverInfo>();
        check::<stead_model::node::NodeEvent>();
        check::<stead_model::node::NodeReservedResources>();
        check::<stead_model::node::NodeResources>();
        check::<stead_model::plan::DesiredUpdates>();
        check::<stead_model::plan::PlanAnnotations>();
        check::<stead_model::policy::ParameterizedJobConfig>();
        check::<stead_model::policy::PeriodicConfig>();
        check::<stead_model::resources::AllocatedPort>();
        check::<stead_model::resources::AllocatedTaskResources>();
        check::<stead_model::service::ServiceRegistration>();
    }

    #[test]
    fn unknown_statuses_are_kept() {
        let eval = json!({ "Status": "deferred", "TriggeredBy": "new-trigger" });
        let eval: Evaluation = decode(eval).unwrap();
        assert_eq!([eval.status, eval.triggered_by], ["deferred", "new-trigger"]);
    }

    #[test]
    fn a_field_of_the_wrong_type_is_named_in_the_error() {
        let alloc = json!({ "TaskStates": { "web": { "Restarts": "many" } } });
        let error = decode::<Allocation>(alloc).unwrap_err().to_string();
        assert!(error.contains("TaskStates.web.Restarts: "), "{error}");
    }
}
