//! Templates: a task starts once they are rendered, and is notified of each change once. Uses real
//! processes.

use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use stead_client::ClientConfig;
use stead_client::upstream::{TaskIdentity, WatchQuery, WatchResult};
use stead_model::policy::RestartPolicy;
use stead_model::task::{ChangeScript, Template};
use stead_model::{
    Allocation, ClientStatus, Items, JobType, Nanos, ServiceKey, ServiceRegistration, Task,
    Variable, VariableKey, VariableMetadata,
};

use super::support::{NodeDir, NodeUnderTest, Servers, alloc, events, script};

const ID: &str = "0c1f2a7e-51b5-4a5e-8a3e-6b1f7a0d9e11";

fn template(mode: &str, text: &str) -> Template {
    Template {
        dest_path: "local/app.conf".to_owned(),
        embedded_tmpl: text.to_owned(),
        change_mode: mode.to_owned(),
        change_signal: "SIGHUP".to_owned(),
        perms: "0644".to_owned(),
        ..Template::default()
    }
}

/// Returns a task that logs the rendered file at its start and on each SIGHUP.
fn reader_task(template: Template) -> Task {
    let text = "cd ${NOMAD_TASK_DIR}; show() { echo \"$(cat app.conf)\" >> seen; }; trap show HUP; show; \
                while :; do sleep 0.02; done";
    Task { templates: vec![template], ..script("main", text) }
}

fn query() -> WatchQuery {
    WatchQuery::Variable { by: TaskIdentity::default(), key: VariableKey::new("default", "app") }
}

fn value(text: &str) -> WatchResult {
    let items = Items([("key".to_owned(), text.to_owned())].into());
    WatchResult::Variable(Some(Variable { metadata: VariableMetadata::default(), items }))
}

fn task_dir(dir: &Path) -> PathBuf {
    dir.join("alloc").join(ID).join("main/local")
}

async fn until_seen(dir: &Path, expected: &str) {
    let seen = task_dir(dir).join("seen");
    super::alloc_lifecycle::until(&format!("it sees {expected:?}"), || {
        std::fs::read_to_string(&seen).is_ok_and(|text| text == expected)
    })
    .await;
}

fn has(alloc: &Allocation, kind: &str, message: &str) -> bool {
    // The task can run before its first report arrives.
    let mut events = alloc.task_states.get("main").into_iter().flat_map(|task| &task.events);
    events.any(|event| event.kind == kind && event.display_message.contains(message))
}

const TEXT: &str = "{{ with nomadVar \"app\" }}{{ .key }}{{ end }}";

#[tokio::test]
async fn task_waits_for_missing_dependencies_and_reports_them() {
    let (dir, servers) = (NodeDir::new(), Servers::new());
    let node = NodeUnderTest::start(&dir, &servers).await;
    servers.place(alloc(ID, JobType::Service, vec![reader_task(template("signal", TEXT))]));
    let missing = "Missing: nomad.var.block(app@default.global)";
    let waits = servers.until(ID, "waiting", |alloc| {
        alloc.task_states.contains_key("main") && has(alloc, "Template", missing)
    });
    assert_eq!(waits.await.client_status, ClientStatus::Pending);
    servers.set_result(&query(), value("one"));
    servers.until_status(ID, ClientStatus::Running).await;
    until_seen(dir.path(), "one\n").await;
    servers.set_result(&query(), value("two"));
    until_seen(dir.path(), "one\ntwo\n").await;
    servers.stop(ID);
    servers.until_status(ID, ClientStatus::Complete).await;
    nothing_more_is_written(&dir, &servers).await;
    node.shutdown().await;
}

/// Checks that a dead task's files are not updated. Its secrets would end up on disk.
async fn nothing_more_is_written(dir: &NodeDir, servers: &Servers) {
    let other = "9b7f3c1e-2d0a-4c8f-8c55-1f0e6d2b7a33";
    servers.set_result(&query(), value("three"));
    servers.place(alloc(other, JobType::Service, vec![reader_task(template("signal", TEXT))]));
    servers.until_status(other, ClientStatus::Running).await;
    servers.stop(other);
    servers.until_status(other, ClientStatus::Complete).await;
    let kept = std::fs::read_to_string(task_dir(dir.path()).join("app.conf")).unwrap();
    assert_eq!(kept, "two");
}

