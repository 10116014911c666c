//! Updates of a Compose service.

use serde_json::json;
use stead_testkit::lab::{eventually, image_archive};

use super::{SERVE, Site};
use crate::image::fixture::skopeo;

const FILE: &str = r"
name: shop
x-base: &base
  command: [/app]
  network_mode: none
  stop_signal: SIGKILL
services:
  db:
    <<: *base
    image: HOST/db:1.0
    volumes: [data:/data]
    x-stead-auto-update: minor
    x-stead-auto-update-observe: 1s
    x-stead-backup-exclude: [/data/cache, /data/tmp]
    deploy: {update_config: {monitor: 200ms}}
    depends_on:
      init: {condition: service_completed_successfully}
  init:
    <<: *base
    image: HOST/init:1.0
    deploy: {update_config: {monitor: 200ms}}
volumes: {data: {}}
";

#[test]
fn compose_up_keeps_an_updated_image() {
    let Some(site) = Site::with_users(None) else { return };
    let agent = &site.agent;
    site.push("db:1.0", SERVE);
    site.push("init:1.0", "true");
    let file = FILE.replace("HOST", &site.registry.host);
    agent.job("compose.yaml", &file.replace("minor", "often"));
    let refused = String::from_utf8(agent.cli(&["compose", "up"]).stderr).unwrap();
    assert!(refused.contains("compose.yaml:12") && refused.contains("`patch`"), "{refused}");
    agent.job("compose.yaml", &file);
    agent.ok(&["compose", "up"]);
    let meta = site.job("shop")["TaskGroups"][0]["Tasks"][0]["Meta"].take();
    assert_eq!(meta["stead_backup_exclude"], "/data/cache,/data/tmp");

    agent.ok(&["compose", "stop", "db"]);
    let newer = site.push("db:1.1", &format!("# 1.1\n{SERVE}"));
    agent.fails(&["job", "upgrade", "shop"], "stopped or paused");
    agent.ok(&["compose", "start", "db"]);
    site.check("shop");
    let run = site.await_update("shop", 1);
    assert_eq!(run["Status"], "applied", "{run}");
    let db = || agent.ok(&["compose", "ps", "-q", "db"]);
    let before = db();
    agent.ok(&["compose", "up"]);
    assert_eq!((site.image("shop"), db()), (newer.clone(), before));
    agent.ok(&["compose", "down"]);
    agent.ok(&["compose", "up"]);
    assert_eq!(site.image("shop"), newer);
}

#[test]
fn an_update_is_refused_while_a_one_off_container_uses_its_volume() {
    let Some(site) = Site::with_users(None) else { return };
    let agent = &site.agent;
    site.push("db:1.0", SERVE);
    site.push("init:1.0", "true");
    let file = FILE.replace("HOST", &site.registry.host);
    agent.job(
        "compose.yaml",
        &file.replace("observe: 1s", "observe: 1s\n    x-stead-auto-update-notify-only: true"),
    );
    agent.ok(&["compose", "up"]);
    let id = agent.ok(&["compose", "run", "-d", "--no-deps", "db"]);
    let alloc = agent.api(&format!("/v1/allocation/{}", id.trim()));
    let (one_off, before) = (alloc["JobID"].as_str().unwrap(), site.image("shop"));
    let newer = site.push("db:1.1", &format!("# 1.1\n{SERVE}"));
    agent.fails(&["job", "upgrade", "shop"], &format!("stead job stop {one_off}"));
    assert_eq!(site.image("shop"), before);
    agent.ok(&["job", "stop", one_off]);
    agent.await_alloc(one_off, "complete");
    agent.ok(&["job", "upgrade", "shop"]);
    assert_eq!(site.image("shop"), newer);
}

/// Pushes an image whose `HEALTHCHECK` runs a program of `busybox`.
fn push_checked(site: &Site, tag: &str, program: &str) {
    let settings = json!({
        "Cmd": ["/busybox", "sleep", "999"], "StopSignal": "SIGKILL",
        "ExposedPorts": {"8096/tcp": {}, "8097/tcp": {}},
        "Healthcheck": {"Test": ["CMD", "/busybox", program], "Interval": 1_000_000_000},
    });
    let files = [("busybox".to_owned(), std::fs::read("/bin/busybox").unwrap())];
    let archive = site.agent.dir().join("image.tar");
    std::fs::write(&archive, image_archive(&["app:1"], &settings, &files)).unwrap();
    let from = format!("docker-archive:{}", archive.display());
    let to = format!("docker://{}/app:{tag}", site.registry.host);
    skopeo(&["copy", "--dest-tls-verify=false", &from, &to]);
}

#[test]
fn plans_and_updates_follow_the_configuration_of_the_image() {
    let Some(mut site) = Site::with_users(None) else { return };
    push_checked(&site, "1.0", "true");
    let image = format!("{}/app:1.0", site.registry.host);
    let file = |keys: &str| format!("name: shop\nservices: {{app: {{image: '{image}', {keys}}}}}");
    site.agent.job("compose.yaml", &file("init: true"));
    let plan = site.agent.cli(&["compose", "up", "-dry-run", "-domain", "app=app.example.com"]);
    assert!(format!("{plan:?}").contains("requests go to port 8096"), "{plan:?}");
    let lock = site.agent.ok(&["compose", "config", "--lock-image-digests"]);
    assert!(lock.contains(&format!("{image}@sha256:")) && !lock.contains("init"), "{lock}");
    assert_eq!(site.agent.api("/v1/client/images"), json!([]));

    for (policy, pulls) in [("weekly", true), ("weekly", false), ("every_1ms", true)] {
        let keys = format!("network_mode: none, x-stead-auto-update: minor, pull_policy: {policy}");
        site.agent.job("compose.yaml", &file(&keys));
        let output = site.agent.cli(&["compose", "up"]);
        let has_pulled = format!("{output:?}").contains("Pulling");
        assert!(output.status.success() && has_pulled == pulls, "{policy}: {output:?}");
    }
    site.agent.kill();
    site.agent.launch();
    let await_health = || {
        eventually("the container is healthy", || {
            site.agent.ok(&["compose", "ps"]).contains("(healthy)").then_some(())
        });
    };
    await_health();
    push_checked(&site, "1.1", "false");
    site.check("shop");
    let run = site.await_update("shop", 1);
    assert_eq!(run["Status"], "rolled-back", "{run}");
    await_health();
}

#[test]
fn an_update_names_a_container_that_keeps_exiting() {
    let Some(site) = Site::with_users(None) else { return };
    site.push("db:1.0", SERVE);
    site.push("init:1.0", "true");
    let file = FILE.replace("    volumes:", "    restart: on-failure:3\n    volumes:");
    site.agent.job("compose.yaml", &file.replace("HOST", &site.registry.host));
    site.agent.ok(&["compose", "up"]);
    // A later first check would start the update by itself.
    site.check("shop");
    site.push("db:1.1", "exit 7");
    site.agent.fails(&["job", "upgrade", "shop"], "shop-db-1 exited with 7");
}
