//! Workload identities and secrets. Uses real processes and in-memory servers.

use std::collections::BTreeMap;

use serde_json::json;
use stead_client::upstream::{TaskIdentity, WatchQuery, WatchResult};
use stead_model::jwt::{Algorithm, Claims};
use stead_model::task::WorkloadIdentity;
use stead_model::{
    ClientStatus, Items, JobType, Nanos, RootKey, Task, Timestamp, Variable, VariableKey,
};
use stead_server::secrets::{KeyEncryptionKey, Keyring};
use stead_sys::clock::unix_nanos;

use super::support::{NodeDir, NodeUnderTest, Servers, alloc, events, script};

const ID: &str = "3f0f6f1e-1f0c-4f0e-9d0b-5a6c7d8e9f00";

/// Signs tokens on behalf of the servers.
struct Tokens {
    keyring: Keyring,
    root_key: RootKey,
}

impl Tokens {
    fn new() -> Self {
        let keyring = Keyring::new(KeyEncryptionKey::in_memory());
        Self { root_key: keyring.make(Timestamp(1)), keyring }
    }

    fn issue(&self, servers: &Servers, id: &str, lifetime_secs: i64) -> String {
        let now = unix_nanos() / 1_000_000_000;
        let claims = Claims {
            iat: now,
            exp: Some(now + lifetime_secs),
            jti: id.to_owned(),
            ..Claims::default()
        };
        let token = self.keyring.sign(&self.root_key, Algorithm::Ed25519, &claims).unwrap();
        let query = WatchQuery::Identity { by: TaskIdentity::default(), name: "aws".to_owned() };
        servers.set_result(&query, WatchResult::Identity(token.clone()));
        token
    }
}

/// Returns a task that logs its token at its start and on each SIGHUP.
fn with_identity() -> Task {
    let identity = WorkloadIdentity {
        name: "aws".to_owned(),
        env: true,
        file: true,
        ttl: Nanos::from_secs(2),
        change_mode: "signal".to_owned(),
        change_signal: "SIGHUP".to_owned(),
        ..WorkloadIdentity::default()
    };
    let text = "show() { echo \"$(cat ${NOMAD_SECRETS_DIR}/nomad_aws.jwt)\" >> local/seen; }; \
                echo $NOMAD_TOKEN_aws > local/seen; trap show HUP; while :; do sleep 0.02; done";
    Task { identities: vec![identity], ..script("main", text) }
}

async fn until_written(dir: &NodeDir, expected: &str) {
    let file = dir.path().join("alloc").join(ID).join("main/local/seen");
    let is_there = || std::fs::read_to_string(&file).is_ok_and(|text| text == expected);
    super::alloc_lifecycle::until(&format!("it writes {expected:?}"), is_there).await;
}

#[tokio::test]
async fn task_keeps_its_token_until_renewal_is_due() {
    let (dir, servers, tokens) = (NodeDir::new(), Servers::new(), Tokens::new());
    let first = tokens.issue(&servers, "1", 3600);
    let node = NodeUnderTest::start(&dir, &servers).await;
    servers.place(alloc(ID, JobType::Service, vec![with_identity()]));
    until_written(&dir, &format!("{first}\n")).await;
    // Neither an agent restart nor a task restart replaces the token.
    tokens.issue(&servers, "other", 3600);
    node.shutdown().await;
    let node = NodeUnderTest::start(&dir, &servers).await;
    node.client.restart(ID, None).await.unwrap();
    let again = |alloc: &stead_model::Allocation| {
        alloc.task_states["main"].restarts == 1
            && events(alloc, "main").last().unwrap() == "Started"
    };
    servers.until(ID, "restarted", again).await;
    until_written(&dir, &format!("{first}\n")).await;
    servers.stop(ID);
    servers.until_status(ID, ClientStatus::Complete).await;
    node.shutdown().await;
}

#[tokio::test]
async fn task_is_notified_of_a_new_token_before_expiry() {
    let (dir, servers, tokens) = (NodeDir::new(), Servers::new(), Tokens::new());
    let node = NodeUnderTest::start(&dir, &servers).await;
    let first = tokens.issue(&servers, "1", 6);
    servers.place(alloc(ID, JobType::Service, vec![with_identity()]));
    until_written(&dir, &format!("{first}\n")).await;
    let second = tokens.issue(&servers, "2", 3600);
    until_written(&dir, &format!("{first}\n{second}\n")).await;
    servers.stop(ID);
    servers.until_status(ID, ClientStatus::Complete).await;
    node.shutdown().await;
}

#[tokio::test]
async fn a_task_waits_for_its_secrets_and_gets_them_in_its_environment_only() {
    let (dir, servers) = (NodeDir::new(), Servers::new());
    let node = NodeUnderTest::start(&dir, &servers).await;
    let secret = json!({ "Name": "db", "Provider": "nomad", "Path": "nomad/jobs/web" });
    let task = |text: &str, value: &str| Task {
        secrets: vec![secret.clone()],
        env: BTreeMap::from([("PASSWORD".to_owned(), value.to_owned())]),
        ..script("main", text)
    };
    let text = "echo $PASSWORD '${secret.db.password}' > local/seen; sleep 1000";
    servers.place(alloc(ID, JobType::Service, vec![task(text, "<${secret.db.password}>")]));
    let missing = "Missing: variable default/nomad/jobs/web";
    let waits = |alloc: &stead_model::Allocation| {
        let events = alloc.task_states.get("main").map(|state| &state.events);
        events.into_iter().flatten().any(|event| event.display_message == missing)
    };
    servers.until(ID, "waiting", waits).await;
    let key = VariableKey::new("default", "nomad/jobs/web");
    let query = WatchQuery::Variable { by: TaskIdentity::default(), key };
    let items = Items([("password".to_owned(), "p".to_owned())].into());
    let variable = Variable { items, ..Variable::default() };
    servers.set_result(&query, WatchResult::Variable(Some(variable)));
    until_written(&dir, "<p> ${secret.db.password}\n").await;
    servers.stop(ID);
    servers.until_status(ID, ClientStatus::Complete).await;

    let other = "3f0f6f1e-1f0c-4f0e-9d0b-5a6c7d8e9f01";
    servers.place(alloc(other, JobType::Batch, vec![task("true", "${secret.other.user}")]));
    let failed = servers.until_status(other, ClientStatus::Failed).await;
    let messages =
        failed.task_states["main"].events.iter().map(|event| event.display_message.as_str());
    assert!(
        messages.clone().any(|text| text.contains("secret.other.user")),
        "{:?}",
        messages.collect::<Vec<_>>()
    );
    node.shutdown().await;
}
