//! Formats the reports for a terminal. Every name and message is confined to one line.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use stead_sys::text;

use crate::check::{JobReport, JobsReport, Status, UNVERIFIED};
use crate::plan::{Action, Change, Plan};

/// Maximum number of objects of one kind that are listed for one action.
const MAX_LISTED: usize = 50;
const ACTIONS: [(Action, &str); 6] = [
    (Action::Create, "Create"),
    (Action::Update, "Update"),
    (Action::Revoke, "Revoke"),
    (Action::Unchanged, "Unchanged"),
    (Action::Keep, "Keep"),
    (Action::Fail, "Fail"),
];

/// Escapes control characters, line breaks and bidirectional overrides.
pub(crate) fn one_line(text: &str) -> String {
    text::escape_controls(text.trim_end(), &[]).into_owned()
}

/// Returns the table of the number of objects by kind and action, with its header.
pub fn counts(plan: &Plan) -> Vec<Vec<String>> {
    let header = ["Kind"].into_iter().chain(ACTIONS.map(|(_, name)| name));
    let mut rows: Vec<Vec<String>> = vec![header.map(str::to_owned).collect()];
    let mut seen = BTreeSet::new();
    for kind in plan.changes.iter().map(|change| change.kind).filter(|kind| seen.insert(*kind)) {
        let count = |(action, _): (Action, &str)| {
            let matching = plan.changes.iter().filter(|it| it.kind == kind && it.action == action);
            matching.count().to_string()
        };
        rows.push([kind.to_owned()].into_iter().chain(ACTIONS.map(count)).collect());
    }
    rows
}

/// Returns a line for each object with one of `actions`.
pub fn changes(plan: &Plan, actions: &[Action]) -> Vec<String> {
    let mut lines = Vec::new();
    for (action, verb) in ACTIONS.into_iter().filter(|(action, _)| actions.contains(action)) {
        let selected: Vec<&Change> = plan.changes.iter().filter(|it| it.action == action).collect();
        for batch in selected.chunk_by(|a, b| a.kind == b.kind) {
            // Access and problems are listed in full.
            let is_routine = batch.iter().all(|it| it.kind != "grant" && it.reason.is_empty());
            let (listed, rest) =
                batch.split_at_checked(MAX_LISTED).filter(|_| is_routine).unwrap_or((batch, &[]));
            lines.extend(listed.iter().map(|Change { kind, name, reason, .. }| {
                let separator = if reason.is_empty() { "" } else { ": " };
                one_line(&format!("{verb} {kind} {name}{separator}{reason}"))
            }));
            if let Some(Change { kind, .. }) = rest.first() {
                lines.push(format!("{verb} {kind} … and {} more, which -json lists", rest.len()));
            }
        }
    }
    lines
}

/// Returns the sections of an import's report that follow its table.
pub fn details(plan: &Plan) -> Vec<String> {
    let listed = [Action::Create, Action::Update, Action::Revoke, Action::Keep, Action::Fail];
    let mut sections = vec![changes(plan, &listed).join("\n")];
    if !plan.jobs.jobs.is_empty() {
        sections.push(jobs(&plan.jobs));
    }
    let notes: Vec<_> = plan.notes.iter().map(|note| format!("* {}", one_line(note))).collect();
    sections.extend((!notes.is_empty()).then(|| format!("Next steps:\n{}", notes.join("\n"))));
    sections.retain(|section| !section.is_empty());
    sections
}

/// Formats the report on jobs.
pub fn jobs(report: &JobsReport) -> String {
    let count = |status| report.jobs.iter().filter(|job| job.status == status).count();
    let mut sections: Vec<String> = report.jobs.iter().map(job).collect();
    let unverified = report.jobs.iter().filter(|job| is_only_unverified(job)).count();
    sections.push(format!(
        "Jobs: {} ready, {} with setup needed, {} blocked, {unverified} not verified",
        count(Status::Ready),
        count(Status::NeedsSetup) - unverified,
        count(Status::Blocked)
    ));
    if !report.agent_config.is_empty() {
        let config = report.agent_config.trim_end();
        sections.push(format!("Agent configuration (-agent-config prints only this):\n\n{config}"));
    }
    sections.join("\n\n")
}

fn is_only_unverified(job: &JobReport) -> bool {
    job.status == Status::NeedsSetup
        && job.settings.is_empty()
        && job.steps.iter().all(|step| step.starts_with(UNVERIFIED))
}

fn job(job: &JobReport) -> String {
    let status = match job.status {
        Status::Ready => "runs as it is",
        Status::NeedsSetup if is_only_unverified(job) => "not verified",
        Status::NeedsSetup => "needs setup",
        Status::Blocked => "blocked",
    };
    let name = match (job.id.as_str(), job.file.as_str()) {
        ("", file) => file.to_owned(),
        (id, "") => format!("Job {}/{id}", job.namespace),
        (id, file) => format!("Job {}/{id} ({file})", job.namespace),
    };
    let mut lines = vec![format!("{}: {status}", one_line(&name))];
    let mut add = |label: &str, entries: Vec<&String>| {
        lines.extend(entries.iter().map(|entry| format!("  {label:<8} {}", one_line(entry))));
    };
    add("blocker", job.blockers.iter().collect());
    add("setting", job.settings.iter().collect());
    add("step", job.steps.iter().collect());
    add("warning", job.warnings.iter().collect());
    add("key", job.reads.keys.iter().collect());
    add("secret", job.reads.secrets.iter().collect());
    add("grant", job.reads.grants.iter().collect());
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_name_cannot_add_a_line_or_an_escape(name in "[a\n\r\u{1b}\u{9b}\u{202e}]{0,8}") {
            let mut plan = Plan::default();
            plan.fail("key", name.clone(), name.clone());
            plan.notes.push(name);
            let text = details(&plan).join("\n");
            prop_assert_eq!(text.split('\n').count(), 3);
            let is_plain = |c: char| c == '\n' || (!c.is_control() && c != '\u{202e}');
            prop_assert!(text.chars().all(is_plain));
        }
    }
}
