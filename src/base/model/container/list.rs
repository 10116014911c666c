//! Describes the allocations of a project as containers.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use stead_sys::sort::{CollectMap as _, Order as _};

use super::record::CREATED;
use super::{Hold, Hook, PAUSED, REMOVED, Record, UNPAUSED};
use crate::allocation::TaskPhase;
use crate::bind_mount::items;
use crate::project;
use crate::resources::AllocatedPort;
use crate::sleep::{SLEEPING, WAKING, is_task_sleeping};
use crate::{
    Allocation, ClientStatus, Job, Task, TaskEvent, TaskGroup, TaskState, Timestamp, job_meta,
};

/// Docker's state of a container.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// It has never run.
    #[default]
    Created,
    /// It has a process.
    Running,
    /// Its processes are frozen.
    Paused,
    /// It has exited, and is about to start again.
    Restarting,
    /// It has exited, and keeps its files.
    Exited,
    /// Only its place in the project is left.
    Removed,
    /// Its node is unreachable.
    Lost,
    /// It has no process until its project gets a request.
    Sleeping,
    /// It has slept, and is not ready yet.
    Waking,
}

impl State {
    /// Returns Docker's name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Running => "running",
            Self::Paused => "paused",
            Self::Restarting => "restarting",
            Self::Exited => "exited",
            Self::Removed => "removed",
            Self::Lost => "lost",
            Self::Sleeping => SLEEPING,
            Self::Waking => WAKING,
        }
    }
}

stead_sys::text_enum! {
    /// Result of a running container's health check.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "lowercase")]
    pub enum Health {
        /// It has no verdict yet.
        Starting = "starting",
        /// It passes.
        Healthy = "healthy",
        /// It fails.
        Unhealthy = "unhealthy",
    }
    /// Returns Docker's name.
    pub fn as_str;
}

/// One of Docker's container events.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Event {
    /// Time on the node.
    pub time: Timestamp,
    /// Docker's name, such as `start` or `die`.
    pub action: String,
    /// Only for `die`.
    pub exit_code: i64,
}

/// An entry of `GET /v1/job/:id/containers`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags of the API")]
pub struct Container {
    /// 64 hexadecimal digits.
    #[serde(rename = "ID")]
    pub id: String,
    /// See [`super::name`].
    pub name: String,
    /// Name of the service, and of the task.
    pub service: String,
    /// Counts from 1.
    pub replica: u64,
    /// Its allocation.
    #[serde(rename = "AllocID")]
    pub alloc_id: String,
    /// Its task group.
    pub group: String,
    /// The version of the job that it runs.
    pub job_version: u64,
    /// Its node.
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// Name of that node.
    pub node_name: String,
    /// Docker's state.
    pub state: State,
    /// The request that keeps it from running.
    pub hold: Option<Hold>,
    /// `None` unless it runs and has a health check.
    pub health: Option<Health>,
    /// Code of the last exit, or 0 while it runs.
    pub exit_code: i64,
    /// Whether it has failed to start or to run, and is not restarted.
    pub failed: bool,
    /// Number of restarts.
    pub restarts: u64,
    /// Whether the servers stop or replace its allocation.
    pub is_leaving: bool,
    /// Whether its node accepts a [`super::Control`].
    pub is_controllable: bool,
    /// Status of the `post_start` hooks.
    pub hook: Option<Hook>,
    /// The image as the job names it.
    pub image: String,
    /// Empty until the node has the image.
    #[serde(rename = "ImageID")]
    pub image_id: String,
    /// Entrypoint and arguments, without the values of secrets.
    pub command: Vec<String>,
    /// The image's ports, such as `80/tcp`.
    pub exposed_ports: Vec<String>,
    /// The host ports that the task publishes.
    pub ports: Vec<AllocatedPort>,
    /// Its IPv4 address, or empty.
    pub address: String,
    /// The service's labels and Compose's.
    pub labels: BTreeMap<String, String>,
    /// Time of its creation.
    pub created_at: Timestamp,
    /// Time of the last start.
    pub started_at: Timestamp,
    /// Time of the last exit.
    pub finished_at: Timestamp,
    /// The last task event.
    pub message: String,
    /// The last events, oldest first.
    pub events: Vec<Event>,
}

