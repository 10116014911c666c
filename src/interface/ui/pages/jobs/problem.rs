//! A problem with its cause and its remedies, as the overview and a job's page show it.

use std::time::Duration;

use maud::{Markup, Render as _, html};
use stead_api_client::{Call, v1};
use stead_model::acl::Permission;
use stead_view::status::CheckStatus;
use stead_view::{Deployment, JobReport, WriteResult};

use super::placement::prose;
use crate::context::Context;
use crate::html::{Action, Icon, Tone, format};
use crate::pages::project::wording;
use crate::{api, link};

/// Time within which a node must return a task's output or its checks.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Number of bytes that are read from the end of a log.
const LOG_TAIL_BYTES: &str = "2048";
const MAX_OUTPUT_LINES: usize = 3;
const MAX_LINE_CHARS: usize = 200;

/// Something that is wrong, or that waits for the operator.
#[derive(Debug)]
pub(crate) struct Problem {
    pub(crate) tone: Tone,
    /// The text of the badge.
    pub(crate) label: &'static str,
    /// Follows the name of the job or node, as in `keeps crashing`.
    pub(crate) predicate: String,
    /// The cause and the fix. Each line is a paragraph, and code is in backticks.
    pub(crate) text: String,
    /// Unix nanoseconds, or 0.
    pub(crate) time: i64,
    pub(crate) remedies: Vec<Remedy>,
    pub(crate) probe: Option<Probe>,
}

/// Evidence that only the allocation's node has.
#[derive(Debug)]
pub(crate) enum Probe {
    /// The last lines that a task wrote.
    Output { alloc: String, task: String },
    /// The output of the failing checks.
    Checks { alloc: String },
}

impl Problem {
    pub(crate) fn new(
        tone: Tone,
        label: &'static str,
        predicate: impl Into<String>,
        text: impl Into<String>,
    ) -> Self {
        let (predicate, text) = (predicate.into(), text.into());
        Self { tone, label, predicate, text, time: 0, remedies: Vec::new(), probe: None }
    }

    pub(crate) fn remedy(mut self, remedy: Remedy) -> Self {
        self.remedies.push(remedy);
        self
    }

    pub(crate) fn at(self, time: i64) -> Self {
        Self { time, ..self }
    }

    /// Returns the first sentence of the cause, as plain text for a table or a card.
    pub(crate) fn summary(&self) -> String {
        let line = self.text.lines().next().unwrap_or_default();
        let sentence = line.split(". ").next().unwrap_or_default().trim_end_matches('.');
        let mut quotes = ['“', '”'].into_iter().cycle();
        let quote = |it: char| if it == '`' { quotes.next().unwrap_or(it) } else { it };
        format::truncate(sentence, 120).chars().map(quote).collect()
    }

    /// Rewords the problem for the app whose page is `app`, and leads its links to that page's tabs.
    pub(super) fn for_app(&mut self, app: &str) {
        (self.predicate, self.text) = (wording::plain(&self.predicate), wording::plain(&self.text));
        for remedy in &mut self.remedies {
            let Remedy::Link { label, url, .. } = remedy else { continue };
            let (path, query) = url.split_once('?').unwrap_or((url.as_str(), ""));
            let parts: Vec<&str> = path.split('/').skip(2).collect();
            let (name, tab) = match parts[..] {
                ["jobs", _, "edit"] => (*label, "compose".to_owned()),
                ["jobs", _, "versions"] => (*label, "history".to_owned()),
                ["jobs", _, "evaluations"] | ["allocations", _] => ("Events", "events".to_owned()),
                ["allocations", _, "logs"] => (*label, format!("logs?{query}")),
                ["variables", "new"] if query.contains(&link::escape("nomad/jobs/")) => {
                    ("Environment", "environment".to_owned())
                }
                _ => continue,
            };
            (*label, *url) = (name, format!("{app}/{}", tab.trim_end_matches('?')));
        }
    }

