//! Runs the health checks of an allocation and tracks its service registrations. The allocation
//! runner owns and drives it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use stead_driver::{ExecEvent, ExecRequest, TaskHandle};
use stead_image::Store;
use stead_model::consul::ServiceDetails;
use stead_model::reason::EventReason;
use stead_model::sleep::is_task_sleeping;
use stead_model::{
    AllocCheck, Allocation, CheckStatus, MonotonicTime, Nanos, Registration, Task, job_meta,
};
use stead_sys::error;
use stead_sys::sort::CollectMap as _;
use tokio::sync::watch;

use super::check::{CheckKind, ResolvedCheck};
use super::container_health::{self, Images, Timing, is_of_container};
use super::health::CheckHealth;
use super::lifecycle::LifecycleHook;
use super::registration::{self, RegistrationContext, ResolvedService, TaskAvailability};
use crate::checks::RootStore;
use crate::checks::probe::{self, Outcome, OwnNetwork};
use crate::checks::state::{Action, Check, Event};
use crate::context::{self, ClientContext};
use crate::task::handle::TaskRunnerHandle;

/// Maximum length of the script output recorded for a check.
const MAX_OUTPUT_BYTES: usize = 3 * 1024;

/// Lifecycle hook and availability of each task, by name.
pub(super) type TaskAvailabilities = BTreeMap<String, (LifecycleHook, TaskAvailability)>;

/// Reads the availability of each task from its runner.
pub(super) fn availabilities(
    alloc: &Allocation,
    runners: &BTreeMap<String, TaskRunnerHandle>,
) -> TaskAvailabilities {
    let tasks = alloc.group().into_iter().flat_map(|group| &group.tasks);
    let availability = |task: &Task| {
        let snapshot = runners.get(&task.name)?.snapshot.borrow();
        let runs = snapshot.running && snapshot.state.paused.is_empty();
        let availability = if runs || is_task_sleeping(&snapshot.state) {
            TaskAvailability::Runs
        } else if snapshot.state.is_successful() {
            TaskAvailability::Done
        } else {
            TaskAvailability::Away
        };
        Some((task.name.clone(), (LifecycleHook::of(task), availability)))
    };
    tasks.filter_map(availability).collect_map()
}

/// Runs a check once, and returns its failure.
pub(super) type Prober = Box<dyn Fn() -> BoxFuture<'static, Option<String>> + Send + Sync>;

/// Whether a check of a service with this `owner` needs `task`.
fn needs(check: &ResolvedCheck, owner: &str, task: &str) -> bool {
    let owner = if check.task.is_empty() { owner } else { &check.task };
    owner.is_empty() || owner == task
}

pub(super) struct Services {
    roots: RootStore,
    /// See [`ClientContext::halts`].
    halts: Arc<AtomicBool>,
    /// Counts the starts and ends of the pauses for backups.
    pauses: watch::Receiver<u64>,
    /// Set if the allocation's own addresses are probed from inside its namespace.
    pub(super) own_network: Option<OwnNetwork>,
    /// Whether to register services as healthy regardless of their checks.
    lists_unhealthy: bool,
    /// Resolved services. `None` until the allocation has its network.
    resolved: Option<Vec<ResolvedService>>,
    /// Details for Consul's catalog, by registration ID.
    details: BTreeMap<String, ServiceDetails>,
    /// The container behind each service of a project's group, by registration ID.
    providers: BTreeMap<String, String>,
    checks: BTreeMap<String, Check>,
    images: Images,
    /// Timings of the checks that follow Docker's rules, by check ID.
    timings: BTreeMap<String, Timing>,
    /// Latest check results, for the API.
    results: Arc<BTreeMap<String, AllocCheck>>,
    in_flight: FuturesUnordered<BoxFuture<'static, CheckResult>>,
}

/// Result of one probe or script.
pub(super) struct CheckResult {
    check: String,
    round: u64,
    outcome: Outcome,
}

/// Actions that the checks request from the runner.
#[derive(Debug, Default)]
pub(super) struct CheckActions {
    /// Time at which to poll the checks again.
    pub wake: Option<MonotonicTime>,
    /// Name and reason for each task to restart. An empty name restarts all tasks.
    pub restarts: Vec<(String, String)>,
}

impl CheckActions {
    fn wake_at(&mut self, time: MonotonicTime) {
        context::wake_by(&mut self.wake, time);
    }
}

