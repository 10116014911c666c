//! Summarizes why allocations fail, from their task events and health checks.
//!
//! Used by `job status` and by deployment monitoring.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use stead_model::AllocMetric;
use stead_model::reason::{Filter, FilterKind};
use stead_sys::escape::ShellWord;
use stead_view::failures::{image_error, missing_variable};
use stead_view::placement::hint;
use stead_view::status::CheckStatus;
use stead_view::{Allocation, CheckResults, TaskEvent};

use super::format;

/// Tracks reported failures, so that each is printed once.
#[derive(Debug, Default)]
pub(super) struct FailureReporter {
    reported: BTreeSet<[String; 3]>,
    latest: Option<String>,
    /// The cause of the latest failure, if the task did not get its image and so has no output.
    image_error: Option<String>,
}

impl FailureReporter {
    /// Returns one line for each failure in `allocs` that has not been reported yet.
    pub(super) fn find(&mut self, allocs: &[Allocation], verbose: bool) -> Vec<String> {
        let mut lines = Vec::new();
        for alloc in allocs {
            for (task, state) in &alloc.task_states {
                for event in state.failures() {
                    // "Alloc Unhealthy" adds nothing once its cause has been reported.
                    if event.kind == "Alloc Unhealthy"
                        && self.reported.iter().any(|[id, ..]| *id == alloc.id)
                    {
                        continue;
                    }
                    let (short_id, description) = (format::id(&alloc.id, verbose), describe(event));
                    let line = line(&short_id, task, &description);
                    if self.reported.insert([alloc.id.clone(), task.clone(), description]) {
                        lines.push(line);
                        self.latest = Some(short_id);
                        self.image_error = image_error(event);
                    }
                }
            }
        }
        lines
    }

    /// Returns the most recent failure of an allocation.
    pub(super) fn latest(&mut self, alloc: &Allocation, verbose: bool) -> Option<String> {
        let events = alloc
            .task_states
            .iter()
            .flat_map(|(task, state)| state.failures().map(move |event| (task, event)));
        // Prefer an event that gives the cause over one that only gives the consequence.
        let gives_cause = |event: &TaskEvent| {
            !matches!(event.kind.as_str(), "Alloc Unhealthy" | "Failed Restoring Task")
        };
        let (task, event) = events.max_by_key(|(_, event)| (gives_cause(event), event.time))?;
        let id = format::id(&alloc.id, verbose);
        let line = line(&id, task, &describe(event));
        self.latest = Some(id);
        self.image_error = image_error(event);
        Some(line)
    }

    /// Returns one line for each failing check that has not been reported yet.
    pub(super) fn failing(
        &mut self,
        id: &str,
        checks: &CheckResults,
        verbose: bool,
    ) -> Vec<String> {
        let mut lines = Vec::new();
        for check in checks.values().filter(|check| check.status() == CheckStatus::Failure) {
            let (name, service) = (&check.check, &check.service);
            if self.reported.insert([id.to_owned(), service.clone(), name.clone()]) {
                // An unnamed check has a generated name, which only repeats the service name.
                let name = if name.starts_with("service: ") {
                    String::new()
                } else {
                    format!("\"{name}\" ")
                };
                let output = check.output.lines().next().unwrap_or_default();
                let id = format::id(id, verbose);
                lines.push(format!(
                    "Allocation \"{id}\", check {name}of service \"{service}\" is failing: {output}"
                ));
                self.latest = Some(id);
                self.image_error = None;
            }
        }
        lines
    }

    /// Returns a hint about the last reported allocation, if any.
    pub(super) fn hint(&self) -> Option<String> {
        let id = self.latest.as_ref()?;
        if let Some(cause) = &self.image_error {
            return Some(format!(
                "hint: the task did not start: {cause}; `stead alloc status {id}` shows its events"
            ));
        }
        Some(format!(
            "hint: `stead alloc logs {id}` shows the task's output, and `stead alloc status \
             {id}` its events"
        ))
    }
}

/// Returns a hint for each constraint failure that a node configuration change would fix.
pub(super) fn placement_hints<'a>(
    metrics: impl Iterator<Item = &'a AllocMetric>,
) -> BTreeSet<String> {
    let mut hints = BTreeSet::new();
    for metric in metrics {
        let reasons = &metric.constraint_filtered;
        let is_constrained =
            reasons.keys().any(|reason| Filter::of(reason).kind == FilterKind::PropertyConstraint);
        hints.extend(reasons.keys().filter_map(|reason| placement_hint(reason, is_constrained)));
    }
    hints
}

/// Returns the hint for one reason. If a constraint has rejected a node, that may be the one with
/// the job's volume, so the remedies that keep the data come first.
fn placement_hint(reason: &str, is_constrained: bool) -> Option<String> {
    let general = hint(reason)?;
    let Filter { kind, detail, .. } = Filter::of(reason);
    match detail
        .filter(|_| kind == FilterKind::NamedVolume)
        .and_then(|rest| rest.split_once("` on "))
    {
        Some((_, node)) if is_constrained => Some(format!(
            "the job's constraints may exclude {node}, which has its volume: change them, or move \
             the volume with `stead job move JOB NODE`; otherwise {general}"
        )),
        Some(_) | None => Some(general),
    }
}

fn describe(event: &TaskEvent) -> String {
    format!("{}: {}", event.kind, event.display_message)
}

