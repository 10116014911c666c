//! The tasks of an allocation, with their usage and controls.

use maud::{Markup, html};
use stead_model::{Task, TaskGroup};
use stead_view::status::TaskStatus;
use stead_view::{AllocStats, Allocation, ResourceUsage, TaskState};

use super::{health, logs_url};
use crate::context::Context;
use crate::html::{Action, Icon, badge, card, dialog, field, format, meter};
use crate::link;

const MAX_TASKS: usize = 100;
const SIGNALS: [(&str, &str); 7] = [
    ("SIGHUP", "usually reloads the configuration"),
    ("SIGUSR1", "defined by the program"),
    ("SIGUSR2", "defined by the program"),
    ("SIGINT", "interrupts, like Ctrl+C"),
    ("SIGTERM", "requests an exit"),
    ("SIGQUIT", "exits, often with a stack trace"),
    ("SIGKILL", "kills at once"),
];

/// Returns the ID of a task's element.
pub(super) fn element_id(task: &str) -> String {
    format!("task-{}", link::escape(task))
}

pub(super) fn list(
    cx: &Context,
    alloc: &Allocation,
    group: Option<&TaskGroup>,
    stats: &AllocStats,
    may_control: bool,
) -> Markup {
    let not_started = TaskState { state: "pending".to_owned(), ..TaskState::default() };
    let tasks = group.iter().flat_map(|group| &group.tasks).take(MAX_TASKS);
    let rows = html! {
        ul.rows {
            @for task in tasks {
                @let state = alloc.task_states.get(&task.name).unwrap_or(&not_started);
                @let (tone, label) = health::task_state(state);
                @let is_running = state.state() == TaskStatus::Running && alloc.is_running();
                li.alloc-task id=(element_id(&task.name)) {
                    .alloc-line {
                        h3 { (format::truncate(&task.name, 80)) }
                        // The last report of a lost node is out of date.
                        @if !alloc.has_exited() || state.state() == TaskStatus::Dead { (badge(tone, label)) }
                        @if let Some(role) = role(task) { span.tag { (role) } }
                        .buttons.end {
                            a.button.small href=(logs_url(&alloc.id, &task.name)) { (Icon::LOGS) "Logs" }
                            @if is_running { (controls(alloc, &task.name, may_control)) }
                        }
                    }
                    (summary(cx, task, state))
                    @if let Some(stats) = stats.tasks.get(&task.name).filter(|_| is_running) {
                        (usage(alloc, &task.name, &stats.resource_usage))
                    }
                }
            }
        }
    };
    card("Tasks", &rows)
}

fn role(task: &Task) -> Option<String> {
    let lifecycle = task.lifecycle.as_ref()?;
    Some(if lifecycle.sidecar { "Sidecar".to_owned() } else { format::capitalize(&lifecycle.hook) })
}

fn summary(cx: &Context, task: &Task, state: &TaskState) -> Markup {
    let setting = |name: &str| task.config.as_ref()?.get(name)?.as_str();
    let program = stead_model::task::program_keys().find_map(setting).unwrap_or(&task.driver);
    let [started, finished] = [&state.started_at, &state.finished_at].map(|at| format::nanos(at));
    html! {
        p.subtitle {
            span.mono title={ "Driver: " (task.driver) } { (format::truncate(program, 160)) }
            @if state.state() == TaskStatus::Running {
                span { "Started " (format::ago(started, cx.now)) }
            } @else if state.state() == TaskStatus::Dead && finished > 0 {
                span { "Exited " (format::ago(finished, cx.now)) }
            }
            @if state.restarts > 0 { span { (format::count(state.restarts, "restart")) } }
        }
    }
}

fn usage(alloc: &Allocation, task: &str, usage: &ResourceUsage) -> Markup {
    let Some(given) = alloc.allocated_resources.tasks.get(task) else { return Markup::default() };
    let reserved_mhz = f64::from(u32::try_from(given.cpu.cpu_shares).unwrap_or(0));
    let limit_mib = given.memory.memory_mb.max(given.memory.memory_max_mb);
    let gauge = |label: &str, used: &str, limit: &str, ratio: f64| {
        html! {
            div {
                p { span.muted { (label) } span { strong { (used) } span.muted { " of " (limit) } } }
                (meter(label, ratio))
            }
        }
    };
    html! {
        .alloc-usage {
            @if let Some(mhz) = usage.cpu_stats.total_ticks {
                (gauge("CPU", &format::megahertz(mhz), &format::megahertz(reserved_mhz), mhz / reserved_mhz))
            }
            @if let Some(bytes) = usage.memory_stats.used() {
                @if given.memory.memory_max_mb < 0 {
                    div { p { span.muted { "Memory" } span { strong { (format::bytes(bytes)) } span.muted { ", no limit" } } } }
                } @else {
                    @let ratio = format::ratio(bytes, limit_mib.unsigned_abs().saturating_mul(1024 * 1024));
                    (gauge("Memory", &format::bytes(bytes), &format::mebibytes(limit_mib), ratio))
                }
            }
        }
    }
}

fn controls(alloc: &Allocation, task: &str, may_control: bool) -> Markup {
    let (url, name) = (link::alloc(&alloc.id), format::truncate(task, 80));
    let restart = Action::new("Restart task", format!("{url}/restart"))
        .icon(Icon::RESTART)
        .icon_only()
        .small()
        .field("task", task)
        .confirm(
            format!("Restart the task {name}?"),
            "It stops and starts again. Its files are kept.",
        )
        .allowed(may_control);
    let signal = Action::new("Send signal", format!("{url}/signal"))
        .field("task", task)
        .confirm("", "If the task exits, its restart policy applies.");
    let select = html! {
        select name="signal" { @for (name, effect) in SIGNALS { option value=(name) { (name) ": " (effect) } } }
    };
    let dialog_id = format!("signal-{}", link::escape(task));
    html! {
        a.button.small href=(link::with_query(&format!("{url}/terminal"), &[("task", task)])) {
            (Icon::TERMINAL) "Terminal"
        }
        button.button.small type="button" data-open=(dialog_id) disabled[!may_control] { "Signal…" }
        (restart)
        (dialog(&dialog_id, &format!("Send a signal to {name}"), &field("Signal", &select, ""), &signal))
    }
}
