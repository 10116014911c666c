//! Summarizes why allocations fail, from their task events and health checks.
//!
//! Used by `job status` and by deployment monitoring.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use serde_json::Value;
use stead_model::task::DRIVERS;

use super::format::{self, list, number, text};

/// Tracks reported failures, so that each is printed once.
#[derive(Debug, Default)]
pub(super) struct FailureReporter {
    reported: BTreeSet<[String; 3]>,
    latest: Option<String>,
}

impl FailureReporter {
    /// Returns one line for each failure in `allocs` that has not been reported yet.
    pub(super) fn find(&mut self, allocs: &[Value], verbose: bool) -> Vec<String> {
        let mut lines = Vec::new();
        for alloc in allocs {
            let id = text(alloc, "ID");
            for (task, state) in alloc["TaskStates"].as_object().into_iter().flatten() {
                for event in failures(list(state, "Events")) {
                    let description = description(event);
                    // "Alloc Unhealthy" adds nothing once its cause has been reported.
                    if text(event, "Type") == "Alloc Unhealthy"
                        && self.reported.iter().any(|t| t[0] == id)
                    {
                        continue;
                    }
                    let short_id = format::id(id, verbose);
                    let line = line(&short_id, task, &description);
                    if self.reported.insert([id.to_owned(), task.clone(), description]) {
                        lines.push(line);
                        self.latest = Some(short_id);
                    }
                }
            }
        }
        lines
    }

    /// Returns the most recent failure of an allocation.
    pub(super) fn latest(&mut self, alloc: &Value, verbose: bool) -> Option<String> {
        let tasks = alloc["TaskStates"].as_object().into_iter().flatten();
        let events = tasks.flat_map(|(task, state)| {
            failures(list(state, "Events")).map(move |event| (task, event))
        });
        // Prefer an event that gives the cause over one that only gives the consequence.
        let gives_cause = |event: &Value| {
            !["Alloc Unhealthy", "Failed Restoring Task"].contains(&text(event, "Type"))
        };
        let (task, event) =
            events.max_by_key(|(_, event)| (gives_cause(event), number(event, "Time")))?;
        let id = format::id(text(alloc, "ID"), verbose);
        let line = line(&id, task, &description(event));
        self.latest = Some(id);
        Some(line)
    }

    /// Returns one line for each failing check that has not been reported yet.
    pub(super) fn failing(&mut self, id: &str, checks: &Value, verbose: bool) -> Vec<String> {
        let checks = checks.as_object().into_iter().flat_map(|checks| checks.values());
        let mut lines = Vec::new();
        for check in checks.filter(|check| text(check, "Status") == "failure") {
            let (name, service) = (text(check, "Check"), text(check, "Service"));
            let output = text(check, "Output").lines().next().unwrap_or_default();
            let short_id = format::id(id, verbose);
            if self.reported.insert([id.to_owned(), service.to_owned(), name.to_owned()]) {
                // An unnamed check has a generated name, which only repeats the service name.
                let is_named = !name.starts_with("service: ");
                let name = if is_named { format!("\"{name}\" ") } else { String::new() };
                lines.push(format!(
                    "Allocation \"{short_id}\", check {name}of service \"{service}\" is \
                     failing: {output}"
                ));
                self.latest = Some(short_id);
            }
        }
        lines
    }

    /// Returns a hint about the last reported allocation, if any.
    pub(super) fn hint(&self) -> Option<String> {
        let id = self.latest.as_ref()?;
        Some(format!(
            "hint: `stead alloc logs {id}` shows the task's output, and `stead alloc status \
             {id}` its events"
        ))
    }
}

/// Returns a hint for each constraint failure that a node configuration change would fix.
pub(super) fn placement_hints<'a>(metrics: impl Iterator<Item = &'a Value>) -> BTreeSet<String> {
    let reasons = metrics.filter_map(|metric| metric["ConstraintFiltered"].as_object());
    reasons.flat_map(|reasons| reasons.keys()).filter_map(|reason| hint(reason)).collect()
}