    /// Whether a task ran and exited.
    pub(crate) fn is_crash(&self) -> bool {
        matches!(self.probe, Some(Probe::Output { .. }))
    }
}

/// A link or a button next to a problem.
#[derive(Debug)]
pub(crate) enum Remedy {
    Link {
        icon: Icon,
        label: &'static str,
        url: String,
    },
    /// `api` is the path that the token must be allowed to write.
    Post {
        label: &'static str,
        action: Box<Action>,
        api: Call<WriteResult>,
    },
}

impl Remedy {
    pub(crate) fn link(icon: Icon, label: &'static str, url: impl Into<String>) -> Self {
        Self::Link { icon, label, url: url.into() }
    }

    fn post(
        label: &'static str,
        url: String,
        api: Call<WriteResult>,
        style: impl Fn(Action) -> Action,
    ) -> Self {
        Self::Post { label, action: Box::new(style(Action::new(label, url))), api }
    }

    /// Opens the editor. A run is changed through its parent.
    pub(crate) fn edit(job: &JobReport) -> Self {
        let id = if job.parent_id.is_empty() { &job.id } else { &job.parent_id };
        Self::link(Icon::EDIT, "Edit", format!("{}/edit", link::job(&job.namespace, id)))
    }

    pub(crate) fn retry(job: &JobReport) -> Self {
        let url = format!("{}/retry", link::job(&job.namespace, &job.id));
        let route = if job.is_batch() { v1::evaluate_job } else { v1::update_job };
        let api = route(&job.id).namespace(&job.namespace);
        Self::post("Try again", url, api, |action| action.icon(Icon::RESTART))
    }

    pub(crate) fn run_now(job: &JobReport) -> Self {
        let url = format!("{}/launch", link::job(&job.namespace, &job.id));
        let api = v1::force_launch(&job.id).namespace(&job.namespace);
        Self::post("Run now", url, api, |action| action.icon(Icon::PLAY))
    }

    pub(crate) fn promote(deployment: &Deployment) -> Self {
        let (id, name) = (link::escape(&deployment.id), format::truncate(&deployment.job_id, 80));
        let title = format!("Promote version {} of “{name}”?", deployment.job_version);
        let text = "It replaces the previous version everywhere.";
        let (url, api) =
            (format!("/ui/deployments/{id}/promote"), v1::promote_deployment(&deployment.id));
        Self::post("Promote", url, api, |it| it.icon(Icon::CHECK).primary().confirm(&title, text))
    }

    pub(crate) fn resume(deployment: &Deployment) -> Self {
        let id = link::escape(&deployment.id);
        let (url, api) =
            (format!("/ui/deployments/{id}/resume"), v1::pause_deployment(&deployment.id));
        Self::post("Resume", url, api, |action| action.icon(Icon::PLAY))
    }

    pub(crate) fn label(&self) -> &'static str {
        match self {
            Self::Link { label, .. } | Self::Post { label, .. } => label,
        }
    }

    /// Returns a small button, which is disabled if the token lacks the permission.
    pub(crate) async fn button(&self, cx: &Context) -> Markup {
        match self {
            Self::Link { label: "Edit", .. } if !crate::pages::project::may_add(cx) => {
                Markup::default()
            }
            Self::Link { label: "Registry logins", .. } if !cx.allows(Permission::Management) => {
                Markup::default()
            }
            Self::Link { icon, label, url } => {
                html! { a.button.small href=(url) { (icon) (label) } }
            }
            Self::Post { action, api, .. } => {
                let is_allowed = cx.api.may(api.clone()).await;
                Action::clone(action).small().allowed(is_allowed).render()
            }
        }
    }
}

