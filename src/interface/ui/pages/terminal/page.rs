//! The terminal of an allocation, which starts nothing until the user connects, and an app's shell.

use axum::http::request::Parts;
use axum::response::Response;
use maud::{Markup, html};
use stead_api_client::v1;
use stead_sys::sort::Order as _;
use stead_view::Allocation;

use super::exec;
use crate::context::Context;
use crate::error::Result;
use crate::html::{Icon, Page, empty, format, link_button};
use crate::pages::{allocations, project};
use crate::{link, response};

const MAX_COMMAND_CHARS: usize = 1_000;

pub(super) const NEEDED_ROLE: &str =
    "A shell needs the role Operator, or Admin for an app with access to the host.";
/// The keys that phone keyboards lack: the label, the accessible name, and `KeyboardEvent.key`.
const TOUCH_KEYS: [(&str, &str, &str); 7] = [
    ("Esc", "Esc", "Escape"),
    ("Tab", "Tab", "Tab"),
    ("Ctrl", "Ctrl", "Control"),
    ("←", "Left", "ArrowLeft"),
    ("↓", "Down", "ArrowDown"),
    ("↑", "Up", "ArrowUp"),
    ("→", "Right", "ArrowRight"),
];

fn running_tasks(alloc: &Allocation) -> impl Iterator<Item = &str> {
    let running = alloc.task_states.iter().filter(|(_, task)| task.accepts_exec());
    running.map(|(name, _)| name.as_str())
}

/// `allocations/*/terminal`.
pub(super) async fn show(cx: &Context) -> Result<Page> {
    let (alloc, page) = allocations::frame(cx, "Terminal").await?;
    let running: Vec<&str> = running_tasks(&alloc).collect();
    let selected = selected_task(&alloc, &running, cx.query.get("task"));
    let mut is_allowed = false;
    for task in &running {
        is_allowed = is_allowed || cx.api.may(exec::call(&alloc.id, task, &[])).await;
    }
    let body = html! {
        @if running.is_empty() {
            #terminal-unavailable { (not_running(&alloc)) }
        } @else if !is_allowed {
            #terminal-unavailable {
                (empty(Icon::LOCK, "Your role does not allow a terminal", &html! {
                    p {
                        (NEEDED_ROLE) " A token needs the capability " code { "alloc-exec" } " in this namespace, and "
                        code { "alloc-node-exec" } " for a task that is not isolated."
                    }
                }))
            }
        }
        // Always present, so that a session's output outlasts its task.
        (terminal(&alloc.id, &picker(&running, selected), None))
    };
    Ok(page.body(body).full_height())
}

/// Returns the requested task if it runs, or else the first running task of the job file.
fn selected_task<'a>(
    alloc: &'a Allocation,
    running: &[&'a str],
    requested: &'a str,
) -> Option<&'a str> {
    let groups = alloc.job.task_groups.iter().filter(|group| group.name == alloc.task_group);
    let in_order = groups.flat_map(|group| &group.tasks).map(|task| task.name.as_str());
    std::iter::once(requested).chain(in_order).find(|name| running.contains(name))
}

fn not_running(alloc: &Allocation) -> Markup {
    let text = html! {
        p {
            "A terminal needs a running task. "
            @if alloc.is_active() { "This page updates when one starts." } @else { "This allocation has stopped." }
        }
        .buttons {
            @if !alloc.next_allocation.is_empty() {
                (link_button(Icon::TERMINAL, "Go to its replacement", &format!("{}/terminal", link::alloc(&alloc.next_allocation))))
            }
            (link_button(Icon::LOGS, "Read the logs", &format!("{}/logs", link::alloc(&alloc.id))))
        }
    };
    empty(Icon::TERMINAL, "No task is running", &text)
}