impl Services {
    pub(super) fn new(client: &ClientContext) -> Self {
        Self {
            roots: client.trust.clone(),
            halts: Arc::clone(&client.halts),
            pauses: client.volume_access.pauses(),
            own_network: None,
            lists_unhealthy: client.settings.lists_unhealthy,
            resolved: None,
            details: BTreeMap::new(),
            providers: BTreeMap::new(),
            checks: BTreeMap::new(),
            images: Images::new(),
            timings: BTreeMap::new(),
            results: Arc::default(),
            in_flight: FuturesUnordered::new(),
        }
    }

    /// Reads the images that define checks. Returns whether the services must be resolved again.
    pub(super) fn read_images(
        &mut self,
        alloc: &Allocation,
        runners: &BTreeMap<String, TaskRunnerHandle>,
        store: Option<&Store>,
    ) -> bool {
        let image = |task: &String| {
            let (id, is_running) = {
                let snapshot = runners.get(task)?.snapshot.borrow();
                (snapshot.image, snapshot.running)
            };
            let stored = store.zip(id).and_then(|(store, id)| store.stored_config(&id));
            stored.or_else(|| is_running.then(Default::default))
        };
        let tasks = alloc.group().into_iter().flat_map(|group| &group.tasks);
        let tasks = tasks.filter(|task| job_meta::healthcheck(task).is_set());
        let images: Images = tasks.map(|task| (task.name.clone(), image(&task.name))).collect();
        let has_changed = images != self.images;
        self.images = images;
        has_changed && self.resolved.is_some()
    }

    /// Resolves the services from the current job, and returns the errors. Unchanged checks keep
    /// their state.
    ///
    /// `registered` holds the previous registrations. A service that was healthy, even under a
    /// previous agent, stays healthy until a check fails.
    pub(super) fn resolve(
        &mut self,
        context: RegistrationContext<'_>,
        registered: &[Registration],
    ) -> Vec<String> {
        self.details.clear();
        let (mut resolved, errors) = registration::resolve_with_details(context, &mut self.details);
        super::handover::redirect(&mut resolved, context);
        let provider = |service: &ResolvedService| {
            let Registration { id, name, task, .. } = &service.registration;
            let found = stead_model::container::provider(context.alloc, name)
                .filter(|_| task.is_empty())?;
            Some((id.clone(), found.name.clone()))
        };
        self.providers = resolved.iter().filter_map(provider).collect();
        self.timings = container_health::apply(&mut resolved, context, &self.images);
        let definition = |resolved: &[ResolvedService]| -> BTreeMap<String, ResolvedCheck> {
            let all = resolved.iter().flat_map(|resolve| resolve.checks.iter().cloned());
            all.map(|definition| (definition.id.clone(), definition)).collect()
        };
        let before = definition(self.resolved());
        let mut checks = std::mem::take(&mut self.checks);
        for resolve in &resolved {
            let inherited =
                registered.iter().find(|registered| registered.id == resolve.registration.id);
            let inherited =
                inherited.map(|t| t.status).filter(|status| *status == CheckStatus::Success);
            for check in &resolve.checks {
                let new = || Check::new(check.terms.clone(), inherited);
                let mut check_now = match checks.remove(&check.id) {
                    Some(same) if before.get(&check.id) == Some(check) => same,
                    Some(old) => new().in_place_of(&old),
                    None => new(),
                };
                check_now.start_period = self.timings.get(&check.id).map(|it| it.start_period);
                self.checks.insert(check.id.clone(), check_now);
            }
        }
        Arc::make_mut(&mut self.results).retain(|id, _| self.checks.contains_key(id));
        self.resolved = Some(resolved);
        errors
    }

    /// Returns the task that must run for `service`, or an empty name for all main tasks.
    fn owner<'a>(&'a self, service: &'a Registration) -> &'a str {
        self.providers.get(&service.id).unwrap_or(&service.task)
    }

    pub(super) fn resolved(&self) -> &[ResolvedService] {
        self.resolved.as_deref().unwrap_or_default()
    }

