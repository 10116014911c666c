//! The services that an `up` has failed to bring up, and their messages. Scripts match Compose's
//! phrases, so the messages contain them.

use std::collections::{BTreeMap, BTreeSet};

use stead_compose::Project;
use stead_compose::project::{Condition, Dependency};
use stead_model::container::{Container, Hook, State};
use stead_view::status::{DesiredStatus, TaskStatus};
use stead_view::{Allocation, TaskState};

use super::launch::Submitted;
use crate::exit::Failure;
use crate::output;

/// The reason why a container is not up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Fault {
    Exited(i64),
    Unhealthy,
    Looping,
    /// A dependency has failed.
    Blocked,
    NotStarted(String),
    /// Like `NotStarted`, and its node keeps trying.
    Retried(String),
}

/// A container of the submitted version.
pub(super) struct Instance<'a> {
    pub(super) alloc: &'a Allocation,
    pub(super) task: &'a str,
    pub(super) state: &'a TaskState,
    pub(super) name: String,
    /// `None` once it is discarded.
    pub(super) container: Option<&'a Container>,
    /// Whether `state` is still that of the run before the requested start.
    pub(super) awaits_start: bool,
    /// Whether it is a one-shot that runs outside a deployment.
    pub(super) is_rerun: bool,
}

pub(super) fn has_started(state: &TaskState) -> bool {
    state.started_at.starts_with(['1', '2'])
}

fn has_run(state: &TaskState) -> bool {
    state.restarts > 0 || has_started(state)
}

impl Instance<'_> {
    pub(super) fn has_run(&self) -> bool {
        has_run(self.state)
    }

    /// Returns the fault of a container that its node keeps retrying.
    pub(super) fn looping(&self) -> Fault {
        let cause = self.state.failures().last().filter(|_| !has_started(self.state));
        cause.map_or(Fault::Looping, |it| Fault::Retried(it.display_message.clone()))
    }

    /// Returns the fault of a container whose last start has failed, and which waits for the next.
    pub(super) fn failed_start(&self) -> Option<Fault> {
        let last = self.state.failures().filter(|it| it.kind != "Alloc Unhealthy").last()?;
        let has_recovered =
            self.state.events.iter().any(|it| it.kind == "Started" && it.time > last.time);
        let is_waiting = self.state.state() == TaskStatus::Pending && !self.awaits_start;
        (is_waiting && !has_recovered && last.kind != "Terminated")
            .then(|| Fault::Retried(last.display_message.clone()))
    }

    pub(super) fn fault(&self) -> Option<Fault> {
        let Self { alloc, state, .. } = *self;
        let not_started = |cause: &str| Some(Fault::NotStarted(cause.to_owned()));
        if self.container.is_some_and(|it| it.state == State::Paused) {
            return not_started("it is paused; run `stead compose unpause`");
        }
        let is_healthy = if self.is_rerun { true } else { alloc.deployment_status.healthy? };
        if self.awaits_start {
            return if is_healthy && !self.is_rerun {
                not_started("its node ignored the request; pass -force-recreate")
            } else {
                Some(Fault::Blocked)
            };
        }
        if let Some(Hook::Failed(cause)) = self.container.and_then(|it| it.hook.as_ref()) {
            return not_started(cause);
        }
        if state.failed {
            return match state.failures().filter(|event| event.kind != "Alloc Unhealthy").last() {
                Some(event) if event.kind == "Terminated" => Some(Fault::Exited(event.exit_code)),
                event => not_started(event.map_or("it has failed", |it| &it.display_message)),
            };
        }
        // Services that share a network have one verdict.
        let is_bystander = alloc.task_states.values().any(|other| other.failed || !has_run(other));
        match (is_healthy, self.has_run(), alloc.desired_status() == DesiredStatus::Run) {
            (true, ..) => None,
            (false, false, _) => Some(Fault::Blocked),
            (false, true, true) if is_bystander || state.state() == TaskStatus::Dead => None,
            (false, true, false) if is_bystander => {
                not_started("a service in its network has failed")
            }
            (false, true, _) => Some(Fault::Unhealthy),
        }
    }
}

/// The first fault of each service, with the name of its container.
#[derive(Debug, Default)]
pub(super) struct Faults {
    found: BTreeMap<String, (String, Fault)>,
    /// The services that have exited with 0, which is a fault only for `service_healthy`.
    completed: BTreeMap<String, String>,
}

impl Faults {
    /// Returns whether the fault is the service's first.
    pub(super) fn add(&mut self, service: &str, container: &str, fault: Fault) -> bool {
        let is_first = !self.found.contains_key(service);
        self.found.entry(service.to_owned()).or_insert_with(|| (container.to_owned(), fault));
        is_first
    }