fn hint(reason: &str) -> Option<String> {
    let (description, name) = reason.split_once(": ")?;
    if description == "missing drivers" && !DRIVERS.contains(&name) {
        return Some(format!(
            "unknown driver \"{name}\": the built-in drivers are `container` (alias \
             `docker`), `exec` and `raw_exec`"
        ));
    }
    let block = match description {
        "missing compatible host volumes" if !name.contains(' ') => {
            format!("client {{ host_volume \"{name}\" {{ path = \"/srv/{name}\" }} }}")
        }
        "missing drivers" if name == "raw_exec" => {
            "plugin \"raw_exec\" { config { enabled = true } }".to_owned()
        }
        _ => return None,
    };
    Some(format!("add `{block}` to a node's agent configuration and restart the agent"))
}

/// Extracts the path of the variable that a template is blocked on from an event message.
fn missing_variable(description: &str) -> Option<&str> {
    let (_, rest) = description.split_once("nomad.var.block(")?;
    rest.split_once('@').map(|(path, _)| path)
}

fn description(event: &Value) -> String {
    format!("{}: {}", text(event, "Type"), text(event, "DisplayMessage"))
}

fn line(id: &str, task: &str, description: &str) -> String {
    let hint = missing_variable(description).map_or_else(String::new, |path| {
        format!("; create it with `stead var put {path} NAME=VALUE`")
    });
    format!("Allocation \"{id}\", task \"{task}\": {description}{hint}")
}

fn failures(events: &[Value]) -> impl Iterator<Item = &Value> {
    let before = std::iter::once("").chain(events.iter().map(|event| text(event, "Type")));
    // Later events were caused by the sibling's failure.
    let own = events.iter().take_while(|event| text(event, "Type") != "Sibling Task Failed");
    own.zip(before).filter_map(|(event, before)| {
        let is_failure = match text(event, "Type") {
            "Driver Failure"
            | "Setup Failure"
            | "Failed Validation"
            | "Failed Artifact Download" => true,
            "Failed Restoring Task" | "Alloc Unhealthy" => true,
            "Template" => text(event, "DisplayMessage").contains("Missing: "),
            "Terminated" => number(event, "ExitCode") != 0 && before != "Killing",
            _ => false,
        };
        is_failure.then_some(event)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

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
            [json!({ "ID": "7ef6e862-da86", "TaskStates": { "web": { "Events": events } } })]
        };
        let mut failures = FailureReporter::default();
        assert_eq!(failures.hint(), None);
        let reported = ["Allocation \"7ef6e862\", task \"web\": Terminated: Exit Code: 3"];
        assert_eq!(failures.find(&alloc(&events), false), reported);
        events.extend([
            event("Terminated", "Exit Code: 3", 3),
            event("Alloc Unhealthy", "Unhealthy because of dead task", 0),
            event("Killing", "Sent interrupt", 0),
            event("Terminated", "Exit Code: 143", 143),
        ]);
        assert!(failures.find(&alloc(&events), false).is_empty());
        assert!(failures.hint().unwrap().contains("alloc logs 7ef6e862"));
        let missing = "Missing: nomad.var.block(nomad/jobs/web@default.global)";
        let reported = failures.find(&alloc(&[event("Template", missing, 0)]), false);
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
        let alloc = json!({ "ID": "7ef6e862-da86", "TaskStates": tasks });
        let reported = FailureReporter::default().latest(&alloc, false).unwrap();
        assert!(reported.ends_with("Setup Failure: no such user"), "{reported}");
    }

    #[test]
    fn missing_drivers_and_volumes_have_hints() {
        let metric = json!({ "ConstraintFiltered": {
            "missing compatible host volumes: photos": 1,
            "missing drivers: raw_exec": 1,
            "missing drivers: qemu": 1,
            "${attr.cpu.arch} = arm64": 1,
        } });
        let reported = placement_hints([&metric, &json!({})].into_iter());
        assert_eq!(reported.len(), 3, "{reported:?}");
        assert!(reported.iter().any(|hint| hint.contains("host_volume \"photos\"")));
    }

    #[test]
    fn a_failing_check_is_reported_once() {
        let check = |status: &str| json!({ "c": { "Check": "up", "Service": "web", "Status": status, "Output": "refused\nmore" } });
        let mut failures = FailureReporter::default();
        assert!(failures.failing("7ef6e862-da86", &check("success"), false).is_empty());
        let reported =
            ["Allocation \"7ef6e862\", check \"up\" of service \"web\" is failing: refused"];
        assert_eq!(failures.failing("7ef6e862-da86", &check("failure"), false), reported);
        assert!(failures.failing("7ef6e862-da86", &check("failure"), false).is_empty());
    }
}
