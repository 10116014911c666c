//! A directory that stands for a host with devices, and an agent that uses it.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, chown, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::sys::stat::{Mode, SFlag, makedev, mknod};
use serde_json::{Value, json};
use stead_testkit::lab::{Agent, eventually, image_archive};
use stead_testkit::{require_program, require_root};
use tempfile::TempDir;

use crate::STEAD;

/// Reserved for local use, so no driver has it. Opening such a node fails with `NO_DRIVER` once the
/// file mode and the cgroup have allowed it.
pub(super) const MAJOR: u64 = 60;
pub(super) const NO_DRIVER: &str = "No such device or address";
/// Debian's directory for the NVIDIA libraries. The loader does not search it.
pub(super) const LIBRARIES: &str = "usr/lib/nvidia/current";

pub(super) struct Host(TempDir);

impl Host {
    /// Returns a host without devices, or `None` if the test must be skipped.
    pub(super) fn new() -> Option<Self> {
        (require_root() && require_program("gcc") && require_program("busybox")).then(|| {
            let host = Self(tempfile::tempdir().unwrap());
            fs::create_dir(host.path("dev")).unwrap();
            host
        })
    }

    /// Returns a host with two NVIDIA GPUs and a driver, of which an old version has left a file.
    pub(super) fn with_nvidia() -> Option<Self> {
        let host = Self::new().filter(|_| crate::require_dynamic_binary())?;
        host.pci("0000:01:00.0", "0x10de");
        let library = format!("{LIBRARIES}/libnvidia-ml.so.550.54.14");
        let state = format!("-DSTATE=\"{}\"", host.0.path().display());
        host.compile("nvml.c", &library, &["-shared", "-fPIC", &state]);
        host.compile("smi.c", "usr/bin/nvidia-smi", &["-ldl"]);
        for name in ["cuda.so.550.54.14", "cuda.so.535.1", "nvidia-encode.so.550.54.14"] {
            fs::copy(host.path(&library), host.path(&format!("{LIBRARIES}/lib{name}"))).unwrap();
        }
        for name in ["libnvidia-ml", "libcuda", "libnvidia-encode"] {
            host.link(&format!("{LIBRARIES}/{name}.so.1"), &format!("{name}.so.550.54.14"));
        }
        host.link("usr/lib/libnvidia-ml.so.1", &format!("/{LIBRARIES}/libnvidia-ml.so.1"));
        for (name, minor) in [("0", 0), ("1", 1), ("ctl", 255), ("-uvm", 200)] {
            host.node(&format!("dev/nvidia{name}"), minor, 0);
        }
        Some(host)
    }

    /// Returns the location of `path`, and creates its directory.
    pub(super) fn path(&self, path: &str) -> PathBuf {
        let path = self.0.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        path
    }

    pub(super) fn write(&self, path: &str, text: &str) {
        fs::write(self.path(path), format!("{text}\n")).unwrap();
    }

    pub(super) fn remove(&self, path: &str) {
        let path = self.path(path);
        fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path)).unwrap();
    }

    pub(super) fn link(&self, path: &str, content: &str) {
        symlink(content, self.path(path)).unwrap();
    }

    /// Creates a device node. Unless `group` is 0, only that group may use it.
    pub(super) fn node(&self, path: &str, minor: u64, group: u32) {
        let path = self.path(path);
        mknod(&path, SFlag::S_IFCHR, Mode::empty(), makedev(MAJOR, minor)).unwrap();
        chown(&path, None, Some(group)).unwrap();
        let mode = if group == 0 { 0o666 } else { 0o660 };
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    }

    /// Adds a display controller to sysfs.
    pub(super) fn pci(&self, address: &str, vendor: &str) {
        for (name, value) in [("class", "0x030000"), ("vendor", vendor), ("device", "0x46a6")] {
            self.write(&format!("sys/bus/pci/devices/{address}/{name}"), value);
        }
    }

    fn compile(&self, source: &str, output: &str, flags: &[&str]) {
        let source =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/e2e/devices").join(source);
        let mut gcc = Command::new("gcc");
        assert!(
            gcc.arg(source)
                .args(flags)
                .arg("-o")
                .arg(self.path(output))
                .status()
                .unwrap()
                .success()
        );
    }

    /// Starts an agent on this host, and waits until it offers `count` devices.
    pub(super) fn agent(&self, config: &str, count: usize) -> Agent {
        let root = self.0.path();
        let agent = Agent::with(
            STEAD,
            &format!("client {{\n  device_root = \"{}\"\n}}\n{config}", root.display()),
        );
        eventually("the node has its devices", || (instances(&agent).len() == count).then_some(()));
        agent
    }
}

pub(super) fn node(agent: &Agent) -> Value {
    let id = agent.api("/v1/nodes")[0]["ID"].clone();
    agent.api(&format!("/v1/node/{}", id.as_str().unwrap()))
}

