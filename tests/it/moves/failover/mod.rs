//! Failovers from standby copies. The server runs no job, and the job starts on node 1.

mod back;
mod faults;
mod operations;

use std::fs;
use std::path::Path;
use std::time::Instant;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use stead_testkit::lab::{Nodes, eventually};

use super::{NO_MESH, WRITER, assert_no_lost_row, fails, job, node_of, only_copy, volume};
use crate::STEAD;

const CONFIG: &str = "server {\nmin_heartbeat_ttl = \"2s\"\nheartbeat_grace = \"4s\"\n\
                      failover_heartbeat_ttl = \"15s\"\n}\nclient {\nmax_kill_timeout = \"5m\"\n}\n";
const EVERY_SECOND: &str = "stead_standby = \"true\"\nstead_standby_interval = \"1s\"";
const FAILOVER: [&str; 4] = ["job", "failover", "-yes", "app"];

/// Returns the job `app`, with the volume `rows`.
fn app(meta: &str, task: &str, script: &str) -> String {
    let restart = "restart {\ndelay = \"1ms\"\nattempts = 1\n}";
    let text = job("app", restart, "volumes = [\"rows:/data\"]", task, script);
    text.replacen("group", &format!("meta {{\n{meta}\n}}\ngroup"), 1)
}

fn deploy(lab: &Nodes, text: &str) {
    for node in [0, 2] {
        lab.nodes[node].ok(&["node", "eligibility", "-disable", "-self"]);
    }
    let plain: Vec<&str> = text
        .lines()
        .filter(|it| !it.starts_with("stead_standby") && !it.starts_with("stead_failover"))
        .collect();
    lab.server().ok(&["job", "run", &lab.server().job("app.hcl", &plain.join("\n"))]);
    lab.nodes[2].ok(&["node", "eligibility", "-enable", "-self"]);
    lab.server().ok(&["job", "run", &lab.server().job("app.hcl", text)]);
}

fn start(text: &str) -> Option<Nodes> {
    let lab = Nodes::start(STEAD, 3, &format!("{NO_MESH}{CONFIG}"))?;
    deploy(&lab, text);
    Some(lab)
}

/// Like [`start`], and also returns the directory of `rows` on each node.
fn start_with_static_volume() -> Option<([tempfile::TempDir; 3], Nodes)> {
    let mut lab = Nodes::new(STEAD)?;
    let disks = [0, 1, 2].map(|_| tempfile::tempdir().unwrap());
    for disk in &disks {
        let volume = format!(
            "client {{\nhost_volume \"rows\" {{\npath = \"{}\"\n}}\n}}\n",
            disk.path().display()
        );
        lab.add(&format!("{NO_MESH}{volume}")).spawn();
    }
    lab.await_nodes();
    let group = "volume \"rows\" {\ntype = \"host\"\nsource = \"rows\"\n}";
    let mount = "volume_mount {\nvolume = \"rows\"\ndestination = \"/data\"\n}";
    let meta = format!("meta {{\n{EVERY_SECOND}\n}}\ngroup");
    deploy(&lab, &job("app", group, "", mount, WRITER).replacen("group", &meta, 1));
    Some((disks, lab))
}

/// Waits until `node` has a copy of everything that was written before the call.
fn await_copy(lab: &Nodes, node: usize) {
    let called = Instant::now();
    eventually(&format!("node {node} has a current copy"), || {
        let (waited, all) = (called.elapsed(), lab.server().try_api("/v1/standby")?);
        let is_newer = u128::from(all[0]["AgeMillis"].as_u64()?) < waited.as_millis();
        (is_newer && all[0]["Node"] == lab.name(node)).then_some(())
    });
}

/// Waits until the latest failover has no work left, and returns it.
fn ended(lab: &Nodes) -> Value {
    eventually("the failover has ended", || {
        let last = lab.server().try_api("/v1/failovers")?.as_array()?.last()?.clone();
        (last["Status"] != "running" && last["Phase"] == "").then_some(last)
    })
}