impl Container {
    /// Whether it runs only once the operator starts it.
    pub fn needs_start(&self) -> bool {
        !self.is_leaving && matches!(self.hold, Some(Hold::Created | Hold::Stopped))
    }
}

/// Returns the containers of `job`, by service and replica. `allocs` are the job's allocations.
pub fn list<'a>(job: &Job, allocs: impl Iterator<Item = &'a Allocation>) -> Vec<Container> {
    let mut allocs: Vec<_> = allocs.filter(|it| it.create_index >= job.create_index).collect();
    allocs.order_by_key(|alloc| alloc.create_index);
    let newest: BTreeMap<_, _> = allocs.iter().map(|alloc| (&alloc.name, &alloc.id)).collect_map();
    let groups: BTreeMap<_, _> = job.task_groups.iter().map(|it| (&it.name, it)).collect_map();
    let mut containers = Vec::new();
    for alloc in &allocs {
        let current = groups.get(&alloc.task_group).copied();
        let has_place = !job.stop
            && current.is_some_and(|group| alloc.index() < u64::try_from(group.count).ok())
            && newest.get(&alloc.name) == Some(&&alloc.id)
            && (!alloc.is_server_terminal() || alloc.client_status == ClientStatus::Lost);
        if alloc.is_client_terminal() && !has_place {
            continue;
        }
        let group = current.filter(|_| alloc.version() == job.version).or_else(|| alloc.group());
        let Some(group) = group else { continue };
        containers.extend(group.tasks.iter().map(|task| describe(job, alloc, group, task)));
    }
    containers.order_by(|a, b| (&a.service, a.replica).cmp(&(&b.service, b.replica)));
    containers
}

/// Returns the ID of the container of `task`, which changes when the container is removed.
pub fn id(alloc: &Allocation, task: &str, state: &TaskState) -> String {
    let seed = match Record::of(state).generation {
        0 => format!("{}/{task}", alloc.id),
        generation => format!("{}/{task}/{generation}", alloc.id),
    };
    format!("{:x}", Sha256::digest(seed))
}

fn describe(job: &Job, alloc: &Allocation, group: &TaskGroup, task: &Task) -> Container {
    let unstarted = TaskState::default();
    let own = alloc.task_states.get(&task.name).unwrap_or(&unstarted);
    let (record, state) = (Record::of(own), state(alloc, own));
    let last = |kind: &str| own.events.iter().rfind(|event| event.kind == kind);
    let exit = record.exit_code.or_else(|| last("Terminated").map(exit_code));
    let exit = exit.filter(|code| *code != 0).unwrap_or_else(|| i64::from(own.failed));
    let last_exit = own.events.iter().rfind(|it| matches!(&*it.kind, "Terminated" | "Sleeping"));
    let setting = |key: &str| task.config.as_ref().map(|it| items(it, key)).unwrap_or_default();
    let ports = alloc.allocated_resources.shared.ports.iter();
    let ports = ports.filter(|port| setting("ports").iter().any(|label| *label == port.label));
    let replica = alloc.index().unwrap_or_default().saturating_add(1);
    let image = task.config.as_ref().and_then(|config| config.get("image")?.as_str());
    Container {
        id: id(alloc, &task.name, own),
        name: super::name(job, task, replica),
        service: task.name.clone(),
        replica,
        alloc_id: alloc.id.to_string(),
        group: group.name.clone(),
        job_version: alloc.version(),
        node_id: alloc.node_id.to_string(),
        node_name: alloc.node_name.clone(),
        state,
        hold: Hold::of(own),
        health: record.health.filter(|_| state == State::Running),
        exit_code: if own.state == TaskPhase::Running || is_task_sleeping(own) { 0 } else { exit },
        failed: own.failed,
        restarts: own.restarts,
        is_leaving: alloc.is_server_terminal(),
        is_controllable: !alloc.is_terminal() && super::is_kept(job, group),
        hook: record.hook.filter(|hook| *hook != Hook::Running || state == State::Running),
        image: image.unwrap_or_default().to_owned(),
        image_id: record.image_id,
        command: record.command,
        exposed_ports: record.exposed_ports,
        ports: ports.cloned().collect(),
        address: alloc.network_status.as_ref().map(|it| it.address.clone()).unwrap_or_default(),
        labels: labels(job, task, replica, setting("labels")),
        created_at: last(CREATED).map_or(alloc.create_time, |event| event.time),
        started_at: own.started_at,
        finished_at: last_exit.map_or(own.finished_at, |event| event.time),
        message: own.events.last().map(|it| it.display_message.clone()).unwrap_or_default(),
        events: events(own),
    }
}

