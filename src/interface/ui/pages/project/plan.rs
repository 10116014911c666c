//! Renders the plan of a change to a project.

use std::collections::BTreeSet;

use maud::{Markup, html};
use stead_compose::record::{self, Effect, Line, MAIN_FILE, Preview, Subject};
use stead_plan::api::Plan;
use stead_plan::risk::Risk;

use super::{domains, nanos};
use crate::html::{Problem, Tone, card, format, notice, problems};
use crate::pages::ingress::audience;
use crate::pages::jobs::placement::prose;

/// Returns the errors of a plan, or else its warnings, lines and addresses. `apply` is the button.
pub(crate) fn render(title: &str, preview: &Preview, apply: &Markup) -> Markup {
    beside_editor(title, &Plan { preview: preview.clone(), ..Plan::default() }, apply, &[])
}

/// Like [`render`]. `editors` has the path and the field name of each file that the form edits.
pub(super) fn beside_editor(
    title: &str,
    plan: &Plan,
    apply: &Markup,
    editors: &[(&str, &'static str)],
) -> Markup {
    let preview = &plan.preview;
    if !preview.errors.is_empty() {
        return list(Tone::Bad, &preview.errors, editors);
    }
    let is_shown = |it: &&Line| it.effect != Effect::Unchanged || it.subject == Subject::Service;
    html! {
        @if !preview.warnings.is_empty() { (list(Tone::Warning, &preview.warnings, editors)) }
        section.card.plan-summary {
            header {
                h2 {
                    (format::truncate(title, 120))
                    @if let Some(node) = preview.node_name.as_ref().filter(|_| preview.version == 0) {
                        " on " (format::truncate(node, 80))
                    }
                }
                (apply)
            }
            ul.rows {
                @for one in preview.lines.iter().filter(is_shown) { (row(one, plan)) }
                @for note in &plan.notes { li { span { (prose(&format::capitalize(note))) } } }
            }
        }
        (access(plan))
    }
}

/// Lists the addresses with their clients, those that change first.
fn access(plan: &Plan) -> Markup {
    let (changed, same): (Vec<_>, Vec<_>) = plan.access.iter().partition(|it| it.is_changed());
    // The plan of an installation has only these.
    let plain = plan.preview.addresses.iter().filter(|_| plan.access.is_empty());
    let name = |service: &str, address: &str| html! { strong { (format::truncate(service, 80)) } " " (format::truncate(address, 300)) };
    let rows = html! {
        @for one in changed.into_iter().chain(same) {
            li {
                p.prewrap { (name(&one.after.service, &one.after.address)) " " (audience(&one.after)) }
                small.muted { (format::capitalize(&format::truncate(&one.describe(), 300))) }
            }
        }
        @for one in plain {
            li {
                p.prewrap { (name(&one.service, &one.address)) }
                small.muted { "Reachable from " (one.reachable_from) }
            }
        }
    };
    html! { @if !rows.0.is_empty() { (card("Access", &html! { ul.rows { (rows) } })) } }
}

/// Returns a checkbox for each risk. The form cannot be applied until all are checked.
pub(super) fn risks(all: &[Risk]) -> Markup {
    let body = html! {
        @for risk in all {
            label.check {
                input type="checkbox" name="risk" value=(risk.id()) required;
                span { (prose(&format::capitalize(&risk.message))) br; small { (prose(&format::capitalize(&risk.hint))) } }
            }
        }
    };
    html! { @if !all.is_empty() { (notice(Tone::Bad, &format!("Confirm {}", format::count(all.len(), "risk")), &body)) } }
}

/// Names the services that get new code, and the effect on each store.
pub(super) fn code_and_data(plan: &Plan) -> Markup {
    let names =
        |all: &BTreeSet<String>| format::truncate(&Vec::from_iter(all.clone()).join(", "), 600);
    html! {
        @match (&plan.target, plan.data.is_empty()) {
            (Some(target), false) => {
                (notice(Tone::Warning, "Newer data is lost", &html! {
                    p {
                        "The data of " (names(&plan.data)) " returns to its state of "
                        (format::time(nanos(target.data_time.unwrap_or(target.time))))
                        ". All changes since then go to the trash for 7 days. To avoid that, see the options below."
                    }
                }))
            }
            (Some(_), true) => { p { "The data stays as it is." } }
            (None, false) => { p { "A snapshot of " strong { (names(&plan.data)) } " is taken first." } }
            (None, true) => {}
        }
        @if !plan.stores.is_empty() {
            ul {
                @for it in &plan.stores {
                    li { strong { (format::truncate(&it.name, 200)) } ": " (prose(&it.describe())) }
                }
            }
        }
        @if plan.preview.version > 0 && !plan.new_code.is_empty() {
            p { @if plan.target.is_some() { "Other" } @else { "New" } " code starts in " strong { (names(&plan.new_code)) } "." }
        }
    }
}

/// Returns an item of a `ul.rows` in a `.plan-summary`.
pub(super) fn line(line: &Line) -> Markup {
    row(line, &Plan::default())
}

fn row(line: &Line, plan: &Plan) -> Markup {
    let (subject, name) = match line.subject {
        Subject::Service => ("Service", line.name.clone()),
        Subject::File => ("File", line.name.clone()),
        Subject::Value => ("Value", line.name.clone()),
        Subject::Domain => ("Domain", domains::describe(&line.name)),
        Subject::PublicPort => ("Public port", line.name.clone()),
        Subject::Login => ("Login of", line.name.clone()),
        Subject::Volume => ("Volume", line.name.clone()),
    };
    let (tone, effect) = match line.effect {
        Effect::Create => (Tone::Good, "add"),
        Effect::Start => (Tone::Good, "start"),
        Effect::Update if line.subject == Subject::Service => {
            (Tone::Warning, plan.effect_on(&line.name, true))
        }
        Effect::Unchanged if line.subject == Subject::Service => {
            (Tone::Neutral, plan.effect_on(&line.name, false))
        }
        Effect::Update => (Tone::Warning, "update"),
        Effect::Delete if line.subject == Subject::Volume => (Tone::Bad, "no longer used"),
        Effect::Delete => (Tone::Bad, "delete"),
        Effect::Unchanged => (Tone::Neutral, "unchanged"),
    };
    html! {
        li {
            span { span.muted { (subject) } " " strong { (format::truncate(&name, 200)) } } " "
            span.diff-effect.(tone.class()) { (effect) }
        }
    }
}

/// Returns a list of errors or of warnings.
pub(super) fn list(
    tone: Tone,
    found: &[record::Problem],
    editors: &[(&str, &'static str)],
) -> Markup {
    let noun = if tone == Tone::Bad { "error" } else { "warning" };
    let shown: Vec<Problem> = found.iter().map(|one| problem(one, editors)).collect();
    problems(tone, &format::count(found.len(), noun), &shown)
}

/// A problem outside the form's editors has its location in the message.
pub(super) fn problem(found: &record::Problem, editors: &[(&str, &'static str)]) -> Problem {
    let mut message = format::capitalize(&found.message);
    if let Some(hint) = &found.hint {
        message = format!("{message}\n{}", format::capitalize(hint));
    }
    if let Some(&(_, field)) = editors.iter().find(|(path, _)| *path == found.file) {
        return Problem { field, line: found.line, column: found.column, message };
    }
    if found.line > 0 {
        let file = if found.file.is_empty() { MAIN_FILE } else { found.file.as_str() };
        message = format!("{file}, line {}: {message}", found.line);
    }
    Problem { message, ..Problem::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_hides_the_button_and_marks_only_its_own_file() {
        let error = record::Problem { file: "b.yaml".into(), line: 3, ..Default::default() };
        let preview = Preview { errors: vec![error], ..Preview::default() };
        let plan = Plan { preview, ..Plan::default() };
        let shown = |path| beside_editor("", &plan, &html! { "Apply" }, &[(path, "source")]).0;
        assert!(shown("b.yaml").contains("data-line=\"3\""));
        let other = shown("a.yaml");
        assert!(other.contains("b.yaml, line 3") && !other.contains("data-line"), "{other}");
        assert!(!other.contains("Apply"));
    }
}
