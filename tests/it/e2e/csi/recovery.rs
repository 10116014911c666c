//! Volumes across a killed agent, a power cut, a host shutdown and a drain.

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use stead_testkit::lab::{Agent, eventually};

use super::harness::{Lab, User, unmount_all};
use crate::e2e::killed::{killed_at, processes};

/// Returns an allocation of the job `app` with this status. The agent may be down.
fn app_with(agent: &Agent, status: &str) -> Option<String> {
    Some(agent.find_alloc("app", status)?["ID"].as_str()?.to_owned())
}

#[test]
fn a_volume_survives_an_agent_kill_at_every_step() {
    let Some(mut lab) = Lab::with_volume() else { return };
    let (mut up, mut down) = (true, true);
    for step in 1.. {
        let word = format!("{}{step:03}", lab.agent.pid());
        let user = User { seconds: &word, ..User::new("app", "data") };
        let file = lab.agent.job("app.hcl", &user.text());
        let run = |agent: &Agent| drop(agent.ok(&["job", "run", "-detach", &file]));
        up &= killed_at(&mut lab.agent, step, run, |agent| app_with(agent, "running").is_some());
        lab.agent.launch();
        let alloc = eventually("the allocation is running", || app_with(&lab.agent, "running"));
        let lines = lab.sh(&alloc, "echo >> /data/steps; wc -l < /data/steps");
        assert_eq!(lines.trim(), step.to_string());
        assert_eq!((processes(&word).len(), lab.mounts().len()), (1, 2), "step {step}");

        let stop = |agent: &Agent| drop(agent.ok(&["job", "stop", "-detach", "app"]));
        down &= killed_at(&mut lab.agent, step, stop, |agent| app_with(agent, "running").is_none());
        lab.agent.launch();
        lab.wait_for_status(&alloc, "complete");
        lab.wait_until_released("data");
        lab.agent.ok(&["job", "stop", "-purge", "-detach", "app"]);
        if !up && !down {
            assert!(step > 4, "too few commits were observed for a meaningful test");
            break;
        }
    }
}

/// Kills the agent and its tasks, unmounts the volumes, and marks the tasks as of another boot.
fn cut_power(lab: &mut Lab) {
    lab.agent.kill();
    for alloc in std::fs::read_dir(lab.agent.dir().join("data/client/tasks")).unwrap() {
        let run = alloc.unwrap().path().join("main/run.json");
        let mut record: Value = serde_json::from_slice(&std::fs::read(&run).unwrap()).unwrap();
        for process in ["shim", "task"] {
            let pid = i32::try_from(record[process]["pid"].as_i64().unwrap()).unwrap();
            kill(Pid::from_raw(pid), Signal::SIGKILL).unwrap();
        }
        record["boot_id"] = "another".into();
        std::fs::write(&run, record.to_string()).unwrap();
    }
    let points = lab.mounts();
    unmount_all(&lab.csi_dir());
    for point in points {
        // Removing a mount point also detaches its copies in the namespaces of concurrent tests.
        std::fs::remove_dir(&point).unwrap();
        std::fs::create_dir(&point).unwrap();
    }
    eventually("the device is detached", || lab.backend.loop_devices().is_empty().then_some(()));
}

#[test]
fn after_a_reboot_a_task_waits_for_its_plugin_and_finds_its_data() {
    let Some(mut lab) = Lab::with_volume() else { return };
    let app = lab.run(User::new("app", "data"));
    lab.sh(&app, "echo kept > /data/file; sync -f /data/file");
    let read = |lab: &Lab| eventually("the task runs", || lab.try_sh(&app, "cat /data/file"));

    cut_power(&mut lab);
    lab.backend.set_fault("Probe", "hang");
    lab.agent.launch();
    lab.wait_for_event(&app, "Volume `data`: waiting for");
    assert_eq!(lab.alloc(&app)["TaskStates"]["main"]["State"], "pending");
    lab.backend.clear_fault("Probe");
    assert_eq!(read(&lab), "kept\n");

    // At a shutdown, the plugin outlives the task and unmounts its volume.
    lab.agent.terminate_for_host_shutdown();
    assert!(lab.mounts().is_empty());
    assert_eq!(lab.backend.calls("NodeUnstageVolume").len(), 1);
    unmount_all(&lab.csi_dir());
    lab.agent.launch();
    assert_eq!(read(&lab), "kept\n");
    assert_eq!(lab.agent.allocs("app").len(), 1);
}

#[test]
fn a_forced_drain_stops_the_plugin_after_the_users_of_its_volumes() {
    let Some(lab) = Lab::with_volume() else { return };
    let slow = User::new("app", "data").text();
    let slow = slow.replace("task \"main\" {", "task \"main\" {\n shutdown_delay = \"500ms\"");
    lab.replace("app", &slow);
    lab.agent.ok(&["node", "drain", "-self", "-enable", "-force", "-yes", "-detach"]);
    lab.agent.alloc_with("plugin-monolith", "complete");
    assert!(lab.mounts().is_empty());
    assert_eq!(lab.backend.calls("NodeUnstageVolume")[0]["code"], "OK");
}