    /// Starts, advances or stops each check, depending on whether its service's tasks are running.
    pub(super) fn poll_checks(
        &mut self,
        tasks: &TaskAvailabilities,
        runners: &BTreeMap<String, TaskRunnerHandle>,
        now: MonotonicTime,
    ) -> CheckActions {
        let mut requests = CheckActions::default();
        for resolve in self.resolved.iter().flatten() {
            let is_up = registration::is_up(self.owner(&resolve.registration), tasks);
            let events: &[Event] = if is_up { &[Event::Begin, Event::Tick] } else { &[Event::End] };
            for definition in &resolve.checks {
                let rests = runners.iter().any(|(name, task)| {
                    is_task_sleeping(&task.snapshot.borrow().state)
                        && needs(definition, self.owner(&resolve.registration), name)
                });
                let Some(check) = self.checks.get_mut(&definition.id) else { continue };
                if is_up && rests {
                    check.rest(now);
                    continue;
                }
                for action in events.iter().flat_map(|event| check.step(*event, now)) {
                    match action {
                        Action::Ask { round } => {
                            let (roots, own) = (self.roots.clone(), self.own_network.clone());
                            let (check, pauses) = (definition.clone(), self.pauses.clone());
                            let probing = run_check(check, round, runners, roots, own, pauses);
                            self.in_flight.push(probing);
                        }
                        Action::WakeAt(time) => requests.wake_at(time),
                        // Only a probe result produces this action.
                        Action::Restart => {}
                    }
                }
            }
        }
        requests
    }