/// Kills the agent and the task of `node`.
fn lose(lab: &mut Nodes, node: usize) {
    let variable = format!("NOMAD_ALLOC_ID={}", lab.server().alloc_with("app", "running"));
    lab.nodes[node].kill();
    let is_of_task = |dir: &fs::DirEntry| {
        fs::read_to_string(dir.path().join("environ")).is_ok_and(|it| it.contains(&variable))
    };
    eventually("the task has exited", || {
        let Some(dir) = fs::read_dir("/proc").unwrap().flatten().find(is_of_task) else {
            return Some(());
        };
        kill(Pid::from_raw(dir.file_name().to_str()?.parse().ok()?), Signal::SIGKILL).ok()?;
        None
    });
}

/// Reads a file of the volume that is in use.
fn current(lab: &Nodes, file: &str) -> String {
    read(&volume(lab, "rows")["HostPath"], file)
}

/// Reads a file of the volume that the latest failover has moved to the trash.
fn trashed(lab: &Nodes, file: &str) -> String {
    let cause = format!("failover {}", ended(lab)["ID"].as_str().unwrap());
    let trash = lab.server().api("/v1/trash");
    let entry = trash["Entries"].as_array().unwrap().iter().find(|it| it["Cause"] == cause);
    read(&entry.unwrap_or_else(|| panic!("no entry of {cause}: {trash}"))["Location"], file)
}

fn read(dir: &Value, file: &str) -> String {
    fs::read_to_string(Path::new(dir.as_str().unwrap()).join(file)).unwrap()
}

#[test]
fn a_healthy_source_loses_nothing_or_refuses() {
    let script = format!("[ -e /data/broken ] && exit 1; {WRITER}");
    let Some(lab) = start(&app(EVERY_SECOND, "", &script).replace("10ms", "2s")) else { return };
    await_copy(&lab, 2);
    assert!(
        lab.server().ok(&["job", "failover", "-dry-run", "app"]).contains("Lost Writes = none")
    );
    lab.server().fails(&["job", "failover", "app"], "pass -yes");
    lab.server().fails(&["job", "failover", "-from", "nowhere", "app"], "has no data on `nowhere`");
    let drained = format!("{:?}", lab.nodes[2].cli(&["node", "drain", "-enable", "-self"]));
    assert!(drained.contains("is the standby of job app"), "{drained}");
    lab.server().fails(&FAILOVER, "draining or ineligible");
    lab.nodes[2].ok(&["node", "eligibility", "-enable", "-self"]);
    assert_eq!(lab.server().api("/v1/failovers"), Value::Array(Vec::new()));

    for to in [2, 1] {
        assert!(lab.server().ok(&FAILOVER).contains("nothing was lost"));
        assert_eq!(node_of(&lab, "app"), to);
        assert_no_lost_row(&lab, &only_copy(&lab, "rows", to));
        assert!(current(&lab, "rows").starts_with(&trashed(&lab, "rows")));
        await_copy(&lab, 3 - to);
    }
    fs::write(only_copy(&lab, "rows", 1).join("broken"), "").unwrap();
    assert!(fails(&lab, 2, &FAILOVER).contains("job app has failed on"));
}

