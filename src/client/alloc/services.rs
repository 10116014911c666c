//! Runs the health checks of an allocation and tracks its service registrations. The allocation
//! runner owns and drives it.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use stead_driver::{ExecEvent, ExecRequest, TaskHandle};
use stead_model::{AllocCheck, Allocation, CheckStatus, Registration, Steady, Task};
use stead_sys::error;

use super::check::{Planned, Question};
use super::health::Gate;
use super::lifecycle::Role;
use super::registration::{self, Ground, Offer, Presence};
use crate::checks::Trust;
use crate::checks::probe::{self, Outcome};
use crate::checks::state::{Action, Check, Event};
use crate::context;
use crate::task::handle::TaskLine;

/// Maximum length of the script output recorded for a check.
const KEPT: usize = 3 * 1024;

/// Lifecycle hook and availability of each task, by name.
pub(super) type Presences = BTreeMap<String, (Role, Presence)>;

/// Reads the availability of each task from its runner.
pub(super) fn presences(alloc: &Allocation, lines: &BTreeMap<String, TaskLine>) -> Presences {
    let tasks = alloc.group().into_iter().flat_map(|group| &group.tasks);
    let presence = |task: &Task| {
        let view = lines.get(&task.name)?.view.borrow();
        let presence = if view.running {
            Presence::Runs
        } else if view.state.is_successful() {
            Presence::Done
        } else {
            Presence::Away
        };
        Some((task.name.clone(), (Role::of(task), presence)))
    };
    tasks.filter_map(presence).collect()
}

pub(super) struct Services {
    trust: Trust,
    /// Whether to register services as healthy regardless of their checks.
    lists_unhealthy: bool,
    /// Resolved services. `None` until the allocation has its network.
    offers: Option<Vec<Offer>>,
    checks: BTreeMap<String, Check>,
    /// Latest check results, for the API.
    found: Arc<BTreeMap<String, AllocCheck>>,
    questions: FuturesUnordered<BoxFuture<'static, Answer>>,
}

/// Result of one probe or script.
pub(super) struct Answer {
    check: String,
    round: u64,
    outcome: Outcome,
}

/// Actions that the checks request from the runner.
#[derive(Debug, Default)]
pub(super) struct Needs {
    /// Time at which to poll the checks again.
    pub wake: Option<Steady>,
    /// Name and reason for each task to restart. An empty name restarts all tasks.
    pub restarts: Vec<(String, String)>,
}

impl Needs {
    fn wake_at(&mut self, time: Steady) {
        context::sooner(&mut self.wake, time);
    }
}

impl Services {
    pub(super) fn new(trust: Trust, lists_unhealthy: bool) -> Self {
        Self {
            trust,
            lists_unhealthy,
            offers: None,
            checks: BTreeMap::new(),
            found: Arc::default(),
            questions: FuturesUnordered::new(),
        }
    }

    /// Resolves the services from the current job, and returns the errors. Unchanged checks keep
    /// their state.
    ///
    /// `registered` holds the previous registrations. A service that was healthy, even under a
    /// previous agent, stays healthy until a check fails.
    pub(super) fn offer(&mut self, ground: Ground<'_>, told: &[Registration]) -> Vec<String> {
        let (offers, problems) = registration::offers(ground);
        let planned = |offers: &[Offer]| -> BTreeMap<String, Planned> {
            let all = offers.iter().flat_map(|offer| offer.checks.iter().cloned());
            all.map(|planned| (planned.id.clone(), planned)).collect()
        };
        let before = planned(self.offers());
        let mut checks = std::mem::take(&mut self.checks);
        for offer in &offers {
            let known = told.iter().find(|told| told.id == offer.registration.id);
            let known = known.map(|t| t.status).filter(|status| *status == CheckStatus::Success);
            for check in &offer.checks {
                let new = || Check::new(check.terms.clone(), known);
                let check_now = match checks.remove(&check.id) {
                    Some(same) if before.get(&check.id) == Some(check) => same,
                    Some(old) => new().in_place_of(&old),
                    None => new(),
                };
                self.checks.insert(check.id.clone(), check_now);
            }
        }
        Arc::make_mut(&mut self.found).retain(|id, _| self.checks.contains_key(id));
        self.offers = Some(offers);
        problems
    }

    fn offers(&self) -> &[Offer] {
        self.offers.as_deref().unwrap_or_default()
    }

    /// Starts, advances or stops each check, depending on whether its service's tasks are running.
    pub(super) fn tend(
        &mut self,
        tasks: &Presences,
        lines: &BTreeMap<String, TaskLine>,
        now: Steady,
    ) -> Needs {
        let mut needs = Needs::default();
        for offer in self.offers.iter().flatten() {
            let is_up = registration::is_up(&offer.registration.task, tasks);
            let events: &[Event] = if is_up { &[Event::Begin, Event::Tick] } else { &[Event::End] };
            for planned in &offer.checks {
                let Some(check) = self.checks.get_mut(&planned.id) else { continue };
                for action in events.iter().flat_map(|event| check.step(*event, now)) {
                    match action {
                        Action::Ask { round } => {
                            let asked = ask(planned.clone(), round, lines, self.trust.clone());
                            self.questions.push(asked);
                        }
                        Action::WakeAt(time) => needs.wake_at(time),
                        // Only a probe result produces this action.
                        Action::Restart => {}
                    }
                }
            }
        }
        needs
    }

