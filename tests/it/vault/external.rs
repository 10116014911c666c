//! A real Vault server: login, static and dynamic secrets, an agent restart and an outage.

use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use stead_sys::command::command;
use stead_testkit::lab::{Agent, Namespace, eventually, isolate};
use tempfile::TempDir;

use super::jobs::{self, APP, Task, api, job, outcome, run, template};
use super::server::{ADDRESS, Vault};
use crate::STEAD;

/// User and group that run `postgres`, which refuses to run as root.
const NOBODY: u32 = 65534;
const READ_USER: &str = r#"{{ with secret "database/creds/app" }}{{ .Data.username }}{{ end }}"#;

/// A `postgres` server in the current network namespace.
pub(super) struct Postgres {
    child: Child,
    _dir: TempDir,
}

impl Postgres {
    pub(super) fn start() -> Option<Self> {
        let versions = std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
        let bin: Option<PathBuf> = versions.map(|entry| entry.path().join("bin")).max();
        let bin =
            stead_testkit::require(bin.is_some(), "needs Debian's postgresql").then_some(bin)?;
        let (bin, dir) = (bin?, tempfile::tempdir().unwrap());
        std::os::unix::fs::chown(dir.path(), Some(NOBODY), Some(NOBODY)).unwrap();
        let program = |name: &str| {
            let mut program = command(bin.join(name));
            program.uid(NOBODY).gid(NOBODY).current_dir(dir.path()).args(["-D", "data"]);
            program
        };
        let init =
            program("initdb").args(["-N", "-A", "trust", "-U", "postgres"]).output().unwrap();
        assert!(init.status.success(), "{init:?}");
        let mut server = program("postgres");
        server
            .args(["-F", "-h", "127.0.0.1", "-k", ""])
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        Some(Self { child: server.spawn().unwrap(), _dir: dir })
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        // A fast shutdown, which also removes the shared memory.
        kill(Pid::from_raw(self.child.id().try_into().unwrap()), Signal::SIGINT).unwrap();
        self.child.wait().unwrap();
    }
}

fn put_secrets(vault: &Vault, password: &str, count: usize) {
    for (mount, path, data) in jobs::secrets(password).into_iter().take(count) {
        match mount {
            "secret" => vault.put(&format!("secret/data/{path}"), &json!({ "data": data })),
            _ => vault.put(&format!("{mount}/{path}"), &data),
        };
    }
}

pub(super) fn set_up(vault: &Vault, agent_url: &str) {
    for (path, engine) in [("old", "kv"), ("database", "database"), ("pki", "pki")] {
        vault.put(&format!("sys/mounts/{path}"), &json!({ "type": engine }));
    }
    put_secrets(vault, "first", 3);
    vault.put("pki/root/generate/internal", &json!({ "common_name": "CA", "key_type": "ec" }));
    vault.put("pki/roles/web", &json!({ "allow_any_name": true, "key_type": "ec", "ttl": "1h" }));
    let connection = json!({
        "plugin_name": "postgresql-database-plugin",
        "connection_url": "postgresql://postgres@127.0.0.1/postgres?sslmode=disable",
        "allowed_roles": "app",
    });
    eventually("Vault connects to PostgreSQL", || {
        (vault.request("PUT", "database/config/pg", &connection).0 < 300).then_some(())
    });
    let create =
        "CREATE ROLE \"{{name}}\" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'";
    let role = json!({ "db_name": "pg", "creation_statements": create, "default_ttl": "6s" });
    vault.put("database/roles/app", &role);
    let rule = |path: &str| {
        format!("path {path:?} {{ capabilities = [\"read\", \"list\", \"update\"] }}\n")
    };
    vault.policy("kv", &["secret/*", "old/*"].map(rule).concat());
    vault.policy("dynamic", &["database/creds/app", "pki/issue/web"].map(rule).concat());
    vault.trust(agent_url);
    vault.role("my_app", &["kv"], "1h");
    vault.role("nomad-workloads", &["kv", "dynamic"], "10s");
}

