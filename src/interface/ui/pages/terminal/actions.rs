//! The page that lists a job's actions, and runs one in the terminal below the list.
//!
//! The page runs nothing. The script asks for confirmation, and then opens the socket.

use maud::{Markup, html};
use stead_api_client::{Call, v1};
use stead_sys::sort::Order as _;
use stead_view::{Allocation, Job, Task, TaskAction, TaskGroup};

use super::page::window;
use crate::context::Context;
use crate::error::Result;
use crate::html::{Icon, Page, code, empty, format, table};
use crate::link;
use crate::pages::jobs;

const MAX_COMMAND_CHARS: usize = 300;

const EXAMPLE: &str =
    "action \"flush-cache\" {\n  command = \"redis-cli\"\n  args    = [\"FLUSHALL\"]\n}";

/// Returns the API path that runs an action of the requested job on a terminal.
pub(super) fn call(cx: &Context, alloc_id: &str, task: &str, action: &str) -> Call {
    let fields = [("allocID", alloc_id), ("task", task), ("action", action), ("tty", "true")];
    cx.at(v1::run_action).given(&fields).json()
}

/// `jobs/*/actions`.
pub(super) async fn show(cx: &Context) -> Result<Page> {
    let (job, page) = jobs::frame(cx, "Actions").await?;
    if job.actions().next().is_none() {
        let text = html! {
            p { "An action is a command that you can run in a task from here. Add one to a task:" }
            (code(EXAMPLE))
        };
        return Ok(page.body(empty(Icon::PLAY, "This job has no actions", &text)));
    }
    let mut allocs = cx.api.call(cx.at(v1::job_allocs)).await?;
    allocs.order_by(|a, b| (a.name.len(), &a.name).cmp(&(b.name.len(), &b.name)));
    let actions: Vec<_> = job.actions().collect();
    let mut rows = Vec::new();
    for (group, task, action) in actions {
        let running: Vec<&Allocation> =
            allocs.iter().filter(|alloc| alloc.runs(&group.name, &task.name)).collect();
        let is_allowed = match running.first() {
            Some(alloc) => cx.api.may(call(cx, &alloc.id, &task.name, &action.name)).await,
            None => false,
        };
        rows.push(Row { job: &job, group, task, action, running, is_allowed }.render());
    }
    let head = html! { th { "Action" } th.optional { "Task" } th.end { "Allocation" } };
    let intro = html! {
        p { "The output of an action appears here." }
        p { "The action stops when you leave this page." }
    };
    let stop = html! {
        button #terminal-disconnect.button.small type="button" hidden { (Icon::STOP) "Stop" }
    };
    let socket = format!("{}/actions/socket", link::job(&job.namespace, &job.id));
    Ok(page.body(html! {
        #job-actions.terminal data-widget="terminal" data-socket=(socket) {
            (table("Actions", &head, &html! { @for row in &rows { (row) } }))
            (window(&intro, "No action is running", &stop))
        }
    }))
}

/// An action, and the allocations in which its task is running.
struct Row<'a> {
    job: &'a Job,
    group: &'a TaskGroup,
    task: &'a Task,
    action: &'a TaskAction,
    running: Vec<&'a Allocation>,
    is_allowed: bool,
}

impl Row<'_> {
    fn render(&self) -> Markup {
        let Self { group, task, action, .. } = self;
        let id = [&group.name, &task.name, &action.name].map(|name| link::escape(name)).join("/");
        html! {
            tr id={ "action-" (id) } {
                td.action-name {
                    strong { (format::truncate(&action.name, 80)) }
                    small.mono { (self.command()) }
                }
                td.optional.action-name {
                    (format::truncate(&task.name, 60))
                    small { "in " (format::truncate(&group.name, 60)) }
                }
                td.end {
                    @if self.running.is_empty() {
                        span.muted { "The task is not running" }
                    } @else {
                        (self.form(&id))
                    }
                }
            }
        }
    }

    fn command(&self) -> String {
        let quoted = |word: &String| {
            let is_plain = !word.is_empty() && !word.contains(char::is_whitespace);
            if is_plain { word.clone() } else { format!("'{word}'") }
        };
        let words = std::iter::once(&self.action.command).chain(&self.action.args);
        let line = words.map(quoted).collect::<Vec<_>>().join(" ");
        format::truncate(&line, MAX_COMMAND_CHARS)
    }

    fn form(&self, id: &str) -> Markup {
        let (name, task) = (format::truncate(&self.action.name, 80), &self.task.name);
        let is_old = |alloc: &Allocation| alloc.version() != self.job.version;
        let denied = "This needs the role Operator, or Admin for a task with access to the host";
        let mut text = format!(
            "This runs “{}” in the task “{}” of the selected allocation.",
            self.command(),
            format::truncate(task, 60)
        );
        if self.running.iter().any(|alloc| is_old(alloc)) {
            text.push_str(" An allocation of an older version runs the command of that version.");
        }
        html! {
            form.run-action {
                input type="hidden" name="action" value=(self.action.name);
                input type="hidden" name="task" value=(task);
                select name="allocation" aria-label={ "Allocation for " (name) } {
                    @for alloc in &self.running {
                        option id={ "action-" (id) "/" (alloc.id) } value=(alloc.id) {
                            (format::truncate(alloc.instance(), 40)) " · " (format::short_id(&alloc.id))
                            @if is_old(alloc) { " · version " (alloc.version()) }
                        }
                    }
                }
                button.button disabled[!self.is_allowed] title=[(!self.is_allowed).then_some(denied)]
                    aria-label={ "Run " (name) } data-confirm={ "Run “" (name) "”?" }
                    data-confirm-text=(text) { (Icon::PLAY) "Run" }
            }
        }
    }
}
