//! Job files and volume specifications for the CSI test plugin, and an agent that runs it.
//!
//! The free functions do not depend on the kind of agent, so tests of several nodes can use them.

use std::path::{Path, PathBuf};

use nix::mount::{MntFlags, umount2};
use serde_json::Value;
use stead_sys::mount_table;
use stead_testkit::lab::{Agent, eventually};

use crate::STEAD;
use crate::e2e::csi_plugin::{self, Backend, IMAGE};

/// The agent configuration that the plugin's jobs need.
pub(crate) const AGENT_CONFIG: &str = r#"
plugin "docker" {
  config {
    allow_privileged = true
    volumes {
      enabled = true
    }
  }
}
"#;

/// The plugin's ID in all jobs and volumes.
pub(crate) const PLUGIN: &str = "disks";

/// Makes a group start, restart and fail quickly.
const POLICIES: &str = r#"
    restart {
      attempts = 20
      delay    = "200ms"
      interval = "1m"
      mode     = "delay"
    }
    update {
      min_healthy_time = "0s"
    }
"#;

/// Returns the system job `plugin-MODE`. Its node ID in the backend is the node's name.
pub(crate) fn plugin_job(backend: &Backend, mode: &str, flags: &[&str]) -> String {
    let mut args = vec!["-state=/state", "-node-id=${node.unique.name}", "-mode", mode];
    args.extend(flags);
    let (state, privileged) = (backend.dir().display(), mode != "controller");
    format!(
        r#"
job "plugin-{mode}" {{
  type = "system"
  group "plugin" {{
    {POLICIES}
    task "main" {{
      driver = "docker"
      config {{
        image        = "{IMAGE}"
        args         = {args:?}
        volumes      = ["{state}:/state"]
        network_mode = "none"
        privileged   = {privileged}
      }}
      csi_plugin {{
        id   = "{PLUGIN}"
        type = "{mode}"
      }}
      resources {{
        cpu    = 10
        memory = 100
      }}
    }}
  }}
}}
"#
    )
}

/// Returns a specification for `volume create` or `volume register` with three capabilities.
pub(crate) fn volume_spec(id: &str, more: &str) -> String {
    let capability = |access: &str, attachment: &str| {
        format!(
            "capability {{\n access_mode = \"{access}\"\n attachment_mode = \"{attachment}\"\n}}"
        )
    };
    let capabilities = [
        capability("single-node-writer", "file-system"),
        capability("single-node-writer", "block-device"),
        capability("multi-node-multi-writer", "file-system"),
    ];
    let capabilities = capabilities.join("\n");
    format!(
        "type = \"csi\"\nid = \"{id}\"\nname = \"{id}\"\nplugin_id = \"{PLUGIN}\"\n{capabilities}\n{more}\n"
    )
}

/// A service job whose unprivileged container sleeps, with a volume at `/data`.
#[derive(Clone, Copy)]
pub(crate) struct User<'a> {
    pub(crate) job: &'a str,
    pub(crate) source: &'a str,
    pub(crate) access_mode: &'a str,
    pub(crate) attachment_mode: &'a str,
    /// More lines of the `volume` block.
    pub(crate) more: &'a str,
    /// The argument of `sleep`. Changing it replaces the allocation.
    pub(crate) seconds: &'a str,
}

impl<'a> User<'a> {
    /// Returns the only writer of a file system.
    pub(crate) fn new(job: &'a str, source: &'a str) -> Self {
        let (access_mode, attachment_mode) = ("single-node-writer", "file-system");
        Self { job, source, access_mode, attachment_mode, more: "", seconds: "3600" }
    }

    pub(crate) fn text(&self) -> String {
        let Self { job, source, access_mode, attachment_mode, more, seconds } = self;
        format!(
            r#"
job "{job}" {{
  group "app" {{
    {POLICIES}
    volume "data" {{
      type            = "csi"
      source          = "{source}"
      access_mode     = "{access_mode}"
      attachment_mode = "{attachment_mode}"
      {more}
    }}
    task "main" {{
      driver = "docker"
      config {{
        image        = "{IMAGE}"
        entrypoint   = ["/bin/busybox", "sleep", "{seconds}"]
        init         = true
        network_mode = "none"
      }}
      volume_mount {{
        volume      = "data"
        destination = "/data"
      }}
      resources {{
        cpu    = 10
        memory = 30
      }}
    }}
  }}
}}
"#
        )
    }
}

