//! Error messages for containers whose image, program and mounts are incompatible.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};

use serde_json::json;

use super::container::{context, output, shell};
use super::support::{Fixture, may_run, within};

#[tokio::test]
async fn exec_failures_are_explained() {
    if !may_run() {
        return;
    }
    let mut foreign = fs::read("/bin/busybox").unwrap();
    // Sets `e_machine` (elf(5)) to VAX.
    foreign[18] = 75;
    let programs = [
        (b"#!/bin/bash -e\n".to_vec(), 126, "interpreter `/bin/bash` not found in the container"),
        (b"#!/bin/sh\r\n".to_vec(), 126, "Windows (CRLF) line endings"),
        (fs::read("/bin/true").unwrap(), 126, "dynamic loader not found"),
        (foreign, 126, "not an executable for this architecture"),
        (b"echo the shell has it >&2".to_vec(), 0, "the shell has it"),
    ];
    for (program, code, expected) in programs {
        let fixture = Fixture::new("c-refused");
        let context = context(&fixture);
        let file = context.dirs.local.join("it");
        fs::write(&file, program).unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o755)).unwrap();
        let task = fixture
            .start("docker", json!({"image": "busybox", "command": "/local/it"}), context)
            .await;
        let exit = within(task.wait()).await;
        within(task.destroy()).await.unwrap();
        let log = fixture.log("stderr");
        assert!(exit.exit_code == code && log.contains(expected), "{exit:?}: {log}");
    }
}

#[tokio::test]
async fn dangling_resolv_conf_symlink_is_replaced() {
    if !may_run() {
        return;
    }
    let fixture = Fixture::new("c-dangling");
    let context = context(&fixture);
    symlink("../run/systemd/resolve/stub-resolv.conf", fixture.path("layers/base/etc/resolv.conf"))
        .unwrap();
    let mut config = shell("cat /etc/resolv.conf");
    config["dns_servers"] = json!(["192.0.2.53"]);
    assert!(output(&fixture, config, context).await.contains("nameserver 192.0.2.53"));
}

#[tokio::test]
async fn mount_on_a_dangling_symlink_creates_its_target() {
    if !may_run() {
        return;
    }
    let fixture = Fixture::new("c-linked");
    let context = context(&fixture);
    let (base, outside) = (fixture.path("layers/base"), fixture.path("outside"));
    symlink("../usr/share/zoneinfo/UTC", base.join("etc/localtime")).unwrap();
    symlink("./chain", base.join("secrets")).unwrap();
    symlink(format!("../../..{}", outside.display()), base.join("chain")).unwrap();
    fs::write(context.dirs.local.join("zone"), "zone\n").unwrap();
    fs::write(context.dirs.secrets.join("word"), "word\n").unwrap();
    symlink("/var/scratch", base.join("scratch")).unwrap();
    let mut config =
        shell("grep -q ' /var/scratch tmpfs' /proc/mounts && cat /etc/localtime /secrets/word");
    config["mount"] = json!([{"type": "tmpfs", "target": "/scratch"}]);
    config["volumes"] = json!(["local/zone:/etc/localtime:ro"]);
    assert_eq!(output(&fixture, config, context).await, "zone\nword\n");
    assert!(!outside.exists());
}

#[tokio::test]
async fn unresolvable_mount_point_is_named_in_the_error() {
    if !may_run() {
        return;
    }
    for link in ["/local", "missing/../other", &format!("local/{}", "a/../".repeat(800))] {
        let fixture = Fixture::new("c-circle");
        let context = context(&fixture);
        symlink(link, fixture.path("layers/base/local")).unwrap();
        let failure = fixture.try_start("docker", shell("true"), context).await.unwrap_err();
        assert!(failure.to_string().contains("failed to create mount point /local"), "{failure}");
        fixture.assert_nothing_is_left();
    }
}

#[tokio::test]
async fn mount_and_sysctl_errors_name_the_setting() {
    if !may_run() {
        return;
    }
    for (key, value, expected) in [
        ("volumes", json!(["local:/srv/file"]), "a directory at /srv/file: the path is a file"),
        ("sysctl", json!({"kernel.shmfoo": "1"}), "kernel.shmfoo = 1"),
    ] {
        let fixture = Fixture::new("c-unfit");
        let mut config = shell("true");
        config[key] = value;
        let failure = fixture.try_start("docker", config, context(&fixture)).await.unwrap_err();
        assert!(failure.to_string().contains(expected), "{failure}");
        fixture.assert_nothing_is_left();
    }
}