pub(super) fn instances(agent: &Agent) -> Vec<Value> {
    let groups = node(agent)["NodeResources"]["Devices"].as_array().cloned().unwrap_or_default();
    groups.iter().flat_map(|group| group["Instances"].as_array().unwrap().clone()).collect()
}

/// Loads `gpu:1`, an image with busybox and this host's glibc. With `has_cache` it is laid out like
/// Debian. Without, like Alpine, it has all libraries in `/usr/lib` and no loader cache.
pub(super) fn load_image(agent: &Agent, has_cache: bool, env: &[&str]) {
    let read = |path: &str| fs::read(path).unwrap();
    let mut files = vec![("bin/busybox".to_owned(), read("/bin/busybox"))];
    let needed = Command::new("ldd").arg("/bin/true").output().unwrap().stdout;
    for line in String::from_utf8(needed).unwrap().lines() {
        let Some(path) = line.split_whitespace().find(|word| word.starts_with('/')) else {
            continue;
        };
        let inside = match path.rsplit_once('/') {
            Some((_, name)) if !has_cache && line.contains("=>") => format!("usr/lib/{name}"),
            _ => path[1..].to_owned(),
        };
        files.push((inside, read(path)));
    }
    files.extend(has_cache.then(|| ("etc/ld.so.cache".to_owned(), read("/etc/ld.so.cache"))));
    agent.load_image(&image_archive(&["gpu:1"], &json!({ "Env": env }), &files));
}

/// A batch job with one task that runs a shell script.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Job<'a> {
    pub name: &'a str,
    /// Empty means `docker`.
    pub driver: &'a str,
    /// Blocks in `resources`.
    pub devices: &'a str,
    /// Additional lines of the `task` and `config` blocks.
    pub task: &'a str,
    pub config: &'a str,
    /// Empty means that the task keeps running.
    pub script: &'a str,
}

impl Job<'_> {
    /// Submits the job, and returns the command's output with its warnings.
    pub(super) fn submit(self, agent: &Agent) -> String {
        let Self { name, devices, task, config, .. } = self;
        let driver = if self.driver.is_empty() { "docker" } else { self.driver };
        let image = match driver {
            "docker" | "podman" => "image = \"gpu:1\"\nnetwork_mode = \"host\"",
            _ => "",
        };
        let script = if self.script.is_empty() { "exec sleep 600" } else { self.script };
        let script = json!(format!("exec 2>&1; {script}"));
        let text = format!(
            r#"job "{name}" {{
              type = "batch"
              group "g" {{
                restart {{ attempts = 0 }}
                reschedule {{ attempts = 0 }}
                task "t" {{
                  driver = "{driver}"
                  kill_signal = "SIGKILL"
                  {task}
                  config {{
                    {image}
                    {config}
                    command = "/bin/busybox"
                    args    = ["sh", "-c", {script}]
                  }}
                  resources {{
                    cpu    = 20
                    memory = 32
                    {devices}
                  }}
                }}
              }}
            }}"#
        );
        let out = agent.cli(&["job", "run", "-detach", &agent.job("job.hcl", &text)]);
        let text = String::from_utf8([out.stdout, out.stderr].concat()).unwrap();
        assert!(out.status.success(), "{text}");
        text
    }

    /// Submits the job, and returns its allocation once it runs.
    pub(super) fn start(self, agent: &Agent) -> String {
        self.submit(agent);
        agent.alloc_with(self.name, "running")
    }

    /// Runs the job to its end, and returns its output.
    pub(super) fn run(self, agent: &Agent) -> String {
        self.submit(agent);
        output(agent, self.name)
    }
}

/// Waits for a job to complete, and returns its output.
pub(super) fn output(agent: &Agent, job: &str) -> String {
    let alloc = eventually(&format!("{job} has ended"), || {
        let ended = |alloc: &Value| {
            alloc["ClientStatus"] == "complete" || alloc["ClientStatus"] == "failed"
        };
        agent.allocs(job).into_iter().find(ended)
    });
    let logs = agent.cli(&["alloc", "logs", alloc["ID"].as_str().unwrap()]).stdout;
    let logs = String::from_utf8(logs).unwrap();
    assert_eq!(alloc["ClientStatus"], "complete", "{logs}\n{}", alloc["TaskStates"]);
    logs
}

/// Waits until the output of a command contains `text`.
pub(super) fn wait_for(agent: &Agent, args: &[&str], text: &str) {
    eventually(&format!("{args:?} prints {text:?}"), || {
        String::from_utf8_lossy(&agent.cli(args).stdout).contains(text).then_some(())
    });
}

#[track_caller]
pub(super) fn assert_has(text: &str, present: &[&str], absent: &[&str]) {
    for part in present {
        assert!(text.contains(part), "{part:?} is missing from:\n{text}");
    }
    for part in absent {
        assert!(!text.contains(part), "{part:?} is in:\n{text}");
    }
}
