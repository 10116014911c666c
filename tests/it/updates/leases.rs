//! Updates together with commands, restores and the other services of a project.

use std::fs;

use stead_testkit::lab::eventually;

use super::{SERVE, Site};
use crate::operations::{WAITING, await_idle, await_phase, await_restore, start_restore};

const FILE: &str = r"
name: shop
x-base: &base
  command: [/app]
  network_mode: none
  stop_signal: SIGKILL
  environment: {PASSWORD: secret}
  deploy: {update_config: {monitor: 100ms}}
services:
  db:
    <<: *base
    image: HOST/db:1
    volumes: [./db:/data]
    x-stead-auto-update: notify
    x-stead-auto-update-observe: 1h
  photos:
    <<: *base
    image: HOST/photos:1
    volumes: [./photos:/data]
";
const WATCHING: &str = "waiting for the job to be healthy";

#[test]
fn a_rollback_returns_all_stores_and_keeps_the_newer_data_in_the_trash() {
    let Some(site) = Site::with_users(None) else { return };
    let agent = &site.agent;
    let first = site.push("db:1", SERVE);
    site.push("photos:1", SERVE);
    let file = FILE.replace("HOST", &site.registry.host);
    agent.job("compose.yaml", &file);
    agent.ok(&["compose", "up"]);
    let (rows, photo) = (agent.dir().join("db/rows"), agent.dir().join("photos/new"));
    let read = || fs::read_to_string(&rows).unwrap();
    fs::write(&rows, "saved").unwrap();
    agent.ok(&["backup", "init", agent.dir().join("repository").to_str().unwrap()]);
    fs::write(&rows, "current").unwrap();

    site.push("db:1", &format!("echo migrated >/data/rows; {SERVE}"));
    agent.ok(&["job", "upgrade", "-detach", "shop"]);
    let id = await_phase(agent, "image update", WATCHING);
    eventually("the data is migrated", || (read() == "migrated\n").then_some(()));
    fs::write(&photo, "upload").unwrap();
    agent.job("compose.yaml", &file.replace("secret", "changed").replace("1h", "1s"));
    for command in ["down", "up"] {
        agent.fails(&["compose", command], &format!("is locked by image update {id}"));
    }

    // A restore waits for the update, and can be cancelled meanwhile.
    let restore = start_restore(agent, rows.parent().unwrap().to_str().unwrap());
    agent.ok(&["operation", "cancel", &await_phase(agent, "restore", WAITING)]);
    assert_eq!(await_restore(agent, &restore)["Status"], "cancelled");

    let output = agent.ok(&["job", "upgrade", "-rollback", "-y", "shop"]);
    assert!(output.contains("in the trash"), "{output}");
    assert_eq!((read(), site.image("shop")), ("current".to_owned(), first.clone()));
    assert!(!photo.exists());
    let trash = agent.api("/v1/trash")["Entries"].take();
    let trashed = |name: &str| {
        let mut dirs = trash.as_array().unwrap().iter().map(|it| it["Location"].as_str().unwrap());
        dirs.find_map(|dir| fs::read_to_string(format!("{dir}/{name}")).ok()).unwrap()
    };
    assert_eq!([trashed("rows"), trashed("new")], ["migrated\n", "upload"]);

    // A successful update can be undone once, also after the project was removed.
    agent.ok(&["compose", "up"]);
    assert!(agent.ok(&["job", "upgrade", "shop"]).contains("stead undo"));
    agent.ok(&["compose", "down"]);
    agent.ok(&["compose", "up"]);
    assert_eq!(read(), "migrated\n");
    agent.ok(&["job", "upgrade", "-rollback", "shop"]);
    assert_eq!((read(), site.image("shop")), ("current".to_owned(), first));
    agent.fails(&["job", "upgrade", "-rollback", "shop"], "no update");

    // Without its snapshot, the old image must not start on the migrated data.
    agent.ok(&["job", "upgrade", "shop"]);
    let updated = site.image("shop");
    agent.ok(&["trash", "empty", "-yes"]);
    agent.fails(&["job", "upgrade", "-rollback", "shop"], "the snapshot of");
    assert_eq!((read(), site.image("shop")), ("migrated\n".to_owned(), updated));
    await_idle(agent);
}