    /// Returns the checks that need `task`.
    pub(super) fn checks_of<'a>(
        &'a self,
        task: &'a str,
    ) -> impl Iterator<Item = &'a ResolvedCheck> {
        self.resolved().iter().flat_map(move |service| {
            let owner = self.owner(&service.registration);
            service.checks.iter().filter(move |check| needs(check, owner, task))
        })
    }

    /// Returns a prober for each check that needs `task`. Their results change no status.
    pub(super) fn probers(
        &self,
        task: &str,
        runners: &BTreeMap<String, TaskRunnerHandle>,
    ) -> Vec<Prober> {
        let prober = |check: &ResolvedCheck| -> Prober {
            let (check, runners, pauses) = (check.clone(), runners.clone(), self.pauses.clone());
            let (roots, own) = (self.roots.clone(), self.own_network.clone());
            Box::new(move || {
                let probe = run_check(
                    check.clone(),
                    0,
                    &runners,
                    roots.clone(),
                    own.clone(),
                    pauses.clone(),
                );
                let failure = format!("check {:?} fails", check.name);
                Box::pin(async move { (!probe.await.outcome.well).then_some(failure) })
            })
        };
        self.checks_of(task).map(prober).collect()
    }

    /// Waits for the next check result. Cancel safe.
    pub(super) async fn next(&mut self) -> CheckResult {
        match self.in_flight.next().await {
            Some(result) => result,
            None => std::future::pending().await,
        }
    }

    /// Applies a check result.
    pub(super) fn on_result(
        &mut self,
        result: CheckResult,
        alloc: &str,
        now: MonotonicTime,
    ) -> CheckActions {
        let mut requests = CheckActions::default();
        // A check that fails because of a shutdown must not roll an update back.
        if self.halts.load(Ordering::Acquire) {
            return requests;
        }
        let definition = self.resolved.iter().flatten().find_map(|resolve| {
            let definition =
                resolve.checks.iter().find(|definition| definition.id == result.check)?;
            Some((&resolve.registration, definition))
        });
        let Some((service, definition)) = definition else { return requests };
        let Some(check) = self.checks.get_mut(&result.check) else { return requests };
        let Outcome { well, code, output } = result.outcome;
        let actions = check.step(Event::Went { round: result.round, well }, now);
        if actions.is_empty() {
            return requests;
        }
        for action in actions {
            match action {
                Action::WakeAt(time) => requests.wake_at(time),
                Action::Restart => {
                    let check = format!("check \"{}\" unhealthy", definition.name);
                    let reason = EventReason::HealthCheck(&check).to_string();
                    requests.restarts.push((definition.task.clone(), reason));
                }
                // Only `Begin` and `Tick` produce this action.
                Action::Ask { .. } => {}
            }
        }
        let results = AllocCheck {
            id: definition.id.clone(),
            check: definition.name.clone(),
            group: alloc.to_owned(),
            mode: if definition.is_readiness { "readiness" } else { "healthiness" }.to_owned(),
            output,
            service: service.name.clone(),
            task: service.task.clone(),
            status: check.status(),
            status_code: code,
            timestamp: context::now().0 / 1_000_000_000,
        };
        Arc::make_mut(&mut self.results).insert(result.check, results);
        requests
    }

    /// Returns the registrations of the running tasks, each with the status of its checks. After an
    /// agent restart, the previous registrations apply until the services are resolved again.
    pub(super) fn registrations(
        &self,
        tasks: &TaskAvailabilities,
        registered: &[Registration],
    ) -> Vec<Registration> {
        let Some(resolved) = &self.resolved else {
            let is_up = |registered: &&Registration| registration::is_up(&registered.task, tasks);
            return registered.iter().filter(is_up).cloned().collect();
        };
        let is_up = |resolve: &&ResolvedService| {
            registration::is_up(self.owner(&resolve.registration), tasks)
        };
        let registrations = |resolve: &ResolvedService| {
            let is = |expected: CheckStatus| {
                if self.lists_unhealthy {
                    return false;
                }
                let mut checks = resolve.checks.iter().filter_map(|c| self.checks.get(&c.id));
                checks.any(|check| check.status() == expected)
            };
            let status = [CheckStatus::Failure, CheckStatus::Pending].into_iter().find(|s| is(*s));
            let status = status.unwrap_or(CheckStatus::Success);
            Registration { status, ..resolve.registration.clone() }
        };
        resolved.iter().filter(is_up).map(registrations).collect()
    }

    /// Returns the services whose provider is `consul`, whether or not they are registered.
    pub(super) fn in_consul(&self) -> Vec<Registration> {
        let all = self.resolved().iter().map(|resolved| &resolved.registration);
        all.filter(|service| self.details.contains_key(&service.id)).cloned().collect()
    }

    /// Returns the details of the `registered` services, with the current status of each check.
    pub(super) fn details(&self, registered: &[Registration]) -> BTreeMap<String, ServiceDetails> {
        let current = |service: &Registration| {
            let mut details = self.details.get(&service.id)?.clone();
            for check in &mut details.checks {
                check.status = self.checks.get(&check.id).map_or(check.status, Check::status);
            }
            Some((service.id.clone(), details))
        };
        registered.iter().filter_map(current).collect_map()
    }

    /// Returns the checks that affect deployment health.
    pub(super) fn check_health(&self, is_exempt: impl Fn(&str) -> bool) -> Vec<CheckHealth> {
        let services = self.resolved().iter().filter(|it| !is_exempt(self.owner(&it.registration)));
        let checks = services.flat_map(|resolve| &resolve.checks);
        let health = |definition: &ResolvedCheck| CheckHealth {
            check: definition.name.clone(),
            well_since: self.checks.get(&definition.id).and_then(Check::well_since),
        };
        checks.filter(|definition| !definition.is_readiness).map(health).collect()
    }

    /// Returns whether probes have confirmed all checks of `task`. The checks of the group count
    /// only if it has no other task.
    pub(super) fn is_passing(&self, task: &str, is_alone: bool) -> bool {
        let all = self.resolved().iter().flat_map(|resolve| &resolve.checks);
        let mut own = all.filter(|check| is_alone || check.task == task);
        self.images.get(task).is_none_or(Option::is_some)
            && own.all(|check| self.checks.get(&check.id).and_then(Check::well_since).is_some())
    }

    fn container_check(&self, task: &str) -> Option<&ResolvedCheck> {
        let mut all = self.resolved().iter().flat_map(|resolve| &resolve.checks);
        all.find(|check| check.task == task && is_of_container(check))
    }

    /// Returns the status of a container's health check, if it has one. `Pending` is starting.
    pub(super) fn container_health(&self, task: &str) -> Option<CheckStatus> {
        self.checks.get(&self.container_check(task)?.id).map(Check::status)
    }

    /// Whether a container's health check has used up its start period and its retries.
    pub(super) fn is_unhealthy(&self, task: &str) -> bool {
        self.images.contains_key(task) && self.container_health(task) == Some(CheckStatus::Failure)
    }

    /// Returns the reason for each unhealthy container, by task.
    pub(super) fn unhealthy(&self) -> BTreeMap<String, String> {
        let reason = |task: &String| {
            let check = self.container_check(task)?;
            let result = self.results.get(&check.id)?;
            let cause = match result.status_code {
                0 => stead_sys::text::excerpt(&result.output),
                code => format!("exit code {code}"),
            };
            Some((task.clone(), format!("Unhealthy because the health check failed: {cause}")))
        };
        self.images.keys().filter(|task| self.is_unhealthy(task)).filter_map(reason).collect_map()
    }

    /// Returns the longest time for which a container can be starting.
    pub(super) fn time_to_verdict(&self) -> Nanos {
        self.timings.values().map(Timing::time_to_verdict).max().unwrap_or(Nanos::ZERO)
    }

    /// Returns the latest results, by check ID.
    pub(super) fn results(&self) -> Arc<BTreeMap<String, AllocCheck>> {
        Arc::clone(&self.results)
    }
}

