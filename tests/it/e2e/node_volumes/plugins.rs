//! The built-in `mkdir` plugin and executable plugins, including those that misbehave.

use std::os::unix::fs::MetadataExt as _;

use stead_testkit::lab::{Agent, eventually};
use stead_testkit::require_root;

use super::{
    Unmount, agent_with, assert_has, entries, install_plugins, mounting, node, output_text,
    requesting, run, spec, volume, volumes, volumes_dir, wait_for_node_event,
};
use crate::STEAD;
use crate::e2e::killed::processes;

/// Logs its environment, mounts a tmpfs, and selects its behaviour by volume name.
const PLUGIN: &str = r#"#!/bin/sh
[ "$1" = fingerprint ] && exec echo '{"version": "1.2.3"}'
path=$DHV_VOLUMES_DIR/$DHV_VOLUME_ID
tr '\0' '\n' </proc/$$/environ >"$DHV_PLUGIN_DIR/$1.env"
if [ "$1" = delete ]; then umount "$path"; exec rmdir "$path"; fi
[ "$DHV_VOLUME_NAME" = refuses ] && { echo '{"error": "the pool is exhausted"}'; exit 1; }
mkdir -p "$path"
mountpoint -q "$path" || mount -t tmpfs tmpfs "$path"
case $DHV_VOLUME_NAME in
  hangs) sleep 600.$PPID ;;
  crashes) kill -KILL $$ ;;
  babbles) head -c 10000000 /dev/zero ;;
esac
echo "{\"path\": \"$path\", \"bytes\": 5}"
"#;

#[test]
fn mkdir_sets_the_owner_and_the_mode() {
    if !require_root() {
        return;
    }
    let agent = Agent::start(STEAD);
    assert_eq!(node(&agent)["Attributes"]["plugins.host_volume.mkdir.version"], "0.0.1");
    let parameters = "parameters {\nmode = \"0750\"\nuid = 70\ngid = 71\n}";
    agent.ok(&["volume", "create", &spec(&agent, "v", "mkdir", parameters)]);
    let meta = volume(&agent, "v", "ready").path.metadata().unwrap();
    assert_eq!((meta.mode() & 0o7777, meta.uid(), meta.gid()), (0o750, 70, 71));

    let invalid = spec(&agent, "w", "mkdir", "parameters {\nowner = \"me\"\n}");
    assert_has(
        &output_text(&agent.cli(&["volume", "create", &invalid])),
        "unknown parameter `owner`",
    );
    assert_eq!((volumes(&agent).len(), entries(&volumes_dir(&agent)).len()), (1, 2));
}

#[test]
fn a_plugin_gets_nomads_environment_and_runs_again_at_each_start() {
    if !require_root() {
        return;
    }
    let mut agent = agent_with("");
    let _mounts = Unmount(volumes_dir(&agent));
    install_plugins(&agent, &[("test", PLUGIN)]);
    let more =
        "capacity_min = \"1B\"\ncapacity_max = \"2KiB\"\nparameters {\nkey = \"$(value)\"\n}";
    agent.ok(&["volume", "create", &spec(&agent, "v", "test", more)]);
    let created = volume(&agent, "v", "ready");
    assert_eq!(created.capacity, 5);
    let plugin_dir = agent.dir().join("data/host_volume_plugins");
    let env = std::fs::read_to_string(plugin_dir.join("create.env")).unwrap();
    assert!(env.lines().count() == 11 && env.lines().all(|line| line.starts_with("DHV_")), "{env}");
    for line in ["OPERATION=create", "CAPACITY_MAX_BYTES=2048", r#"PARAMETERS={"key":"$(value)"}"#]
    {
        assert_has(&env, &format!("DHV_{line}\n"));
    }

    agent.terminate();
    drop(Unmount(volumes_dir(&agent)));
    agent.launch();
    assert_has(&run(&agent, &requesting("v", "grep /data /proc/mounts")).unwrap(), "tmpfs");

    created.delete(&agent, "");
    let env = std::fs::read_to_string(plugin_dir.join("delete.env")).unwrap();
    assert_has(&env, &format!("DHV_CREATED_PATH={}\n", created.path.display()));
    assert_eq!(entries(&volumes_dir(&agent)), [""; 0]);
}

#[test]
fn a_failing_plugin_gives_an_event_leaks_nothing_and_blocks_nothing() {
    if !require_root() {
        return;
    }
    let agent = agent_with("client {\nhost_volume_plugin_timeout = \"3s\"\n}");
    let _mounts = Unmount(volumes_dir(&agent));
    let (stuck, mute) = ("#!/bin/sh\nexec sleep 600\n", "#!/bin/sh\n");
    install_plugins(&agent, &[("stuck", stuck), ("mute", mute), ("test", PLUGIN)]);
    let fails_with = |name: &str, cause: &str| {
        let out = agent.cli(&["volume", "create", &spec(&agent, name, "test", "")]);
        assert!(!out.status.success());
        assert_has(&output_text(&out), cause);
        wait_for_node_event(&agent, cause);
    };
    let sleep = format!("600.{}", agent.pid());
    std::thread::scope(|scope| {
        scope.spawn(|| fails_with("hangs", "`create` timed out after 3s"));
        eventually("the plugin hangs", || (!processes(&sleep).is_empty()).then_some(()));
        assert_eq!(run(&agent, &mounting("other", "/v", "", "echo ran")).unwrap(), "ran\n");
        fails_with("refuses", "exited with code 1: the pool is exhausted");
        fails_with("crashes", "was killed by SIGKILL");
        fails_with("babbles", "invalid output of `create`");
    });
    assert!(processes(&sleep).is_empty());
    volume(&agent, "other", "ready").delete(&agent, "");
    assert_eq!((volumes(&agent).len(), entries(&volumes_dir(&agent))), (0, Vec::new()));
    wait_for_node_event(&agent, "plugin `mute`: invalid output of `fingerprint`");
    wait_for_node_event(&agent, "plugin `stuck`: `fingerprint` timed out");
}

#[test]
fn the_next_agent_stops_the_plugin_of_a_killed_one_and_rolls_back() {
    if !require_root() {
        return;
    }
    let mut agent = Agent::with(STEAD, "client {\nhost_volume_plugin_timeout = \"2s\"\n}");
    let _mounts = Unmount(volumes_dir(&agent));
    install_plugins(&agent, &[("test", PLUGIN)]);
    let (file, sleep) = (spec(&agent, "hangs", "test", ""), format!("600.{}", agent.pid()));
    let mut create = super::recovery::spawn_cli(&agent, &["volume", "create", &file]);
    eventually("the plugin hangs", || (!processes(&sleep).is_empty()).then_some(()));
    agent.kill();
    create.kill().unwrap();
    create.wait().unwrap();
    agent.launch();
    wait_for_node_event(&agent, "failed to create volume `hangs`");
    assert!(processes(&sleep).is_empty());
    assert_eq!(entries(&volumes_dir(&agent)), [""; 0]);
}
