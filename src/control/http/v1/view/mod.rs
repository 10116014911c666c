//! Nomad's JSON views of model types: list stubs, and full objects with their legacy fields.
//! Pure: no I/O, clock or randomness.

use std::borrow::Cow;
use std::sync::Arc;

use serde::ser::SerializeMap as _;
use serde::{Serialize, Serializer};
use serde_json::{Map, Value, json};
use stead_model::allocation::{AllocNetworkStatus, ClientStatus, DesiredTransition, TaskEvent};
use stead_model::container::Record;
use stead_model::job::JobSummary;
use stead_model::resources::Resources;
use stead_model::{Allocation, Evaluation, Job, Node, Timestamp};

/// Serializes a value. Returns `null` on failure, which plain data never causes.
pub(crate) fn value<T: Serialize>(object: &T) -> Value {
    serde_json::to_value(object).unwrap_or_default()
}

pub(crate) fn job_stub(job: &Job, summary: Option<&JobSummary>, with_meta: bool) -> Value {
    let mut stub = json!({
        "ID": job.id,
        "ParentID": job.parent_id,
        "Name": job.name,
        "Namespace": job.namespace,
        "Datacenters": job.datacenters,
        "NodePool": job.node_pool,
        "Multiregion": job.multiregion,
        "Type": job.kind,
        "Priority": job.priority,
        "Periodic": job.periodic.is_some(),
        "ParameterizedJob": job.is_parameterized(),
        "Stop": job.stop,
        "Status": job.status,
        "StatusDescription": job.status_description,
        "JobSummary": summary.map(summary_view),
        "CreateIndex": job.create_index,
        "ModifyIndex": job.modify_index,
        "JobModifyIndex": job.job_modify_index,
        "SubmitTime": job.submit_time,
    });
    if with_meta && let Some(stub) = stub.as_object_mut() {
        stub.insert("Meta".to_owned(), value(&job.meta));
    }
    stub
}

/// Serializes a job summary. As in Nomad, a job without children has zero counts instead of null.
pub(crate) fn summary_view(summary: &JobSummary) -> Value {
    let mut view = value(summary);
    if view["Children"].is_null() {
        view["Children"] = json!({ "Pending": 0, "Running": 0, "Dead": 0 });
    }
    view
}

/// Optional parts of an allocation list stub.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AllocStubOptions {
    /// Include the allocated resources.
    pub(crate) resources: bool,
    /// Include the task states.
    pub(crate) task_states: bool,
}

pub(crate) fn alloc_stub(alloc: &Allocation, options: AllocStubOptions) -> Value {
    let tasks = if options.task_states { task_states(alloc) } else { Value::Null };
    let mut stub = json!({
        "ID": alloc.id,
        "EvalID": alloc.eval_id,
        "Name": alloc.name,
        "Namespace": alloc.namespace,
        "NodeID": alloc.node_id,
        "NodeName": alloc.node_name,
        "JobID": alloc.job_id,
        "JobType": alloc.job.as_ref().map(|job| job.kind).unwrap_or_default(),
        "JobVersion": alloc.version(),
        "TaskGroup": alloc.task_group,
        "DesiredStatus": alloc.desired_status,
        "DesiredDescription": alloc.desired_description,
        "DesiredTransition": transition_view(&alloc.desired_transition),
        "ClientStatus": alloc.client_status,
        "ClientDescription": alloc.client_description,
        "TaskStates": tasks,
        "DeploymentStatus": alloc.deployment_status,
        "FollowupEvalID": alloc.followup_eval_id,
        "NextAllocation": alloc.next_allocation,
        "RescheduleTracker": alloc.reschedule_tracker,
        "PreemptedAllocations": null_when_empty(value(&alloc.preempted_allocations)),
        "PreemptedByAllocation": alloc.preempted_by_allocation,
        "CreateIndex": alloc.create_index,
        "ModifyIndex": alloc.modify_index,
        "CreateTime": alloc.create_time,
        "ModifyTime": alloc.modify_time,
    });
    if options.resources
        && let Some(stub) = stub.as_object_mut()
    {
        stub.insert("AllocatedResources".to_owned(), value(&alloc.allocated_resources));
    }
    stub
}

