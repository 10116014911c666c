//! Builds the CSI test plugin and its image, and checks the plugin with `csi-sanity`.
//!
//! The header of `tests/csi-plugin/main.go` describes the plugin's flags and files.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};
use stead_testkit::lab::{eventually, image_archive};
use stead_testkit::{prebuilt, require, require_program, require_root};
use tempfile::TempDir;

/// The image's name. The plugin is its entrypoint, and it also has `/bin/busybox`.
pub(crate) const IMAGE: &str = "csi-test:1";

/// The programs that the plugin runs. The image has those that this host has.
const TOOLS: [&str; 5] = ["mke2fs", "e2fsck", "resize2fs", "mkfs.xfs", "xfs_growfs"];

/// Returns the plugin's binary. Records a skip and returns `None` if it cannot run here.
pub(crate) fn program() -> Option<PathBuf> {
    let can_run = require_root()
        && require_program("mke2fs")
        && require(Path::new("/dev/loop-control").exists(), "needs loop devices");
    can_run.then(|| prebuilt("csi-plugin"))?
}

/// Returns the archive of [`IMAGE`]. Records a skip and returns `None` if the plugin cannot run here.
pub(crate) fn archive() -> Option<Vec<u8>> {
    let plugin = ("bin/csi-plugin".to_owned(), std::fs::read(program()?).unwrap());
    let read =
        |path: PathBuf| (path.to_str().unwrap()[1..].to_owned(), std::fs::read(path).unwrap());
    let files: Vec<_> = host_files().into_iter().map(read).chain([plugin]).collect();
    let settings = json!({ "Entrypoint": ["/bin/csi-plugin"], "Env": ["PATH=/sbin:/bin"] });
    Some(image_archive(&[IMAGE], &settings, &files))
}

/// Returns the host's copies of [`TOOLS`], their shared libraries and their configuration.
fn host_files() -> BTreeSet<PathBuf> {
    let tools = TOOLS.iter().map(|tool| Path::new("/sbin").join(tool));
    let mut files: BTreeSet<_> = tools.filter(|tool| tool.exists()).collect();
    let linked = String::from_utf8(Command::new("ldd").args(&files).output().unwrap().stdout);
    let linked = linked.unwrap();
    let libraries = linked.split_whitespace().filter(|w| w.starts_with('/') && !w.ends_with(':'));
    files.extend(libraries.chain(["/bin/busybox", "/etc/mke2fs.conf"]).map(PathBuf::from));
    files
}

/// The plugin's state directory. Dropping it detaches the loop devices of its volumes.
pub(crate) struct Backend(TempDir);

impl Backend {
    pub(crate) fn new() -> Self {
        let dir = tempfile::Builder::new().prefix("stead-csi-").tempdir().unwrap();
        std::fs::create_dir(dir.path().join("control")).unwrap();
        Self(dir)
    }

    /// Returns the directory for the plugin's `-state`.
    pub(crate) fn dir(&self) -> &Path {
        self.0.path()
    }

    /// Returns `state.json`, or null before the plugin has started.
    pub(crate) fn state(&self) -> Value {
        let text = std::fs::read(self.dir().join("state.json")).unwrap_or_default();
        serde_json::from_slice(&text).unwrap_or_default()
    }

    /// Returns the logged calls of `method`, oldest first.
    pub(crate) fn calls(&self, method: &str) -> Vec<Value> {
        let log = std::fs::read_to_string(self.dir().join("calls.log")).unwrap_or_default();
        let calls = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        calls.filter(|call| call["method"] == method).collect()
    }

    /// Injects a fault, such as `hang` or `once after crash`, into `METHOD` or `METHOD@NODE_ID`.
    pub(crate) fn set_fault(&self, method: &str, fault: &str) {
        std::fs::write(self.dir().join("control").join(method), fault).unwrap();
    }

    /// Removes a fault, which also releases the calls that hang.
    pub(crate) fn clear_fault(&self, method: &str) {
        std::fs::remove_file(self.dir().join("control").join(method)).unwrap();
    }

    /// Returns the loop devices of the existing volumes.
    pub(crate) fn loop_devices(&self) -> Vec<String> {
        let images = std::fs::read_dir(self.dir().join("images")).into_iter().flatten();
        let mut devices = Vec::new();
        for image in images.flatten() {
            let args = ["--noheadings", "--output", "NAME", "--associated"];
            let listed = Command::new("losetup").args(args).arg(image.path()).output().unwrap();
            devices.extend(String::from_utf8_lossy(&listed.stdout).lines().map(str::to_owned));
        }
        devices
    }
}

