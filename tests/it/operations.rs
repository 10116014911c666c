//! Leases of any operation, and assertions for the tests of each kind.

use std::sync::Arc;
use std::time::Duration;

use serde_json::Value;
use stead_alert::feature::Alerts;
use stead_feature::{AgentConfig, Context, Feature as _};
use stead_model::JobKey;
use stead_operation::Lease;
use stead_operation::feature::Engine;
use stead_raft::RaftConfig;
use stead_server::{ForceReschedule, Server, ServerConfig, ServerError};
use stead_state::{Operation, RowTable};
use stead_sys::tasks::{CancellationToken, TaskSet};
use stead_testkit::lab::{Agent, WAIT_TIMEOUT, eventually};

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

pub(crate) fn await_stuck(agent: &Agent) {
    eventually("the operation is stuck", || {
        (agent.try_api("/v1/operations")?[0]["Stuck"] == true).then_some(())
    });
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
    let [alloc, node] = ["ID", "NodeID"].map(|field| allocs[0][field].as_str().unwrap());
    for command in [
        &["job", "run", "-detach", "-json", &same][..],
        &["job", "run", "-detach", "-json", &other],
        &["job", "stop", "-detach", job],
        &["job", "stop", "-detach", "-purge", job],
        &["job", "scale", "-detach", job, group, "0"],
        &["alloc", "stop", "-detach", alloc],
        &["alloc", "restart", alloc],
        &["alloc", "signal", "-s", "SIGHUP", alloc],
        &["node", "drain", "-enable", "-detach", "-yes", node],
        &["operator", "api", "-X", "PUT", &format!("/v1/node/{node}/purge")],
        &["operator", "api", "-X", "PUT", &format!("/v1/job/{job}/dispatch"), "{}"],
        &["volume", "delete", "-type", "host", "-yes", volume],
    ] {
        agent.fails(command, &refusal);
    }
    agent.ok(&["system", "gc"]);
    assert!(agent.allocs(job).len() >= allocs.len());
    assert!(agent.ok(&["operation", "list"]).contains(&format!("default/{job}")));
}

#[tokio::test]
async fn a_lease_without_a_journal_locks_its_job_until_the_leader_releases_it() {
    let stop = CancellationToken::new();
    let raft = stead_raft::open(RaftConfig::in_memory()).await.unwrap();
    let server = Server::start(raft, ServerConfig::default(), &stop);
    assert!(server.wait_until_leading(WAIT_TIMEOUT).await);
    let (mut lease, job) = (Lease::new("restore", "orphan"), JobKey::new("apps", "app"));
    lease.jobs.insert(job.clone());
    server.put_record(&lease.id, &lease, None).await.unwrap();
    let delete = Operation::DeleteRow { table: RowTable::Namespaces, key: "apps".to_owned() };
    for error in [
        server.propose(delete).await.unwrap_err(),
        server.force_periodic_job(&job).await.unwrap_err(),
        server.evaluate_job(&job, ForceReschedule::Replace).await.unwrap_err(),
    ] {
        assert!(matches!(error, ServerError::Locked(_)), "{error}");
    }

    let tasks = TaskSet::new("features", &stop);
    let cx = Context::new(AgentConfig::default(), Some(server.clone()), None, None, &tasks);
    Arc::new(Engine::new(&cx, &Arc::new(Alerts::new(&cx)))).start();
    let (store, topics) = (cx.store().unwrap(), [stead_state::records::RECORD_TOPIC]);
    let released = |timeout| {
        store.wait_for(&topics, timeout, |state| Lease::all(state).is_empty().then_some(()))
    };
    tokio::time::pause();
    assert_eq!(released(Duration::from_secs(119)).await, None, "an operation may still resume");
    tokio::time::resume();
    assert_eq!(released(WAIT_TIMEOUT).await, Some(()));
    stop.cancel();
}
