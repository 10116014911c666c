//! Finds the gated features that a job, a command or a state uses.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use serde_json::Value;
use stead_model::acl::{MAINTENANCE_NAMESPACE, is_reserved_namespace};
use stead_model::isolation::ISOLATION_META;
use stead_model::network::NetworkResource;
use stead_model::port_binding::{Binding, are_disjoint};
use stead_model::resources::AllocatedPort;
use stead_model::task::CONTAINERD;
use stead_model::{Allocation, Job, Plan, Port, VariableKey, connect, sleep, standby};
use stead_state::records::RECORD_TABLE;
use stead_state::{Operation, RowTable, State};

use super::Gate;
use crate::lease::Lease;
use crate::secrets::has_generated_rsa_key;

/// By the prefix of the path in `_maintenance`.
const VARIABLES: [(&str, Gate); 4] = [
    ("account/users/", Gate::USERS),
    ("backup/targets/", Gate::BACKUP_TARGETS),
    ("git/repositories/", Gate::GIT),
    ("ingress/addresses", Gate::PUBLIC_ADDRESSES),
];
/// A change checks its gate itself, because one that an older leader has begun must continue.
const CHANGE_JOURNALS: &str = "changes/journals/";
/// Every node announces itself here, with only public data.
const MESH_NODES: &str = "mesh/nodes/";
/// By the prefix of the row's key.
const RECORDS: [(&str, Gate); 2] =
    [("acl/auth-method/", Gate::AUTH_METHODS), ("csi-volume/", Gate::CSI_VOLUMES)];

pub(super) fn of_state(state: &State) -> BTreeSet<Gate> {
    let mut gates: BTreeSet<Gate> = state.jobs().flat_map(|job| of_job(state, job)).collect();
    gates.extend(state.variables().filter_map(|it| of_variable(&it.metadata.key)));
    for table in [RECORD_TABLE, RowTable::Namespaces] {
        gates.extend(state.rows(table).filter_map(|(key, row)| of_row(table, key, &row.value)));
    }
    for lease in Lease::all(state) {
        gates.insert(if lease.holds.is_empty() { Gate::DATA_OPERATIONS } else { Gate::CHANGES });
    }
    if state.variables_by_prefix(MAINTENANCE_NAMESPACE, CHANGE_JOURNALS).next().is_some() {
        gates.insert(Gate::CHANGES);
    }
    if state.root_keys().any(|key| has_generated_rsa_key(&key.id)) {
        gates.insert(Gate::RSA_KEYS);
    }
    gates
}

pub(super) fn of_job(state: &State, job: &Job) -> BTreeSet<Gate> {
    let has_range = |port: &Port| Binding::of(&port.label).is_some_and(|it| it.range.is_some());
    let is_shared = |port: &Port| {
        let mut all = state.jobs().filter(|it| !it.stop).flat_map(|it| ports(it)).chain(ports(job));
        port.value > 0
            && all.any(|it| it.value == port.value && are_disjoint(&it.label, &port.label))
    };
    let mut tasks = job.task_groups.iter().flat_map(|group| &group.tasks);
    let mut native = job.task_groups.iter().flat_map(connect::native_services);
    let uses = [
        (Gate::STANDBY, standby::Settings::of(job).is_some()),
        (Gate::AUTOMATIC_FAILOVER, standby::is_automatic(job)),
        (Gate::SLEEP, sleep::Settings::of(job).is_some()),
        (Gate::PORT_RANGES, ports(job).any(has_range)),
        (Gate::SHARED_PORTS, ports(job).any(is_shared)),
        (Gate::DRIVERS, tasks.any(|it| [CONTAINERD, "java", "qemu"].contains(&it.driver.as_str()))),
        (Gate::CONNECT_NATIVE, native.next().is_some()),
    ];
    uses.into_iter().filter_map(|(gate, is_used)| is_used.then_some(gate)).collect()
}

/// Returns the feature that a command starts to use. It does not cover [`of_job`].
pub(super) fn of_command(state: &State, intent: &Operation) -> Option<Gate> {
    match intent {
        Operation::PutVariable { key, .. } if state.variable(key).is_none() => of_variable(key),
        Operation::PutRow { table, key, row, .. } => {
            let stored = state.row(*table, key).and_then(|it| of_row(*table, key, &it.value));
            of_row(*table, key, row).filter(|_| stored.is_none())
        }
        Operation::ApplyPlan { plan, .. } => of_plan(state, plan),
        Operation::RegisterJob { first_plan: Some(first), .. } => of_plan(state, &first.plan),
        _ => None,
    }
}

/// Covers the jobs that an older leader has registered, or that predate a downgrade.
fn of_plan(state: &State, plan: &Plan) -> Option<Gate> {
    let has_shared_port = plan.node_allocation.iter().any(|(node, placed)| {
        let live = state.allocs_by_node(node).filter(|alloc| !alloc.is_client_terminal());
        let all: Vec<_> = live.map(|alloc| &**alloc).chain(placed).flat_map(allocated).collect();
        placed.iter().flat_map(allocated).any(|port| {
            all.iter().any(|it| it.value == port.value && are_disjoint(&it.label, &port.label))
        })
    });
    has_shared_port.then_some(Gate::SHARED_PORTS)
}

fn of_variable(key: &VariableKey) -> Option<Gate> {
    if &*key.namespace == MAINTENANCE_NAMESPACE && key.path.starts_with(MESH_NODES) {
        return None;
    }
    is_reserved_namespace(&key.namespace)
        .then(|| by_prefix(&VARIABLES, &key.path).unwrap_or(Gate::RESERVED_VARIABLES))
}

fn of_row(table: RowTable, key: &str, row: &Value) -> Option<Gate> {
    if table == RECORD_TABLE {
        return by_prefix(&RECORDS, key);
    }
    let is_isolated = row["Meta"][ISOLATION_META].as_str().is_some_and(|it| it != "false");
    (table == RowTable::Namespaces && is_isolated).then_some(Gate::ISOLATED_NAMESPACES)
}

fn by_prefix(gates: &[(&str, Gate)], key: &str) -> Option<Gate> {
    gates.iter().find(|(prefix, _)| key.starts_with(*prefix)).map(|(_, gate)| *gate)
}

fn ports(job: &Job) -> impl Iterator<Item = &Port> {
    job.task_groups.iter().flat_map(|group| &group.networks).flat_map(NetworkResource::ports)
}

fn allocated(alloc: &Allocation) -> &[AllocatedPort] {
    &alloc.allocated_resources.shared.ports
}
