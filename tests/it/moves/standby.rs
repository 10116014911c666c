//! The leader's care of standby copies. The copies are read once they are in the trash.

use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::sync::mpsc::RecvTimeoutError;
use std::time::Duration;

use serde_json::{Value, json};
use stead_testkit::lab::{Nodes, eventually};

use super::{NO_MESH, fails, job, node_of, only_copy, run_on, start_with_registry, volume};
use crate::STEAD;
use crate::alerts::receiver::{Receiver, alerts_in};
use crate::image::fixture::push_script;
use crate::operations::{await_phase, await_restore, start_restore};

const NODE_LOSS: &str = "server {\nheartbeat_grace = \"6s\"\nmin_heartbeat_ttl = \"500ms\"\n}\n";
const ON: &str = "stead_standby = \"true\"\nstead_standby_interval = \"1s\"";
/// Does not exit while the volume has the file `hold`.
const SCRIPT: &str = "trap 'while [ -e /data/hold ]; do /bin/busybox sleep 0.1; done; exit' TERM; \
    /bin/busybox sleep 999 & wait";

fn app(name: &str, meta: &str) -> String {
    let task = "kill_signal = \"SIGTERM\"\nkill_timeout = \"30s\"";
    let text = job(name, "", "volumes = [\"rows:/data\"]", task, SCRIPT);
    text.replacen('\n', &format!("\nmeta {{\n{meta}\n}}\n"), 1)
}

/// Runs `app` on the node `source`, with `saved` in its copy.
fn start(count: usize, source: usize) -> Option<Nodes> {
    let mut lab = Nodes::new(STEAD)?;
    lab.add(&format!("{NO_MESH}{NODE_LOSS}")).spawn();
    for _ in 1..count {
        lab.add(NO_MESH).spawn();
    }
    lab.await_nodes();
    run_on(&lab, source, &app("app", ON));
    save(&lab, source, "saved");
    Some(lab)
}

/// Waits until there is one copy, and that is as expected.
fn await_copy(lab: &Nodes, condition: &str, is_met: impl Fn(&Value) -> bool) -> Value {
    lab.server().watch("/v1/standby", condition, |all| {
        all.as_array().filter(|all| all.len() == 1 && is_met(&all[0])).map(|all| all[0].clone())
    })
}

fn await_status(lab: &Nodes, status: &str) -> Value {
    await_copy(lab, status, |it| it["Status"] == status)
}

fn await_error(lab: &Nodes, text: &str) -> Value {
    await_copy(lab, text, |it| it["Error"].as_str().unwrap().contains(text))
}

fn await_node(lab: &Nodes, node: usize) {
    await_copy(lab, "the standby has changed", |it| {
        it["Node"] == lab.name(node) && it["Status"] == "current"
    });
}

fn await_none(lab: &Nodes) {
    lab.server().watch("/v1/standby", "no copy is left", |it| (*it == json!([])).then_some(()));
}

/// Writes `file`, and waits until the reported age claims that the copy has it.
fn save(lab: &Nodes, source: usize, text: &str) {
    fs::write(only_copy(lab, "rows", source).join("file"), text).unwrap();
    await_pass(lab);
}

fn await_pass(lab: &Nodes) {
    let written = stead_sys::clock::monotonic();
    eventually("the copy is newer than the file", || {
        let elapsed = written.elapsed().as_millis();
        let age = lab.server().api("/v1/standby")[0]["AgeMillis"].as_u64()?;
        (u128::from(age) < elapsed).then_some(())
    });
}

/// Waits for an entry in the trash of `node` whose `file` has `text`, and returns its ID.
fn await_trash(lab: &Nodes, node: usize, text: &str) -> String {
    lab.server().watch("/v1/trash", text, |trash| {
        let mut own =
            trash["Entries"].as_array()?.iter().filter(|it| it["NodeName"] == lab.name(node));
        let read =
            |it: &Value| fs::read_to_string(Path::new(it["Location"].as_str()?).join("file")).ok();
        Some(own.find(|it| read(it).as_deref() == Some(text))?["ID"].as_str()?.to_owned())
    })
}

fn discard(lab: &Nodes, copy: &Value) {
    lab.server().ok(&["job", "standby", "-discard", copy["ID"].as_str().unwrap()]);
}