/// Unmounts and removes what a failed test leaves under a directory.
pub(crate) struct MountGuard(pub(crate) PathBuf);

impl Drop for MountGuard {
    fn drop(&mut self) {
        let left = unmount_all(&self.0);
        drop(std::fs::remove_dir_all(&self.0));
        assert!(std::thread::panicking() || left.is_empty(), "mounts were left: {left:?}");
    }
}

/// Unmounts everything under `dir`, and returns the mount points.
pub(crate) fn unmount_all(dir: &Path) -> Vec<PathBuf> {
    let points = mount_table::points_under(dir).unwrap();
    for point in &points {
        // Unmounting one mount can also remove its peers.
        umount2(point, MntFlags::MNT_DETACH).unwrap_or_default();
    }
    points
}

/// One agent with the plugin's image, and the storage backend. The fields drop in this order.
pub(crate) struct Lab {
    pub(crate) agent: Agent,
    _mounts: MountGuard,
    pub(crate) backend: Backend,
}

impl Lab {
    /// Returns `None`, and records a skip, if the plugin cannot run here.
    pub(crate) fn new() -> Option<Self> {
        let image = csi_plugin::archive()?;
        let agent = Agent::with(STEAD, AGENT_CONFIG);
        agent.load_image(&image);
        Some(Self { _mounts: MountGuard(agent.dir().to_owned()), agent, backend: Backend::new() })
    }

    /// Like [`Self::new`], with a healthy monolith and the volume `data`.
    pub(crate) fn with_volume() -> Option<Self> {
        let lab = Self::new()?;
        lab.run_plugin("monolith", &[]);
        lab.volume("create", &volume_spec("data", ""));
        Some(lab)
    }

    pub(crate) fn submit(&self, text: &str) {
        self.agent.ok(&["job", "run", "-detach", &self.agent.job("job.hcl", text)]);
    }

    /// Runs or updates a plugin job, and returns its allocation once that is healthy.
    pub(crate) fn run_plugin(&self, mode: &str, flags: &[&str]) -> String {
        let job = format!("plugin-{mode}");
        let alloc = self.replace(&job, &plugin_job(&self.backend, mode, flags));
        self.wait_for_plugin(if mode == "controller" { "Controllers" } else { "Nodes" }, &alloc);
        alloc
    }

    /// Waits until `alloc` is healthy among the plugin's `Controllers` or `Nodes`.
    pub(crate) fn wait_for_plugin(&self, service: &str, alloc: &str) {
        eventually("the plugin is healthy", || {
            let plugin = self.get(&format!("/v1/plugin/csi/{PLUGIN}"));
            let mut instances = plugin[service].as_object()?.values();
            instances.any(|one| one["AllocID"] == alloc && one["Healthy"] == true).then_some(())
        });
    }

    /// Returns the response of the API, or null after an error.
    pub(crate) fn get(&self, path: &str) -> Value {
        self.agent.try_api(path).unwrap_or_default()
    }

    /// Runs `volume create` or `volume register`.
    pub(crate) fn volume(&self, verb: &str, spec: &str) -> String {
        self.agent.ok(&["volume", verb, &self.agent.job("volume.hcl", spec)])
    }

