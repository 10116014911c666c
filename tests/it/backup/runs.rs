//! The leader's part: settings, the schedule, runs on two nodes, restores, and kills during both.

use std::fs;
use std::path::PathBuf;

use nix::sys::signal::Signal;
use serde_json::{Value, json};
use stead_testkit::lab::{Agent, Cluster, Lan, busybox_archive, client_of, eventually};

use super::servers::{self, Restic, S3Server};
use crate::STEAD;
use crate::alerts::receiver::Receiver;

/// Fails soon if the volume has `poison`. On a stop, it does not exit while the volume has `hold`.
const SCRIPT: &str = "test -e /data/poison && /bin/busybox sleep 1 && exit 1; \
    trap 'while test -e /data/hold; do /bin/busybox usleep 50000; done; exit 0' TERM; \
    /bin/busybox sleep 600 & wait";

/// Returns a service on `node` with a named volume of its own name.
pub(super) fn job(name: &str, node: &str) -> String {
    format!(
        r#"job "{name}" {{
  constraint {{
    attribute = "${{node.unique.name}}"
    value     = "{node}"
  }}
  update {{
    min_healthy_time = "1s"
  }}
  group "app" {{
    restart {{
      attempts = 0
      mode     = "fail"
    }}
    task "main" {{
      driver       = "docker"
      kill_signal  = "SIGTERM"
      kill_timeout = "30s"
      config {{
        image         = "web:1"
        network_mode  = "none"
        command       = "/bin/busybox"
        args          = ["sh", "-c", "{SCRIPT}"]
        volume_driver = "local"
        volumes       = ["{name}:/data"]
      }}
      resources {{
        cpu    = 20
        memory = 32
      }}
    }}
  }}
}}
"#
    )
}