#[test]
fn invalid_settings_are_refused_and_useless_ones_get_a_warning() {
    let Some(lab) = Nodes::start(STEAD, 1, NO_MESH) else { return };
    let server = lab.server();
    let automatic = format!("{ON}\nstead_failover = \"auto\"");
    let misplaced = job("app", &format!("meta {{\n{ON}\n}}"), "", "", SCRIPT);
    for (text, is_valid, expected) in [
        (app("app", "stead_standby = \"yes\""), false, "invalid stead_standby `yes`"),
        (app("app", "stead_failover = \"auto\""), false, "`x-stead-standby: true`"),
        (misplaced, false, "move it to the job's `meta`"),
        (app("app", ON), true, "until a second node is ready"),
        (app("app", ON).replace(":/data", ":/data:ro"), true, "writes to no host volume"),
        (app("app", "stead_standby = \"typo\""), true, "no node has the name or ID `typo`"),
        (app("app", "stead_standby_every = \"1m\""), true, "unknown meta key"),
        (app("app", &automatic), true, "grow it to three servers"),
    ] {
        fs::write(server.dir().join("job.hcl"), text).unwrap();
        let output = server.cli(&["job", "validate", "job.hcl"]);
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(
            output.status.success() == is_valid && printed.contains(expected),
            "{expected}: {printed}"
        );
    }
    let file = "name: site\nx-stead-standby: true\nx-stead-standby-interval: 60\nservices:\n  a:\n    image: web:1\n";
    fs::write(server.dir().join("compose.yaml"), file).unwrap();
    let error = fails(&lab, 1, &["compose", "convert"]);
    assert!(error.contains("compose.yaml:3") && error.contains("from `1s` to `24h`"), "{error}");
}

#[test]
fn a_lost_or_drained_standby_is_replaced_and_its_copy_goes_to_the_trash() {
    let Some(mut lab) = start(3, 0) else { return };
    let alloc = lab.server().alloc_with("app", "running");
    let (first, second) =
        if await_status(&lab, "current")["Node"] == lab.name(1) { (1, 2) } else { (2, 1) };
    assert!(lab.server().ok(&["job", "status", "app"]).contains("Standby Copies"));
    lab.nodes[first].kill();
    await_node(&lab, second);
    save(&lab, 0, "later");
    lab.nodes[first].spawn();
    await_trash(&lab, first, "saved");

    lab.nodes[second].ok(&["node", "drain", "-self", "-enable", "-yes"]);
    await_node(&lab, first);
    await_trash(&lab, second, "later");
    lab.nodes[first].ok(&["node", "eligibility", "-disable", "-self"]);
    await_status(&lab, "blocked");
    save(&lab, 0, "last");

    run_on(&lab, 0, &app("app", "stead_standby = \"false\""));
    await_none(&lab);
    await_trash(&lab, first, "last");
    assert_eq!(lab.server().alloc_with("app", "running"), alloc);
}

#[test]
fn an_emptied_source_replaces_no_copy_on_any_node() {
    let Some(lab) = start(3, 0) else { return };
    let standby = if await_status(&lab, "current")["Node"] == lab.name(1) { 1 } else { 2 };
    save(&lab, 0, "only");
    fs::remove_file(only_copy(&lab, "rows", 0).join("file")).unwrap();
    lab.nodes[standby].ok(&["node", "eligibility", "-disable", "-self"]);
    await_error(&lab, "rows is empty or missing");
    run_on(&lab, 0, &app("app", ""));
    let copy = await_status(&lab, "kept");
    assert!(lab.server().api("/v1/nodes/data").to_string().contains("standby copy"));
    discard(&lab, &copy);
    await_trash(&lab, standby, "only");
}

#[test]
fn the_copy_of_a_lost_node_raises_an_alert_and_outlasts_its_job() {
    let Some(mut lab) = start(2, 1) else { return };
    let receiver = Receiver::on(lab.server().on(|| TcpListener::bind("127.0.0.1:9099").unwrap()));
    lab.server().ok(&["alert", "add", "webhook", "http://127.0.0.1:9099/"]);
    lab.nodes[1].kill();
    await_status(&lab, "source-lost");
    assert!(lab.server().ok(&["job", "standby", "ap"]).contains("stead job failover app"));
    lab.server().ok(&["job", "stop", "-purge", "-detach", "app"]);
    lab.server().ok(&["system", "gc"]);
    lab.nodes[0].kill();
    lab.nodes[0].launch();
    let copy = await_status(&lab, "kept");
    eventually("the alert is sent", || {
        json!(alerts_in(&receiver.requests()))
            .to_string()
            .contains("standby copy of app")
            .then_some(())
    });
    discard(&lab, &copy);
    lab.server().ok(&["trash", "restore", "-yes", &await_trash(&lab, 0, "saved")]);
    let volumes = fs::read_dir(lab.server().dir().join("data/host_volumes")).unwrap();
    let files: Vec<_> =
        volumes.flat_map(|it| fs::read_to_string(it.unwrap().path().join("file"))).collect();
    assert_eq!(files, ["saved"]);
}