/// Repeats a check that has failed during a pause: its task, or one that it depends on, may have been
/// frozen. The number is limited, because standby copies can pause more often than a check times out.
async fn despite_pauses<F: Future<Output = Outcome>>(
    mut pauses: watch::Receiver<u64>,
    attempt: impl Fn() -> F,
) -> Outcome {
    const MAX_REPEATS: usize = 3;
    for _ in 0..MAX_REPEATS {
        let before = *pauses.borrow();
        let outcome = attempt().await;
        let was_paused = before % 2 == 1 || *pauses.borrow() != before;
        if outcome.well || !was_paused || pauses.wait_for(|count| count % 2 == 0).await.is_err() {
            return outcome;
        }
    }
    attempt().await
}

fn run_check(
    definition: ResolvedCheck,
    round: u64,
    runners: &BTreeMap<String, TaskRunnerHandle>,
    roots: RootStore,
    own_network: Option<OwnNetwork>,
    pauses: watch::Receiver<u64>,
) -> BoxFuture<'static, CheckResult> {
    let handle = match &definition.question {
        CheckKind::Script { task, .. } => runners.get(task).and_then(|runner| {
            let handle = runner.snapshot.borrow().handle.clone()?;
            Some((handle, Arc::clone(&runner.credentials)))
        }),
        CheckKind::Probe(_) | CheckKind::Impossible(_) => None,
    };
    let alloc = runners.values().next().map(|runner| runner.credentials.alloc.id.clone());
    Box::pin(async move {
        let attempt = || async {
            match &definition.question {
                CheckKind::Probe(probe) => {
                    probe::run_from(probe, definition.timeout, &roots, own_network.as_ref()).await
                }
                CheckKind::Impossible(reason) => Outcome::bad(reason.clone()),
                CheckKind::Script { task, command } => match &handle {
                    Some((handle, credentials)) => {
                        let script = async {
                            run_script(handle, credentials.fill(command.clone()).await).await
                        };
                        let ran = tokio::time::timeout(definition.timeout, script).await;
                        ran.unwrap_or_else(|_| {
                            Outcome::bad(format!(
                                "timed out after {} ms",
                                definition.timeout.as_millis()
                            ))
                        })
                    }
                    None => Outcome::bad(format!("task {task} is not running")),
                },
            }
        };
        let mut outcome = despite_pauses(pauses, attempt).await;
        if let Some(alloc) = &alloc {
            crate::mask::in_alloc(alloc, &mut outcome.output);
        }
        CheckResult { check: definition.id, round, outcome }
    })
}

/// Runs a script check in its task. Dropping the future kills the script.
async fn run_script(handle: &TaskHandle, command: Vec<String>) -> Outcome {
    let request = ExecRequest { command, ..ExecRequest::default() };
    let mut session = match handle.exec(&request).await {
        Ok(session) => session,
        Err(error) => return Outcome::bad(error::chain(&error)),
    };
    // Give the script EOF on stdin. An error means that it has already exited.
    drop(session.input.close().await);
    let mut output = Vec::new();
    loop {
        match session.output.next().await {
            Some(ExecEvent::Stdout(bytes) | ExecEvent::Stderr(bytes)) => {
                let len = MAX_OUTPUT_BYTES.saturating_sub(output.len()).min(bytes.len());
                output.extend_from_slice(&bytes[..len]);
            }
            Some(ExecEvent::Exited(code)) => {
                let output = String::from_utf8_lossy(&output).into_owned();
                return Outcome { well: code == 0, code: u16::try_from(code).unwrap_or(1), output };
            }
            None => return Outcome::bad("the script was interrupted"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Outcome, despite_pauses, watch};

    #[tokio::test]
    async fn a_check_fails_although_each_attempt_overlaps_a_pause() {
        let (sender, pauses) = watch::channel(0_u64);
        let attempt = || {
            sender.send_modify(|count| *count += 2);
            assert!(*sender.borrow() < 100, "the check never ends");
            std::future::ready(Outcome::bad("timed out"))
        };
        assert!(!despite_pauses(pauses, attempt).await.well);
        assert_eq!(*sender.borrow(), 8);
    }
}