#[test]
fn tasks_use_a_real_vault_and_survive_its_outage() {
    if !stead_testkit::require_root() {
        return;
    }
    isolate();
    let namespace = &Namespace::current();
    let Some(_postgres) = Postgres::start() else { return };
    let Some(vault) = Vault::start(namespace) else { return };
    let mut agent = Agent::with(
        STEAD,
        &format!(
            "vault {{\nenabled = true\naddress = \"{ADDRESS}\"\n}}\nclient {{\ntemplate {{\n\
         vault_default_lease_duration = \"1s\"\nvault_retry {{\nmax_backoff = \"250ms\"\n}}\n}}\n}}"
        ),
    );
    set_up(&vault, agent.address());
    let issue = r#"{{ with secret "pki/issue/web" "common_name=a.test" }}{{ .Data.serial_number }}{{ end }}"#;
    let dynamic = [
        template("user", READ_USER),
        template("again", READ_USER),
        template("serial", issue),
        template("polled", r#"{{ secrets "secret/app" }}"#),
    ];
    for text in [
        job("app", "", APP),
        job("dynamic", "vault {}", &dynamic.concat()),
        job("refused", "vault {\nrole = \"none\"\n}", ""),
    ] {
        run(&agent, &["job", "run", "-detach", &agent.job("job.hcl", &text)]);
    }
    let (app, dynamic) = (Task::of(&agent, "default/app"), Task::of(&agent, "default/dynamic"));
    app.await_file(&agent, "local/out", &jobs::rendered("first", 1));
    Task::of(&agent, "default/refused").await_event(&agent, "log in to Vault with the role `none`");
    agent.ok(&["job", "stop", "-detach", "refused"]);
    credentials_survive_an_agent_restart(&mut agent, &vault, &dynamic);
    a_revoked_token_is_replaced(&agent, &vault, &dynamic);
    an_outage_stops_no_task(&agent, &vault, &app);
}

pub(super) fn leases(vault: &Vault) -> Vec<Value> {
    let (_, body) = vault.request("LIST", "sys/leases/lookup/database/creds/app", &Value::Null);
    body["data"]["keys"].as_array().cloned().unwrap_or_default()
}

fn look_up(vault: &Vault, token: &str) -> (u16, Value) {
    vault.request("PUT", "auth/token/lookup", &json!({ "token": token }))
}

fn credentials_survive_an_agent_restart(agent: &mut Agent, vault: &Vault, task: &Task) {
    task.await_running(agent, 0);
    let files = |agent: &Agent| {
        ["local/user", "local/again", "local/serial", "secrets/vault_token"]
            .map(|path| task.file(agent, path).unwrap())
    };
    let (before, lease) = (files(agent), leases(vault));
    assert_eq!((&before[0], lease.len()), (&before[1], 1));
    task.await_file(agent, "local/token", &format!("{}\n", before[3]));
    let id = json!({ "lease_id": format!("database/creds/app/{}", lease[0].as_str().unwrap()) });
    let last_renewal = || vault.put("sys/leases/lookup", &id)["data"]["last_renewal"].take();
    let await_renewal = |last: Value| {
        eventually("the lease is renewed", || Some(last_renewal()).filter(|time| *time != last));
    };
    await_renewal(Value::Null);
    agent.kill();
    let last = last_renewal();
    agent.launch();
    await_renewal(last);
    eventually("the token is renewed", || {
        look_up(vault, &before[3]).1["data"]["last_renewal"].as_str().map(drop)
    });
    assert_eq!((files(agent), leases(vault)), (before, lease));
    task.await_running(agent, 0);
}

fn a_revoked_token_is_replaced(agent: &Agent, vault: &Vault, task: &Task) {
    let file = |path| task.file(agent, path);
    let (old_token, old_user) = (file("secrets/vault_token").unwrap(), file("local/user"));
    vault.put("auth/token/revoke", &json!({ "token": old_token }));
    task.await_running(agent, 1);
    task.await_event(agent, "Vault: new Vault token acquired");
    let token = file("secrets/vault_token").unwrap();
    task.await_file(agent, "local/token", &format!("{token}\n"));
    eventually("the task has a new user", || (file("local/user") != old_user).then_some(()));
    assert_eq!(look_up(vault, &token).0, 200);
    // With a long period, only a revocation can end the token.
    vault.role("nomad-workloads", &["kv", "dynamic"], "1h");
    let renewed = vault.put("auth/token/renew", &json!({ "token": token }));
    assert_eq!(renewed["auth"]["lease_duration"], 3600);
    agent.ok(&["job", "stop", "-detach", "dynamic"]);
    task.await_event(agent, "Killed");
    eventually("the token and its lease are revoked", || {
        (look_up(vault, &token).0 != 200 && leases(vault).is_empty()).then_some(())
    });
    assert!(!agent.log().contains(&token) && !agent.log().contains(&old_token));
}

fn an_outage_stops_no_task(agent: &Agent, vault: &Vault, task: &Task) {
    let node =
        || api(agent, &format!("/v1/node/{}", api(agent, "/v1/nodes")[0]["ID"].as_str().unwrap()));
    assert_eq!(node()["Attributes"]["vault.version"], "2.0.1");
    vault.seal();
    task.await_event(agent, "Vault is sealed");
    let config = agent.dir().join("agent.hcl");
    let (_, findings) = outcome(agent.cli(&["doctor", "-config", config.to_str().unwrap()]));
    assert!(findings.contains("Vault is sealed"), "{findings}");
    eventually("the node reports the outage", || {
        node()["Events"].to_string().contains("Vault is sealed").then_some(())
    });
    task.await_running(agent, 0);
    agent.ok(&["alloc", "restart", &task.alloc]);
    task.await_running(agent, 1);
    assert_eq!(task.file(agent, "local/out").unwrap(), jobs::rendered("first", 1));
    vault.unseal();
    eventually("Vault is active", || {
        (vault.request("GET", "secret/config", &Value::Null).0 == 200).then_some(())
    });
    put_secrets(vault, "second", 1);
    task.await_file(agent, "local/out", &jobs::rendered("second", 2));
    task.await_running(agent, 1);
}
