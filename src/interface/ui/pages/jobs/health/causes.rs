//! Turns the events and checks of a job's suspect allocations into problems.
//!
//! Pure: no I/O, clock or randomness.

use stead_model::fault;
use stead_model::reason::EventReason;
use stead_view::failures::{image_error, missing_variable};
use stead_view::status::{ClientStatus, JobStatus, TaskStatus};
use stead_view::{JobReport, Suspect, TaskEvent, TaskState};

use super::MINUTE;
use crate::html::{Icon, Tone, format};
use crate::link;
use crate::pages::allocations::health::{Cause, image_advice};
use crate::pages::jobs::problem::{Probe, Problem, Remedy};

/// Time for which a crash is reported after the task has started again.
const CRASH_WINDOW: i64 = fault::CRASH_WINDOW_SECS * super::SECOND;
/// Time without news after which a starting allocation is reported.
const START_TIMEOUT: i64 = 5 * MINUTE;

/// Returns the problems of the job's allocations, without repetitions.
pub(super) fn problems(job: &JobReport, now: i64) -> Vec<Problem> {
    let mut problems: Vec<Problem> = Vec::new();
    for suspect in job.suspects.iter().filter(|suspect| suspect.current) {
        let is_new = |new: &Problem| problems.iter().all(|old| old.label != new.label);
        let problem = of_current(job, suspect, now).filter(is_new);
        problems.extend(problem);
    }
    // The replacement of a crashed allocation looks healthy until it crashes too.
    let is_recent = |suspect: &&Suspect| {
        !suspect.current
            && suspect.alloc.version() == job.version
            && now - suspect.alloc.modify_time < CRASH_WINDOW
    };
    if problems.is_empty()
        && !job.is_batch()
        && let Some(suspect) = job.suspects.iter().find(is_recent)
        && let Some(problem) = of_tasks(job, suspect, now).filter(Problem::is_crash)
    {
        let predicate = "was replaced after a crash".to_owned();
        problems.push(Problem { tone: Tone::Warning, label: "Restarted", predicate, ..problem });
    }
    problems
}

/// Returns the reason why an allocation of this version failed.
pub(super) fn of_version(job: &JobReport, version: i64, now: i64) -> Option<Problem> {
    let mut suspects = job.suspects.iter().filter(|suspect| suspect.alloc.version() == version);
    suspects.find_map(|suspect| of_tasks(job, suspect, now).or_else(|| of_checks(suspect)))
}

fn events(suspect: &Suspect) -> Remedy {
    Remedy::link(Icon::CLOCK, "Events", link::alloc(&suspect.alloc.id))
}

fn of_current(job: &JobReport, suspect: &Suspect, now: i64) -> Option<Problem> {
    let alloc = &suspect.alloc;
    let node = || Remedy::link(Icon::NODES, "Node", link::node(&alloc.node_id));
    let all_events = alloc.task_states.values().flat_map(|task| &task.events);
    let last_event = all_events.max_by_key(|event| event.time);
    let news = last_event.map_or_else(
        || format!("Node `{}` has not reported on it.", alloc.node_name),
        |event| format!("Its last event is: {}.", event.display_message),
    );
    let problem = match alloc.client_status() {
        ClientStatus::Lost => {
            let text = format!("Node `{}` went down while it ran.", alloc.node_name);
            Problem::new(Tone::Bad, "Lost", "was lost", text).remedy(node())
        }
        ClientStatus::Disconnected => {
            let text = format!("Node `{}` is disconnected. It may still run.", alloc.node_name);
            Problem::new(Tone::Warning, "Disconnected", "is out of contact", text).remedy(node())
        }
        ClientStatus::Failed => {
            let problem = of_tasks(job, suspect, now).unwrap_or_else(|| {
                Problem::new(Tone::Bad, "Failed", "has failed", news).remedy(events(suspect))
            });
            with_outlook(job, suspect, problem, now)
        }
        status => match of_tasks(job, suspect, now).or_else(|| of_checks(suspect)) {
            Some(problem) => problem,
            None if status == ClientStatus::Pending && now - alloc.modify_time > START_TIMEOUT => {
                Problem::new(Tone::Warning, "Slow start", "has not started yet", news)
                    .remedy(events(suspect))
            }
            None => return None,
        },
    };
    // Checks fail until the task listens. The deployment waits for them, and reports a failure.
    let is_warming_up = matches!(problem.probe, Some(Probe::Checks { .. }))
        && alloc.deployment_status.healthy.is_none()
        && now - alloc.modify_time < super::SETTLE_TIME;
    let time = if problem.time > 0 { problem.time } else { alloc.modify_time };
    (!is_warming_up).then(|| problem.at(time))
}