    /// Waits for the next check result. Cancel safe.
    pub(super) async fn next(&mut self) -> Answer {
        match self.questions.next().await {
            Some(answer) => answer,
            None => std::future::pending().await,
        }
    }

    /// Applies a check result.
    pub(super) fn judge(&mut self, answer: Answer, alloc: &str, now: Steady) -> Needs {
        let mut needs = Needs::default();
        let planned = self.offers.iter().flatten().find_map(|offer| {
            let planned = offer.checks.iter().find(|planned| planned.id == answer.check)?;
            Some((&offer.registration, planned))
        });
        let Some((service, planned)) = planned else { return needs };
        let Some(check) = self.checks.get_mut(&answer.check) else { return needs };
        let Outcome { well, code, output } = answer.outcome;
        let actions = check.step(Event::Went { round: answer.round, well }, now);
        if actions.is_empty() {
            return needs;
        }
        for action in actions {
            match action {
                Action::WakeAt(time) => needs.wake_at(time),
                Action::Restart => {
                    let reason = format!("healthcheck: check \"{}\" unhealthy", planned.name);
                    needs.restarts.push((planned.task.clone(), reason));
                }
                // Only `Begin` and `Tick` produce this action.
                Action::Ask { .. } => {}
            }
        }
        let found = AllocCheck {
            id: planned.id.clone(),
            check: planned.name.clone(),
            group: alloc.to_owned(),
            mode: if planned.is_readiness { "readiness" } else { "healthiness" }.to_owned(),
            output,
            service: service.name.clone(),
            task: service.task.clone(),
            status: check.status(),
            status_code: code,
            timestamp: context::now().0 / 1_000_000_000,
        };
        Arc::make_mut(&mut self.found).insert(answer.check, found);
        needs
    }

    /// Returns the registrations of the running tasks, each with the status of its checks. After an
    /// agent restart, the previous registrations apply until the services are resolved again.
    pub(super) fn listed(&self, tasks: &Presences, told: &[Registration]) -> Vec<Registration> {
        let Some(offers) = &self.offers else {
            let is_up = |told: &&Registration| registration::is_up(&told.task, tasks);
            return told.iter().filter(is_up).cloned().collect();
        };
        let is_up = |offer: &&Offer| registration::is_up(&offer.registration.task, tasks);
        let listed = |offer: &Offer| {
            let is = |wanted: CheckStatus| {
                if self.lists_unhealthy {
                    return false;
                }
                let mut checks = offer.checks.iter().filter_map(|c| self.checks.get(&c.id));
                checks.any(|check| check.status() == wanted)
            };
            let status = [CheckStatus::Failure, CheckStatus::Pending].into_iter().find(|s| is(*s));
            let status = status.unwrap_or(CheckStatus::Success);
            Registration { status, ..offer.registration.clone() }
        };
        offers.iter().filter(is_up).map(listed).collect()
    }

    /// Returns the checks that affect deployment health.
    pub(super) fn gates(&self) -> Vec<Gate> {
        let checks = self.offers().iter().flat_map(|offer| &offer.checks);
        let gate = |planned: &Planned| Gate {
            check: planned.name.clone(),
            well_since: self.checks.get(&planned.id).and_then(Check::well_since),
        };
        checks.filter(|planned| !planned.is_readiness).map(gate).collect()
    }

    /// Returns the latest results, by check ID.
    pub(super) fn found(&self) -> Arc<BTreeMap<String, AllocCheck>> {
        Arc::clone(&self.found)
    }
}

fn ask(
    planned: Planned,
    round: u64,
    lines: &BTreeMap<String, TaskLine>,
    trust: Trust,
) -> BoxFuture<'static, Answer> {
    let handle = match &planned.question {
        Question::Script { task, .. } => {
            lines.get(task).and_then(|line| line.view.borrow().handle.clone())
        }
        Question::Probe(_) | Question::Impossible(_) => None,
    };
    Box::pin(async move {
        let outcome = match planned.question {
            Question::Probe(probe) => probe::ask(&probe, planned.timeout, &trust).await,
            Question::Impossible(reason) => Outcome::bad(reason),
            Question::Script { task, command } => match handle {
                Some(handle) => {
                    let ran = tokio::time::timeout(planned.timeout, run(&handle, command)).await;
                    ran.unwrap_or_else(|_| {
                        Outcome::bad(format!("timed out after {} ms", planned.timeout.as_millis()))
                    })
                }
                None => Outcome::bad(format!("task {task} is not running")),
            },
        };
        Answer { check: planned.id, round, outcome }
    })
}

/// Runs a script check in its task. Dropping the future kills the script.
async fn run(handle: &TaskHandle, command: Vec<String>) -> Outcome {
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
                let room = KEPT.saturating_sub(output.len()).min(bytes.len());
                output.extend_from_slice(&bytes[..room]);
            }
            Some(ExecEvent::Exited(code)) => {
                let output = String::from_utf8_lossy(&output).into_owned();
                return Outcome { well: code == 0, code: u16::try_from(code).unwrap_or(1), output };
            }
            None => return Outcome::bad("the script was interrupted"),
        }
    }
}
