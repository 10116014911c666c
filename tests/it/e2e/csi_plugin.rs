//! Builds the CSI test plugin and its image, and checks the plugin with `csi-sanity`.
//!
//! The header of `tests/csi-plugin/main.go` describes the plugin's flags and files.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use stead_testkit::{require_program, require_root, skip};
use tempfile::TempDir;

use super::{Agent, eventually};

/// The name under which [`load_image`] loads the image. The plugin is its entrypoint, and it also
/// has `/bin/busybox`.
pub(crate) const IMAGE: &str = "csi-test:1";

const SANITY_PACKAGE: &str = "github.com/kubernetes-csi/csi-test/v5/cmd/csi-sanity";

/// The programs that the plugin runs. The image has those that this host has.
const TOOLS: [&str; 5] = ["mke2fs", "e2fsck", "resize2fs", "mkfs.xfs", "xfs_growfs"];

fn go() -> Command {
    let mut go = Command::new("go");
    go.current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/csi-plugin"));
    go.env("CGO_ENABLED", "0");
    go
}

/// Builds a static program. Returns the reason to skip if the Go modules are unavailable.
///
/// `.ci/lint-scripts` uses the same tags, so that Go compiles each package once.
fn build(package: &str, name: &str) -> Result<PathBuf, String> {
    let downloaded = go().args(["list", "-tags=grpcnotrace", "-deps", package]).output().unwrap();
    if !downloaded.status.success() {
        let cause = String::from_utf8_lossy(&downloaded.stderr);
        return Err(format!("needs the Go modules of tests/csi-plugin: {}", cause.trim()));
    }
    let program = Path::new(env!("CARGO_TARGET_TMPDIR")).join("csi-plugin").join(name);
    let mut build = go();
    build.args(["build", "-tags=grpcnotrace", "-ldflags=-s -w", "-o"]).arg(&program).arg(package);
    let built = build.output().unwrap();
    assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
    Ok(program)
}

fn or_skip(built: &'static Result<PathBuf, String>) -> Option<&'static Path> {
    built.as_deref().inspect_err(|reason| skip(reason)).ok()
}

/// Builds the plugin once per test run. Records a skip and returns `None` if it cannot run here.
pub(crate) fn program() -> Option<&'static Path> {
    static PROGRAM: OnceLock<Result<PathBuf, String>> = OnceLock::new();
    let can_run = require_root()
        && require_program("go")
        && require_program("mke2fs")
        && stead_testkit::require(Path::new("/dev/loop-control").exists(), "needs loop devices");
    can_run.then(|| PROGRAM.get_or_init(|| build(".", "csi-plugin"))).and_then(or_skip)
}

/// Builds the image once per test run, as an archive for `stead image load`. Records a skip and
/// returns `None` if the plugin cannot run here.
pub(crate) fn image_archive() -> Option<&'static Path> {
    static ARCHIVE: OnceLock<PathBuf> = OnceLock::new();
    let program = program()?;
    Some(ARCHIVE.get_or_init(|| {
        let path = program.with_file_name("image.tar");
        std::fs::write(&path, archive(program)).unwrap();
        path
    }))
}

/// Loads [`IMAGE`] into the agent's store. Call it only after [`image_archive`] returned a path.
pub(crate) fn load_image(agent: &Agent) {
    agent.ok(&["image", "load", image_archive().unwrap().to_str().unwrap()]);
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

fn tar(files: impl IntoIterator<Item = (PathBuf, Vec<u8>)>) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (path, data) in files {
        let mut header = tar::Header::new_gnu();
        header.set_mode(0o755);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(0);
        header.set_size(data.len() as u64);
        builder.append_data(&mut header, path, data.as_slice()).unwrap();
    }
    builder.into_inner().unwrap()
}

fn archive(program: &Path) -> Vec<u8> {
    let files = host_files()
        .into_iter()
        .map(|path| (path.strip_prefix("/").unwrap().to_owned(), std::fs::read(&path).unwrap()));
    let layer = tar(files.chain([("bin/csi-plugin".into(), std::fs::read(program).unwrap())]));
    let config = json!({
        "architecture": if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" },
        "os": "linux",
        "config": { "Entrypoint": ["/bin/csi-plugin"], "Env": ["PATH=/sbin:/bin"] },
        "rootfs": { "type": "layers", "diff_ids": [format!("sha256:{:x}", Sha256::digest(&layer))] },
    })
    .to_string();
    let name = format!("{:x}.json", Sha256::digest(&config));
    let manifest = json!([{ "Config": name, "RepoTags": [IMAGE], "Layers": ["layer.tar"] }]);
    tar([
        (name.into(), config.into_bytes()),
        ("layer.tar".into(), layer),
        ("manifest.json".into(), manifest.to_string().into_bytes()),
    ])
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
    program: &'static Path,
    plugin: Child,
    backend: Backend,
}

impl Sanity {
    fn start() -> Option<Self> {
        static PROGRAM: OnceLock<Result<PathBuf, String>> = OnceLock::new();
        let plugin = program()?;
        let program = or_skip(PROGRAM.get_or_init(|| build(SANITY_PACKAGE, "csi-sanity")))?;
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
        let mut command = Command::new(self.program);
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