/// Starts job `near` on a server that is also a client, and job `far` on a second node.
pub(super) fn two_nodes(lan: &Lan) -> Cluster {
    let mut server =
        lan.agent("server", "server {\n enabled = true\n}\nclient {\n enabled = true\n}");
    server.spawn();
    server.wait_for_leader();
    let mut client = lan.agent("client", &client_of(&server.ip));
    client.spawn();
    let cluster = Cluster { server, client };
    let Cluster { server, client } = &cluster;
    server.wait_for_nodes("ready", 2);
    for (agent, name, node) in [(server, "near", "server-1"), (client, "far", "client-2")] {
        fs::write(agent.dir().join("web.tar"), busybox_archive(&json!({}))).unwrap();
        agent.ok(&["image", "load", "web.tar"]);
        server.run_job("job.hcl", &job(name, node));
    }
    for name in ["near", "far"] {
        server.await_alloc(name, "running");
        fs::write(volume(server, name).join("file"), "first").unwrap();
    }
    cluster
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

/// Returns the directory of the volume with this name.
pub(super) fn volume(server: &Agent, name: &str) -> PathBuf {
    eventually(&format!("volume {name} has a path"), || {
        let list = server.api("/v1/volumes?type=host");
        let id = text(&list.as_array()?.iter().find(|volume| volume["Name"] == name)?["ID"]);
        let volume = server.api(&format!("/v1/volume/host/{id}"));
        Some(text(&volume["HostPath"])).filter(|path| !path.is_empty()).map(PathBuf::from)
    })
}

fn content(server: &Agent, name: &str) -> String {
    fs::read_to_string(volume(server, name).join("file")).unwrap()
}

pub(super) fn put(server: &Agent, route: &str, body: &Value) -> Value {
    let path = format!("/v1/backup/{route}");
    serde_json::from_str(&server.ok(&["operator", "api", "-X", "PUT", &path, &body.to_string()]))
        .unwrap()
}

/// Runs `stead`, asserts that it fails, and returns its stderr.
pub(super) fn refused(server: &Agent, args: &[&str]) -> String {
    let output = server.cli(args);
    assert!(!output.status.success(), "{args:?}");
    String::from_utf8(output.stderr).unwrap()
}

fn wait_until(server: &Agent, started: &Value, holds: impl Fn(&Value) -> bool) -> Value {
    let path = format!("/v1/backup/operation?id={}", text(&started["ID"]));
    eventually("the operation advances", || Some(server.api(&path)).filter(&holds))
}

fn wait_for_phase(server: &Agent, started: &Value, phase: &str) {
    let has_phase = |it: &Value| text(&it["Phase"]).starts_with(phase);
    let operation = wait_until(server, started, |it| has_phase(it) || it["Status"] != "running");
    assert_eq!(operation["Status"], "running", "{operation:#}");
}

/// Waits for the end of an operation, and asserts its status.
pub(super) fn ends(server: &Agent, started: &Value, status: &str) -> Value {
    let operation = wait_until(server, started, |it| it["Status"] != "running");
    assert_eq!(operation["Status"], status, "{operation:#}");
    operation
}

fn restore(server: &Agent, request: &Value) -> Value {
    put(server, "restore", request)["Operation"].take()
}

/// Sets up backups into a directory, and returns it with the first backup.
pub(super) fn init(server: &Agent) -> (PathBuf, Value) {
    let repository = server.dir().join("repository");
    server.ok(&["backup", "init", "-schedule", "off", &repository.to_string_lossy()]);
    put(server, "config", &json!({"CheckSchedule": "off", "PruneSchedule": "off"}));
    (repository, server.api("/v1/backup/status")["LastSuccess"].take())
}

fn receive_alerts(server: &Agent) -> Receiver {
    let receiver = server.on(Receiver::start);
    server.ok(&["alert", "add", "webhook", &receiver.url()]);
    receiver
}

pub(super) fn restart(server: &mut Agent) {
    server.kill();
    server.spawn();
    server.wait_for_leader();
}

#[test]
fn two_nodes_are_backed_up_restored_and_pruned() {
    let Some(lan) = Lan::new(STEAD).filter(|_| servers::installed()) else { return };
    let mut cluster = two_nodes(&lan);
    let server = &cluster.server;
    let (repository, first) = init(server);
    let status = server.api("/v1/backup/status");
    assert_eq!(first["Summary"], "Saved the cluster state, 2 nodes, 2 volumes", "{status:#}");
    assert!(status["Warnings"].to_string().contains("same"), "{status:#}");

    for name in ["near", "far"] {
        fs::write(volume(server, name).join("file"), "second").unwrap();
    }
    let second = ends(server, &put(server, "run", &json!({})), "succeeded");
    let request = json!({"Volume": "far", "BackupID": first["ID"], "DryRun": true});
    assert_eq!(put(server, "restore", &request)["StopJobs"], json!(["default/far"]));
    let copy = restore(server, &json!({"Volume": "far", "BackupID": first["ID"], "Beside": true}));
    ends(server, &copy, "succeeded");
    assert_eq!(content(server, &format!("far-restored-{}", text(&copy["ID"]))), "first");
    assert_eq!(content(server, "far"), "second");

    server.ok(&["job", "stop", "-purge", "-detach", "far"]);
    server.ok(&["backup", "restore", "-job", "far", "-backup", text(&first["ID"]), "-yes"]);
    server.await_alloc("far", "running");
    assert_eq!([content(server, "far"), content(server, "near")], ["first", "second"]);

    // Without a node, the backup is partial, and the node's last copy outlives the retention.
    let receiver = receive_alerts(server);
    cluster.client.kill();
    let partial = ends(server, &put(server, "run", &json!({})), "partial");
    assert!(text(&partial["Error"]).contains("node client-2"), "{partial:#}");
    receiver.wait_for("backup-failed", "firing");
    let selected = |name| put(server, "restore", &json!({"Volume": name, "DryRun": true}));
    assert_eq!(selected("near")["BackupID"], partial["ID"]);
    put(
        server,
        "config",
        &json!({"KeepLast": 1, "KeepDaily": 0, "KeepWeekly": 0, "KeepMonthly": 0}),
    );
    ends(server, &put(server, "prune", &json!({}))["Operation"], "succeeded");
    let list = server.api("/v1/backup/list");
    let ids: Vec<&Value> = list.as_array().unwrap().iter().map(|backup| &backup["ID"]).collect();
    assert_eq!(ids, [&partial["ID"], &second["ID"]]);

    let checked = ends(server, &put(server, "check", &json!({"Percent": 100})), "succeeded");
    assert!(text(&checked["Summary"]).contains("with 2 jobs"), "{checked:#}");
    let key = server.ok(&["backup", "key"]);
    Restic::new(&repository, key.trim()).unwrap().run(&["check", "--read-data"]);
    for public in [server.log(), server.api("/v1/backup/status").to_string()] {
        assert!(!public.contains(key.trim()));
    }
}

#[test]
fn a_node_that_is_down_without_data_fails_no_backup() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let Cluster { server, client } = &mut two_nodes(&lan);
    server.ok(&["job", "stop", "-purge", "far"]);
    eventually("the volume is deleted", || {
        server.cli(&["volume", "delete", "-yes", "far"]).status.success().then_some(())
    });
    init(server);
    client.kill();
    server.watch("/v1/nodes", "the node is down", |nodes| {
        nodes.to_string().contains("\"down\"").then_some(())
    });
    ends(server, &put(server, "run", &json!({})), "succeeded");
}