/// Renders a problem as an item of a `ul.rows`. `subject` is the name of its job or node.
pub(crate) async fn row(cx: &Context, id: String, subject: Markup, problem: &Problem) -> Markup {
    let mut buttons = Vec::new();
    for remedy in &problem.remedies {
        buttons.push(remedy.button(cx).await);
    }
    let output = match &problem.probe {
        Some(probe) => tokio::time::timeout(PROBE_TIMEOUT, read(cx, probe)).await.ok().flatten(),
        None => None,
    };
    let is_waiting = matches!(problem.label, "Needs promotion" | "Paused" | "Draining");
    html! {
        li.problem.(problem.tone.class()) id=(id) {
            .problem-icon { @if is_waiting { (Icon::CLOCK) } @else { (Icon::ALERT) } }
            .problem-text {
                p.problem-title {
                    (subject) " " (problem.predicate)
                    @if problem.time > 0 { " " small { (format::ago(problem.time, cx.now)) } }
                }
                @for paragraph in problem.text.lines().take(6) { p { (prose(paragraph)) } }
                }
            @if let Some(output) = output { pre.problem-output { (output) } }
            .buttons { @for button in &buttons { (button) } }
        }
    }
}

/// Returns `None` if there is no output, or if the token may not read it.
async fn read(cx: &Context, probe: &Probe) -> Option<String> {
    match probe {
        Probe::Output { alloc, task } => {
            for stream in ["stderr", "stdout"] {
                let fields =
                    [("task", task.as_str()), ("type", stream), ("offset", LOG_TAIL_BYTES)];
                let response = cx
                    .api
                    .open(
                        v1::logs(alloc).with("origin", "end").with("plain", "true").given(&fields),
                    )
                    .await
                    .ok()?;
                let bytes = api::bytes(response).await.ok()?;
                if let Some(lines) = last_lines(&String::from_utf8_lossy(&bytes)) {
                    return Some(lines);
                }
            }
            None
        }
        Probe::Checks { alloc } => {
            let checks = cx.api.unwatched().call(v1::alloc_checks(alloc)).await.ok()?;
            let failing = checks.values().filter(|check| check.status() == CheckStatus::Failure);
            let lines = failing.map(|check| match check.status_code {
                0 => {
                    format!("{}: {}", check.check, check.output.lines().next().unwrap_or_default())
                }
                code => format!("{}: status {code}", check.check),
            });
            last_lines(&lines.collect::<Vec<_>>().join("\n"))
        }
    }
}

/// Collects the text of terminal output, without its escape sequences.
#[derive(Debug, Default)]
struct PlainText(String);

impl vte::Perform for PlainText {
    fn print(&mut self, character: char) {
        self.0.push(character);
    }

    fn execute(&mut self, byte: u8) {
        match byte {
            b'\n' | b'\r' => self.0.push('\n'),
            b'\t' => self.0.push(' '),
            _ => {}
        }
    }
}

/// Returns the last lines that are not blank. Of a repeated line, only the last is kept.
fn last_lines(output: &str) -> Option<String> {
    let mut text = PlainText::default();
    vte::Parser::new().advance(&mut text, output.as_bytes());
    let mut lines: Vec<String> = Vec::new();
    for line in text.0.lines().rev().filter(|line| !line.trim().is_empty()) {
        let line = format::truncate(line.trim_end(), MAX_LINE_CHARS);
        if lines.len() == MAX_OUTPUT_LINES || lines.contains(&line) {
            break;
        }
        lines.insert(0, line);
    }
    (!lines.is_empty()).then(|| lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_is_the_first_sentence() {
        let problem = Problem::new(Tone::Bad, "", "", "Task `a.b` exited. Read its logs.\nMore.");
        assert_eq!(problem.summary(), "Task “a.b” exited");
    }

    #[test]
    fn output_is_cut_to_its_last_distinct_lines_without_colours() {
        assert_eq!(last_lines("a\nb\n\n\x1b[31mc\x1b[0m\r\nd\n").unwrap(), "b\nc\nd");
        assert_eq!(last_lines("start\nboom\nstart\nboom\n").unwrap(), "start\nboom");
        assert_eq!(last_lines(" \n\x1b[0m"), None);
    }
}
