//! Finds the ports that tasks listen on and [`crate::undeclared_ports`] closes to the internet, for
//! task events, `job check` and `doctor`.

use std::collections::BTreeSet;
use std::time::Duration;

use stead_driver::{StoredHandle, port_filter};
use stead_model::exposure::{DEFAULT_PUBLIC_PORTS, NodeExposure};
use stead_model::{Allocation, Job, JobType, Task, TaskGroup, notice, project};
use stead_network::audit;
use stead_sys::backoff::Backoff;
use stead_sys::tasks::blocking;

use crate::context::ClientContext;
use crate::undeclared_ports::{ATTRIBUTE, open_without_declaration};
use crate::{ClientConfig, journal};

/// Delays between the checks of a task. The kernel has no event for a new listening socket.
const POLL_BACKOFF: Backoff =
    Backoff::new(Duration::from_millis(500), Duration::from_mins(5)).with_factor_percent(130);
/// Maximum number of ports in a message.
const MAX_NAMED: usize = 12;

/// The closed ports of one task.
#[derive(Debug)]
#[non_exhaustive]
pub struct ClosedPorts {
    /// The ports, as a clause.
    pub text: String,
    /// The line that opens the first of them.
    pub hint: String,
    /// Whether port 80 or 443 is among them.
    pub is_web_server: bool,
}

impl ClosedPorts {
    /// Describes those of `ports` that neither `alloc` declares nor the node's `public` list opens.
    pub(crate) fn among(
        mut ports: BTreeSet<u16>,
        alloc: &Allocation,
        public: &[u16],
    ) -> Option<Self> {
        let declared = alloc.allocated_resources.shared.ports.iter().map(|port| port.value);
        for open in declared.chain(open_without_declaration(public)) {
            ports.remove(&open);
        }
        let web = DEFAULT_PUBLIC_PORTS.into_iter().find(|port| ports.contains(port));
        let first = web.or_else(|| ports.first().copied())?;
        let mut named: Vec<String> = ports.iter().take(MAX_NAMED).map(u16::to_string).collect();
        named.extend((ports.len() > MAX_NAMED).then(|| "…".to_owned()));
        let (noun, verb) = if ports.len() == 1 { ("port", "is") } else { ("ports", "are") };
        let line = if alloc.job.as_deref().is_some_and(project::is_project) {
            format!("`-public SERVICE:{first}` to `stead compose up`")
        } else if public.contains(&first) {
            format!("`port \"p{first}\" {{ static = {first} }}` to the group's `network` block")
        } else {
            format!(
                "a `port` block with `static = {first}` and `host_network = \"public\"` to the group's `network`"
            )
        };
        Some(Self {
            text: format!("undeclared {noun} {} {verb} closed to the internet", named.join(", ")),
            hint: format!("to open {first}, add {line}"),
            is_web_server: web.is_some(),
        })
    }

    pub(crate) fn message(&self) -> String {
        format!("{}; hint: {}", self.text, self.hint)
    }
}

/// Returns the warning for a container of a service that selects the host's network, and has no port.
pub fn warning(job: &Job, group: &TaskGroup, task: &Task) -> Option<&'static str> {
    let mode = task.config.as_ref()?.get("network_mode")?;
    let mut networks = group.networks.iter().chain(&task.resources.networks);
    let is_service = matches!(job.kind, JobType::Service | JobType::System);
    (*mode == "host" && is_service && networks.all(|it| it.ports().next().is_none())).then_some(
        "it uses the host's network and declares no port, so its ports are closed to the internet; \
         hint: to open one, add a `port` block with `static = NUMBER` and `host_network = \"public\"`",
    )
}

/// Returns the node's `public_ports`, if it has a public address and closes undeclared ports.
pub(crate) fn policy(client: &ClientContext) -> Option<Vec<u16>> {
    let node = client.node.borrow();
    let exposure = NodeExposure::of(&node);
    let is_closing = node.attributes.contains_key(ATTRIBUTE) && exposure.has_public_address();
    is_closing.then(|| exposure.policy().public_ports.clone())
}

/// Returns the ports on which a filtered task listens. Blocks.
pub(crate) fn listening(task: &StoredHandle) -> BTreeSet<u16> {
    if port_filter::is_filtered(task) {
        audit::listening_ports(&port_filter::sockets(task))
    } else {
        BTreeSet::new()
    }
}

/// Passes the current notice about a running task to `report`, repeatedly. Returns if the task's
/// ports are not filtered.
pub(crate) async fn watch(
    client: &ClientContext,
    alloc: &Allocation,
    task: &StoredHandle,
    report: impl Fn(String),
) {
    let mut delays = POLL_BACKOFF.start();
    while let Some(public) = policy(client).filter(|_| port_filter::is_filtered(task)) {
        delays.sleep().await;
        let task = task.clone();
        let ports = blocking(move || Ok(listening(&task))).await.unwrap_or_default();
        let closed = ClosedPorts::among(ports, alloc, &public);
        report(
            closed.map_or_else(|| notice::ENDED.to_owned(), |it| format!("Its {}", it.message())),
        );
    }
}

/// Returns the closed ports of this node's tasks, each with the name of its task. Needs root.
pub fn of_node(config: &ClientConfig) -> Vec<(String, ClosedPorts)> {
    let journal = journal::inspect(&config.state_dir.join("client.db")).unwrap_or_default();
    let mut found = Vec::new();
    for (row, tasks) in journal.allocs.values().filter(|(row, _)| !row.ended) {
        for handle in tasks.values().filter_map(|task| task.handle.as_ref()) {
            let (task, job) = (handle.task.escape_debug(), row.alloc.job_id.escape_debug());
            let closed = ClosedPorts::among(listening(handle), &row.alloc, &config.ports.public);
            found.extend(closed.map(|it| (format!("task `{task}` of job `{job}`"), it)));
        }
    }
    found
}
