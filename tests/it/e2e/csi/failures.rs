//! Plugins that hang, crash, fail or disappear. Each gives an event with the cause, and leaves no
//! mount or claim.

use stead_testkit::lab::eventually;

use super::harness::{Lab, User, plugin_job, volume_spec};

#[test]
fn a_hanging_plugin_blocks_only_the_users_of_its_volume() {
    let Some(lab) = Lab::with_volume() else { return };
    lab.volume("create", &volume_spec("other", ""));
    lab.backend.set_fault("NodePublishVolume", "once after hang");
    let stuck = lab.place("stuck", &User::new("stuck", "data").text());
    eventually("the call hangs", || lab.backend.calls("NodePublishVolume").pop());
    let other = lab.run(User::new("other", "other"));
    lab.wait_for_event(&stuck, "waiting for CSI plugin `disks` to finish NodePublishVolume");
    assert_eq!(lab.alloc(&stuck)["ClientStatus"], "pending");

    for (job, alloc) in [("stuck", &stuck), ("other", &other)] {
        lab.stop(job);
        lab.wait_for_status(alloc, "complete");
    }
    lab.wait_until_released("data");
}

#[test]
fn a_task_starts_only_once_its_plugin_has_mounted_the_volume() {
    let Some(lab) = Lab::with_volume() else { return };
    lab.backend.set_fault("NodeStageVolume", "fail Internal the disk is on fire");
    let app = lab.place("app", &User::new("app", "data").text());
    lab.wait_for_event(&app, "`disks`: NodeStageVolume failed: Internal: the disk is on fire");
    assert_eq!(lab.alloc(&app)["ClientStatus"], "pending");

    lab.backend.set_fault("NodeStageVolume", "after crash");
    lab.wait_for_event(&app, "NodeStageVolume failed: the connection broke");
    lab.backend.clear_fault("NodeStageVolume");
    lab.wait_for_status(&app, "running");
    assert_eq!(lab.sh(&app, "ls /data"), "lost+found\n");

    lab.backend.set_fault("NodeUnpublishVolume", "once crash");
    lab.stop("app");
    lab.wait_until_released("data");
}

#[test]
fn a_volume_is_unmounted_without_its_plugin_and_cleaned_up_later() {
    let Some(lab) = Lab::new() else { return };
    lab.run_plugin("controller", &[]);
    let plugin = lab.run_plugin("node", &[]);
    lab.volume("create", &volume_spec("data", ""));
    let app = lab.run(User::new("app", "data"));
    lab.stop("plugin-node");
    lab.wait_for_status(&plugin, "complete");
    lab.sh(&app, "echo kept > /data/file");

    lab.stop("app");
    lab.wait_for_event(&app, "CSI plugin `disks` is not available on this node: no task runs it");
    eventually("the claim is released", || (!lab.is_claimed("data")).then_some(()));
    assert!(lab.mounts().is_empty() && lab.backend.calls("NodeUnstageVolume").is_empty());
    lab.run_plugin("node", &[]);
    lab.wait_until_released("data");
    assert_eq!(lab.sh(&lab.run(User::new("app", "data")), "cat /data/file"), "kept\n");
}

#[test]
fn a_plugin_that_does_not_become_healthy_is_restarted() {
    let Some(lab) = Lab::new() else { return };
    lab.backend.set_fault("Probe", "fail FailedPrecondition no credentials");
    let job = plugin_job(&lab.backend, "monolith", &[]);
    let job = job.replace("csi_plugin {", "csi_plugin {\n health_timeout = \"1s\"");
    let plugin = lab.place("plugin-monolith", &job);
    let cause =
        "did not become healthy within 1s: Probe failed: FailedPrecondition: no credentials";
    lab.wait_for_event(&plugin, cause);
    lab.backend.clear_fault("Probe");
    lab.wait_for_plugin("Nodes", &plugin);
    assert_ne!(lab.alloc(&plugin)["TaskStates"]["main"]["Restarts"], 0);
}
