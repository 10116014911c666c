//! Volumes after a crash, a lost journal and a missing disk.

use std::process::{Child, Command, Stdio};

use stead_testkit::lab::{Agent, eventually, succeed};
use stead_testkit::require_root;

use super::{
    MANY_FILES, Unmount, agent_with, assert_has, entries, finish, mounting, node, requesting, run,
    spec, submit, volume, volumes, volumes_dir, wait_for_node_event,
};
use crate::STEAD;
use crate::e2e::killed::killed_at;

/// Starts a command without waiting for its response.
pub(super) fn spawn_cli(agent: &Agent, args: &[&str]) -> Child {
    let mut command = Command::new(&agent.program);
    command.args(args).env_clear().env("STEAD_ADDR", agent.address());
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap()
}

/// Kills the agent after `step` commits of a command, and restarts it. Returns whether the command
/// had that many.
fn interrupt(
    agent: &mut Agent,
    step: usize,
    args: &[&str],
    is_done: impl Fn(&Agent) -> bool + Sync,
) -> bool {
    let mut child = None;
    let was_reached = killed_at(agent, step, |agent| child = Some(spawn_cli(agent, args)), is_done);
    let mut child = child.unwrap();
    child.kill().unwrap();
    child.wait().unwrap();
    agent.launch();
    was_reached
}

#[test]
fn creation_and_deletion_survive_an_agent_kill_at_every_step() {
    let mut agent = Agent::start(STEAD);
    let file = spec(&agent, "v", "mkdir", "parameters {\nmode = \"0751\"\n}");
    for step in 1.. {
        let is_ready = |agent: &Agent| volumes(agent).iter().any(|one| one["State"] == "ready");
        let up = interrupt(&mut agent, step, &["volume", "create", &file], is_ready);
        let created = volume(&agent, "v", "ready");
        let mode = std::os::unix::fs::MetadataExt::mode(&created.path.metadata().unwrap());
        assert_eq!((mode & 0o777, volumes(&agent).len()), (0o751, 1), "step {step}");
        std::fs::write(created.path.join("file"), "").unwrap();

        let path = format!("/v1/volume/host/{}", created.id);
        let is_gone = |agent: &Agent| entries(&volumes_dir(agent)).is_empty();
        let down =
            interrupt(&mut agent, step, &["operator", "api", "-X", "DELETE", &path], is_gone);
        eventually("the deletion is completed", || is_gone(&agent).then_some(()));
        // The servers keep the record if their call was interrupted.
        eventually("the record is deleted", || {
            created.delete(&agent, "");
            volumes(&agent).is_empty().then_some(())
        });
        if !up && !down {
            assert!(step > 1, "too few commits were observed for a meaningful test");
            break;
        }
    }
}

#[test]
fn first_use_survives_an_agent_kill_at_every_step() {
    if !require_root() {
        return;
    }
    let mut agent = agent_with("");
    for step in 1.. {
        let name = format!("v{step}");
        let group = mounting(&name, "/many", "", "ls -A /many | wc -l");
        let act = |agent: &Agent| assert!(submit(agent, "j", &group).status.success());
        let is_done = |agent: &Agent| {
            volumes(agent).iter().any(|one| one["Name"] == name.as_str() && one["State"] == "ready")
        };
        let was_reached = killed_at(&mut agent, step, act, is_done);
        agent.launch();
        assert_eq!(finish(&agent, "j").unwrap().trim(), MANY_FILES.to_string(), "step {step}");
        volume(&agent, &name, "ready");
        let dir = volumes_dir(&agent);
        let dirs = entries(&dir).iter().filter(|name| dir.join(name).is_dir()).count();
        assert_eq!((dirs, volumes(&agent).len()), (step, step));
        if !was_reached {
            assert!(step > 2, "too few commits were observed for a meaningful test");
            break;
        }
    }
}

#[test]
fn lost_records_lose_no_volume_and_a_missing_disk_yields_no_empty_one() {
    if !require_root() {
        return;
    }
    let mut agent = agent_with("");
    agent.ok(&["volume", "create", &spec(&agent, "plain", "mkdir", "")]);
    run(&agent, &requesting("plain", "echo one >/data/file")).unwrap();
    run(&agent, &mounting("named", "/data", "", "echo two >/data/file")).unwrap();
    let (dir, away) = (volumes_dir(&agent), agent.dir().join("unmounted"));
    let read_named = mounting("named", "/data", "", "cat /data/file");
    let assert_intact = |agent: &Agent| {
        assert_eq!(run(agent, &requesting("plain", "cat /data/file")).unwrap(), "one\n");
        assert_eq!(run(agent, &read_named).unwrap(), "two\n");
    };
    for loses_manifests in [false, true] {
        volume(&agent, "named", "ready");
        agent.terminate();
        for name in ["client.db", "client.db-wal", "client.db-shm"] {
            std::fs::remove_file(agent.dir().join("data/client").join(name)).unwrap_or_default();
        }
        for name in entries(&dir).iter().filter(|name| loses_manifests && name.contains(".stead."))
        {
            std::fs::remove_file(dir.join(name)).unwrap();
        }
        agent.launch();
        assert_intact(&agent);
    }

    agent.terminate();
    std::fs::rename(&dir, &away).unwrap();
    std::fs::create_dir(&dir).unwrap();
    agent.launch();
    wait_for_node_event(&agent, "volume `named` is unavailable");
    let missing = volume(&agent, "named", "unavailable");
    assert_has(&missing.delete(&agent, "?if_empty=true"), "volume holds data");
    let failure = run(&agent, &mounting("new", "/data", "", "true")).unwrap_err();
    assert_has(&failure, "has lost all its volumes");
    assert_eq!(entries(&dir), [""; 0]);

    std::fs::rename(&away, &dir).unwrap();
    volume(&agent, "named", "ready");
    assert_intact(&agent);
}

#[test]
fn a_registered_mount_point_needs_its_mount_and_volumes_follow_their_directory() {
    if !require_root() {
        return;
    }
    let mut agent = Agent::start(STEAD);
    let (disk, moved) = (agent.dir().join("disk"), agent.dir().join("moved"));
    let mount = || {
        succeed(Command::new("mount").args(["-t", "tmpfs", "tmpfs"]).arg(&disk));
        Unmount(disk.clone())
    };
    std::fs::create_dir(&disk).unwrap();
    let mounted = mount();
    let place = format!("node_id = {}\nhost_path = \"{}\"", node(&agent)["ID"], disk.display());
    agent.ok(&["volume", "register", &spec(&agent, "disk", "", &place)]);
    agent.ok(&["volume", "create", &spec(&agent, "plain", "mkdir", "")]);

    agent.terminate();
    drop(mounted);
    std::fs::rename(volumes_dir(&agent), &moved).unwrap();
    let config = std::fs::read_to_string(agent.dir().join("agent.hcl")).unwrap();
    let setting = format!("client {{\nhost_volumes_dir = \"{}\"\n}}\n", moved.display());
    std::fs::write(agent.dir().join("agent.hcl"), config + &setting).unwrap();
    agent.launch();
    wait_for_node_event(&agent, "nothing is mounted there");
    volume(&agent, "disk", "unavailable");
    eventually("the volume has its new path", || {
        volume(&agent, "plain", "ready").path.starts_with(&moved).then_some(())
    });

    let _mounted = mount();
    std::fs::write(disk.join("file"), "").unwrap();
    volume(&agent, "disk", "ready").delete(&agent, "");
    assert_eq!((volumes(&agent).len(), entries(&disk)), (1, vec!["file".to_owned()]));
}
