//! Runs the steps of a task's start that change nothing, for `stead job check`.
//!
//! The allocation exists only in the request, so the node cannot query the servers for it. The report
//! lists the queries instead, and the leader repeats the request with their results.
//! `workload`, `template` and `task` each have the part that uses their code.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use stead_model::allocation::AllocNetworkStatus;
use stead_model::node::HostVolumeInfo;
use stead_model::task_network::TaskNetwork;
use stead_model::{Allocation, consul, vault};
use stead_network::port_owner::{self, PortOwnerInfo};
use stead_network::types::Protocol;
use stead_sys::error;

use crate::ClientEndpoint;
use crate::alloc::registration::{RegistrationContext, resolve_services};
use crate::context::ClientContext;
use crate::task::prepare::{self, PrepareError, TaskRef, TaskSandbox};
use crate::upstream::{WatchQuery, WatchResult};
use crate::{task, template, workload};

/// A query of the servers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Lookup {
    /// Services or variables.
    Native(WatchQuery),
    /// The built-in catalog or keys.
    Consul(consul::Request),
    /// The built-in store, with whether the job itself makes the query.
    Vault(vault::Query, bool),
}

/// Result of the [`Lookup`] variant of the same name.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Found {
    Native(Box<WatchResult>),
    Consul(Box<consul::Response>),
    Vault(vault::Response),
    /// The servers' error.
    Refused(String),
}

/// The task to examine, with the results of the lookups so far.
#[derive(Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Request {
    pub alloc: Arc<Allocation>,
    pub task: String,
    pub found: Vec<(Lookup, Found)>,
    /// Set if a move or a failover brings the task to this node.
    #[doc(hidden)]
    #[serde(default)]
    pub arrival: Option<Arrival>,
}

/// The data that reaches the node before the task starts. Its image does so too.
#[doc(hidden)]
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Arrival {
    pub paths: Vec<PathBuf>,
    /// Further entries of `Node::host_volumes`.
    pub volumes: BTreeMap<String, HostVolumeInfo>,
}

/// The result of a dry run.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
#[non_exhaustive]
pub struct Report {
    /// Reasons why the start fails or waits.
    pub problems: BTreeSet<String>,
    /// Conditions that only a real start can test.
    pub unverified: BTreeSet<String>,
    /// Findings that do not prevent the start.
    #[serde(default)]
    pub warnings: BTreeSet<String>,
    /// The lookups without which the report is incomplete.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lookups: Vec<Lookup>,
    /// Whether the request's arrival was considered, which a node of 0.3.0 cannot do.
    #[doc(hidden)]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_arrival: bool,
}

/// A dry run in progress.
pub(crate) struct DryRun<'a> {
    pub client: &'a ClientContext,
    pub task_ref: TaskRef<'a>,
    pub report: Report,
    /// The ports on which the running version of the task listens.
    pub listening: BTreeSet<u16>,
    pub arrival: Option<&'a Arrival>,
    found: &'a [(Lookup, Found)],
}