/// Adds whether the failed allocation will be replaced.
fn with_outlook(job: &JobReport, suspect: &Suspect, mut problem: Problem, now: i64) -> Problem {
    problem.tone = Tone::Bad;
    if suspect.reschedule_time > now {
        let delay = format::duration(suspect.reschedule_time - now);
        problem.text = format!("{} The next attempt starts in {delay}.", problem.text);
    } else if job.status() == JobStatus::Dead && !job.is_batch() {
        problem.text = format!("{} It is no longer restarted.", problem.text);
    }
    // The scheduler runs a system batch job again only in a new version.
    let has_edit = problem.remedies.iter().any(|remedy| remedy.label() == "Edit");
    match job.kind.as_str() {
        "sysbatch" if has_edit => problem,
        "sysbatch" => problem.remedy(Remedy::edit(job)),
        _ => problem.remedy(Remedy::retry(job)),
    }
}

fn of_checks(suspect: &Suspect) -> Option<Problem> {
    let service = suspect.failing_services.first()?;
    let text = format!("A check of service `{service}` is failing.");
    let problem = Problem::new(Tone::Bad, "Unhealthy", "fails its health checks", text);
    let url = link::alloc(&suspect.alloc.id);
    let problem = problem.remedy(Remedy::link(Icon::DOCTOR, "Checks", &url));
    let probe = Some(Probe::Checks { alloc: suspect.alloc.id.clone() });
    Some(Problem { probe, ..problem.remedy(Remedy::link(Icon::LOGS, "Logs", url + "/logs")) })
}

/// Returns the most urgent problem of an allocation's tasks.
fn of_tasks(job: &JobReport, suspect: &Suspect, now: i64) -> Option<Problem> {
    let tasks = suspect.alloc.task_states.iter();
    let problems = tasks.filter_map(|(name, task)| of_task(job, suspect, (name, task), now));
    problems.max_by_key(|problem| (problem.tone, problem.time))
}

fn of_task(
    job: &JobReport,
    suspect: &Suspect,
    (name, task): (&String, &TaskState),
    now: i64,
) -> Option<Problem> {
    let incidents: Vec<_> = task.failures().filter(|it| it.kind != "Alloc Unhealthy").collect();
    let event = *incidents.last()?;
    let mut later = task.events.iter().skip_while(|it| !std::ptr::eq(*it, event));
    let has_restarted = task.state() == TaskStatus::Running || later.any(|it| it.kind == "Started");
    let is_crash = matches!(event.kind.as_str(), "Terminated" | "Restart Signaled");
    let is_recent = |time: i64| now - time < CRASH_WINDOW;
    if has_restarted && !(is_crash && task.state() == TaskStatus::Running && is_recent(event.time))
    {
        return None;
    }
    if !is_crash {
        return Some(start_failure(job, suspect, name, event).at(event.time));
    }
    let is_wait = |it: &TaskEvent| matches!(it.reason(), Some(EventReason::Missing(_)));
    let recent = incidents.iter().filter(|it| !is_wait(it) && event.time - it.time < CRASH_WINDOW);
    let is_loop = fault::is_crash_loop(recent.count(), task.restarts);
    let is_out_of_memory = event.details.get("oom_killed").is_some_and(|flag| flag == "true");
    let (tone, label, predicate) = match (has_restarted && !is_loop, is_loop) {
        (true, _) if is_out_of_memory => (Tone::Warning, "Out of memory", "ran out of memory"),
        _ if is_out_of_memory => (Tone::Bad, "Out of memory", "ran out of memory"),
        (true, _) => (Tone::Warning, "Restarted", "crashed and was restarted"),
        _ if event.kind != "Terminated" => (Tone::Bad, "Unhealthy", "fails its health checks"),
        _ if job.is_batch() => (Tone::Bad, "Failed", "has failed"),
        (_, true) => (Tone::Bad, "Crash loop", "keeps crashing"),
        (_, false) => (Tone::Bad, "Crashed", "has crashed"),
    };
    let mut text = crash_text(name, event, is_out_of_memory);
    if is_loop && task.restarts > 0 {
        text = format!("{text} It was restarted {}.", format::count(task.restarts, "time"));
    }
    let logs = format!("{}/logs", link::alloc(&suspect.alloc.id));
    let logs = Remedy::link(Icon::LOGS, "Logs", link::with_query(&logs, &[("task", name)]));
    let mut problem = Problem::new(tone, label, predicate, text).remedy(logs).at(event.time);
    problem.probe = Some(Probe::Output { alloc: suspect.alloc.id.clone(), task: name.clone() });
    Some(if is_out_of_memory { problem.remedy(Remedy::edit(job)) } else { problem })
}