#[tokio::test]
async fn write_to_file_works_when_allowed() {
    let (dir, servers) = (NodeDir::new(), Servers::new());
    let config = ClientConfig { denied_functions: Vec::new(), ..dir.config() };
    let node = NodeUnderTest::start_with(config, &servers).await;
    servers.set_result(&query(), value("one"));
    let write = "{{ with nomadVar \"app\" }}{{ .key.Value | writeToFile \"local/key\" \"nobody\" \"\" \"0600\" }}{{ end }}";
    let text = "cd ${NOMAD_TASK_DIR}; show() { echo \"$(cat key)\" >> seen; }; trap show HUP; show; \
                while :; do sleep 0.02; done";
    let task = Task { templates: vec![template("signal", write)], ..script("main", text) };
    servers.place(alloc(ID, JobType::Service, vec![task]));
    servers.until_status(ID, ClientStatus::Running).await;
    until_seen(dir.path(), "one\n").await;
    servers.set_result(&query(), value("two"));
    until_seen(dir.path(), "one\ntwo\n").await;
    let made = task_dir(dir.path()).join("key").metadata().unwrap();
    assert_eq!((made.permissions().mode() & 0o777, made.uid()), (0o600, 65534));
    servers.stop(ID);
    servers.until_status(ID, ClientStatus::Complete).await;
    node.shutdown().await;
}

#[tokio::test]
async fn restart_waits_for_a_missing_write_to_file_output() {
    let (dir, servers) = (NodeDir::new(), Servers::new());
    let config = ClientConfig { denied_functions: Vec::new(), ..dir.config() };
    let node = NodeUnderTest::start_with(config, &servers).await;
    servers.set_result(&query(), value("one"));
    let write = "{{ with nomadVar \"app\" }}{{ .key.Value | writeToFile \"local/key\" \"\" \"\" \"\" }}{{ end }}";
    let text = "cd ${NOMAD_TASK_DIR}; echo \"$(cat key)\" >> seen; until [ -e end ]; do sleep 0.02; done; rm end; exit 1";
    let restart_policy =
        RestartPolicy { attempts: 9, interval: Nanos::from_secs(60), ..RestartPolicy::default() };
    let templates = vec![template("noop", write)];
    let task = Task { templates, restart_policy, ..script("main", text) };
    servers.place(alloc(ID, JobType::Service, vec![task]));
    until_seen(dir.path(), "one\n").await;
    servers.set_result(&query(), WatchResult::Variable(None));
    std::fs::remove_file(task_dir(dir.path()).join("key")).unwrap();
    std::fs::write(task_dir(dir.path()).join("end"), "").unwrap();
    let missing = "Missing: nomad.var.block(app@default.global)";
    servers.until(ID, "waiting", |alloc| has(alloc, "Template", missing)).await;
    servers.set_result(&query(), value("two"));
    until_seen(dir.path(), "one\ntwo\n").await;
    servers.stop(ID);
    servers.until_status(ID, ClientStatus::Complete).await;
    node.shutdown().await;
}

#[tokio::test]
async fn change_during_agent_downtime_is_delivered_once() {
    let (dir, servers) = (NodeDir::new(), Servers::new());
    let node = NodeUnderTest::start(&dir, &servers).await;
    servers.set_result(&query(), value("one"));
    servers.place(alloc(ID, JobType::Service, vec![reader_task(template("signal", TEXT))]));
    until_seen(dir.path(), "one\n").await;
    node.shutdown().await;
    servers.set_result(&query(), value("two"));
    for _ in 0..2 {
        let node = NodeUnderTest::start(&dir, &servers).await;
        until_seen(dir.path(), "one\ntwo\n").await;
        node.shutdown().await;
    }
    let node = NodeUnderTest::start(&dir, &servers).await;
    servers.stop(ID);
    servers.until_status(ID, ClientStatus::Complete).await;
    assert_eq!(std::fs::read_to_string(task_dir(dir.path()).join("seen")).unwrap(), "one\ntwo\n");
    node.shutdown().await;
}

