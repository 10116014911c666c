//! Updates of a job with a volume.

use serde_json::Value;
use stead_testkit::lab::eventually;

use super::{SERVE, Site};
use crate::image::fixture::push_with_volume;
use crate::operations::{assert_locked, await_phase};

const VOLUME: &str = "mount {\n type = \"volume\"\n source = \"db\"\n target = \"/data\"\n}";
const SETTINGS: &str = r#"
  meta {
    stead_auto_update         = "digest"
    stead_auto_update_observe = "3s"
  }
  update {
    min_healthy_time = "200ms"
  }"#;
const CORRUPT: &str = "echo garbage >/data/rows; echo junk >/data/junk; /bin/busybox rm /data/log";

/// Returns the script of an image that records its start in the volume.
fn working(version: &str) -> String {
    format!("echo {version} >>/data/log; >/ready; {SERVE}")
}

/// Runs `script` in the task, once that has written its files.
fn exec(site: &Site, script: &str) -> String {
    let alloc = site.await_running("db");
    let script = format!("until [ -e /ready ]; do /bin/busybox sleep 0.05; done; {script}");
    site.agent.ok(&["alloc", "exec", "-i=false", "-t=false", &alloc, "/bin/sh", "-c", &script])
}

/// Returns the names and the contents of the volume's files.
fn contents(site: &Site) -> String {
    let text = exec(site, "cd /data; echo *; cat rows log");
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn a_broken_image_is_rolled_back_with_its_data() {
    let Some(site) = Site::start() else { return };
    let agent = &site.agent;
    let first = site.push("db:latest", &working("v1"));
    let shared = VOLUME.replace("db", "media").replace("/data", "/media");
    site.push("other:latest", SERVE);
    agent.ok(&["job", "run", "-detach", &site.job_file("other", "other", "", &shared)]);
    let file = site.job_file("db", "db:latest", SETTINGS, &format!("{VOLUME}\n{shared}"));
    agent.ok(&["job", "run", &file]);
    exec(&site, "echo row1 >/data/rows");
    assert_eq!(site.check("db")["Status"], "current");

    let good = site.push("db:latest", &working("v2"));
    site.check("db");
    assert_eq!(site.await_update("db", 1)["Status"], "applied", "{}", agent.log());
    assert_eq!(
        (site.image("db"), contents(&site)),
        (good.clone(), "log old rows row1 v1 v2".into())
    );
    exec(&site, "echo row2 >>/data/rows");

    let broken = site.push("db:latest", &format!("{CORRUPT}; echo kept >/media/new; exit 1"));
    site.check("db");
    let run = site.await_update("db", 2);
    assert_eq!([&run["Status"], &run["Changes"][0]["To"]], ["rolled-back", &*broken], "{run}");
    assert_eq!(site.image("db"), good);
    assert_eq!(contents(&site), "log old rows row1 row2 v1 v2 v2");
    assert_eq!(exec(&site, "cat /media/new"), "kept\n", "a shared volume is not rolled back");
    let explanation = run["Explanation"].as_str().unwrap();
    assert!(explanation.contains("but not the volumes that other jobs use (media)"), "{run}");
    assert_eq!(site.events(2), ["update-applied", "update-rolled-back"]);
    assert_eq!(site.check("db")["Status"], "rejected");

    // The unchanged file changes nothing.
    let version = site.job("db")["Version"].take();
    let rerun = agent.cli(&["job", "run", "-detach", &file]);
    let output = String::from_utf8([rerun.stdout, rerun.stderr].concat()).unwrap();
    assert!(output.contains("keeps the image"), "{output}");
    assert_eq!(site.job("db")["Version"], version);

    // Version 0 has no digest, and its tag now refers to the broken image.
    agent.ok(&["job", "revert", "db", "0"]);
    assert_eq!(site.image("db"), first);
    assert_eq!(contents(&site), "log old rows row1 row2 v1 v2 v2 v1");
    site.push("db:latest", &working("v2"));
    assert_eq!(site.check("db")["Status"], "rejected");

    agent.ok(&["job", "stop", "-purge", "db"]);
    agent.ok(&["job", "run", &file]);
    assert_eq!(site.image("db"), first);
    assert_eq!(agent.api("/v1/updates")["History"].as_array().unwrap().len(), 2);
    assert_eq!(site.events(2).len(), 2);
}

#[test]
fn the_volume_of_a_parameterized_job_is_copied_before_its_update() {
    // Only an allocation can read the registry's password from a secret, and this job has none.
    let Some(site) = Site::with_users(None) else { return };
    let agent = &site.agent;
    site.push("db:1.0.0", "echo row1 >/data/rows");
    let settings = "type = \"batch\"\nparameterized {}\nmeta {\nstead_auto_update = \"minor\"\n}";
    agent.ok(&["job", "run", &site.job_file("db", "db:1.0.0", settings, VOLUME)]);
    // The job has no running image, so the first update only pins the digest.
    assert_eq!(site.await_update("db", 1)["Status"], "applied", "{}", agent.log());
    agent.ok(&["job", "dispatch", "-detach", "db"]);
    eventually("the run completes", || {
        (agent.api("/v1/allocations")[0]["ClientStatus"] == "complete").then_some(())
    });
    site.push("db:1.0.1", CORRUPT);
    site.check("db");
    assert_eq!(site.await_update("db", 2)["Status"], "applied", "{}", agent.log());
    assert_eq!(site.job("db")["Version"], 2, "the job is never scaled to 0");
    assert_eq!(trashed_rows(&site), "row1\n");
}

#[test]
fn a_mounted_task_directory_goes_to_the_trash_with_its_allocation() {
    let Some(site) = Site::start() else { return };
    let agent = &site.agent;
    site.push("db:1", &working("v1"));
    let volumes = r#"volumes = ["pgdata:/data", "local:/scratch"]"#;
    agent.ok(&["job", "run", &site.job_file("db", "db:1", SETTINGS, volumes)]);
    exec(&site, "echo row1 >/data/rows; echo junk >/scratch/rows");
    agent.ok(&["job", "stop", "-purge", "-detach", "db"]);
    eventually("the directory is in the trash", || {
        agent.ok(&["system", "gc"]);
        (agent.api("/v1/trash")["Entries"][0]["Name"] == "db.t:pgdata").then_some(())
    });
    assert_eq!(trashed_rows(&site), "row1\n");
}

/// Returns the file `rows` of the only trash entry.
fn trashed_rows(site: &Site) -> String {
    let entries = site.agent.api("/v1/trash")["Entries"].take();
    assert_eq!(entries.as_array().unwrap().len(), 1, "{entries}");
    std::fs::read_to_string(format!("{}/rows", entries[0]["Location"].as_str().unwrap())).unwrap()
}

#[test]
fn the_volume_of_an_image_is_rolled_back() {
    let Some(site) = Site::start() else { return };
    let image = format!("{}/db:latest", site.registry.host);
    push_with_volume(&image, &working("v1"), Some("/data"));
    site.agent.ok(&["job", "run", &site.job_file("db", "db:latest", SETTINGS, "")]);
    exec(&site, "echo row1 >/data/rows");
    push_with_volume(&image, &format!("{CORRUPT}; exit 1"), Some("/data"));
    site.check("db");
    assert_eq!(site.await_update("db", 1)["Status"], "rolled-back");
    assert_eq!(contents(&site), "log old rows row1 v1 v1");
}

#[test]
fn an_update_survives_crashes_and_locks_its_job() {
    let Some(mut site) = Site::start() else { return };
    let first = site.push("db:1", &working("v1"));
    // Only the commands below start updates, and an observation never ends.
    let settings = SETTINGS.replace("\"digest\"", "\"notify\"").replace("\"3s\"", "\"1h\"");
    let file = site.job_file("db", "db:1", &settings, VOLUME);
    site.agent.ok(&["job", "run", &file]);
    exec(&site, "echo row1 >/data/rows");

    let script = "until [ -e /data/fail ]; do /bin/busybox sleep 0.1; done; exit 1";
    site.push("db:1", &format!("{CORRUPT}; >/ready; {script}"));
    assert_eq!(site.check("db")["Status"], "available");
    assert_eq!(site.events(1), ["update-available"]);
    site.agent.ok(&["job", "upgrade", "-detach", "db"]);
    eventually("the update has stopped the job", || {
        site.agent.allocs("db").iter().any(|it| it["DesiredStatus"] == "stop").then_some(())
    });
    site.agent.kill();
    site.agent.launch();
    site.await_step("db", "waiting for the job");
    assert_eq!(exec(&site, "cat /data/rows"), "garbage\n");
    let alloc = site.await_running("db");
    // The task may exit before the command has returned.
    site.agent.cli(&[
        "alloc",
        "exec",
        "-i=false",
        "-t=false",
        &alloc,
        "/bin/sh",
        "-c",
        ">/data/fail",
    ]);
    let is_rolling_back = |job: Value| (job["Version"].as_u64() > Some(1)).then_some(());
    eventually("the rollback has begun", || is_rolling_back(site.job("db")));
    site.agent.kill();
    site.agent.launch();
    let run = site.await_update("db", 1);
    assert_eq!(run["Status"], "rolled-back", "{run}");
    assert_eq!(
        (site.image("db"), contents(&site)),
        (first.clone(), "log old rows row1 v1 v1".into())
    );

    // A retry is cancelled by the operator, after it has damaged the data.
    site.agent.ok(&["job", "upgrade", "-detach", "db"]);
    site.await_step("db", "waiting for the job");
    assert_eq!(exec(&site, "cat /data/rows"), "garbage\n");
    let id = await_phase(&site.agent, "image update", "waiting for the job to be healthy");
    assert_locked(&site.agent, &format!("image update {id}"), "db", "g", "db");
    site.agent.ok(&["operation", "cancel", &id]);
    assert_eq!(site.await_update("db", 2)["Status"], "rolled-back");
    assert_eq!((site.image("db"), contents(&site)), (first, "log old rows row1 v1 v1 v1".into()));
}