impl Drop for Backend {
    fn drop(&mut self) {
        for device in self.loop_devices() {
            Command::new("losetup").args(["--detach", &device]).status().unwrap();
        }
    }
}

/// The plugin as a process in a mount namespace of its own, and the `csi-sanity` to test it with.
struct Sanity {
    program: PathBuf,
    plugin: Child,
    backend: Backend,
}

impl Sanity {
    fn start() -> Option<Self> {
        let (plugin, program) = (program()?, prebuilt("csi-sanity")?);
        let backend = Backend::new();
        let calls = "CreateVolume DeleteVolume ControllerPublishVolume ControllerUnpublishVolume \
                     ControllerValidateVolumeCapabilities ControllerExpandVolume NodeStageVolume \
                     NodePublishVolume CreateSnapshot DeleteSnapshot ListSnapshots";
        let secrets = calls.split(' ').map(|call| format!("{call}Secret: {{token: hunter2}}"));
        std::fs::write(backend.dir().join("secrets.yaml"), secrets.collect::<Vec<_>>().join("\n"))
            .unwrap();
        let plugin = Command::new("unshare")
            .arg("--mount")
            .arg(plugin)
            .args(["-state=.", "-endpoint=csi.sock", "-secret=token=hunter2"])
            .args(["-topology=zone=a", "-max-volumes=2"])
            .current_dir(backend.dir())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let sanity = Self { program, plugin, backend };
        eventually("the plugin listens", || sanity.socket().exists().then_some(()));
        Some(sanity)
    }

    fn socket(&self) -> PathBuf {
        self.backend.dir().join("csi.sock")
    }

    fn command(&self, flag: &str) -> Command {
        let dir = self.backend.dir();
        let mut command = Command::new(&self.program);
        command.arg("-csi.endpoint").arg(self.socket()).current_dir(dir);
        command.arg("-csi.mountdir").arg(dir.join("mount"));
        command.arg("-csi.stagingdir").arg(dir.join("staging"));
        command.args(["-csi.secrets=secrets.yaml", "-csi.testnodevolumeattachlimit", flag]);
        command.args(["-csi.testvolumesize=16777216", "-csi.testvolumeexpandsize=33554432"]);
        command.arg("-ginkgo.no-color").stdout(Stdio::piped()).stderr(Stdio::null());
        command
    }
}

impl Drop for Sanity {
    fn drop(&mut self) {
        self.plugin.kill().unwrap();
        self.plugin.wait().unwrap();
    }
}

#[test]
fn csi_sanity_passes_for_file_systems_and_block_devices() {
    let Some(sanity) = Sanity::start() else { return };
    for access in ["mount", "block"] {
        let ran = sanity.command(&format!("-csi.testvolumeaccesstype={access}")).output().unwrap();
        let report = String::from_utf8_lossy(&ran.stdout);
        // The count shows that no test was skipped for a capability that the plugin lost.
        assert!(ran.status.success() && report.contains("76 Passed | 0 Failed"), "{report}");
    }
    assert_eq!(sanity.backend.state()["volumes"], json!({}));
    let created = sanity.backend.calls("CreateVolume");
    assert_eq!(created.last().unwrap()["request"]["secrets"]["token"], "redacted");
}

#[test]
fn control_files_make_a_call_fail_hang_and_crash() {
    let Some(mut sanity) = Sanity::start() else { return };
    let mut probe = sanity.command("-ginkgo.focus=Identity Service Probe");
    let last = |backend: &Backend| backend.calls("Probe").pop().unwrap_or_default();

    sanity.backend.set_fault("Probe", "once fail Unavailable no backend");
    assert!(!probe.output().unwrap().status.success());
    let failed = last(&sanity.backend);
    assert_eq!([&failed["code"], &failed["message"]], ["Unavailable", "no backend"]);
    assert!(probe.output().unwrap().status.success());

    sanity.backend.set_fault("Probe", "hang");
    let hanging = probe.spawn().unwrap();
    eventually("the call hangs", || (last(&sanity.backend)["code"] == "hang").then_some(()));
    sanity.backend.clear_fault("Probe");
    assert!(hanging.wait_with_output().unwrap().status.success());

    sanity.backend.set_fault("Probe", "crash");
    assert!(!probe.output().unwrap().status.success());
    assert_eq!(sanity.plugin.wait().unwrap().code(), Some(70));
}
