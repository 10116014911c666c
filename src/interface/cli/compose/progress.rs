//! Follows a submitted project until each of its services is up or has failed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::Value;
use stead_api_client::v1;
use stead_compose::deploy;
use stead_model::Job;
use stead_model::container::{Health, State};
use stead_model::fault::keeps_crashing;
use stead_view::status::{
    CheckStatus, ClientStatus, DeploymentStatus, DesiredStatus, EvalStatus, TaskStatus,
};
use stead_view::{Allocation, Deployment, Evaluation, TaskEvent, TaskState};
use tokio::time::Instant;

use super::deployed::instance_name;
use super::faults::{Fault, Faults, Instance, has_started};
use super::launch::Submitted;
use super::logs::last_lines;
use crate::alloc::checks;
use crate::change::steady::nanos;
use crate::client::Client;
use crate::exit::Failure;
use crate::job::sleep;
use crate::request::decode;
use crate::resolve::JobRef;
use crate::{alloc_failures, format, monitor, output};

const CONTEXT: &str = "Error reading the app's status";
/// Idle time before health checks are polled, because a failing check produces no event.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Lines of each output stream that are shown for a failing service.
pub(crate) const LOG_LINES: usize = 10;
/// Types of the task events that are not printed.
const ROUTINE_EVENTS: [&str; 9] = [
    "Created",
    "Started",
    "Received",
    "Task Setup",
    "Restarting",
    "Terminated",
    "Killing",
    "Killed",
    "Waiting for shutdown delay",
];

/// Waits until each selected service is up or has failed, and returns the failures.
pub(super) async fn follow(up: &Submitted<'_>) -> Result<Faults, Failure> {
    let (client, job) = (&up.client, &up.job);
    let stored: Job = client.call(job.at(v1::job).read_as(), CONTEXT).await?;
    let version = stored.version.cast_signed();
    let eval = placed(client, job, &up.eval_id).await?;
    super::resources::report_networks(up);
    let list = job.at(v1::job_allocs).read_as();
    let deployment = v1::deployment(&eval.deployment_id).namespace(&job.namespace);
    let mut reporter = Reporter {
        up,
        client,
        stored,
        is_deploying: !eval.deployment_id.is_empty(),
        eval,
        printed: BTreeSet::new(),
        failing: BTreeMap::new(),
        faults: Faults::default(),
    };
    let (mut allocs_index, mut deployment_index, mut failure) = (0, 0, None);
    let (mut listed, mut allocs): (Vec<Value>, Vec<Allocation>) = (Vec::new(), Vec::new());
    loop {
        tokio::select! {
            biased;
            read = client.watch(list.clone(), &mut allocs_index, CONTEXT) => listed = read?,
            read = client.watch(deployment.clone(), &mut deployment_index, CONTEXT),
                if reporter.is_deploying =>
            {
                let deployment: Deployment = read?;
                let is_own = deployment.job_version == version;
                failure = deployment_failure(&deployment).filter(|_| is_own);
                if deployment.status() == DeploymentStatus::Cancelled && let Some(failure) = failure {
                    return Err(failure);
                }
                reporter.is_deploying =
                    is_own && failure.is_none() && deployment.status() != DeploymentStatus::Successful;
                listed = client.call(list.clone(), CONTEXT).await?;
            }
            () = tokio::time::sleep(CHECK_INTERVAL) => reporter.report_checks(&allocs).await,
        }
        allocs = listed.iter().cloned().map(decode).collect::<Result<_, _>>()?;
        allocs.retain(|alloc| reporter.concerns(alloc, version));
        let open = reporter.report(&allocs, &listed, version).await?;
        // A deployment that is about to end is awaited, so that the next command finds it ended.
        let is_ending = reporter.is_deploying && is_decided(up, &allocs, version);
        let is_stuck = |name: &&str| {
            allocs.iter().any(|it| it.task_group == *name && it.deployment_status.healthy.is_none())
        };
        if open.is_empty() && !is_ending {
            break;
        }
        if let Some(failure) =
            failure.take_if(|_| open.iter().any(is_stuck) || !is_decided(up, &allocs, version))
        {
            reporter.faults.check(up)?;
            return Err(failure);
        }
    }
    if !reporter.faults.is_empty() {
        reporter.report_checks(&allocs).await;
        report_old_instances(client, job, version).await;
    }
    super::resources::report_volumes(up).await;
    Ok(reporter.faults)
}