#[test]
fn a_copy_waits_for_a_restore_follows_a_move_and_ends_with_its_volume() {
    let Some(lab) = start(2, 0) else { return };
    let (server, hold) = (lab.server(), only_copy(&lab, "rows", 0).join("hold"));
    server.ok(&["backup", "init", server.dir().join("repository").to_str().unwrap()]);
    fs::write(&hold, "").unwrap();
    let restore = start_restore(server, "rows");
    await_phase(server, "restore", "replacing the data");
    await_error(&lab, "waiting for restore");
    fs::remove_file(&hold).unwrap();
    assert_eq!(await_restore(server, &restore)["Status"], "succeeded");
    save(&lab, 0, "restored");

    server.watch("/v1/job/app/deployment", "it is deployed", |it| {
        (it["Status"] == "successful").then_some(())
    });
    server.ok(&["job", "move", "app", &lab.name(1)]);
    await_node(&lab, 0);
    await_trash(&lab, 1, "restored");

    server.ok(&["job", "stop", "app"]);
    save(&lab, 1, "stopped");
    server.ok(&["job", "stop", "-purge", "app"]);
    await_status(&lab, "paused");
    let id = volume(&lab, "rows")["ID"].as_str().unwrap().to_owned();
    eventually("the volume is deleted", || {
        server
            .cli(&["volume", "delete", "-type", "host", "-yes", &id])
            .status
            .success()
            .then_some(())
    });
    await_none(&lab);
    await_trash(&lab, 0, "stopped");
}

#[test]
fn jobs_that_share_a_volume_share_one_copy_which_is_automatic_only_if_both_are() {
    let Some(lab) = start(2, 0) else { return };
    let automatic = format!("{ON}\nstead_failover = \"auto\"");
    run_on(&lab, 0, &app("reader", &automatic).replace(":/data", ":/data:ro"));
    let copy = await_copy(&lab, "it has both jobs", |it| it["Jobs"] == json!(["app", "reader"]));
    assert_eq!(copy["IsAutomatic"], false);
    assert!(copy["Warnings"].to_string().contains("job app uses the same data"), "{copy}");
    let unfenced = lab.server().alloc_with("app", "running");
    run_on(&lab, 0, &app("app", &automatic));
    await_copy(&lab, "it is automatic", |it| {
        it["IsAutomatic"] == true && it["Status"] == "current"
    });
    assert_eq!(node_of(&lab, "app"), 0);
    assert_ne!(lab.server().alloc_with("app", "running"), unfenced);
}

/// Deploys a project in the external `network`, and returns the warnings.
fn up(lab: &Nodes, name: &str, top: &str, network: &str, flags: &[&str]) -> String {
    let volumes = if name == "front" { "" } else { "'data:/data'" };
    let text = format!(
        "name: {name}\n{top}\nservices:\n  {name}: {{image: 'web:1', stop_signal: SIGKILL, \
         entrypoint: [/bin/busybox, sleep, '999'], networks: [{network}], volumes: [{volumes}]}}\n\
         volumes: {{data: }}\nnetworks: {{{network}: {{external: true}}}}\n"
    );
    let file = lab.server().job(&format!("{name}.yaml"), &text);
    let output = lab.server().cli(&[&["compose", "up", "-d", "-f", &file], flags].concat());
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.success(), "{printed}");
    printed
}