#[test]
fn a_killed_leader_ends_its_backup_and_undoes_or_completes_its_restore() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let mut cluster = two_nodes(&lan);
    let Cluster { server, client } = &mut cluster;
    let data = volume(server, "near");
    let (_, good) = init(server);
    fs::write(data.join("poison"), "").unwrap();
    let poisoned = ends(server, &put(server, "run", &json!({})), "succeeded");
    fs::remove_file(data.join("poison")).unwrap();
    fs::write(data.join("file"), "current").unwrap();
    let from = |backup: &Value| json!({"Volume": "near", "BackupID": backup["ID"]});

    // A job without a deployment starts, but then fails with the restored data.
    let undeployed = job("near", "server-1").replace("update {", "update {\nmax_parallel = 0");
    server.run_job("job.hcl", &undeployed);
    let failed = ends(server, &restore(server, &from(&poisoned)), "failed");
    assert!(text(&failed["Error"]).contains("job near failed"), "{failed:#}");
    server.await_alloc("near", "running");
    assert!(content(server, "near") == "current" && !data.join("poison").exists());

    // The leader is killed before the swap.
    server.run_job("job.hcl", &job("near", "server-1"));
    fs::write(data.join("hold"), "").unwrap();
    let undone = restore(server, &from(&good));
    wait_for_phase(server, &undone, "stopping jobs");
    eventually("the job is held", || {
        server.allocs("near").iter().all(|it| it["DesiredStatus"] == "stop").then_some(())
    });
    restart(server);
    fs::remove_file(data.join("hold")).unwrap();
    assert!(text(&ends(server, &undone, "failed")["Error"]).contains("interrupted"));
    assert_eq!(server.api("/v1/job/near")["Stop"], false);
    assert_eq!(content(server, "near"), "current");

    // The leader is killed after the swap, while the job cannot be placed.
    let node = eventually("the job runs again", || {
        let allocs = server.api("/v1/job/near/allocations");
        let runs = |it: &&Value| it["DesiredStatus"] == "run" && it["ClientStatus"] == "running";
        Some(allocs.as_array()?.iter().find(runs)?["NodeID"].clone())
    });
    server.ok(&["node", "eligibility", "-disable", text(&node)]);
    let completed = restore(server, &from(&good));
    wait_for_phase(server, &completed, "starting jobs");
    restart(server);
    server.ok(&["node", "eligibility", "-enable", text(&node)]);
    ends(server, &completed, "succeeded");
    assert_eq!(content(server, "near"), "first");

    // The leader is killed while a paused node holds up a backup.
    server.wait_for_nodes("ready", 2);
    eventually("the node has reconnected", || {
        let request = json!({"Volume": "far", "DryRun": true}).to_string();
        let plan = server.cli(&["operator", "api", "-X", "PUT", "/v1/backup/restore", &request]);
        plan.status.success().then_some(())
    });
    client.signal(Signal::SIGSTOP);
    let killed = put(server, "run", &json!({}));
    wait_for_phase(server, &killed, "client-2");
    restart(server);
    client.signal(Signal::SIGCONT);
    assert!(text(&ends(server, &killed, "failed")["Error"]).contains("interrupted"));
    assert_eq!(server.api("/v1/backup/list").as_array().unwrap().len(), 2);
    assert_eq!(server.api("/v1/backup/status")["LastSuccess"]["ID"], poisoned["ID"]);
}