/// As in Nomad, unset flags are null.
fn transition_view(transition: &DesiredTransition) -> Value {
    json!({
        "Migrate": transition.migrate,
        "Reschedule": transition.reschedule,
        "ForceReschedule": transition.force_reschedule,
        "NoShutdownDelay": transition.no_shutdown_delay,
        "MigrateDisablePlacement": transition.migrate_disable_placement,
    })
}

fn null_when_empty(list: Value) -> Value {
    if list.as_array().is_some_and(Vec::is_empty) { Value::Null } else { list }
}

/// Serializes a full allocation, with the legacy fields that older clients read.
pub(crate) fn alloc_view(alloc: &Allocation) -> Value {
    let mut view = value(alloc);
    view["TaskStates"] = task_states(alloc);
    // Services have their own routes.
    if let Some(view) = view.as_object_mut() {
        view.shift_remove("Services");
        view.shift_remove("ServiceDetails");
    }
    // In Nomad, a host-network allocation has an empty network status once it has started.
    if alloc.network_status.is_none() && alloc.client_status != ClientStatus::Pending {
        view["NetworkStatus"] = value(&AllocNetworkStatus::default());
    }
    if !alloc.desired_transition.is_none() {
        view["DesiredTransition"] = transition_view(&alloc.desired_transition);
    }
    let shared = Resources {
        disk_mb: alloc.allocated_resources.shared.disk_mb,
        networks: alloc.allocated_resources.shared.networks.clone(),
        ..Resources::default()
    };
    let mut total = shared.clone();
    let mut tasks = Map::new();
    for (name, given) in &alloc.allocated_resources.tasks {
        let memory_max = given.memory.memory_max_mb.max(given.memory.memory_mb);
        let own = Resources {
            cpu: given.cpu.cpu_shares,
            memory_mb: given.memory.memory_mb,
            memory_max_mb: given.memory.memory_max_mb,
            ..Resources::default()
        };
        total.cpu += own.cpu;
        total.memory_mb += own.memory_mb;
        total.memory_max_mb += memory_max;
        tasks.insert(name.clone(), value(&own));
    }
    view["Resources"] = value(&total);
    view["SharedResources"] = value(&shared);
    view["TaskResources"] = Value::Object(tasks);
    view["SigningKeyID"] = Value::String(String::new());
    view
}

fn task_states(alloc: &Allocation) -> Value {
    if alloc.task_states.is_empty() {
        return Value::Null;
    }
    let states = alloc.task_states.iter().map(|(name, state)| {
        let mut state = Cow::Borrowed(state);
        // A command can have a password. The list of containers has it for authorized callers.
        if !Record::of(&state).command.is_empty() {
            Record::edit(state.to_mut(), Timestamp::NEVER, |record| record.command.clear());
        }
        let mut view = value(&state);
        view["Events"] = null_when_empty(state.events.iter().map(event_view).collect());
        (name.clone(), view)
    });
    Value::Object(states.collect())
}

/// Serializes a task event, with the legacy flat fields that older clients read.
fn event_view(event: &TaskEvent) -> Value {
    let detail = |key: &str| event.details.get(key).cloned().unwrap_or_default();
    let number = |key: &str| detail(key).parse::<i64>().unwrap_or(0);
    let nanos = |key: &str| {
        stead_api::duration::parse(&detail(key)).map_or_else(|_| number(key), |duration| duration.0)
    };
    json!({
        "Type": event.kind,
        "Time": event.time,
        "DisplayMessage": event.display_message,
        "Details": event.details,
        "Message": event.message,
        "FailsTask": detail("fails_task") == "true",
        "RestartReason": detail("restart_reason"),
        "SetupError": detail("setup_error"),
        "DriverError": detail("driver_error"),
        "DriverMessage": detail("driver_message"),
        "ExitCode": number("exit_code"),
        "Signal": number("signal"),
        "KillReason": detail("kill_reason"),
        "KillTimeout": nanos("kill_timeout"),
        "KillError": detail("kill_error"),
        "StartDelay": number("start_delay"),
        "DownloadError": detail("download_error"),
        "ValidationError": detail("validation_error"),
        "DiskLimit": number("disk_limit"),
        "FailedSibling": detail("failed_sibling"),
        "VaultError": detail("vault_renewal_error"),
        "TaskSignalReason": detail("task_signal_reason"),
        "TaskSignal": detail("task_signal"),
        "GenericSource": detail("generic_source"),
    })
}

