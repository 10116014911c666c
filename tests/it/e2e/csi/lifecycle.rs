//! The life of volumes, from their creation to their deletion, with each kind of plugin.

use std::process::Command;

use stead_testkit::lab::eventually;

use super::harness::{Lab, PLUGIN, User, plugin_job, volume_spec};
use crate::e2e::csi_plugin;

/// The plugin requires this secret, so it is also in the plugin's job.
const SECRET: &str = "hunter2-of-the-provider";
/// Only the volume has this secret.
const UNCHECKED_SECRET: &str = "passphrase-of-the-volume";

#[test]
fn a_volume_keeps_its_data_from_creation_to_deletion() {
    let Some(lab) = Lab::new() else { return };
    let secret = format!("-secret=token={SECRET}");
    let plugin = lab.run_plugin("monolith", &[&secret]);
    lab.wait_for_event(&plugin, &format!("plugin: {PLUGIN}"));
    let status = lab.agent.ok(&["plugin", "status", PLUGIN]);
    assert!(status.contains("test.csi.stead") && status.contains(&plugin[..8]), "{status}");

    let without =
        lab.agent.cli(&["volume", "create", &lab.agent.job("v.hcl", &volume_spec("data", ""))]);
    let error = String::from_utf8_lossy(&without.stderr);
    assert!(error.contains("CreateVolume failed: InvalidArgument: secret \"token\""), "{error}");
    let more = format!(
        "secrets {{\n token = \"{SECRET}\"\n key = \"{UNCHECKED_SECRET}\"\n}}\n\
         parameters {{ tier = \"fast\" }}\n\
         mount_options {{\n fs_type = \"ext4\"\n mount_flags = [\"noatime\"]\n}}"
    );
    lab.volume("create", &volume_spec("data", &more));
    assert_eq!(lab.backend.calls("CreateVolume")[1]["request"]["parameters"]["tier"], "fast");

    let first = lab.run(User::new("app", "data"));
    let mount = lab.sh(&first, "echo kept > /data/file; grep ' /data ' /proc/mounts");
    assert!(mount.starts_with("/dev/loop") && mount.contains("ext4 rw,noatime"), "{mount}");
    let second = lab.run(User { seconds: "3601", ..User::new("app", "data") });
    assert_eq!(lab.sh(&second, "cat /data/file"), "kept\n");

    // The new version of the plugin unmounts what the old one mounted.
    lab.run_plugin("monolith", &[&secret, "-max-volumes=9"]);
    assert_eq!(lab.sh(&second, "cat /data/file"), "kept\n");
    lab.stop("app");
    lab.wait_until_released("data");
    let steps = lab.steps();
    let last = ["NodeUnpublishVolume", "NodeUnstageVolume", "ControllerUnpublishVolume"];
    assert_eq!(steps[..3], ["ControllerPublishVolume", "NodeStageVolume", "NodePublishVolume"]);
    assert_eq!(steps[steps.len() - 3..], last);

    let mut grep = Command::new("grep");
    grep.args(["-rlF", "--devices=skip", UNCHECKED_SECRET, "agent.log", "data"]);
    let found = grep.current_dir(lab.agent.dir()).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&found.stdout), "");

    lab.agent.ok(&["volume", "delete", "-force", "-secret", &format!("token={SECRET}"), "data"]);
    assert_eq!(lab.backend.state()["volumes"], serde_json::json!({}));
}

#[test]
fn an_update_pulls_its_image_while_the_old_version_has_the_volume() {
    let Some(lab) = Lab::with_volume() else { return };
    let first = lab.run(User::new("app", "data"));
    lab.sh(&first, "echo kept > /data/file");
    // An image name with a variable is always pulled before the old version stops.
    let meta = format!("meta {{ image = \"{}\" }}\n restart {{", csi_plugin::IMAGE);
    let text = User::new("app", "data").text().replace(csi_plugin::IMAGE, "${NOMAD_META_image}");
    let second = lab.replace("app", &text.replacen("restart {", &meta, 1));
    assert_eq!(lab.sh(&second, "cat /data/file"), "kept\n");
}

#[test]
fn a_snapshot_is_restored_into_a_volume_per_allocation() {
    let Some(lab) = Lab::with_volume() else { return };
    let app = lab.run(User::new("app", "data"));
    lab.sh(&app, "echo before > /data/file; sync -f /data/file");
    lab.agent.ok(&["volume", "snapshot", "create", "data", "nightly"]);
    lab.sh(&app, "echo after > /data/file");
    let snapshot =
        lab.backend.state()["snapshots"].as_object().unwrap().keys().next().unwrap().clone();
    let list = lab.agent.ok(&["volume", "snapshot", "list", "-verbose", "-plugin", PLUGIN]);
    assert!(list.contains(&snapshot), "{list}");

    lab.volume("create", &volume_spec("copy[0]", &format!("snapshot_id = \"{snapshot}\"")));
    let copy = lab.run(User { more: "per_alloc = true", ..User::new("restored", "copy") });
    assert_eq!(lab.sh(&copy, "cat /data/file"), "before\n");
    assert_eq!(lab.sh(&app, "cat /data/file"), "after\n");
    lab.agent.ok(&["volume", "snapshot", "delete", PLUGIN, &snapshot]);
    assert_eq!(lab.backend.state()["snapshots"], serde_json::json!({}));
}