    /// Submits a job, and returns its new allocation.
    pub(crate) fn place(&self, job: &str, text: &str) -> String {
        let ids = || {
            let allocs = self.get(&format!("/v1/job/{job}/allocations"));
            let allocs = allocs.as_array().into_iter().flatten();
            allocs.map(|alloc| alloc["ID"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
        };
        let before = ids();
        self.submit(text);
        eventually(&format!("{job} is placed"), || {
            ids().into_iter().find(|id| !before.contains(id))
        })
    }

    /// Submits a job, and returns its new allocation once that runs.
    pub(crate) fn replace(&self, job: &str, text: &str) -> String {
        let alloc = self.place(job, text);
        self.wait_for_status(&alloc, "running");
        alloc
    }

    pub(crate) fn run(&self, user: User<'_>) -> String {
        self.replace(user.job, &user.text())
    }

    pub(crate) fn alloc(&self, id: &str) -> Value {
        self.get(&format!("/v1/allocation/{id}"))
    }

    pub(crate) fn wait_for_status(&self, alloc: &str, status: &str) {
        eventually(&format!("{alloc} is {status}"), || {
            (self.alloc(alloc)["ClientStatus"] == status).then_some(())
        });
    }

    /// Waits for an event of the task `main` that contains `text`, and returns its message.
    pub(crate) fn wait_for_event(&self, alloc: &str, text: &str) -> String {
        eventually(&format!("{alloc} has the event `{text}`"), || {
            let alloc = self.alloc(alloc);
            let events = alloc["TaskStates"]["main"]["Events"].as_array()?;
            let mut messages = events.iter().filter_map(|event| event["DisplayMessage"].as_str());
            messages.find(|message| message.contains(text)).map(str::to_owned)
        })
    }

    /// Runs a script in the allocation. Returns its output if it succeeds.
    pub(crate) fn try_sh(&self, alloc: &str, script: &str) -> Option<String> {
        let out = self.agent.cli(&["alloc", "exec", alloc, "/bin/busybox", "sh", "-c", script]);
        out.status.success().then(|| String::from_utf8(out.stdout).unwrap())
    }

    pub(crate) fn sh(&self, alloc: &str, script: &str) -> String {
        self.agent.ok(&["alloc", "exec", alloc, "/bin/busybox", "sh", "-c", script])
    }

    pub(crate) fn stop(&self, job: &str) {
        self.agent.ok(&["job", "stop", "-detach", job]);
    }

    /// Returns the directory under which the agent mounts volumes.
    pub(crate) fn csi_dir(&self) -> PathBuf {
        self.agent.dir().join("data/client/csi")
    }

    /// Returns the host's staging and target mounts.
    pub(crate) fn mounts(&self) -> Vec<PathBuf> {
        let mut points = mount_table::points_under(&self.csi_dir()).unwrap();
        points.retain(|point| point.parent() != Some(&self.csi_dir()));
        points
    }

    /// Returns whether the servers have a claim on the volume, or have it attached to a node.
    pub(crate) fn is_claimed(&self, id: &str) -> bool {
        let volume = self.agent.api(&format!("/v1/volume/csi/{id}"));
        let is_empty = |key: &&str| volume[*key].as_object().is_none_or(serde_json::Map::is_empty);
        !["ReadAllocs", "WriteAllocs", "Claims", "Attachments"].iter().all(is_empty)
    }

    /// Waits until the host, the servers and the backend all agree that no volume is in use.
    pub(crate) fn wait_until_released(&self, id: &str) {
        eventually("the claims are released", || (!self.is_claimed(id)).then_some(()));
        assert_eq!(self.mounts(), [""; 0].map(PathBuf::from));
        eventually("the backend has no volume in use", || {
            let state = self.backend.state();
            let is_unused = |volume: &Value| {
                let uses = ["attached", "staged", "published"];
                uses.iter()
                    .all(|key| volume[*key].as_object().is_none_or(serde_json::Map::is_empty))
            };
            let is_idle = state["volumes"].as_object()?.values().all(is_unused);
            (is_idle && self.backend.loop_devices().is_empty()).then_some(())
        });
    }

    /// Returns the methods of the backend's calls that change a mount or an attachment, in order.
    pub(crate) fn steps(&self) -> Vec<String> {
        let log = std::fs::read_to_string(self.backend.dir().join("calls.log")).unwrap();
        let calls = log.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        let is_step = |method: &String| {
            ["ublishVolume", "tageVolume"].iter().any(|end| method.ends_with(end))
        };
        calls.map(|call| call["method"].as_str().unwrap().to_owned()).filter(is_step).collect()
    }
}
