//! Updates of a Compose service.

use super::{SERVE, Site};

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

    let newer = site.push("db:1.1", &format!("# 1.1\n{SERVE}"));
    site.check("shop");
    let run = site.await_update("shop", 1);
    assert_eq!(run["Status"], "applied", "{run}");
    let version = site.job("shop")["Version"].take();
    agent.ok(&["compose", "up"]);
    assert_eq!((site.image("shop"), &site.job("shop")["Version"]), (newer.clone(), &version));
    agent.ok(&["compose", "down"]);
    agent.ok(&["compose", "up"]);
    assert_eq!(site.image("shop"), newer);
}
