//! ◆ What went wrong in allocations, from the events of their tasks: each thing is told once.

use std::collections::BTreeSet;

use serde_json::Value;
use stead_model::task::DRIVERS;

use super::format::{self, list, number, text};

/// What was told.
#[derive(Debug, Default)]
pub(super) struct Troubles {
    told: BTreeSet<[String; 3]>,
    latest: Option<String>,
}

impl Troubles {
    /// What is new in `allocs`, a line for each.
    pub(super) fn find(&mut self, allocs: &[Value], verbose: bool) -> Vec<String> {
        let mut lines = Vec::new();
        for alloc in allocs {
            let id = text(alloc, "ID");
            for (task, state) in alloc["TaskStates"].as_object().into_iter().flatten() {
                for event in troubles(list(state, "Events")) {
                    let what = what(event);
                    // That it is unhealthy says less than why.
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

    /// Why an allocation does not run: what came last.
    pub(super) fn latest(&mut self, alloc: &Value, verbose: bool) -> Option<String> {
        let tasks = alloc["TaskStates"].as_object().into_iter().flatten();
        let events = tasks.flat_map(|(task, state)| {
            troubles(list(state, "Events")).map(move |event| (task, event))
        });
        // That it is unhealthy, or was not found again, says less than why.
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

    /// What is new in the `checks` of an allocation that is to become healthy.
    pub(super) fn failing(&mut self, id: &str, checks: &Value, verbose: bool) -> Vec<String> {
        let checks = checks.as_object().into_iter().flat_map(|checks| checks.values());
        let mut lines = Vec::new();
        for check in checks.filter(|check| text(check, "Status") == "failure") {
            let (name, service) = (text(check, "Check"), text(check, "Service"));
            let output = text(check, "Output").lines().next().unwrap_or_default();
            let id_shown = format::id(id, verbose);
            if self.told.insert([id.to_owned(), service.to_owned(), name.to_owned()]) {
                // Who gave it no name has one made of the service's.
                let is_named = !name.starts_with("service: ");
                let name = if is_named { format!("\"{name}\" ") } else { String::new() };
                lines.push(format!(
                    "Allocation \"{id_shown}\", check {name}of service \"{service}\" fails: {output}"
                ));
                self.latest = Some(id_shown);
            }
        }
        lines
    }

    /// Where more can be read, when anything was told.
    pub(super) fn hint(&self) -> Option<String> {
        let id = self.latest.as_ref()?;
        Some(format!(
            "hint: `stead alloc logs {id}` shows what it wrote, `stead alloc status {id}` all that happened"
        ))
    }
}

/// What makes a node fit that was left out, for each reason of which that is known.
pub(super) fn cures<'a>(metrics: impl Iterator<Item = &'a Value>) -> BTreeSet<String> {
    let reasons = metrics.filter_map(|metric| metric["ConstraintFiltered"].as_object());
    reasons.flat_map(|reasons| reasons.keys()).filter_map(|reason| cure(reason)).collect()
}

fn cure(reason: &str) -> Option<String> {
    let (what, name) = reason.split_once(": ")?;
    if what == "missing drivers" && !DRIVERS.contains(&name) {
        return Some(format!(
            "there is no driver \"{name}\": `container` (or `docker`), `exec` and `raw_exec` are built in"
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
    Some(format!("a node has it with `{block}` in its agent's configuration, after a restart"))
}

/// The variable that a template waits for, when `what` says so.
fn missing_variable(what: &str) -> Option<&str> {
    let (_, rest) = what.split_once("nomad.var.block(")?;
    rest.split_once('@').map(|(path, _)| path)
}

fn what(event: &Value) -> String {
    format!("{}: {}", text(event, "Type"), text(event, "DisplayMessage"))
}

fn line(id: &str, task: &str, what: &str) -> String {
    let cure = missing_variable(what)
        .map_or_else(String::new, |path| format!("; `stead var put {path} NAME=VALUE` makes it"));
    format!("Allocation \"{id}\", task \"{task}\": {what}{cure}")
}

fn troubles(events: &[Value]) -> impl Iterator<Item = &Value> {
    let before = std::iter::once("").chain(events.iter().map(|event| text(event, "Type")));
    // What follows is the end that another task brought about.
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
            told[0].ends_with("; `stead var put nomad/jobs/web NAME=VALUE` makes it"),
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
        let told = ["Allocation \"7ef6e862\", check \"up\" of service \"web\" fails: refused"];
        assert_eq!(troubles.failing("7ef6e862-da86", &check("failure"), false), told);
        assert!(troubles.failing("7ef6e862-da86", &check("failure"), false).is_empty());
    }
}
