//! Assertions about leases, for the tests of each kind of operation.

use serde_json::Value;
use stead_testkit::lab::{Agent, eventually};

/// The phase of an operation that waits for its lease.
pub(crate) const WAITING: &str = "waiting for a backup or another operation";

/// Waits until an operation of this kind is in `phase`, and returns its short ID.
pub(crate) fn await_phase(agent: &Agent, kind: &str, phase: &str) -> String {
    eventually(&format!("the {kind} is {phase}"), || {
        let all = agent.try_api("/v1/operations")?;
        let matches = |it: &&Value| it["Kind"] == kind && it["Phase"] == phase;
        Some(all.as_array()?.iter().find(matches)?["ID"].as_str()?[..8].to_owned())
    })
}

pub(crate) fn await_idle(agent: &Agent) {
    eventually("no operation is left", || {
        agent.try_api("/v1/operations")?.as_array()?.is_empty().then_some(())
    });
}

/// Starts the restore of a volume, and returns its ID.
pub(crate) fn start_restore(agent: &Agent, volume: &str) -> String {
    let body = format!("{{\"Volume\": {volume:?}}}");
    let plan = agent.ok(&["operator", "api", "-X", "PUT", "/v1/backup/restore", &body]);
    serde_json::from_str::<Value>(&plan).unwrap()["Operation"]["ID"].as_str().unwrap().to_owned()
}

pub(crate) fn await_restore(agent: &Agent, id: &str) -> Value {
    eventually("the restore has a result", || {
        agent
            .try_api(&format!("/v1/backup/operation?id={id}"))
            .filter(|it| it["Status"] != "running")
    })
}

/// Asserts that every command that would change the job or its volume names `holder`, and that a
/// garbage collection keeps the job and its allocations.
pub(crate) fn assert_locked(agent: &Agent, holder: &str, job: &str, group: &str, volume: &str) {
    let (refusal, allocs) = (format!("is locked by {holder}"), agent.allocs(job));
    let mut other = agent.api(&format!("/v1/job/{job}"));
    let same = agent.job("same.json", &serde_json::json!({ "Job": other }).to_string());
    (other["ID"], other["Stop"]) = ("other".into(), false.into());
    let other = agent.job("other.json", &serde_json::json!({ "Job": other }).to_string());
    for command in [
        &["job", "run", "-detach", "-json", &same][..],
        &["job", "run", "-detach", "-json", &other],
        &["job", "stop", "-detach", job],
        &["job", "stop", "-detach", "-purge", job],
        &["job", "scale", "-detach", job, group, "0"],
        &["alloc", "stop", "-detach", allocs[0]["ID"].as_str().unwrap()],
        &["volume", "delete", "-type", "host", "-yes", volume],
    ] {
        agent.fails(command, &refusal);
    }
    agent.ok(&["system", "gc"]);
    assert!(agent.allocs(job).len() >= allocs.len());
    assert!(agent.ok(&["operation", "list"]).contains(&format!("default/{job}")));
}
