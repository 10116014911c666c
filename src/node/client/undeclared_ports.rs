//! Keeps the ports private that tasks open in the host's network without declaring them, and finds
//! the open ones for `doctor`.
//!
//! [`stead_network::undeclared`] tags packets from outside, and [`port_filter`] drops them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;

use stead_driver::{Driver, DriverError, Plan, TaskContext, TaskHandle, port_filter};
use stead_model::exposure::{DEFAULT_PUBLIC_PORTS, DefaultScope, Filtering, NodeExposure, Reach};
use stead_model::task_network::{Bridging, NetworkMode, TaskNetwork};
use stead_model::{Node, TaskGroup};
use stead_network::NetworkConfig;
use stead_network::audit::{self, PublicPort};
use stead_network::undeclared::{HostTasks, OUTSIDE_TAG};
use stead_sys::error;
use stead_sys::tasks::blocking;

use crate::context::ClientContext;
use crate::journal::{self, Recovered};
use crate::{ClientConfig, InitializedClient, exposure};

/// Attribute of a node that filters undeclared ports.
pub(crate) const ATTRIBUTE: &str = "stead.ports.undeclared";

impl InitializedClient {
    /// Keeps the undeclared ports of tasks private, if the node does so for declared ports.
    #[must_use]
    pub fn filtering_undeclared_ports(mut self, is_enabled: bool) -> Self {
        let policy = exposure::policy(&self.config);
        if is_enabled
            && policy.filtering == Filtering::All
            && policy.default_scope != DefaultScope::Wildcard
        {
            self.node.attributes.insert(ATTRIBUTE.to_owned(), "private".to_owned());
            self.deps.drivers.drop_tagged_packets(OUTSIDE_TAG);
        }
        self
    }
}

/// Returns `None` if the node does not filter undeclared ports.
fn host_tasks(node: &Node, allocs: impl IntoIterator<Item = String>) -> Option<HostTasks> {
    node.attributes.contains_key(ATTRIBUTE).then(|| {
        let exposure = NodeExposure::of(node);
        HostTasks {
            allocs: allocs.into_iter().collect(),
            public_ports: open_without_declaration(&exposure.policy().public_ports),
            admits_peers: exposure.reach("", None, false) == Reach::Cluster,
        }
    })
}

/// Ports 80 and 443 are listed for web servers, but many apps also serve their admin page there.
pub(crate) fn open_without_declaration(listed: &[u16]) -> Vec<u16> {
    listed.iter().copied().filter(|port| !DEFAULT_PUBLIC_PORTS.contains(port)).collect()
}

fn may_use_host_network(group: &TaskGroup) -> bool {
    group.bridging() == Bridging::Mixed
        || group.tasks.iter().filter(|task| task.driver != "mock_driver").any(|task| {
            group.task_network(task) == TaskNetwork::Host
                || matches!(group.mode_of(task), NetworkMode::Interpolated)
        })
}

/// Returns the previous agent's allocations, whose rules must stay without a gap.
pub(crate) fn recovered(node: &Node, recovered: &Recovered) -> HostTasks {
    let rows = recovered.allocs.values().map(|(row, _)| row);
    let rows = rows.filter(|row| !row.ended && row.alloc.group().is_some_and(may_use_host_network));
    host_tasks(node, rows.map(|row| row.alloc.id.to_string())).unwrap_or_default()
}

/// Applies a change of the node's addresses.
pub(crate) async fn follow(client: &ClientContext, node: &Node) {
    if let Some(tasks) = host_tasks(node, None)
        && let Some(network) = client.networks.opened().await
        && let Err(error) = network.filter_undeclared(tasks).await
    {
        tracing::warn!(error = %error::chain(&error), "failed to update the filter of undeclared ports");
    }
}

/// Starts a task. In the host's network, the rules are installed first.
pub(crate) async fn start_task(
    client: &ClientContext,
    driver: &Driver,
    plan: Plan,
    context: TaskContext,
) -> Result<TaskHandle, DriverError> {
    Box::pin(prepare(client, &plan, &context)).await?;
    Box::pin(driver.start(plan, context)).await
}