#[tokio::test]
async fn task_restarted_by_a_new_agent_gets_current_data() {
    let (dir, servers) = (NodeDir::new(), Servers::new());
    let node = NodeUnderTest::start(&dir, &servers).await;
    servers.set_result(&query(), value("one"));
    let text = "cd ${NOMAD_TASK_DIR}; echo \"$(cat app.conf)\" >> seen; until [ -e end ]; do sleep 0.02; done; \
                rm end; exit 1";
    let task = Task {
        templates: vec![template("noop", TEXT)],
        restart_policy: RestartPolicy {
            attempts: 9,
            interval: Nanos::from_secs(60),
            ..RestartPolicy::default()
        },
        ..script("main", text)
    };
    servers.place(alloc(ID, JobType::Service, vec![task]));
    until_seen(dir.path(), "one\n").await;
    node.shutdown().await;
    let end = task_dir(dir.path()).join("end");
    std::fs::write(&end, "").unwrap();
    super::alloc_lifecycle::until("the task has exited", || !end.exists()).await;
    servers.set_result(&query(), value("two"));
    let node = NodeUnderTest::start(&dir, &servers).await;
    until_seen(dir.path(), "one\ntwo\n").await;
    servers.stop(ID);
    servers.until_status(ID, ClientStatus::Complete).await;
    node.shutdown().await;
}

#[tokio::test]
async fn a_change_restarts_the_task_and_its_environment() {
    let (dir, servers) = (NodeDir::new(), Servers::new());
    let node = NodeUnderTest::start(&dir, &servers).await;
    servers.set_result(&query(), value("one"));
    let text = format!("FROM_TEMPLATE={TEXT}");
    let task = Task {
        templates: vec![Template { envvars: true, ..template("restart", &text) }],
        ..script("main", "echo $FROM_TEMPLATE >> ${NOMAD_TASK_DIR}/seen; exec sleep 1000")
    };
    servers.place(alloc(ID, JobType::Service, vec![task]));
    until_seen(dir.path(), "one\n").await;
    servers.set_result(&query(), value("two"));
    until_seen(dir.path(), "one\ntwo\n").await;
    let restarted =
        servers.until(ID, "restarted", |alloc| alloc.task_states["main"].restarts == 1).await;
    assert!(has(&restarted, "Restart Signaled", "Template with change_mode restart re-rendered"));
    servers.stop(ID);
    servers.until_status(ID, ClientStatus::Complete).await;
    node.shutdown().await;
}

#[tokio::test]
async fn a_script_runs_in_the_task_and_a_broken_template_fails_it() {
    let (dir, servers) = (NodeDir::new(), Servers::new());
    let node = NodeUnderTest::start(&dir, &servers).await;
    servers.set_result(&query(), value("one"));
    let reload = ChangeScript {
        command: "/bin/sh".to_owned(),
        args: vec!["-c".to_owned(), "cp local/app.conf local/seen".to_owned()],
        timeout: Nanos::from_secs(5),
        ..ChangeScript::default()
    };
    let templates = vec![Template { change_script: Some(reload), ..template("script", TEXT) }];
    let task = Task { templates, ..script("main", "sleep 1000") };
    servers.place(alloc(ID, JobType::Service, vec![task]));
    servers.until_status(ID, ClientStatus::Running).await;
    servers.set_result(&query(), value("two"));
    until_seen(dir.path(), "two").await;
    let ran = "Template successfully ran script /bin/sh";
    servers.until(ID, "told", |alloc| has(alloc, "Task hook message", ran)).await;
    servers.stop(ID);
    servers.until_status(ID, ClientStatus::Complete).await;

    let other = "5f6e3f5c-8d3c-4a53-93c0-0a7a3b1f5c22";
    servers.place(alloc(
        other,
        JobType::Batch,
        vec![reader_task(template("noop", "{{ nosuch }}"))],
    ));
    let failed = servers.until_status(other, ClientStatus::Failed).await;
    assert!(events(&failed, "main").contains(&"Setup Failure".to_owned()));
    assert!(has(&failed, "Setup Failure", "local/app.conf:1"), "{:#?}", failed.task_states);
    node.shutdown().await;
}

