//! Size limits, usage and full volumes. Project quotas are tested in `tests/vm/storage/quotas.sh`.

use std::process::Command;

use stead_testkit::lab::{Agent, eventually, succeed};
use stead_testkit::{require, require_program, require_root};

use super::{
    Unmount, agent_with, assert_has, driver_options, entries, events, install_plugins, mounting,
    output_text, requesting, run, spec, submit, volume, volumes_dir,
};

const MIB: u64 = 1 << 20;
const FILL: &str = "dd if=/dev/zero of=/data/big bs=64k count=512 conv=fsync";

fn require_loop_devices() -> bool {
    require_root() && require(std::fs::exists("/dev/loop-control").unwrap(), "needs loop devices")
}

#[test]
fn btrfs_limits_a_volume_and_a_full_one_gives_an_event() {
    if !require_loop_devices() || !require_program("mkfs.btrfs") {
        return;
    }
    let dir = tempfile::Builder::new().prefix("stead-volume-").tempdir().unwrap();
    let (image, disk) = (dir.path().join("image"), dir.path().join("disk"));
    std::fs::File::create(&image).unwrap().set_len(512 * MIB).unwrap();
    std::fs::create_dir(&disk).unwrap();
    succeed(Command::new("mkfs.btrfs").arg("-q").arg(&image));
    succeed(Command::new("mount").args(["-o", "loop"]).args([&image, &disk]));
    let _mounts = Unmount(disk.clone());
    let agent = agent_with(&format!("client {{\nhost_volumes_dir = \"{}\"\n}}", disk.display()));

    let out =
        agent.cli(&["volume", "create", &spec(&agent, "v", "mkdir", "capacity_max = \"16MiB\"")]);
    assert_has(&output_text(&out), "btrfs quota enable");
    let unlimited = volume(&agent, "v", "ready");
    assert_eq!(unlimited.capacity, 0);
    succeed(Command::new("btrfs").args(["quota", "enable"]).arg(&disk));
    let resize = |size: &str| {
        let more = format!("id = \"{}\"\ncapacity_max = \"{size}\"", unlimited.id);
        agent.ok(&["volume", "create", &spec(&agent, "v", "mkdir", &more)]);
        volume(&agent, "v", "ready")
    };
    let limited = resize("16MiB");
    assert_eq!(limited.capacity, 16 * MIB);
    let failure = run(&agent, &requesting("v", FILL)).unwrap_err();
    assert_has(&failure, "quota exceeded");
    assert_has(&failure, "The volume `v` is full");
    let usage = limited.usage(&agent);
    assert!(
        usage["LimitBytes"] == 16 * MIB && usage["UsedBytes"].as_u64() > Some(14 * MIB),
        "{usage}"
    );
    assert_has(&agent.api("/v1/metrics").to_string(), "stead.client.host_volume.used");
    resize("128MiB");
    run(&agent, &requesting("v", FILL)).unwrap();

    let script = format!("{FILL} || sleep 600");
    submit(&agent, "full", &mounting("n", "/data", &driver_options("size = \"16M\""), &script));
    eventually("the running task has an event", || {
        events(agent.allocs("full").first()?).contains("The volume `n` is full").then_some(())
    });
    agent.ok(&["job", "stop", "-detach", "full"]);
    agent.alloc_with("full", "complete");
    agent.ok(&["job", "stop", "-purge", "-detach", "full"]);
    let named = volume(&agent, "n", "ready");
    assert_eq!(named.capacity, 16 * MIB);
    let size = |volume: &super::Volume| volume.path.join("big").metadata().unwrap().len();
    for (name, before) in [("v", volume(&agent, "v", "ready")), ("n", named)] {
        let expected = (before.capacity, size(&before));
        let deleted: serde_json::Value = serde_json::from_str(&before.delete(&agent, "")).unwrap();
        agent.ok(&["trash", "restore", "-yes", deleted["Trash"][0]["ID"].as_str().unwrap()]);
        let after = volume(&agent, name, "ready");
        assert_eq!((after.capacity, size(&after)), expected);
        after.delete(&agent, "");
    }
    agent.ok(&["trash", "empty", "-yes"]);
    assert_eq!([entries(&disk), entries(&disk.join(".stead-backup"))].concat(), [".stead-backup"]);
}

#[test]
fn a_file_system_without_quotas_gives_a_notice() {
    if !require_root() {
        return;
    }
    let dir = stead_testkit::deep_tree::tmpfs_dir();
    let agent =
        agent_with(&format!("client {{\nhost_volumes_dir = \"{}\"\n}}", dir.path().display()));
    let script = "head -c 3000000 /dev/zero >/data/file";
    submit(&agent, "j", &mounting("n", "/data", &driver_options("size = \"1M\""), script));
    agent.alloc_with("j", "complete");
    assert_has(&events(&agent.allocs("j")[0]), "size limit of volume `n` is not enforced");
    let usage = volume(&agent, "n", "ready").usage(&agent);
    assert_eq!((usage["UsedBytes"].as_u64().unwrap() / MIB, &usage["LimitBytes"]), (2, &0.into()));
}

#[test]
fn the_example_plugin_limits_a_volume_on_any_disk() {
    if !require_loop_devices() || !require_program("mkfs.ext4") {
        return;
    }
    let mut agent = agent_with("");
    let _mounts = Unmount(volumes_dir(&agent));
    install_plugins(&agent, &[("loop", include_str!("../../../../examples/loop-volume.sh"))]);
    let create = |agent: &Agent, more| {
        output_text(&agent.cli(&["volume", "create", &spec(agent, "v", "loop", more)]))
    };
    assert_has(&create(&agent, ""), "capacity_max must be at least 8 MiB");
    create(&agent, "capacity_max = \"16MiB\"");
    let created = volume(&agent, "v", "ready");
    assert_eq!(created.capacity, 16 * MIB);
    let failure =
        run(&agent, &requesting("v", &format!("echo kept >/data/file; {FILL}"))).unwrap_err();
    assert_has(&failure, "No space left on device");
    assert_has(&failure, "The volume `v` is full");

    agent.terminate_for_host_shutdown();
    drop(Unmount(volumes_dir(&agent)));
    agent.launch();
    assert_eq!(run(&agent, &requesting("v", "cat /data/file")).unwrap(), "kept\n");
    let response = created.delete(&agent, "");
    assert_eq!(entries(&volumes_dir(&agent)), [""; 0], "{response}");
}