/// Whether the health of every service of the job is decided.
fn is_decided(up: &Submitted<'_>, allocs: &[Allocation], version: i64) -> bool {
    up.plan.targets().values().all(|target| {
        let own = allocs.iter().filter(|it| {
            it.task_group == target.group && (it.version() == version || it.has_exited())
        });
        let verdicts: Vec<bool> = own.filter_map(|it| it.deployment_status.healthy).collect();
        verdicts.contains(&false) || verdicts.len() as u64 >= target.replicas
    })
}

/// Names the services that a failed update has left running.
async fn report_old_instances(client: &Client, job: &JobRef, version: i64) {
    let allocs = client.find(job.at(v1::job_allocs)).await.unwrap_or_default();
    let is_serving = |alloc: &&Allocation| {
        alloc.is_active() && alloc.is_running() && alloc.deployment_status.healthy == Some(true)
    };
    let old = allocs.iter().filter(is_serving).filter(|alloc| alloc.version() < version);
    for name in old.map(|alloc| &alloc.task_group).collect::<BTreeSet<_>>() {
        output::note(format!("The previous version of \"{name}\" keeps running"));
    }
}

/// Waits for the evaluation, and fails unless it placed every allocation.
pub(crate) async fn placed(client: &Client, job: &JobRef, id: &str) -> Result<Evaluation, Failure> {
    let (mut id, mut index) = (id.to_owned(), 0);
    loop {
        let eval =
            client.watch(v1::eval(&id).namespace(&job.namespace), &mut index, CONTEXT).await?;
        match eval.status() {
            EvalStatus::Failed if !eval.next_eval.is_empty() => (id, index) = (eval.next_eval, 0),
            EvalStatus::Failed => return Err(Failure::new(eval.status_description)),
            EvalStatus::Complete | EvalStatus::Canceled if eval.failed_tg_allocs.is_empty() => {
                return Ok(eval);
            }
            EvalStatus::Complete
                if !eval.blocked_eval.is_empty() && monitor::waits_for_stopping_alloc(&eval) =>
            {
                output::line("Waiting for a stopping container to release its port");
                (id, index) = (eval.blocked_eval, 0);
            }
            EvalStatus::Complete | EvalStatus::Canceled => {
                return Err(unplaced(&eval.failed_tg_allocs));
            }
            _ => {}
        }
    }
}

/// Returns the failure for groups that the scheduler cannot place.
pub(crate) fn unplaced(groups: &BTreeMap<String, stead_model::AllocMetric>) -> Failure {
    let reasons = groups.iter().map(|(group, metric)| {
        format!("Service \"{group}\" cannot be placed:\n{}", monitor::metric(metric, "  "))
    });
    let hints = Vec::from_iter(alloc_failures::placement_hints(groups.values()));
    let failure = Failure::new(reasons.collect::<Vec<_>>().join("\n"));
    if hints.is_empty() { failure } else { failure.hint(hints.join("\nhint: ")) }
}

/// Describes a deployment that has ended without success.
pub(crate) fn not_up(deployment: &Deployment) -> &'static str {
    if deployment.status() == DeploymentStatus::Cancelled {
        "The services did not come up before the app was rolled back, changed or stopped"
    } else {
        "The services did not come up healthy"
    }
}

fn deployment_failure(deployment: &Deployment) -> Option<Failure> {
    matches!(deployment.status(), DeploymentStatus::Failed | DeploymentStatus::Cancelled).then(
        || {
            Failure::new(not_up(deployment)).hint(
                "`stead compose ps -a` shows the services, and `stead compose logs` their output",
            )
        },
    )
}

/// Prints each line about an instance once.
struct Reporter<'a> {
    up: &'a Submitted<'a>,
    client: &'a Client,
    /// The submitted job.
    stored: Job,
    eval: Evaluation,
    /// Allocation IDs with their lines.
    printed: BTreeSet<(String, String)>,
    /// The time at which each instance was first seen to fail.
    failing: BTreeMap<String, Instant>,
    faults: Faults,
    is_deploying: bool,
}

impl<'a> Reporter<'a> {
    fn is_new(&self, alloc: &Allocation) -> bool {
        alloc.create_index >= self.eval.create_index
    }

    /// Whether the allocation is more than a record of an earlier attempt.
    fn concerns(&self, alloc: &Allocation, version: i64) -> bool {
        // After a snapshot's restore, a lost allocation may have no link to its replacement.
        let is_replaced =
            !alloc.next_allocation.is_empty() || alloc.client_status() == ClientStatus::Lost;
        (self.is_new(alloc) && alloc.version() == version)
            || (alloc.desired_status() == DesiredStatus::Run && !is_replaced)
    }

    fn is_recent(&self, alloc: &Allocation, event: &TaskEvent) -> bool {
        self.is_new(alloc) || event.time >= self.eval.create_time
    }