/// Serializes an evaluation, for both single reads and lists.
pub(crate) fn eval_view(eval: &Evaluation) -> Value {
    value(eval)
}

/// Returns the stub used in `RelatedEvals`.
pub(crate) fn eval_stub(eval: &Evaluation) -> Value {
    let wait_until = (!eval.wait_until.is_never()).then(|| eval.wait_until.rfc3339());
    json!({
        "ID": eval.id,
        "Namespace": eval.namespace,
        "Priority": eval.priority,
        "Type": eval.kind,
        "TriggeredBy": eval.triggered_by,
        "JobID": eval.job_id,
        "NodeID": eval.node_id,
        "DeploymentID": eval.deployment_id,
        "Status": eval.status,
        "StatusDescription": eval.status_description,
        "WaitUntil": wait_until,
        "NextEval": eval.next_eval,
        "PreviousEval": eval.previous_eval,
        "BlockedEval": eval.blocked_eval,
        "CreateIndex": eval.create_index,
        "ModifyIndex": eval.modify_index,
        "CreateTime": eval.create_time,
        "ModifyTime": eval.modify_time,
    })
}

/// Optional parts of a node list stub.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct NodeStubOptions {
    /// Include the total and reserved resources.
    pub resources: bool,
    /// Include the `os.name` attribute.
    pub os: bool,
}

/// A node list stub. Serialized directly, without an intermediate `Value`, because the node list is
/// polled often.
#[derive(Debug)]
pub(crate) struct NodeStub {
    pub node: Arc<Node>,
    pub options: NodeStubOptions,
}

impl Serialize for NodeStub {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { node, options } = self;
        let address = node.http_addr.rsplit_once(':').map_or(&*node.http_addr, |(host, _)| host);
        let attribute = |name| node.attributes.get(name).map(String::as_str).unwrap_or_default();
        let mut stub = serializer.serialize_map(None)?;
        stub.serialize_entry("Address", address.trim_matches(['[', ']']))?;
        stub.serialize_entry("ID", &node.id)?;
        stub.serialize_entry("Datacenter", &node.datacenter)?;
        stub.serialize_entry("Name", &node.name)?;
        stub.serialize_entry("NodePool", &node.node_pool)?;
        stub.serialize_entry("NodeClass", &node.node_class)?;
        stub.serialize_entry("Version", attribute("nomad.version"))?;
        stub.serialize_entry("Drain", &node.drain_strategy.is_some())?;
        stub.serialize_entry("SchedulingEligibility", &node.scheduling_eligibility)?;
        stub.serialize_entry("Status", &node.status)?;
        stub.serialize_entry("StatusDescription", &node.status_description)?;
        stub.serialize_entry("Drivers", &node.drivers)?;
        stub.serialize_entry("HostVolumes", &node.host_volumes)?;
        stub.serialize_entry("LastDrain", &node.last_drain)?;
        stub.serialize_entry("CreateIndex", &node.create_index)?;
        stub.serialize_entry("ModifyIndex", &node.modify_index)?;
        if options.os {
            stub.serialize_entry("Attributes", &json!({ "os.name": attribute("os.name") }))?;
        }
        if options.resources {
            stub.serialize_entry("NodeResources", &node.node_resources)?;
            stub.serialize_entry("ReservedResources", &node.reserved_resources)?;
        }
        stub.end()
    }
}

/// Serializes a full node, with its secret blanked.
pub(crate) fn node_view(node: &Node) -> Value {
    let mut view = value(node);
    view["SecretID"] = Value::String(String::new());
    view["Drain"] = Value::Bool(node.drain_strategy.is_some());
    view
}

#[cfg(test)]
mod tests;