#[tokio::test]
async fn updated_template_and_changed_file_reach_the_running_task() {
    let (dir, servers) = (NodeDir::new(), Servers::new());
    let node = NodeUnderTest::start(&dir, &servers).await;
    servers.place(alloc(ID, JobType::Service, vec![reader_task(template("signal", "one"))]));
    until_seen(dir.path(), "one\n").await;
    let text = "{{ file \"local/of-the-task\" }}";
    std::fs::write(task_dir(dir.path()).join("of-the-task"), "two").unwrap();
    let renewed = alloc(ID, JobType::Service, vec![reader_task(template("signal", text))]);
    servers.change(ID, |alloc| alloc.job = renewed.job);
    until_seen(dir.path(), "one\ntwo\n").await;
    std::fs::write(task_dir(dir.path()).join("of-the-task"), "three").unwrap();
    until_seen(dir.path(), "one\ntwo\nthree\n").await;
    servers.stop(ID);
    let ended = servers.until_status(ID, ClientStatus::Complete).await;
    assert_eq!(ended.task_states["main"].restarts, 0);
    node.shutdown().await;
}

#[tokio::test]
async fn instance_is_killed_after_its_consumers_reload() {
    let (dir, servers) = (NodeDir::new(), Servers::new());
    let node = NodeUnderTest::start(&dir, &servers).await;
    let instance = "7d1b4b0e-3c52-4c0e-9d3f-3f1f6f0c8e55";
    let mut server = alloc(instance, JobType::Service, vec![script("main", "sleep 1000")]);
    let job = Arc::make_mut(server.job.as_mut().unwrap());
    job.task_groups[0].services.push(stead_model::Service {
        name: "app".to_owned(),
        provider: "nomad".to_owned(),
        port_label: "8080".to_owned(),
        address_mode: "auto".to_owned(),
        address: "127.0.0.1".to_owned(),
        ..Default::default()
    });
    servers.place(server);
    let of_app = WatchQuery::Service(ServiceKey::new("default", "app"));
    let found = ServiceRegistration { alloc_id: instance.into(), ..Default::default() };
    servers.set_result(&of_app, WatchResult::Service(vec![found]));
    servers.until(instance, "listed", |alloc| !alloc.services.is_empty()).await;

    // The consumer is slow to reload.
    let text = "{{ range nomadService \"app\" }}{{ .ID }}{{ end }}{{ len (nomadService \"app\") }}";
    let reload = ChangeScript {
        command: "/bin/sh".to_owned(),
        args: vec!["-c".to_owned(), "sleep 0.3; date +%s%N > local/reloaded".to_owned()],
        timeout: Nanos::from_secs(5),
        ..ChangeScript::default()
    };
    let templates = vec![Template { change_script: Some(reload), ..template("script", text) }];
    let reader = Task { templates, ..script("main", "sleep 1000") };
    servers.place(alloc(ID, JobType::Service, vec![reader]));
    servers.until_status(ID, ClientStatus::Running).await;

    servers.stop(instance);
    servers.set_result(&of_app, WatchResult::Service(Vec::new()));
    let ended = servers.until_status(instance, ClientStatus::Complete).await;
    let reloaded = std::fs::read_to_string(task_dir(dir.path()).join("reloaded")).unwrap();
    let killing = ended.task_states["main"].events.iter().find(|event| event.kind == "Killing");
    assert!(killing.unwrap().time.0 >= reloaded.trim().parse::<i64>().unwrap());
    servers.stop(ID);
    servers.until_status(ID, ClientStatus::Complete).await;
    node.shutdown().await;
}