fn line(id: &str, task: &str, description: &str) -> String {
    let hint = missing_variable(description).map_or_else(String::new, |path| {
        format!("; create it with `stead var put {} NAME=VALUE`", ShellWord(path))
    });
    format!("Allocation \"{id}\", task \"{task}\": {description}{hint}")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use stead_view::placement;

    use super::*;
    use crate::request::decode;

    fn event(kind: &str, message: &str, code: i64) -> Value {
        json!({ "Type": kind, "DisplayMessage": message, "ExitCode": code })
    }

    #[test]
    fn each_failure_is_reported_once_and_requested_kills_are_ignored() {
        let mut events = vec![
            event("Started", "Task started by client", 0),
            event("Terminated", "Exit Code: 3", 3),
            event("Restarting", "Task restarting in 15s", 0),
        ];
        let alloc = |events: &[Value]| {
            let tasks = json!({ "web": { "Events": events } });
            [decode::<Allocation>(json!({ "ID": "7ef6e862-da86", "TaskStates": tasks })).unwrap()]
        };
        let mut reporter = FailureReporter::default();
        assert_eq!(reporter.hint(), None);
        let reported = ["Allocation \"7ef6e862\", task \"web\": Terminated: Exit Code: 3"];
        assert_eq!(reporter.find(&alloc(&events), false), reported);
        events.extend([
            event("Terminated", "Exit Code: 3", 3),
            event("Alloc Unhealthy", "Unhealthy because of dead task", 0),
            event("Killing", "Sent interrupt", 0),
            event("Terminated", "Exit Code: 143", 143),
        ]);
        assert!(reporter.find(&alloc(&events), false).is_empty());
        assert!(reporter.hint().unwrap().contains("alloc logs 7ef6e862"));
        let missing = "Missing: nomad.var.block(nomad/jobs/web@default.global)";
        let reported = reporter.find(&alloc(&[event("Template", missing, 0)]), false);
        assert!(
            reported[0].ends_with("; create it with `stead var put nomad/jobs/web NAME=VALUE`"),
            "{reported:?}"
        );
    }

    #[test]
    fn the_failed_task_is_reported_instead_of_its_killed_sibling() {
        let cause = [event("Setup Failure", "no such user", 0)];
        let victim = [event("Sibling Task Failed", "", 0), event("Terminated", "Signal: 9", 137)];
        let tasks = json!({ "cause": { "Events": cause }, "victim": { "Events": victim } });
        let alloc = decode(json!({ "ID": "7ef6e862-da86", "TaskStates": tasks })).unwrap();
        let reported = FailureReporter::default().latest(&alloc, false).unwrap();
        assert!(reported.ends_with("Setup Failure: no such user"), "{reported}");
    }

    #[test]
    fn hint_after_a_failed_pull_gives_the_cause() {
        let events = [event("Driver Failure", "image `web:2`: not found", 0)];
        let tasks = json!({ "web": { "Events": events } });
        let alloc = decode(json!({ "ID": "7ef6e862-da86", "TaskStates": tasks })).unwrap();
        let mut reporter = FailureReporter::default();
        assert_eq!(reporter.find(&[alloc], false).len(), 1);
        let hint = reporter.hint().unwrap();
        assert!(hint.contains("`web:2`: not found") && !hint.contains("alloc logs"), "{hint}");
    }

    #[test]
    fn missing_drivers_and_volumes_have_hints() {
        let metric = json!({ "ConstraintFiltered": {
            "missing compatible host volumes: photos": 1,
            "missing drivers: raw_exec": 1,
            "missing drivers: qemu": 1,
            "${attr.cpu.arch} = arm64": 1,
        } });
        let reported = placement_hints([decode(metric).unwrap(), AllocMetric::default()].iter());
        assert_eq!(reported.len(), 3, "{reported:?}");
        assert!(reported.iter().any(|hint| hint.contains("host_volume \"photos\"")));
    }

    #[test]
    fn volumes_that_cannot_be_used_have_hints() {
        for (reason, command) in [
            ("missing CSI Volume db", "stead volume create"),
            ("CSI plugin disks is unhealthy on client 1", "stead plugin status"),
            ("CSI volume db has exhausted its available writer claims", "stop the writer"),
            ("did not meet topology requirement", "stead plugin status -verbose"),
            ("missing compatible host volumes: db (unavailable)", "`stead volume status db`"),
        ] {
            assert!(hint(reason).unwrap().contains(command), "{reason}");
        }
        assert_eq!(hint("${meta.state} = is unschedulable"), None);
    }

    #[test]
    fn a_constraint_is_mentioned_before_the_deletion_of_a_volume() {
        let reason = "named volume is on another node: `db` on hosta (3f8a1c2e)";
        let text = placement_hint(reason, true).unwrap();
        assert!(text.starts_with("the job's constraints may exclude hosta (3f8a1c2e),"), "{text}");
        assert_eq!(placement_hint(reason, false), hint(reason));
    }

    #[test]
    fn the_hints_match_the_reasons_of_the_scheduler() {
        use stead_scheduler::volume_claims as reasons;
        assert_eq!(
            [reasons::CLAIMED_VOLUME, reasons::NAMED_VOLUME, reasons::STICKY_VOLUME],
            [placement::CLAIMED_VOLUME, Filter::NAMED_VOLUME, placement::STICKY_VOLUME]
        );
    }

    #[test]
    fn a_failing_check_is_reported_once() {
        let check = |status: &str| {
            let check = json!({
                "Check": "up", "Service": "web", "Status": status, "Output": "refused\nmore",
            });
            decode::<CheckResults>(json!({ "c": check })).unwrap()
        };
        let mut reporter = FailureReporter::default();
        assert!(reporter.failing("7ef6e862-da86", &check("success"), false).is_empty());
        let reported =
            ["Allocation \"7ef6e862\", check \"up\" of service \"web\" is failing: refused"];
        assert_eq!(reporter.failing("7ef6e862-da86", &check("failure"), false), reported);
        assert!(reporter.failing("7ef6e862-da86", &check("failure"), false).is_empty());
    }
}
