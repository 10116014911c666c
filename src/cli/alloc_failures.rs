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
pub(super) struct Troubles {
    told: BTreeSet<[String; 3]>,
    latest: Option<String>,
}

impl Troubles {
    /// Returns one line for each failure in `allocs` that has not been reported yet.
    pub(super) fn find(&mut self, allocs: &[Value], verbose: bool) -> Vec<String> {
        let mut lines = Vec::new();
        for alloc in allocs {
            let id = text(alloc, "ID");
            for (task, state) in alloc["TaskStates"].as_object().into_iter().flatten() {
                for event in troubles(list(state, "Events")) {
                    let what = what(event);
                    // "Alloc Unhealthy" adds nothing once its cause has been reported.
                    if text(event, "Type") == "Alloc Unhealthy"
                        && self.told.iter().any(|t| t[0] == id)
                    {
                        continue;
                    }
                    let id_shown = format::id(id, verbose);
                    let line = line(&id_shown, task, &what);
                    if self.told.insert([id.to_owned(), task.clone(), what]) {
                        lines.push(line);
                        self.latest = Some(id_shown);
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
            troubles(list(state, "Events")).map(move |event| (task, event))
        });
        // Prefer an event that gives the cause over one that only gives the consequence.
        let says_why = |event: &Value| {
            !["Alloc Unhealthy", "Failed Restoring Task"].contains(&text(event, "Type"))
        };
        let (task, event) =
            events.max_by_key(|(_, event)| (says_why(event), number(event, "Time")))?;
        let id = format::id(text(alloc, "ID"), verbose);
        let line = line(&id, task, &what(event));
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
            let id_shown = format::id(id, verbose);
            if self.told.insert([id.to_owned(), service.to_owned(), name.to_owned()]) {
                // An unnamed check has a generated name, which only repeats the service name.
                let is_named = !name.starts_with("service: ");
                let name = if is_named { format!("\"{name}\" ") } else { String::new() };
                lines.push(format!(
                    "Allocation \"{id_shown}\", check {name}of service \"{service}\" is \
                     failing: {output}"
                ));
                self.latest = Some(id_shown);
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
pub(super) fn cures<'a>(metrics: impl Iterator<Item = &'a Value>) -> BTreeSet<String> {
    let reasons = metrics.filter_map(|metric| metric["ConstraintFiltered"].as_object());
    reasons.flat_map(|reasons| reasons.keys()).filter_map(|reason| cure(reason)).collect()
}

fn cure(reason: &str) -> Option<String> {
    let (what, name) = reason.split_once(": ")?;
    if what == "missing drivers" && !DRIVERS.contains(&name) {
        return Some(format!(
            "unknown driver \"{name}\": the built-in drivers are `container` (alias \
             `docker`), `exec` and `raw_exec`"
        ));
    }
    let block = match what {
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
fn missing_variable(what: &str) -> Option<&str> {
    let (_, rest) = what.split_once("nomad.var.block(")?;
    rest.split_once('@').map(|(path, _)| path)
}

fn what(event: &Value) -> String {
    format!("{}: {}", text(event, "Type"), text(event, "DisplayMessage"))
}

fn line(id: &str, task: &str, what: &str) -> String {
    let cure = missing_variable(what)
        .map_or_else(String::new, |path| format!("; create it with `stead var put {path} NAME=VALUE`"));
    format!("Allocation \"{id}\", task \"{task}\": {what}{cure}")
}

fn troubles(events: &[Value]) -> impl Iterator<Item = &Value> {
    let before = std::iter::once("").chain(events.iter().map(|event| text(event, "Type")));
    // Later events were caused by the sibling's failure.
    let own = events.iter().take_while(|event| text(event, "Type") != "Sibling Task Failed");
    own.zip(before).filter_map(|(event, before)| {
        let is_trouble = match text(event, "Type") {
            "Driver Failure"
            | "Setup Failure"
            | "Failed Validation"
            | "Failed Artifact Download" => true,
            "Failed Restoring Task" | "Alloc Unhealthy" => true,
            "Template" => text(event, "DisplayMessage").contains("Missing: "),
            "Terminated" => number(event, "ExitCode") != 0 && before != "Killing",
            _ => false,
        };
        is_trouble.then_some(event)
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
    fn each_trouble_is_told_once_and_what_was_asked_for_is_none() {
        let mut events = vec![
            event("Started", "Task started by client", 0),
            event("Terminated", "Exit Code: 3", 3),
            event("Restarting", "Task restarting in 15s", 0),
        ];
        let alloc = |events: &[Value]| {
            [json!({ "ID": "7ef6e862-da86", "TaskStates": { "web": { "Events": events } } })]
        };
        let mut troubles = Troubles::default();
        assert_eq!(troubles.hint(), None);
        let told = ["Allocation \"7ef6e862\", task \"web\": Terminated: Exit Code: 3"];
        assert_eq!(troubles.find(&alloc(&events), false), told);
        events.extend([
            event("Terminated", "Exit Code: 3", 3),
            event("Alloc Unhealthy", "Unhealthy because of dead task", 0),
            event("Killing", "Sent interrupt", 0),
            event("Terminated", "Exit Code: 143", 143),
        ]);
        assert!(troubles.find(&alloc(&events), false).is_empty());
        assert!(troubles.hint().unwrap().contains("alloc logs 7ef6e862"));
        let missing = "Missing: nomad.var.block(nomad/jobs/web@default.global)";
        let told = troubles.find(&alloc(&[event("Template", missing, 0)]), false);
        assert!(
            told[0].ends_with("; create it with `stead var put nomad/jobs/web NAME=VALUE`"),
            "{told:?}"
        );
    }

    #[test]
    fn the_task_that_failed_is_named_and_not_one_that_ended_for_it() {
        let cause = [event("Setup Failure", "no such user", 0)];
        let victim = [event("Sibling Task Failed", "", 0), event("Terminated", "Signal: 9", 137)];
        let tasks = json!({ "cause": { "Events": cause }, "victim": { "Events": victim } });
        let alloc = json!({ "ID": "7ef6e862-da86", "TaskStates": tasks });
        let told = Troubles::default().latest(&alloc, false).unwrap();
        assert!(told.ends_with("Setup Failure: no such user"), "{told}");
    }

    #[test]
    fn a_node_that_lacks_something_is_told_how_to_get_it() {
        let metric = json!({ "ConstraintFiltered": {
            "missing compatible host volumes: photos": 1,
            "missing drivers: raw_exec": 1,
            "missing drivers: qemu": 1,
            "${attr.cpu.arch} = arm64": 1,
        } });
        let told = cures([&metric, &json!({})].into_iter());
        assert_eq!(told.len(), 3, "{told:?}");
        assert!(told.iter().any(|cure| cure.contains("host_volume \"photos\"")));
    }

    #[test]
    fn a_check_that_fails_is_told_once() {
        let check = |status: &str| json!({ "c": { "Check": "up", "Service": "web", "Status": status, "Output": "refused\nmore" } });
        let mut troubles = Troubles::default();
        assert!(troubles.failing("7ef6e862-da86", &check("success"), false).is_empty());
        let told = ["Allocation \"7ef6e862\", check \"up\" of service \"web\" is failing: refused"];
        assert_eq!(troubles.failing("7ef6e862-da86", &check("failure"), false), told);
        assert!(troubles.failing("7ef6e862-da86", &check("failure"), false).is_empty());
    }
}