#[test]
fn a_lost_node_returns_without_writing_and_becomes_the_standby() {
    let Some(mut lab) = start(&app(EVERY_SECOND, "", WRITER)) else { return };
    let old = only_copy(&lab, "rows", 1);
    fs::write(old.join("file"), "copied").unwrap();
    await_copy(&lab, 2);
    lose(&mut lab, 1);
    fs::write(old.join("file"), "late").unwrap();
    assert!(
        lab.server().ok(&["job", "failover", "-dry-run", "app"]).contains("Lost Writes = up to")
    );
    let request = ["operator", "api", "-X", "PUT", "/v1/failovers", r#"{"Job": "app"}"#];
    assert!(format!("{:?}", lab.server().cli(&request)).contains("would lose the writes"));
    assert!(lab.server().ok(&FAILOVER).contains("of writes are lost"));
    assert_eq!((node_of(&lab, "app"), current(&lab, "file").as_str()), (2, "copied"));
    crate::operations::await_idle(lab.server());

    // The old node returns while neither the server nor the new node is up.
    let (rows, owner) =
        (fs::read_to_string(old.join("rows")).unwrap(), volume(&lab, "rows")["NodeID"].take());
    lose(&mut lab, 2);
    lab.server().wait_for_nodes("down", 2);
    lab.nodes[0].kill();
    lab.nodes[1].spawn();
    lab.nodes[1].wait_for_log(&["task waits for the servers"]);
    lab.nodes[0].spawn();
    let waits = format!("waiting for {} to return", lab.name(2));
    eventually(&waits, || {
        (lab.server().try_api("/v1/failovers")?[0]["Phase"] == waits).then_some(())
    });
    lab.server().fails(&FAILOVER, "has no standby copy");
    assert_eq!(lab.server().api("/v1/volumes?type=host")[0]["NodeID"], owner);
    assert!(old.exists());

    lab.nodes[2].spawn();
    assert_eq!([trashed(&lab, "file"), trashed(&lab, "rows")], ["late".to_owned(), rows]);
    assert_eq!(node_of(&lab, "app"), 2);
    await_copy(&lab, 1);
    lab.server().ok(&FAILOVER);
    assert_eq!((node_of(&lab, "app"), current(&lab, "file").as_str()), (1, "copied"));
}

#[test]
fn without_a_copy_the_latest_backup_is_offered() {
    let Some(mut lab) = start(&app("", "", WRITER)) else { return };
    lab.server().fails(&FAILOVER, "stead job move");
    fs::write(only_copy(&lab, "rows", 1).join("file"), "saved").unwrap();
    lab.server().ok(&["backup", "init", lab.server().dir().join("repository").to_str().unwrap()]);
    lose(&mut lab, 1);
    let offer = fails(&lab, 1, &FAILOVER);
    assert!(
        offer.contains("Lost Writes = all since") && offer.contains("-allow-backup"),
        "{offer}"
    );
    assert!(offer.contains("only those of this job are restored"), "{offer}");
    lab.server().wait_for_nodes("down", 1);
    lab.server().ok(&["job", "failover", "-yes", "-allow-backup", "app"]);
    lab.nodes[1].spawn();
    lab.server().wait_for_nodes("ready", 3);
    lab.server().ok(&["job", "stop", "app"]);
    lab.server().ok(&["job", "start", "app"]);
    assert_eq!(node_of(&lab, "app"), 2);
    let restored = lab.exec(2, &lab.started("app"), "main", "/bin/busybox cat /data/file");
    assert_eq!(restored.trim(), "saved");
}

#[test]
fn a_fenced_job_fails_over_without_a_command() {
    let meta = format!("{EVERY_SECOND}\nstead_failover = \"auto\"");
    let Some(mut lab) = start(&app(&meta, "", WRITER)) else { return };
    let old = only_copy(&lab, "rows", 1).join("rows");
    await_copy(&lab, 2);
    lab.nodes[1].kill();
    eventually("the job runs on the standby", || (node_of(&lab, "app") == 2).then_some(()));
    let rows = fs::read_to_string(old).unwrap();
    lab.nodes[1].spawn();
    assert_eq!(trashed(&lab, "rows"), rows);
    let last = ended(&lab);
    assert!(last["Automatic"] == true && last["Status"] == "succeeded", "{last}");
    await_copy(&lab, 1);
}

#[test]
fn a_static_volume_is_backed_up_and_moved_after_a_failover() {
    let Some((disks, lab)) = start_with_static_volume() else { return };
    let (server, file) = (lab.server(), |node: usize| disks[node].path().join("file"));
    fs::write(file(1), vec![1; 8 << 20]).unwrap();
    server.ok(&["backup", "init", server.dir().join("repository").to_str().unwrap()]);
    await_copy(&lab, 2);
    server.ok(&FAILOVER);
    assert_no_lost_row(&lab, disks[2].path());
    assert!(!file(1).exists());
    server.ok(&["backup", "run"]);
    fs::remove_file(file(2)).unwrap();
    server.ok(&["backup", "restore", "-yes", "-job", "app"]);
    server.ok(&["job", "move", "app", &lab.name(1)]);
    assert_eq!((node_of(&lab, "app"), file(1).metadata().unwrap().len()), (1, 8 << 20));
}

#[test]
fn a_start_or_a_revert_keeps_a_constrained_job_with_its_data() {
    let Some(lab) = Nodes::start(STEAD, 3, &format!("{NO_MESH}{CONFIG}")) else { return };
    let (server, first) = (lab.server(), lab.name(1));
    let tie = format!(
        "constraint {{\nattribute = \"${{node.unique.name}}\"\nvalue = \"{first}\"\n}}\ngroup"
    );
    deploy(&lab, &app(EVERY_SECOND, "", WRITER).replacen("group", &tie, 1));
    server.ok(&["job", "stop", "app"]);
    await_copy(&lab, 2);
    server.ok(&FAILOVER);
    let history = server.api("/v1/job/app/versions");
    for version in history["Versions"].as_array().unwrap() {
        let is_tied = version["Constraints"][0]["RTarget"] == first;
        assert!(!is_tied || version["Stable"] != true, "{version}");
    }
    server.ok(&["job", "start", "app"]);
    assert_eq!(node_of(&lab, "app"), 2);
    server.ok(&["job", "revert", "app", "1"]);
    assert_eq!(node_of(&lab, "app"), 2);

    server.ok(&["job", "stop", "app"]);
    server.ok(&["job", "move", "app", &first]);
    server.ok(&["job", "start", "app"]);
    assert_eq!(node_of(&lab, "app"), 1);
}

#[test]
fn the_newest_backup_is_restored_while_the_old_node_is_down() {
    let Some(mut lab) = start(&app(EVERY_SECOND, "", WRITER)) else { return };
    // This leaves an allocation without a successor on the old node.
    lab.server().ok(&["job", "stop", "app"]);
    lab.server().ok(&["job", "start", "app"]);
    lab.server().ok(&["backup", "init", lab.server().dir().join("repository").to_str().unwrap()]);
    await_copy(&lab, 2);
    lose(&mut lab, 1);
    lab.server().ok(&FAILOVER);
    let file = Path::new(volume(&lab, "rows")["HostPath"].as_str().unwrap()).join("file");
    fs::write(&file, "newest").unwrap();
    let partial = format!("{:?}", lab.server().cli(&["backup", "run"]));
    assert!(partial.contains("failed to save"), "{partial}");
    fs::write(&file, "damaged").unwrap();
    lab.server().ok(&["backup", "restore", "-yes", "-job", "app"]);
    assert_eq!((node_of(&lab, "app"), current(&lab, "file").as_str()), (2, "newest"));
}

#[test]
fn the_offered_backup_spares_the_data_on_other_nodes() {
    let Some(mut lab) = start(&app("", "", WRITER)) else { return };
    let tie = format!(
        "constraint {{\nattribute = \"${{node.unique.name}}\"\nvalue = \"{}\"\n}}",
        lab.name(2)
    );
    let other = job("app", &tie, "volumes = [\"other:/data\"]", "", WRITER);
    let group = other.split_once('\n').unwrap().1.replace("group \"g\"", "group \"h\"");
    let both = format!("{}{group}", app("", "", WRITER).strip_suffix('}').unwrap());
    lab.server().ok(&["job", "run", &lab.server().job("app.hcl", &both)]);
    lab.server().ok(&["backup", "init", lab.server().dir().join("repository").to_str().unwrap()]);
    let file = only_copy(&lab, "other", 2).join("file");
    fs::write(&file, "newer").unwrap();
    lab.nodes[1].kill();
    lab.server().wait_for_nodes("down", 1);
    lab.server().ok(&["job", "failover", "-yes", "-allow-backup", "app"]);
    assert_eq!(fs::read_to_string(file).unwrap(), "newer");
    lab.nodes[1].spawn();
    lab.server().wait_for_nodes("ready", 3);
}

#[test]
fn a_second_command_names_the_running_failover() {
    let Some(lab) = start(&app(EVERY_SECOND, "", WRITER).replace("10ms", "5s")) else { return };
    await_copy(&lab, 2);
    lab.server().ok(&["job", "failover", "-yes", "-detach", "app"]);
    eventually("the job runs on the standby", || (node_of(&lab, "app") == 2).then_some(()));
    lab.server().fails(&FAILOVER, "is in progress");
    let warnings = ended(&lab)["Warnings"].to_string();
    assert!(warnings.contains(&format!("in the trash of {}", lab.name(1))), "{warnings}");
}
