//! Version gates, with a learner that has a recorded version and never responds.

use std::path::Path;

use stead_model::{Items, Job, JobType, NetworkResource, Port, VariableKey};
use stead_raft::{Member, MemberChange, RaftConfig, Storage};
use stead_server::gate::{Gate, check_member};
use stead_server::{RegisterJob, ServerConfig};

use crate::harness::{Harness, TIMEOUT, changed, job, node, running};

fn member(version: &str) -> Member {
    Member { name: "peer".into(), version: version.into(), ..Member::default() }
}

/// The server's own record has an older version, as it does right after an upgrade.
async fn start(dir: &Path) -> Harness {
    let (storage, member) = (Storage::Directory(dir.to_owned()), member("0.0.1"));
    let config = ServerConfig { has_acl: false, ..ServerConfig::default() };
    Harness::with(config, RaftConfig { storage, member, ..RaftConfig::in_memory() }).await
}

async fn set_peer(harness: &Harness, version: &str) {
    let raft = harness.server.raft();
    let change =
        if raft.members().len() == 1 { MemberChange::TakeIn } else { MemberChange::Update };
    raft.change_members(change(raft.id().wrapping_add(1), member(version))).await.unwrap();
    let mut members = raft.follow_members();
    let found = members.wait_for(|all| all.iter().any(|it| it.member.version == version));
    assert!(tokio::time::timeout(TIMEOUT, found).await.is_ok());
}

async fn refusal(harness: &Harness, job: Job) -> String {
    let request = RegisterJob { job, ..RegisterJob::default() };
    harness.server.register_job(request).await.unwrap_err().to_string()
}

fn with_meta(id: &str, key: &str, value: &str) -> Job {
    let mut job = job(id, JobType::Service, 1, 10);
    job.meta.insert(key.into(), value.into());
    job
}

#[tokio::test]
async fn only_a_new_use_waits_for_an_older_server() {
    let dir = tempfile::tempdir().unwrap();
    let harness = start(dir.path()).await;
    let sleeper = |id: &str| with_meta(id, "stead_sleep_after", "1h");
    assert_eq!(check_member(&harness.server.state(), &member("0.2.0")), Ok(()));
    harness.register(sleeper("first")).await;
    let rejection = check_member(&harness.server.state(), &member("0.2.0")).unwrap_err();
    assert!(rejection.contains("(sleeping apps)"), "{rejection}");

    set_peer(&harness, "0.2.0").await;
    let text = refusal(&harness, sleeper("second")).await;
    assert!(text.contains("sleeping apps, but \"peer\" runs 0.2.0; hint: upgrade"), "{text}");
    harness.register(changed(sleeper("first"), "2")).await;

    let opened =
        tokio::time::timeout(TIMEOUT, harness.server.wait_until_open(Gate::REGION_RENAMING));
    assert!(tokio::join!(opened, set_peer(&harness, "0.10.0")).0.is_ok());
    harness.register(sleeper("second")).await;
    harness.shutdown().await;
}

#[tokio::test]
async fn a_server_of_0_4_0_never_meets_the_journal_of_a_change() {
    let dir = tempfile::tempdir().unwrap();
    let harness = start(dir.path()).await;
    assert_eq!(check_member(&harness.server.state(), &member("0.4.0")), Ok(()));
    let key = VariableKey::new("_maintenance", "changes/journals/a");
    let items = Items([("json".to_owned(), "{}".to_owned())].into());
    harness.server.put_reserved_variable(key, &items, None).await.unwrap();
    assert!(check_member(&harness.server.state(), &member("0.4.0")).is_err());
    for (version, is_open) in [("0.4.0", false), (env!("CARGO_PKG_VERSION"), true)] {
        set_peer(&harness, version).await;
        assert_eq!(harness.server.require(Gate::CHANGES).is_ok(), is_open, "{version}");
    }
    harness.shutdown().await;
}

#[tokio::test]
async fn a_reserved_variable_needs_the_release_of_its_feature() {
    let dir = tempfile::tempdir().unwrap();
    let harness = start(dir.path()).await;
    let items = Items([("json".to_owned(), "{}".to_owned())].into());
    for (version, allowed) in [("0.1.0", 1), ("0.2.0", 2), ("0.3.0", 3)] {
        set_peer(&harness, version).await;
        for (at, path) in
            ["mesh/nodes/a", "alerts/config", "account/users/a"].into_iter().enumerate()
        {
            let key = VariableKey::new("_maintenance", path);
            let written = harness.server.put_reserved_variable(key, &items, None).await;
            assert_eq!(written.is_ok(), at < allowed, "{version}, {path}: {written:?}");
        }
    }
    harness.shutdown().await;
}

#[tokio::test]
async fn ports_share_a_number_only_if_every_server_accepts_the_plan() {
    let dir = tempfile::tempdir().unwrap();
    let harness = start(dir.path()).await;
    let dns = |label: &str| {
        let mut job = job(label, JobType::Service, 1, 10);
        let reserved_ports = vec![Port { label: label.into(), value: 53, ..Port::default() }];
        job.task_groups[0].networks =
            vec![NetworkResource { reserved_ports, ..NetworkResource::default() }];
        job
    };
    harness.join(node("a", 1000, 1000)).await;
    set_peer(&harness, "0.2.0").await;
    harness.register(dns("port_53_only_udp")).await;
    harness.until("UDP runs", |state| running(state, "port_53_only_udp") == 1).await;
    assert!(refusal(&harness, dns("port_53")).await.contains("the same number"));
    // The holder of a lease passes the check of the job, but not that of its plan.
    let request = RegisterJob { job: dns("port_53"), ..RegisterJob::default() };
    let error = harness.server.for_holder("restore").register_job(request).await.unwrap_err();
    assert!(error.to_string().contains("the same number"), "{error}");
    set_peer(&harness, "0.3.0").await;
    harness.register(dns("port_53")).await;
    harness.until("TCP runs", |state| running(state, "port_53") == 1).await;
    harness.shutdown().await;
}

#[tokio::test]
async fn an_older_node_gets_no_isolated_job() {
    let (harness, mut old) = (Harness::new().await, node("old", 1000, 1000));
    old.attributes.insert("stead.version".into(), "0.2.0".into());
    harness.join(old).await;
    harness.register(with_meta("web", "stead_isolation", "false")).await;
    harness.until("the job runs", |state| running(state, "web") == 1).await;
    let text = refusal(&harness, with_meta("web", "stead_isolation", "true")).await;
    assert!(text.contains("node \"old\", which needs stead 0.3.0"), "{text}");
    let plan = harness.server.plan_job(with_meta("db", "stead_isolation", "true")).unwrap();
    let reasons = &plan.failed["app"].constraint_filtered;
    assert!(reasons.contains_key("missing stead 0.3.0 or later, for network isolation"));
    harness.shutdown().await;
}