impl DryRun<'_> {
    /// Returns the result of a lookup, or adds it to the report.
    pub(crate) fn look_up(&mut self, lookup: Lookup) -> Option<Found> {
        if let Lookup::Vault(query, _) = &lookup
            && self.task_ref.task.vault.is_some()
            && self.vault_paths().is_some_and(|paths| paths.contains(query.path()))
        {
            self.unverified(format!("{query} goes to the Vault server, which was not queried"));
            return None;
        }
        if matches!(lookup, Lookup::Consul(_)) && self.client.consul.is_remote() {
            self.unverified("its templates read from a real Consul, which was not queried");
            return None;
        }
        let found = self.found.iter().find(|(known, _)| *known == lookup);
        if found.is_none() && !self.report.lookups.contains(&lookup) {
            self.report.lookups.push(lookup);
        }
        found.map(|(_, found)| found.clone())
    }

    pub(crate) fn vault_paths(&self) -> Option<vault::ServerPaths> {
        vault::ServerPaths::of(&self.client.node.borrow())
    }

    pub(crate) fn problem(&mut self, text: impl Into<String>) {
        self.report.problems.insert(text.into());
    }

    pub(crate) fn unverified(&mut self, text: impl Into<String>) {
        self.report.unverified.insert(text.into());
    }

    /// Reports the error of a file that does not exist before the start.
    pub(crate) fn absent_file(&mut self, error: &str) {
        let TaskRef { group, task, .. } = self.task_ref;
        let has_earlier_task = group.tasks.iter().any(|it| it.lifecycle != task.lifecycle);
        if has_earlier_task || !task.artifacts.is_empty() || task.dispatch_payload.is_some() {
            self.unverified(format!(
                "an artifact, a payload or another task must create a file: {error}"
            ));
        } else {
            self.problem(error);
        }
    }

    /// Each step that ends the run early has added its reason to the report.
    fn run(&mut self) -> Result<(), PrepareError> {
        let (client, TaskRef { alloc, group, task, .. }) = (self.client, self.task_ref);
        if !task.artifacts.is_empty() {
            self.unverified("its artifacts were not downloaded");
        }
        // The addresses are assigned at the start. These are reserved for documentation.
        let has_network = group.tasks.iter().any(|it| group.task_network(it) == TaskNetwork::Group);
        let status = has_network.then(|| AllocNetworkStatus {
            address: "192.0.2.2".to_owned(),
            address_ipv6: "2001:db8::2".to_owned(),
            ..AllocNetworkStatus::default()
        });
        let (node, region) = (Arc::clone(&client.node.borrow()), client.settings.region.as_str());
        let services = RegistrationContext { alloc, node: &node, region, inside: status.as_ref() };
        self.report.problems.extend(resolve_services(services).1);
        let Some(given) = workload::dry_run::credentials(self)? else { return Ok(()) };
        let netns = has_network.then(Default::default);
        let sandbox =
            TaskSandbox { netns, status: status.clone(), given, ..TaskSandbox::default() };
        let (mut environment, dirs) = prepare::env_and_dirs(client, alloc, &task.name, &sandbox)?;
        let rendered =
            template::dry_run::render(self, services, &environment, &dirs, &sandbox.given);
        let Some(rendered) = rendered else { return Ok(()) };
        environment.extend(rendered.environment);
        task::dry_run::examine(self, &sandbox, environment, dirs, &rendered.files)
    }
}

impl ClientEndpoint {
    /// Examines a task of an allocation that was only planned. Blocks on the file system.
    pub fn dry_run(&self, request: &Request) -> Report {
        let mut report = Report::default();
        let result = TaskRef::find(&request.alloc, &request.task).and_then(|task_ref| {
            let (client, found) = (&*self.client, request.found.as_slice());
            let (listening, arrival) = (self.listening(request), request.arrival.as_ref());
            let mut run =
                DryRun { client, task_ref, listening, arrival, report: Report::default(), found };
            let result = run.run();
            report = run.report;
            result
        });
        report.has_arrival = request.arrival.is_some();
        report.problems.extend(result.err().map(|cause| error::chain(&cause)));
        if report.lookups.is_empty() {
            self.check_static_ports(&request.alloc, &mut report);
        }
        // The driver's messages quote the interpolated configuration.
        let secrets = template::secrets::Secrets::of_dry_run(&request.found);
        let job = serde_json::to_string(&request.alloc.job.as_deref()).unwrap_or_default();
        for texts in [&mut report.problems, &mut report.unverified, &mut report.warnings] {
            *texts = texts.iter().map(|text| secrets.redact(text, &job)).collect();
        }
        report
    }

    fn listening(&self, Request { alloc, task, .. }: &Request) -> BTreeSet<u16> {
        let all = self.running_tasks().into_iter();
        let same = all.filter(|it| it.alloc.job_key() == alloc.job_key() && it.name == *task);
        same.flat_map(|it| crate::closed_ports::listening(&it.handle.stored())).collect()
    }

    /// Reports the ports that a program on the host has bound. The scheduler knows those of allocations.
    fn check_static_ports(&self, alloc: &Allocation, report: &mut Report) {
        let handles = self.handles.borrow().clone();
        let is_allocated = |number: u16| {
            let mut all =
                handles.values().map(|handle| Arc::clone(&handle.snapshot.borrow().alloc));
            all.any(|it| !it.is_terminal() && it.static_ports().any(|port| port.value == number))
        };
        for port in
            alloc.static_ports().filter(|it| !it.ignore_collision && !is_allocated(it.value))
        {
            let Ok(address) = port.host_ip.parse() else { continue };
            for protocol in [Protocol::Tcp, Protocol::Udp] {
                let holder = port_owner::find(protocol, address, port.value);
                let PortOwnerInfo::Process(process) = &holder else { continue };
                let is_ours = holder.is_own() || process.name.starts_with("stead");
                // The ingress releases its ports to a job.
                if !(is_ours && stead_model::exposure::DEFAULT_PUBLIC_PORTS.contains(&port.value)) {
                    let list = if is_ours { &mut report.unverified } else { &mut report.problems };
                    list.insert(format!("port {}/{protocol} is in use by {holder}", port.value));
                }
            }
        }
    }
}