#[test]
fn jobs_of_a_shared_network_are_placed_copied_failed_over_and_moved_together() {
    let Some(mut lab) = Nodes::start(STEAD, 3, NO_MESH) else { return };
    let manual = "x-stead-standby: true\nx-stead-standby-interval: 1h";
    let (automatic, source) = (format!("{manual}\nx-stead-failover: auto"), lab.name(1));
    up(&lab, "db", &automatic, "back", &["-node", &source]);
    await_status(&lab, "current");
    up(&lab, "app", manual, "other", &["-node", &source]);
    lab.server().watch("/v1/standby", "each has a copy", |all| {
        (all[0]["Status"] == "current" && all[1]["Status"] == "current").then_some(())
    });
    let printed = up(&lab, "app", manual, "back", &[]);
    assert!(printed.contains("the failover of job db is manual"), "{printed}");
    let copy = await_status(&lab, "current");
    assert_eq!((&copy["Jobs"], &copy["IsAutomatic"]), (&json!(["app", "db"]), &json!(false)));

    up(&lab, "app", &automatic, "back", &[]);
    up(&lab, "front", "", "back", &[]);
    let plain = job(
        "plain",
        "meta {\nstead_networks = \"back\"\n}",
        "",
        "kill_signal = \"SIGKILL\"",
        SCRIPT,
    );
    lab.server().ok(&["job", "run", &lab.server().job("plain.hcl", &plain)]);
    let jobs = ["app", "db", "front", "plain"];
    let copy = await_copy(&lab, "it has all jobs", |it| {
        it["Jobs"] == json!(jobs) && it["Status"] == "current"
    });
    assert_eq!(copy["IsAutomatic"], true);
    let standby = if copy["Node"] == lab.name(0) { 0 } else { 2 };
    lab.nodes[1].kill();
    for status in ["running", "succeeded"] {
        lab.server().watch("/v1/failovers", status, |it| (it[0]["Status"] == status).then_some(()));
    }
    assert_eq!(jobs.map(|job| node_of(&lab, job)), [standby; 4]);
    eventually("the jobs have moved", || {
        lab.server()
            .cli(&["job", "move", "db", &lab.name(2 - standby)])
            .status
            .success()
            .then_some(())
    });
    assert_eq!(jobs.map(|job| node_of(&lab, job)), [2 - standby; 4]);
}

#[test]
fn a_stopped_database_is_no_lost_node_and_a_manual_partner_departs_with_it() {
    let Some(lab) = Nodes::start(STEAD, 2, NO_MESH) else { return };
    let (server, source) = (lab.server(), lab.name(1));
    let await_jobs = |jobs: &[&str]| {
        await_copy(&lab, "it has all jobs", |it| {
            it["Jobs"] == json!(jobs) && it["Status"] == "current"
        })
    };
    up(&lab, "db", "x-stead-standby: true\nx-stead-failover: auto", "back", &["-node", &source]);
    up(&lab, "front", "", "back", &[]);
    await_jobs(&["db", "front"]);
    server.ok(&["job", "stop", "db"]);
    let stopped = stead_sys::clock::monotonic();
    eventually("the lease would have expired", || {
        assert_eq!(server.api("/v1/failovers"), json!([]));
        (stopped.elapsed() > Duration::from_secs(35)).then_some(())
    });

    server.ok(&["job", "start", "db"]);
    up(&lab, "app", "x-stead-standby: true", "back", &[]);
    assert_eq!(await_jobs(&["app", "db", "front"])["IsAutomatic"], false);
    lab.nodes[1].ok(&["node", "drain", "-self", "-enable", "-yes"]);
    assert_eq!(["app", "db", "front"].map(|job| node_of(&lab, job)), [0; 3]);
}

#[test]
fn a_drain_lets_a_change_get_its_verdict_and_its_snapshot_follows() {
    let Some(lab) = Nodes::start(STEAD, 2, NO_MESH) else { return };
    let (server, source) = (lab.server(), lab.name(1));
    up(&lab, "db", "x-stead-standby: true\nx-stead-failover: auto", "back", &["-node", &source]);
    await_status(&lab, "current");
    let text = fs::read_to_string(server.dir().join("db.yaml")).unwrap();
    server.ok(&["compose", "up", "-d", "-f", &server.job("db.yaml", &text.replace("999", "998"))]);
    lab.nodes[1].ok(&["node", "drain", "-self", "-enable", "-yes"]);
    assert_eq!(node_of(&lab, "db"), 0);
    assert_eq!(server.api("/v1/changes?job=db")[0]["Status"], "applied");
    server.watch("/v1/operations", "the failover has ended", |it| (*it == json!([])).then_some(()));
    eventually("the snapshot has followed", || {
        server.as_root(&["undo", "-dry-run", "db"]).status.success().then_some(())
    });
    assert!(server.ok(&["undo", "-yes", "db"]).contains("with its data"));
}

#[test]
fn a_copy_that_its_node_has_lost_has_no_age() {
    let Some(mut lab) = start(2, 1) else { return };
    lab.nodes[1].kill();
    assert!(await_status(&lab, "source-lost")["AgeMillis"].is_u64());
    lab.nodes[0].kill();
    fs::remove_dir_all(lab.nodes[0].dir().join("data/client/standby")).unwrap();
    lab.nodes[0].launch();
    await_copy(&lab, "it has no age", |it| it["AgeMillis"].is_null());
}