#[test]
fn the_schedule_reports_an_unreachable_target_and_its_recovery() {
    let Some(lan) = Lan::new(STEAD).filter(|_| servers::installed()) else { return };
    let server = &lan.server();
    let mut s3 = server.on(|| S3Server::start(server.dir())).unwrap();
    let receiver = receive_alerts(server);
    assert!(refused(server, &["backup", "run"]).contains("stead backup init"));
    let mut request =
        json!({"Target": s3.target(), "Schedule": "nightly", "SkipFirstBackup": true});
    let configure = |request: &Value| {
        refused(
            server,
            &["operator", "api", "-X", "PUT", "/v1/backup/config", &request.to_string()],
        )
    };
    assert!(configure(&request).contains("invalid schedule `nightly`"));
    assert!(!s3.repository().exists());

    request["Schedule"] = json!("off");
    let configured = put(server, "config", &request);
    assert_eq!(configured["Created"], true);
    s3.stop();
    let cancelled = put(server, "run", &json!({}));
    put(server, "cancel", &json!({}));
    ends(server, &cancelled, "cancelled");
    assert!(configure(&json!({"Schedule": "* * * * * * *"})).contains("more than once a minute"));
    let soon = (stead_sys::clock::unix_nanos() / 1_000_000_000 + 3) % 60;
    put(server, "config", &json!({"Schedule": format!("{soon} * * * * * *")}));
    receiver.wait_for("backup-failed", "firing");
    receiver.wait_for("backup-missing", "firing");
    let status = eventually("a failure is recorded", || {
        Some(server.api("/v1/backup/status")).filter(|it| it["LastRun"]["Status"] == "failed")
    });
    assert!(status["Overdue"] == true && status["LastRun"]["Scheduled"] == true, "{status:#}");
    assert!(text(&status["LastRun"]["Error"]).contains("127.0.0.1"), "{status:#}");
    assert!(!status.to_string().contains(servers::S3_SECRET));

    server.on(|| s3.restart());
    eventually("a backup starts", || {
        let started = server.cli(&["operator", "api", "-X", "PUT", "/v1/backup/run", "{}"]);
        started.status.success().then_some(())
    });
    receiver.wait_for("backup-failed", "resolved");
    put(server, "config", &json!({"Schedule": "off"}));
    receiver.wait_for("backup-missing", "resolved");
    let status = eventually("no backup runs", || {
        server.cli(&["operator", "api", "-X", "PUT", "/v1/backup/cancel", "{}"]);
        Some(server.api("/v1/backup/status")).filter(|status| status["Running"].is_null())
    });
    // An agent without a client saves its own configuration.
    assert_eq!(status["LastSuccess"]["Summary"], "Saved the cluster state, 1 node, 0 volumes");

    // After backups were turned off, only the key opens the repository again.
    server.ok(&["backup", "disable", "-yes"]);
    assert!(configure(&request).contains("-key-file"));
    request["Key"] = configured["Key"].clone();
    assert_eq!(put(server, "config", &request)["Created"], false);
    let list = server.api("/v1/backup/list");
    assert!(list.as_array().unwrap().iter().any(|it| it["ID"] == status["LastSuccess"]["ID"]));
}