    /// Returns whether the line is new.
    fn print(&mut self, alloc: &Allocation, task: &str, text: &str) -> bool {
        let line = format!(" Container {} {text}", container_name(self.up, alloc, task));
        let is_new = self.printed.insert((alloc.id.clone(), line.clone()));
        if is_new && !self.up.launch.is_quiet {
            output::line(line);
        }
        is_new
    }

    async fn print_log(&mut self, alloc: &Allocation, task: &str) {
        if self.up.launch.is_quiet {
            return;
        }
        let name = instance_name(alloc, task);
        let lines = last_lines(self.client, &alloc.id, task, LOG_LINES);
        for line in tokio::time::timeout(CHECK_INTERVAL, lines).await.unwrap_or_default() {
            let line = format!("{name} | {line}");
            if self.printed.insert((alloc.id.clone(), line.clone())) {
                output::note(line);
            }
        }
    }

    /// Prints the news of the selected services. Returns the groups that have no result yet.
    async fn report(
        &mut self,
        allocs: &[Allocation],
        listed: &[Value],
        version: i64,
    ) -> Result<BTreeSet<&'a str>, Failure> {
        let up = self.up;
        let (containers, mut open) = (up.remover().containers().await?, Vec::new());
        for (task, target) in up.plan.targets().iter().filter(|(_, it)| it.is_selected) {
            let (mut ready, mut has_old) = (0, false);
            for alloc in allocs.iter().filter(|alloc| alloc.task_group == target.group) {
                if alloc.version() < version {
                    let is_done = alloc.has_exited() && !target.is_replaced;
                    (ready, has_old) = (ready + u64::from(is_done), has_old || !is_done);
                    continue;
                }
                let Some(state) = alloc.task_states.get(task) else { continue };
                let entry = listed.iter().find(|entry| entry["ID"] == alloc.id.as_str());
                let container =
                    containers.iter().find(|it| it.alloc_id == alloc.id && it.service == *task);
                let instance = Instance {
                    alloc,
                    task,
                    state,
                    name: container
                        .map_or_else(|| container_name(up, alloc, task), |it| it.name.clone()),
                    container,
                    is_rerun: target.is_left_to_caller,
                    awaits_start: entry.is_some_and(|entry| target.awaits_start(entry, task)),
                };
                ready += u64::from(self.report_instance(&instance).await);
            }
            if has_old || ready < target.replicas {
                open.push((task, target.group.as_str()));
            }
        }
        open.retain(|(task, _)| !self.faults.ends_wait(&up.project, task));
        // A deployment wakes the project by itself.
        if !self.is_deploying {
            let awaited =
                containers.iter().filter(|it| open.iter().any(|one| *one.0 == it.service));
            sleep::wake_for(self.client, &up.job, awaited).await?;
        }
        Ok(open.into_iter().map(|(_, group)| group).collect())
    }

    /// Returns whether the instance is up.
    async fn report_instance(&mut self, instance: &Instance<'_>) -> bool {
        let Instance { alloc, task, state, container, .. } = *instance;
        let (launch, is_looping) = (self.up.launch, self.report_events(alloc, task, state).await);
        let has_started =
            state.events.iter().any(|it| it.kind == "Started" && self.is_recent(alloc, it));
        let is_changed =
            self.is_new(alloc) || has_started || instance.awaits_start || !instance.has_run();
        self.report_status(instance, has_started);
        if launch.choices.no_start && !self.is_new(alloc) {
            return true;
        }
        let health = container.and_then(|it| it.health).filter(|_| launch.needs_health);
        let fault =
            (instance.fault()).or_else(|| is_looping.then(|| instance.looping())).or_else(|| {
                (health == Some(Health::Unhealthy) && !is_changed).then_some(Fault::Unhealthy)
            });
        if let Some(fault) = fault {
            if self.faults.add(task, &instance.name, fault) {
                self.print_log(alloc, task).await;
            }
            return false;
        }
        let is_decided = alloc.deployment_status.healthy.is_some()
            || !(self.is_deploying
                || instance.awaits_start
                || alloc.client_status() == ClientStatus::Pending);
        let is_up = is_decided
            && (!instance.is_rerun || state.state() == TaskStatus::Dead)
            && health != Some(Health::Starting)
            && container.is_none_or(|it| it.hook.is_none() && !sleep::is_sleeping(it));
        if is_up && !launch.choices.no_start {
            // The allocation's health is from before a reboot or a rebuild.
            if let Some(fault) = instance.failed_start() {
                self.faults.add(task, &instance.name, fault);
                return false;
            }
            if state.state() == TaskStatus::Dead {
                self.faults.add_completed(task, &instance.name);
                self.status(instance, "Exited");
            } else if launch.needs_health
                || container.is_some_and(|it| it.health == Some(Health::Healthy))
            {
                self.status(instance, "Healthy");
            }
        }
        is_up
    }

    /// Prints one of Compose's status lines, once.
    fn status(&mut self, instance: &Instance<'_>, text: &str) {
        if self.printed.insert((instance.name.clone(), text.to_owned())) {
            self.up.files.status("Container", &instance.name, text);
        }
    }

    fn report_status(&mut self, instance: &Instance<'_>, has_started: bool) {
        let up = self.up;
        let before = up
            .before
            .iter()
            .find(|it| it.name == instance.name && it.state != State::Removed && !it.is_leaving);
        let was_running = before.is_some_and(|it| it.state == State::Running);
        let is_requested =
            up.plan.targets().get(instance.task).is_some_and(deploy::Target::has_requests);
        let lines: &[&str] = match (self.is_new(instance.alloc), before) {
            (true, Some(_)) => &["Recreate", "Recreated"],
            (is_new, None) if is_new || has_started => &["Creating", "Created"],
            _ if was_running && has_started && is_requested => &["Stopped"],
            _ if was_running
                && !instance.awaits_start
                && instance.state.state() == TaskStatus::Running =>
            {
                &["Running"]
            }
            _ => &[],
        };
        for text in lines.iter().chain(["Starting", "Started"].iter().filter(|_| has_started)) {
            self.status(instance, text);
        }
    }

    /// Returns whether the task is in a crash loop.
    async fn report_events(&mut self, alloc: &Allocation, task: &str, state: &TaskState) -> bool {
        let failures: Vec<_> = state.failures().filter(|it| self.is_recent(alloc, it)).collect();
        for event in &state.events {
            if failures.iter().any(|failure| std::ptr::eq(*failure, event)) {
                let text = match event.kind.as_str() {
                    "Alloc Unhealthy" => "Unhealthy".to_owned(),
                    kind => format!("{kind}: {}", event.display_message),
                };
                if self.print(alloc, task, &text) {
                    self.print_log(alloc, task).await;
                }
            } else if self.is_recent(alloc, event) && !ROUTINE_EVENTS.contains(&event.kind.as_str())
            {
                let text =
                    event.display_message.replace("previous allocation", "previous container");
                self.print(alloc, task, &text);
            }
        }
        let name = instance_name(alloc, task);
        let since = (!failures.is_empty())
            .then(|| self.failing.entry(name).or_insert_with(Instant::now).elapsed());
        let has_peer = self.up.plan.targets().len() > 1 && has_started(state);
        failures.len() > 1
            && state.state() != TaskStatus::Running
            && since.is_some_and(|time| keeps_crashing(state.restarts, nanos(time), has_peer))
    }

    async fn report_checks(&mut self, allocs: &[Allocation]) {
        for alloc in allocs.iter().filter(|alloc| is_awaited(alloc)) {
            let checks = checks::fetch_within(self.client, &alloc.id, CHECK_INTERVAL).await;
            for check in checks.values().filter(|check| check.status() == CheckStatus::Failure) {
                let task = if check.task.is_empty() { &alloc.task_group } else { &check.task };
                let cause = check.output.lines().next().unwrap_or_default();
                let text = format!("The health check does not pass: {cause}");
                if !self.print(alloc, task, &text) {
                    continue;
                }
                self.print_deadline(alloc, task);
                // The conversion adds this check for a route, and may have guessed the port.
                let port = check.check.strip_prefix("port ").filter(|it| it.parse::<u16>().is_ok());
                if let Some(port) = port {
                    output::note(format!(
                        "hint: if the service listens on another port than {port}, press Ctrl-C \
                         and run `stead compose up -domain {task}:PORT=HOST`"
                    ));
                }
            }
        }
    }

    fn print_deadline(&mut self, alloc: &Allocation, task: &str) {
        let group = self.stored.group(&alloc.task_group);
        if let Some(update) = group.and_then(|group| group.update.as_ref()) {
            let time = format::span(update.healthy_deadline.0 / 1_000_000_000);
            let text = format!("Waiting up to {time} from its start; Ctrl-C ends only the wait");
            self.print(alloc, task, &text);
        }
    }
}

fn container_name(up: &Submitted<'_>, alloc: &Allocation, task: &str) -> String {
    match up.project.service(task).and_then(|service| service.container_name.as_ref()) {
        Some(name) => name.as_str().to_owned(),
        None => format!("{}-{}", up.job.id, instance_name(alloc, task)),
    }
}

fn is_awaited(alloc: &Allocation) -> bool {
    alloc.is_running() && alloc.deployment_status.healthy != Some(true)
}