fn crash_text(task: &str, event: &TaskEvent, is_out_of_memory: bool) -> String {
    let signal = event.details.get("signal").filter(|signal| !matches!(signal.as_str(), "" | "0"));
    let what = match (event.exit_code, signal) {
        _ if is_out_of_memory => {
            "was killed at its memory limit. Raise `memory` in its `resources` block".to_owned()
        }
        _ if event.kind != "Terminated" => {
            format!("was restarted by its {}", event.display_message)
        }
        (_, Some(signal)) => format!("was killed by signal {signal}"),
        (0, _) => "exited with code 0. A service must keep running in the foreground".to_owned(),
        (126, _) => {
            "exited with code 126, which usually means that a file is not executable".into()
        }
        (127, _) => "exited with code 127, which usually means that a command is missing".into(),
        (code, _) => format!("exited with code {code}"),
    };
    format!("Task `{}` {what}.", format::truncate(task, 60))
}

fn start_failure(job: &JobReport, suspect: &Suspect, task: &str, event: &TaskEvent) -> Problem {
    let name = format::truncate(task, 60);
    let sentence =
        |text: &str| format::capitalize(format::truncate(text, 240).trim_end_matches('.'));
    if let Some(path) = missing_variable(&event.display_message) {
        let text = format!("Task `{name}` needs the variable `{path}`, which does not exist.");
        let fields = [("namespace", job.namespace.as_str()), ("path", path)];
        let url = link::with_query("/ui/variables/new", &fields);
        let create = Remedy::link(Icon::KEY, "Create it", url);
        return Problem::new(Tone::Warning, "Waiting", "waits for a variable", text).remedy(create);
    }
    if let Some(EventReason::Missing(missing)) = event.reason() {
        let (predicate, text) = if event.kind == "Secret" {
            ("waits for a secret", format!("Task `{name}` needs the {missing}."))
        } else {
            ("waits for a template", format!("A template of task `{name}` waits for `{missing}`."))
        };
        let problem = Problem::new(Tone::Warning, "Waiting", predicate, text);
        return problem.remedy(events(suspect));
    }
    let problem =
        if let Some(cause) = image_error(event) {
            let text = format!("{}. {}", sentence(&cause), image_advice(&cause));
            Problem::new(Tone::Bad, "Image error", "cannot get its image", text)
                .remedy(Remedy::link(Icon::KEY, "Registry logins", "/ui/images/logins"))
        } else {
            let text = format!("Task `{name}`: {}.", sentence(&Cause { task, event }.text()));
            Problem::new(Tone::Bad, "Cannot start", "cannot start", text)
        };
    problem.remedy(events(suspect)).remedy(Remedy::edit(job))
}