#[test]
fn the_last_write_of_a_purged_job_is_copied() {
    let Some(lab) = start(2, 0) else { return };
    let text = app("app", &ON.replace("1s", "1h"));
    run_on(&lab, 0, &text.replace("done; exit", "done; printf last >/data/file; exit"));
    await_status(&lab, "current");
    let hold = only_copy(&lab, "rows", 0).join("hold");
    fs::write(&hold, "").unwrap();
    lab.server().ok(&["job", "stop", "-purge", "-detach", "app"]);
    await_status(&lab, "paused");
    fs::remove_file(hold).unwrap();
    eventually("the standby has the last write", || {
        let mut grep = std::process::Command::new("grep");
        grep.args(["-rqsx", "--include=file", "last"]).arg(lab.nodes[1].dir().join("data"));
        grep.status().unwrap().success().then_some(())
    });
}

#[test]
fn the_standby_keeps_the_image_of_an_update_so_a_failover_needs_no_registry() {
    let Some(mut lab) = Nodes::new(STEAD) else { return };
    let Some(registry) = start_with_registry(&mut lab) else { return };
    let (server, image) = (lab.server(), format!("{}/db:1", registry.host));
    let push = |build: &str| {
        let script = format!("echo {build} >>/data/starts; exec /bin/busybox sleep 999");
        server.on(|| push_script(&image, &script))
    };
    push("old");
    let text = app("app", &format!("{ON}\nstead_auto_update_observe = \"1s\""));
    let text = text.replace(SCRIPT, "exec /app").replace("SIGTERM", "SIGKILL");
    run_on(&lab, 0, &text.replace("web:1", &image));
    await_status(&lab, "current");
    push("new");
    server.ok(&["job", "upgrade", "app"]);
    await_pass(&lab);
    drop(registry);
    lab.nodes[1].ok(&["image", "gc"]);
    await_pass(&lab);
    server.ok(&["job", "failover", "-yes", "app"]);
    let file = Path::new(volume(&lab, "rows")["HostPath"].as_str().unwrap()).join("starts");
    assert!(file.starts_with(lab.nodes[1].dir()));
    eventually("the new image has started again", || {
        (fs::read_to_string(&file).ok()? == "old\nnew\nnew\n").then_some(())
    });
}

/// Loads an image on the first node, whose `/build` has the text `build`.
fn load_build(lab: &Nodes, tag: &str, build: &str) {
    let files = [
        ("bin/busybox".to_owned(), fs::read("/bin/busybox").unwrap()),
        ("build".to_owned(), build.as_bytes().to_vec()),
    ];
    lab.nodes[0].load_image(&stead_testkit::lab::image_archive(&[tag], &json!({}), &files));
}

#[test]
fn a_loaded_image_reaches_the_standby_and_replaces_the_earlier_one() {
    let Some(lab) = start(2, 0) else { return };
    for (tag, build) in [("early:1", "first"), ("own:1", "second"), ("own:1", "third")] {
        load_build(&lab, tag, build);
        let script = format!("/bin/busybox cat /build >>/data/{build}; trap");
        run_on(&lab, 0, &app("app", ON).replace("web:1", tag).replace("trap", &script));
        await_pass(&lab);
    }
    eventually("the standby has only the last build", || {
        let images = lab.nodes[1].ok(&["image", "list"]);
        (images.contains("own") && !images.contains("early") && !images.contains("replaced"))
            .then_some(())
    });
    await_status(&lab, "current");
    lab.server().ok(&["job", "failover", "-yes", "app"]);
    assert_eq!(node_of(&lab, "app"), 1);
    let file = only_copy(&lab, "rows", 1).join("third");
    eventually("the same build runs", || fs::read(&file).ok().filter(|it| it == b"thirdthird"));
}

#[test]
fn a_transferred_image_does_not_take_the_name_of_one_in_use() {
    let Some(lab) = start(2, 0) else { return };
    run_on(&lab, 1, &app("other", "").replace("rows:", "others:"));
    load_build(&lab, "web:1", "newer");
    run_on(&lab, 0, &app("app", ON).replace("999", "998"));
    await_error(&lab, "another task needs a different image");
    lab.server().ok(&["job", "stop", "-purge", "other"]);
    await_pass(&lab);
}