#[test]
fn a_block_device_grows_while_it_is_in_use() {
    let Some(lab) = Lab::with_volume() else { return };
    let device = User { attachment_mode: "block-device", ..User::new("app", "data") };
    let app = lab.run(device);
    let size = "blockdev --getsize64 /data";
    assert_eq!(lab.sh(&app, &format!("echo raw | dd of=/data conv=fsync; {size}")), "16777216\n");
    lab.volume("create", &volume_spec("data", "capacity_min = \"32MiB\""));
    eventually("the device has grown", || (lab.sh(&app, size) == "33554432\n").then_some(()));

    let reader = lab.run(User { more: "read_only = true", ..device });
    assert_eq!(
        lab.sh(&reader, "head -c 4 /data; echo x > /data || echo refused"),
        "raw\nrefused\n"
    );
    lab.stop("app");
    lab.wait_until_released("data");
}

#[test]
fn split_plugins_share_one_staging_mount_of_a_registered_volume() {
    let Some(lab) = Lab::new() else { return };
    lab.run_plugin("controller", &["-topology=zone=a", "-volumes=vol-old"]);
    lab.run_plugin("node", &["-topology=zone=a"]);
    lab.volume("register", &volume_spec("data", "external_id = \"vol-old\""));
    let shared = |job| User { access_mode: "multi-node-multi-writer", ..User::new(job, "data") };
    let writer = lab.run(shared("writer"));
    let reader = lab.run(User { more: "read_only = true", ..shared("reader") });
    lab.sh(&writer, "echo one > /data/file");
    let script = "cat /data/file; echo two > /data/file || echo refused";
    assert_eq!(lab.sh(&reader, script), "one\nrefused\n");
    assert_eq!((lab.backend.calls("NodeStageVolume").len(), lab.mounts().len()), (1, 3));

    // The topology keeps a volume of another zone off this node.
    let zone = "topology_request {\n required {\n topology {\n segments { zone = \"b\" }\n}\n}\n}";
    lab.volume("create", &volume_spec("far", zone));
    lab.submit(&User::new("far", "far").text());
    eventually("the topology is named", || {
        lab.agent.ok(&["job", "status", "far"]).contains("topology").then_some(())
    });

    lab.stop("writer");
    lab.wait_for_status(&writer, "complete");
    assert_eq!((lab.backend.calls("NodeUnstageVolume").len(), lab.mounts().len()), (0, 2));
    assert_eq!(lab.sh(&reader, "cat /data/file"), "one\n");
    lab.agent.fails(&["volume", "deregister", "data"], "in use");
    lab.stop("reader");
    lab.wait_for_status(&reader, "complete");
    let node = lab.alloc(&reader)["NodeID"].as_str().unwrap().to_owned();
    lab.agent.ok(&["volume", "detach", "data", &node]);
    lab.wait_until_released("data");
    lab.agent.ok(&["volume", "deregister", "data"]);
    assert!(lab.backend.state()["volumes"]["vol-old"].is_object());
}

#[test]
fn a_raw_exec_plugin_needs_neither_staging_nor_a_controller() {
    let Some(lab) = Lab::new() else { return };
    let container = plugin_job(&lab.backend, "node", &[]);
    let (start, end) = (container.find("driver =").unwrap(), container.find("csi_plugin").unwrap());
    let config = format!(
        r#"driver = "raw_exec"
      config {{
        command = "{}"
        args = [
          "-state={}", "-mode=node", "-endpoint=${{CSI_ENDPOINT}}", "-volumes=vol-old",
          "-without=CONTROLLER_SERVICE,STAGE_UNSTAGE_VOLUME",
        ]
      }}
      env {{ PATH = "/usr/sbin:/sbin" }}
      "#,
        csi_plugin::program().unwrap().display(),
        lab.backend.dir().display()
    );
    let job = [&container[..start], &config, &container[end..]].concat();
    lab.wait_for_plugin("Nodes", &lab.replace("plugin-node", &job));
    lab.volume("register", &volume_spec("data", "external_id = \"vol-old\""));
    let app = lab.run(User::new("app", "data"));
    assert_eq!(lab.sh(&app, "ls /data"), "lost+found\n");
    lab.stop("app");
    lab.wait_until_released("data");
    assert_eq!(lab.steps(), ["NodePublishVolume", "NodeUnpublishVolume"]);
}

#[test]
fn an_imported_volume_is_mounted_once_its_plugin_runs() {
    let Some(lab) = Lab::new() else { return };
    let body = serde_json::json!({ "Volumes": [{
        "ID": "data", "ExternalID": "old", "PluginID": PLUGIN, "ControllerRequired": true,
        "RequestedCapabilities": [{ "AccessMode": "single-node-writer", "AttachmentMode": "file-system" }],
    }] });
    let body = lab.agent.job("volume.json", &body.to_string());
    let import = || {
        let mut put =
            lab.agent.command(&["operator", "api", "-X", "PUT", "/v1/volume/csi/data?import=true"]);
        put.stdin(std::fs::File::open(&body).unwrap());
        String::from_utf8(lab.agent.on(|| put.output().unwrap()).stdout).unwrap()
    };
    assert!(import().contains("ExternalID"));
    assert!(!import().contains("ExternalID"), "a volume must not be replaced");
    lab.run_plugin("monolith", &["-volumes=old"]);
    lab.volume("register", &volume_spec("data", "mount_options { mount_flags = [\"noatime\"] }"));
    let alloc = lab.run(User::new("app", "data"));
    assert!(lab.sh(&alloc, "grep ' /data ' /proc/mounts").contains("noatime"));
    assert!(lab.backend.calls("CreateVolume").is_empty());
    lab.stop("app");
    lab.wait_until_released("data");
}