    pub(super) fn add_completed(&mut self, service: &str, container: &str) {
        self.completed.insert(service.to_owned(), container.to_owned());
    }

    pub(super) fn is_empty(&self) -> bool {
        self.found.is_empty()
    }

    /// Whether a container has not even started.
    pub(super) fn has_unstarted(&self) -> bool {
        self.found
            .values()
            .any(|(_, it)| matches!(it, Fault::Blocked | Fault::NotStarted(_) | Fault::Retried(_)))
    }

    /// Whether the service has failed, or waits for one in a crash loop, which its node continues.
    pub(super) fn ends_wait(&self, project: &Project, service: &str) -> bool {
        let (mut seen, mut open) = (BTreeSet::new(), vec![service]);
        while let Some(name) = open.pop().filter(|_| !self.is_empty()) {
            for one in project
                .service(name)
                .into_iter()
                .flat_map(|it| &it.depends_on)
                .filter(|it| it.required)
            {
                match self.found.get(&one.service) {
                    Some((_, Fault::Looping)) if one.condition != Condition::Started => {
                        return true;
                    }
                    Some((_, Fault::Retried(_))) => return true,
                    _ => {}
                }
                open.extend(seen.insert(&one.service).then_some(one.service.as_str()));
            }
        }
        self.found.contains_key(service)
    }

    /// Returns the reason why the dependency's condition is not met, if it has failed.
    fn unmet(&self, dependency: &Dependency) -> Option<String> {
        let name = &dependency.service;
        let completed =
            self.completed.get(name).filter(|_| dependency.condition == Condition::Healthy);
        let completed = completed.map(|container| (container.clone(), Fault::Exited(0)));
        let (container, fault) = self.found.get(name).or(completed.as_ref())?;
        let optional = if dependency.required {
            String::new()
        } else {
            format!("optional dependency {name:?}")
        };
        let subject = |required: &str| {
            if optional.is_empty() { required.to_owned() } else { optional.clone() }
        };
        match (dependency.condition, fault) {
            (_, Fault::Blocked)
            | (Condition::Started, Fault::Exited(_) | Fault::Unhealthy | Fault::Looping) => None,
            (Condition::CompletedSuccessfully, Fault::Exited(code)) => Some(format!(
                "{} didn't complete successfully: exit {code}",
                subject(&format!("service {name:?}"))
            )),
            _ => Some(format!(
                "{} failed to start: {}",
                subject("dependency"),
                describe(container, fault)
            )),
        }
    }

    /// Fails with a line for each fault. That of an optional dependency is only a warning.
    pub(super) fn check(&self, up: &Submitted<'_>) -> Result<(), Failure> {
        let is_selected = |name: &str| up.plan.targets().get(name).is_some_and(|it| it.is_selected);
        let services = up.project.services.iter().filter(|it| is_selected(&it.name));
        let (required, optional): (Vec<&Dependency>, Vec<_>) =
            services.flat_map(|it| &it.depends_on).partition(|it| it.required);
        let causes = |all: &[&Dependency]| {
            all.iter().filter_map(|it| self.unmet(it)).collect::<BTreeSet<_>>()
        };
        for cause in causes(&optional) {
            output::note(format!("warning: {cause}"));
        }
        let (mut lines, mut failed) = (Vec::new(), Vec::new());
        for (name, (container, fault)) in &self.found {
            let line = format!("Service \"{name}\" failed: {}", describe(container, fault));
            let is_in = |all: &[&Dependency]| all.iter().any(|it| it.service == *name);
            if is_in(&optional) && !is_in(&required) && !up.launch.services.contains(name) {
                output::note(format!("warning: {line}"));
            } else {
                let is_awaited = *fault == Fault::Unhealthy && up.has_grace();
                up.files.status(
                    "Container",
                    container,
                    if is_awaited { "Waiting" } else { "Error" },
                );
                lines.push(line);
                failed.push(name.as_str());
            }
        }
        if lines.is_empty() {
            return Ok(());
        }
        lines.extend(causes(&required));
        Err(Failure::new(lines.join("\n")).hint(format!(
            "`stead compose logs {}` shows the output, and `stead compose ps -a` the states",
            failed.join(" ")
        )))
    }
}

fn describe(container: &str, fault: &Fault) -> String {
    let text = match fault {
        Fault::Exited(code) => &format!("exited ({code})"),
        Fault::Unhealthy => "is unhealthy",
        Fault::Looping => "keeps failing, and is still being restarted",
        Fault::Blocked => "was not started, because a dependency has failed",
        Fault::NotStarted(cause) | Fault::Retried(cause) => &format!("did not start: {cause}"),
    };
    format!("container {container} {text}")
}