#[test]
fn a_planned_failover_leaves_no_copy_on_the_third_node() {
    let Some(lab) = start(3, 0) else { return };
    let third = if await_status(&lab, "current")["Node"] == lab.name(1) { 2 } else { 1 };
    lab.server().ok(&["job", "failover", "-yes", "app"]);
    await_node(&lab, 0);
    await_pass(&lab);
    let trash = lab.server().api("/v1/trash");
    let entries = trash["Entries"].as_array().unwrap();
    assert!(entries.iter().all(|it| it["NodeName"] != lab.name(third)), "{trash}");
}

#[test]
fn a_blocked_copy_says_why_no_other_node_takes_it() {
    let Some(lab) = start(3, 0) else { return };
    let standby = if await_status(&lab, "current")["Node"] == lab.name(1) { 1 } else { 2 };
    let other = lab.name(3 - standby);
    let rule = format!(
        "constraint {{\nattribute = \"${{node.unique.name}}\"\noperator = \"!=\"\nvalue = \"{other}\"\n}}\ngroup"
    );
    run_on(&lab, 0, &app("app", ON).replacen("group", &rule, 1));
    lab.nodes[standby].ok(&["node", "eligibility", "-disable", "-self"]);
    await_error(&lab, &format!("draining or ineligible; job app cannot run on {other}"));
}

#[test]
fn a_copy_keeps_its_build_until_a_pass_has_the_data_of_the_next() {
    let Some(lab) = start(2, 0) else { return };
    let text = app("app", ON).replace("web:1", "own:1");
    let text = text.replace("trap", "/bin/busybox cat /build >>/data/starts; trap");
    load_build(&lab, "own:1", "old");
    run_on(&lab, 0, &text);
    let starts = only_copy(&lab, "rows", 0).join("starts");
    eventually("the old build runs", || fs::read(&starts).ok().filter(|it| it == b"old"));
    await_pass(&lab);
    // No transaction can begin while a directory has the name of its log.
    let copies = fs::read_dir(lab.nodes[1].dir().join("data/client/standby")).unwrap();
    let copy = copies.flatten().map(|it| it.path()).find(|it| it.is_dir()).unwrap();
    eventually("the passes are idle", || {
        let sent = lab.server().log();
        sent.lines().rfind(|it| it.contains("sent_bytes="))?.contains("sent_bytes=0 ").then_some(())
    });
    fs::create_dir(copy.join("redo")).unwrap();
    fs::write(starts.with_file_name("file"), "later").unwrap();
    load_build(&lab, "own:1", "new");
    run_on(&lab, 0, &text.replace("999", "998"));
    eventually("the standby has the new build", || {
        lab.nodes[1].ok(&["image", "list"]).contains("standby-").then_some(())
    });
    lab.server().ok(&["job", "failover", "-from-copy", "-yes", "app"]);
    let starts = Path::new(volume(&lab, "rows")["HostPath"].as_str().unwrap()).join("starts");
    eventually("the old build runs again", || fs::read(&starts).ok().filter(|it| it == b"oldold"));
}

#[test]
fn a_layer_that_differs_from_its_source_does_not_enter_the_store() {
    let Some(lab) = start(2, 0) else { return };
    let scratch = lab.nodes[1].dir().join("data/images/tmp");
    let (stop, stopped) = std::sync::mpsc::channel::<()>();
    let damager = std::thread::spawn(move || {
        // On a busy host, an ordinary thread can wait for the CPU during a whole transfer.
        let thread = nix::unistd::gettid().to_string();
        std::process::Command::new("chrt")
            .args(["--fifo", "--pid", "1", &thread])
            .status()
            .unwrap();
        while stopped.recv_timeout(Duration::from_millis(1)) == Err(RecvTimeoutError::Timeout) {
            for transfer in fs::read_dir(&scratch).unwrap().flatten() {
                for layer in fs::read_dir(transfer.path()).into_iter().flatten().flatten() {
                    drop(fs::File::create_new(layer.path().join("diff/stray")));
                }
            }
        }
    });
    load_build(&lab, "own:1", "first");
    run_on(&lab, 0, &app("app", ON).replace("web:1", "own:1"));
    await_error(&lab, "the copy differs from the source");
    let has_image = || lab.nodes[1].ok(&["image", "list"]).contains("own");
    assert!(!has_image());
    drop(stop);
    damager.join().unwrap();
    await_pass(&lab);
    assert!(has_image());
}