fn state(alloc: &Allocation, task: &TaskState) -> State {
    match (task.state, Hold::of(task)) {
        (_, Some(Hold::Removed)) => State::Removed,
        _ if matches!(alloc.client_status, ClientStatus::Lost | ClientStatus::Unknown) => {
            State::Lost
        }
        (TaskPhase::Pending | TaskPhase::Running, _) if task.paused == SLEEPING => State::Sleeping,
        (TaskPhase::Pending | TaskPhase::Running, _) if task.paused == WAKING => State::Waking,
        (TaskPhase::Running, Some(Hold::Paused)) => State::Paused,
        (TaskPhase::Running, _) => State::Running,
        _ if task.started_at.is_never() => State::Created,
        (TaskPhase::Pending, None) => State::Restarting,
        (TaskPhase::Pending | TaskPhase::Dead, _) => State::Exited,
    }
}

/// Returns the `written` labels of a container and Compose's. `replica` counts from 1.
#[doc(hidden)]
pub fn labels(job: &Job, task: &Task, replica: u64, written: &[Value]) -> BTreeMap<String, String> {
    let compose = [
        ("project", job_meta::project(job).text.unwrap_or(&job.id).to_owned()),
        ("project.working_dir", project::directory(job).unwrap_or_default().to_owned()),
        ("service", task.name.clone()),
        ("container-number", replica.to_string()),
    ];
    let written = written.iter().filter_map(Value::as_object).flatten();
    let written = written.filter_map(|(key, it)| Some((key.clone(), it.as_str()?.to_owned())));
    written
        .chain(compose.map(|(key, value)| (format!("com.docker.compose.{key}"), value)))
        .collect_map()
}

fn exit_code(event: &TaskEvent) -> i64 {
    event.details.get("exit_code").and_then(|code| code.parse().ok()).unwrap_or_default()
}

fn events(task: &TaskState) -> Vec<Event> {
    let (mut events, mut is_restart) = (Vec::new(), false);
    for event in &task.events {
        let is_oom_kill = event.details.get("oom_killed").is_some_and(|it| it == "true");
        let actions: &[&str] = match event.kind.as_str() {
            CREATED => &["create"],
            "Started" if is_restart => &["start", "restart"],
            "Started" => &["start"],
            "Killing" | "Signaling" | "Restart Signaled" => &["kill"],
            "Terminated" if is_oom_kill => &["oom", "die"],
            "Terminated" if is_restart => &["stop", "die"],
            "Terminated" => &["die"],
            "Killed" => &["stop"],
            "Sleeping" => &["sleep"],
            PAUSED => &["pause"],
            UNPAUSED => &["unpause"],
            REMOVED => &["destroy"],
            _ => continue,
        };
        is_restart = event.kind == "Restart Signaled" || (is_restart && event.kind != "Started");
        let (time, exit_code) = (event.time, exit_code(event));
        events.extend(actions.iter().map(|it| Event { time, action: (*it).to_owned(), exit_code }));
    }
    events
}