/// `projects/*/shell`.
pub(super) async fn of_project(cx: &Context) -> Result<Page> {
    let (view, page) = project::frame(cx, "Shell").await?;
    let allocs = cx.api.optional(cx.at(v1::job_allocs)).await?.unwrap_or_default();
    let mut running = Vec::new();
    for alloc in allocs.iter().filter(|it| !it.has_exited()) {
        running.extend(running_tasks(alloc).map(|name| (name, alloc.id.as_str())));
    }
    let (service, container) = (cx.query.get("service"), cx.query.get("container"));
    // The default is a service with a port. No other service stands in for a requested one.
    running.retain(|it| service.is_empty() || it.0 == service);
    running.order_by_key(|&(name, id)| {
        (!id.starts_with(container), view.services.get(name).is_none_or(Vec::is_empty), name)
    });
    let (name, id) = running.first().copied().unwrap_or((service, ""));
    let is_allowed = !id.is_empty() && cx.api.may(exec::call(id, name, &[])).await;
    // A link on another site must not direct the keyboard into a shell.
    // Over plain HTTP, browsers send only the referrer.
    let connects = is_allowed
        && match cx.header("sec-fetch-site") {
            "" => cx.header("referer").split('/').nth(2) == Some(cx.host()),
            site => matches!(site, "same-origin" | "none"),
        };
    let app = link::project(&view.summary.namespace, &view.summary.name);
    Ok(page.full_height().body(html! {
        #shell-services {
            nav.segments aria-label="Services" {
                @for one in view.services.keys() {
                    a href=(link::with_query(&cx.path, &[("service", one)])) aria-current=[(one == name).then_some("true")] {
                        (format::truncate(one, 40))
                    }
                }
            }
        }
        @if id.is_empty() {
            #terminal-unavailable {
                (empty(Icon::TERMINAL, "The service is not running", &link_button(Icon::OVERVIEW, "See why", &app)))
            }
        } @else if !is_allowed {
            #terminal-unavailable { (empty(Icon::LOCK, "Your role does not allow this", &html! { p { (NEEDED_ROLE) } })) }
        }
        (terminal(id, &html! { input type="hidden" name="task" value=(name); }, connects.then_some(name)))
    }))
}

fn picker(running: &[&str], selected: Option<&str>) -> Markup {
    html! {
        label.inline {
            span.muted { "Task" }
            select name="task" {
                @for name in running {
                    option id={ "terminal-task-" (link::escape(name)) } value=(name) selected[Some(*name) == selected] {
                        (format::truncate(name, 40))
                    }
                }
            }
        }
    }
}

/// `picker` has the field `task`. A shell opens at once in the task `connect`.
fn terminal(alloc_id: &str, picker: &Markup, connect: Option<&str>) -> Markup {
    let socket = format!("{}/terminal/socket", link::alloc(alloc_id));
    let intro = html! {
        p { "Connect to open a shell." }
        p { "The command stops when you leave this page." }
    };
    html! {
        #terminal.terminal.fill data-widget="terminal" data-socket=(socket) data-connect=[connect] {
            form.toolbar {
                (picker)
                input.mono name="command" aria-label="Command" placeholder="bash, or else sh"
                    maxlength=(MAX_COMMAND_CHARS) autocomplete="off" autocapitalize="off" spellcheck="false";
                span #terminal-buttons data-keep {
                    button #terminal-connect.button.primary { (Icon::PLAY) span { "Connect" } }
                    button #terminal-disconnect.button type="button" hidden { (Icon::STOP) "Disconnect" }
                }
            }
            (window(&intro, "Not connected", &html! {}))
        }
    }
}

/// Returns the screen. It shows `intro` and `status` before the first session, and `buttons` in its
/// footer.
pub(super) fn window(intro: &Markup, status: &str, buttons: &Markup) -> Markup {
    html! {
        .terminal-window data-keep {
            .terminal-scroll role="group" aria-label="Terminal output" tabindex="0" {
                .terminal-scrollback {}
                .terminal-screen {
                    .terminal-rows {}
                    .terminal-cursor hidden {}
                    textarea aria-label="Terminal input" aria-describedby="terminal-help" disabled rows="1"
                        wrap="off" autocomplete="off" autocapitalize="off" autocorrect="off" spellcheck="false" {}
                }
            }
            .terminal-intro { (Icon::TERMINAL) (intro) }
            .terminal-keys {
                @for (label, name, key) in TOUCH_KEYS {
                    button type="button" data-key=(key) aria-label=(name) { (label) }
                }
            }
            .terminal-footer {
                p.terminal-status.neutral role="status" { (status) }
                p #terminal-help { "Ctrl+V pastes · Ctrl+C copies a selection · Shift+Tab leaves the terminal" }
                (buttons)
            }
        }
    }
}

/// Leads from Nomad's `exec/<job>/<group>/<task>` to the terminal of a matching allocation.
pub(super) async fn redirect(cx: Context, _: Parts) -> Result<Response> {
    let (namespace, id) = cx.namespaced();
    let namespace =
        Some(cx.query.get("namespace")).filter(|name| !name.is_empty()).unwrap_or(namespace);
    let allocs = cx.api.call(v1::job_allocs(id).namespace(namespace)).await?;
    let found = allocs.iter().find(|alloc| {
        alloc.is_running()
            && alloc.id.starts_with(cx.query.get("allocation"))
            && (cx.param(1).is_empty() || alloc.task_group == cx.param(1))
    });
    Ok(response::redirect(&match found {
        Some(alloc) => link::with_query(
            &format!("{}/terminal", link::alloc(&alloc.id)),
            &[("task", cx.param(2))],
        ),
        None => link::job(namespace, id),
    }))
}