/// As for declared ports, only a host without a public address may lack the rules.
async fn prepare(
    client: &ClientContext,
    plan: &Plan,
    context: &TaskContext,
) -> Result<(), DriverError> {
    let tasks = host_tasks(&client.node.borrow(), [context.alloc_id.clone()]);
    let Some(tasks) = tasks.filter(|_| plan.is_in_host_network(context)) else { return Ok(()) };
    let Err(cause) = install(client, tasks).await else { return Ok(()) };
    if blocking(audit::public_addresses).await.is_ok_and(|public| public.is_empty()) {
        tracing::warn!(alloc = %context.alloc_id, task = %context.task, error = %cause, "failed to filter the undeclared ports of a task");
        return Ok(());
    }
    let reason = format!(
        "failed to keep its ports in the host's network private: {cause}; hint: use the bridge, or \
         set `client {{ filter_undeclared_ports = false }}` to leave undeclared ports public"
    );
    Err(DriverError::Start { task: context.task.clone(), reason })
}

async fn install(client: &ClientContext, tasks: HostTasks) -> Result<(), String> {
    port_filter::check_support()?;
    let network = client.networks.get().await.map_err(|error| error::chain(&error))?;
    let network = network.ok_or("this agent cannot create networks")?;
    network.filter_undeclared(tasks).await.map_err(|error| error::chain(&error))
}

/// The task that has opened a public port.
#[derive(Debug, Clone)]
pub struct TaskPort {
    /// The task and its job, for display.
    pub owner: String,
    /// Instructions that close the port. `None` if the operator has made it public.
    pub hint: Option<String>,
}

/// The ports that answer on a public address.
#[derive(Debug)]
pub struct PublicPorts {
    /// All of them.
    pub all: BTreeMap<u16, PublicPort>,
    /// Those that a task has opened without declaring them.
    pub undeclared: BTreeMap<u16, TaskPort>,
}

/// Lists the ports on the `public` addresses from the kernel and the journal. Needs root.
pub fn public_ports(
    config: Option<&ClientConfig>,
    network: &NetworkConfig,
    public: &[IpAddr],
) -> io::Result<PublicPorts> {
    let journal = config.and_then(|it| journal::inspect(&it.state_dir.join("client.db")));
    let (journal, mut tasks) = (journal.unwrap_or_default(), Vec::new());
    let mut filtered = BTreeSet::new();
    for (row, rows) in journal.allocs.values().filter(|(row, _)| !row.ended) {
        for handle in rows.values().filter_map(|task| task.handle.as_ref()) {
            let sockets = port_filter::sockets(handle);
            if port_filter::is_filtered(handle) {
                filtered.extend(sockets.iter().copied());
            }
            tasks.push((&row.alloc, &handle.task, sockets));
        }
    }
    let survey = audit::survey(network, public, &filtered)?;
    let mut undeclared = BTreeMap::new();
    for (number, inode) in survey.sockets {
        let found = tasks.iter().find(|(_, _, sockets)| sockets.contains(&inode));
        let Some(((alloc, task, _), config)) = found.zip(config) else { continue };
        if alloc.allocated_resources.shared.ports.iter().any(|port| port.value == number) {
            continue;
        }
        let (task, job) = (task.escape_debug(), alloc.job_id.as_str().escape_debug());
        let owner = format!("an undeclared port of task `{task}` of job `{job}`");
        let is_wanted = config.ports.default_scope == DefaultScope::Wildcard
            || open_without_declaration(&config.ports.public).contains(&number);
        let hint =
            (!is_wanted).then(|| hint(config, number, survey.tags_packets, alloc.id.as_str()));
        undeclared.insert(number, TaskPort { owner, hint });
    }
    Ok(PublicPorts { all: survey.ports, undeclared })
}

/// Returns the IDs of the jobs with a task that can open a port despite the filter. Needs root.
pub fn bypassing_jobs(config: &ClientConfig) -> BTreeSet<String> {
    let journal = journal::inspect(&config.state_dir.join("client.db")).unwrap_or_default();
    let found = journal.allocs.values().filter(|(row, tasks)| {
        !row.ended
            && tasks.values().filter_map(|it| it.handle.as_ref()).any(port_filter::can_bypass)
    });
    found.map(|(row, _)| row.alloc.job_id.clone()).collect()
}

fn hint(config: &ClientConfig, port: u16, tags_packets: bool, alloc_id: &str) -> String {
    let close = match port_filter::check_support() {
        Err(cause) => format!("declare it in the job, as this host cannot filter others ({cause})"),
        Ok(()) if tags_packets => format!("run `stead alloc restart {alloc_id}`"),
        Ok(()) => {
            "set `client { filter_undeclared_ports = true }` and restart the agent".to_owned()
        }
    };
    let first = if config.safe_defaults { "" } else { "set `safe_defaults = true`, " };
    let keep = if DEFAULT_PUBLIC_PORTS.contains(&port) {
        "declare it as a public port of the job"
    } else {
        "add it to `client.public_ports`"
    };
    format!("to close it, {first}{close}; to keep it public, {keep}")
}
