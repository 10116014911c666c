//! End-to-end tests that drive the real binary through the CLI, with one agent per test.
//!
//! Most need root, because they create real containers, namespaces and cgroups.

mod acl;
mod admission;
mod agent_settings;
mod allow_list;
mod artifacts;
mod cleanup;
mod clients;
mod cni;
mod completion;
mod conformance;
pub(crate) mod csi;
pub(crate) mod csi_plugin;
mod damaged_files;
mod data_order;
mod debug_archive;
mod devices;
mod docker_bridge;
mod docker_options;
mod ephemeral_disk;
mod error_messages;
pub(crate) mod examples;
mod exec;
mod first_job;
pub(crate) mod handover;
mod https;
mod image_volumes;
pub(crate) mod isolated;
mod job_warnings;
mod jobs;
mod killed;
mod least_privilege;
mod mixed_groups;
mod no_change;
mod node_volumes;
mod nomad_surface;
mod podman;
pub(crate) mod prometheus;
mod propagation;
mod recovery;
mod rerun;
pub(crate) mod resource_exhaustion;
mod s3_artifacts;
mod services;
mod setup;
mod snapshots;
mod template_stores;
mod templates;
mod traffic;
mod upgraded;
mod usage_history;
mod user_text;
mod variables;
mod volume_commands;
mod volumes;
mod workloads;

use std::fs::File;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::{AtomicU8, AtomicU16, Ordering};
use std::time::{Duration, Instant};

use tempfile::TempDir;

/// Deadline for any condition that a test waits on.
const WAIT_TIMEOUT: Duration = Duration::from_mins(1);

/// Polls `check` until it returns a value. Panics with `condition` after the deadline.
pub(crate) fn eventually<T>(condition: &str, mut check: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(value) = check() {
            return value;
        }
        assert!(
            start.elapsed() < WAIT_TIMEOUT,
            "timed out after {WAIT_TIMEOUT:?} waiting until {condition}"
        );
        pause_between_polls(start);
    }
}

/// Pauses a wait for another process. Most polls run the CLI, so a long wait polls less often and
/// leaves the CPU to the agents.
fn pause_between_polls(start: Instant) {
    let pause = (start.elapsed() / 8).clamp(Duration::from_millis(10), Duration::from_millis(200));
    std::thread::park_timeout(pause);
}

/// An agent process. Dropping it stops its jobs and the agent.
pub(crate) struct Agent {
    dir: TempDir,
    child: Option<Child>,
    address: String,
    /// Binary used for the next start. Upgrade tests replace it.
    pub(crate) program: PathBuf,
}

static PORT: AtomicU16 = AtomicU16::new(0);

/// Returns an unused port that is unique within this process and outside the dynamic port range.
pub(crate) fn free_port() -> u16 {
    let first = 10_000 + u16::try_from(std::process::id() % 100).unwrap() * 20;
    loop {
        let port = first + PORT.fetch_add(1, Ordering::Relaxed);
        if std::net::TcpListener::bind(("127.0.0.1", port)).is_ok() {
            return port;
        }
    }
}

/// Returns configuration for a dynamic port range that no concurrent test agent uses. Each agent
/// assumes that it owns its range.
fn dynamic_ports() -> String {
    const PORTS_PER_AGENT: u16 = 500;
    static NUMBER: AtomicU16 = AtomicU16::new(0);
    let first = 20_000 + NUMBER.fetch_add(1, Ordering::Relaxed) % 24 * PORTS_PER_AGENT;
    let last = first + PORTS_PER_AGENT - 1;
    format!("client {{\n  min_dynamic_port = {first}\n  max_dynamic_port = {last}\n}}\n")
}

/// Disables ACLs. A later configuration file can override it.
const ACL_DISABLED: &str = "acl {\n  enabled = false\n}\n";

impl Agent {
    /// Starts an agent with `raw_exec` and the mock driver enabled, and waits until its node is
    /// ready.
    pub(crate) fn start() -> Self {
        Self::with("")
    }

    /// Like [`Agent::start`], with a unique bridge, because two agents on one host cannot share
    /// one.
    pub(crate) fn with_bridge() -> Self {
        static NUMBER: AtomicU8 = AtomicU8::new(200);
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        Self::with(&format!(
            r#"
client {{
  bridge_network_name   = "test{number}"
  bridge_network_subnet = "172.31.{number}.0/24"
}}
"#
        ))
    }

    /// Like [`Agent::start`], with extra configuration.
    pub(crate) fn with(extra: &str) -> Self {
        let dir = tempfile::Builder::new().prefix("stead-test-").tempdir().unwrap();
        let (http, rpc) = (free_port(), free_port());
        let config = format!(
            r#"
name     = "test-{http}"
data_dir = "{}"
ports {{
  http = {http}
  rpc  = {rpc}
}}
plugin "raw_exec" {{
  config {{
    enabled = true
  }}
}}
plugin "mock_driver" {{
  config {{
    enabled = true
  }}
}}
{extra}
"#,
            dir.path().join("data").display()
        );
        std::fs::write(dir.path().join("agent.hcl"), config).unwrap();
        std::fs::write(dir.path().join("ports.hcl"), dynamic_ports() + ACL_DISABLED).unwrap();
        let program = PathBuf::from(env!("CARGO_BIN_EXE_stead"));
        let address = format!("http://127.0.0.1:{http}");
        let mut agent = Self { dir, child: None, address, program };
        agent.launch();
        agent
    }

    /// Starts or restarts the agent process and waits until its node is ready.
    pub(crate) fn launch(&mut self) {
        self.spawn();
        self.wait_until_ready();
    }

    fn wait_until_ready(&mut self) {
        eventually("the node is ready", || {
            if let Some(status) = self.child.as_mut().and_then(|child| child.try_wait().unwrap()) {
                panic!("the agent exited with {status}:\n{}", self.log());
            }
            let out = self.as_root(&["node", "status", "-quiet", "-filter", "Status == \"ready\""]);
            (out.status.success() && !out.stdout.is_empty()).then_some(())
        });
    }

    /// Starts or restarts the agent process without waiting for it.
    pub(crate) fn spawn(&mut self) {
        let log = File::options().create(true).append(true).open(self.log_path()).unwrap();
        let path = std::env::var("PATH").unwrap_or_default();
        let child = Command::new(&self.program)
            // Set as under systemd, but with no listener.
            .env("NOTIFY_SOCKET", self.dir.path().join("notify.sock"))
            .env("PATH", format!("{}:{path}", self.stub_bin_dir().display()))
            .args(["agent", "-config"])
            .arg(self.dir.path().join("ports.hcl"))
            .arg("-config")
            .arg(self.dir.path().join("agent.hcl"))
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .unwrap();
        self.child = Some(child);
    }

    /// Returns the HTTP API address.
    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// Returns the agent's process ID.
    pub(crate) fn pid(&self) -> u32 {
        self.child.as_ref().unwrap().id()
    }

    /// Sends SIGKILL to the agent process only. Its tasks keep running.
    pub(crate) fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }

    /// Sends SIGTERM to the agent and waits for it to exit.
    pub(crate) fn terminate(&mut self) {
        if let Some(mut child) = self.child.take() {
            let pid = nix::unistd::Pid::from_raw(i32::try_from(child.id()).unwrap());
            nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGTERM).unwrap();
            child.wait().unwrap();
        }
    }

    /// Like [`Agent::terminate`], during a simulated host shutdown: a stub `systemctl` reports
    /// `stopping`.
    pub(crate) fn terminate_for_host_shutdown(&mut self) {
        let program = self.stub_bin_dir().join("systemctl");
        std::fs::create_dir(self.stub_bin_dir()).unwrap();
        std::fs::write(&program, "#!/bin/sh\necho stopping\n").unwrap();
        std::fs::set_permissions(&program, PermissionsExt::from_mode(0o755)).unwrap();
        self.terminate();
        std::fs::remove_dir_all(self.stub_bin_dir()).unwrap();
    }

    /// Returns the directory that is first in the agent's `PATH`.
    fn stub_bin_dir(&self) -> PathBuf {
        self.dir.path().join("bin")
    }

    fn log_path(&self) -> PathBuf {
        self.dir.path().join("agent.log")
    }

    /// Returns the agent's log so far.
    pub(crate) fn log(&self) -> String {
        std::fs::read_to_string(self.log_path()).unwrap_or_default()
    }

    /// Returns this test's temporary directory.
    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Runs `stead` with `args` against this agent.
    pub(crate) fn cli(&self, args: &[&str]) -> Output {
        self.run(&self.address, args)
    }

    /// Runs `stead` over the admin socket, where root needs no token.
    pub(crate) fn as_root(&self, args: &[&str]) -> Output {
        self.run(&format!("unix://{}", self.dir.path().join("data/api.sock").display()), args)
    }

    fn run(&self, address: &str, args: &[&str]) -> Output {
        Command::new(env!("CARGO_BIN_EXE_stead"))
            .args(args)
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .env("STEAD_ADDR", address)
            .current_dir(self.dir.path())
            .stdin(Stdio::null())
            .output()
            .unwrap()
    }

    /// Runs `stead`, asserts success and returns its stdout.
    pub(crate) fn ok(&self, args: &[&str]) -> String {
        let out = self.cli(args);
        assert!(
            out.status.success(),
            "stead {}: {}\n{}{}\n-- agent --\n{}",
            args.join(" "),
            out.status,
            String::from_utf8_lossy(&out.stdout),
            String::from_utf8_lossy(&out.stderr),
            self.log()
        );
        String::from_utf8(out.stdout).unwrap()
    }

    /// Sends a GET request to the API and returns the JSON response.
    pub(crate) fn api(&self, path: &str) -> serde_json::Value {
        serde_json::from_str(&self.ok(&["operator", "api", path])).unwrap()
    }

    /// Writes a job file and returns its path.
    pub(crate) fn job(&self, name: &str, text: &str) -> String {
        let path = self.dir.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.to_string_lossy().into_owned()
    }

    /// Returns a job's allocations, newest first.
    pub(crate) fn allocs(&self, job: &str) -> Vec<serde_json::Value> {
        let mut allocs = match self.api(&format!("/v1/job/{job}/allocations")) {
            serde_json::Value::Array(list) => list,
            other => panic!("{other}"),
        };
        allocs.sort_by_key(|alloc| std::cmp::Reverse(alloc["CreateIndex"].as_u64()));
        allocs
    }

    /// Prints the status and checks of unfinished allocations, to help debug a failed test.
    fn dump_allocs(&self) {
        let running = "/v1/allocations?namespace=*&filter=ClientStatus%20!=%20complete";
        let allocs = self.as_root(&["operator", "api", running]);
        let allocs: serde_json::Value = serde_json::from_slice(&allocs.stdout).unwrap_or_default();
        let ids = allocs.as_array().into_iter().flatten().filter_map(|alloc| alloc["ID"].as_str());
        for id in ids {
            for args in [&["alloc", "status", "-verbose", id][..], &["alloc", "checks", id]] {
                let out = self.as_root(args);
                eprintln!("{}", String::from_utf8_lossy(&out.stdout));
            }
        }
    }

    /// Waits until an allocation of `job` has the client status `status`, and returns its ID.
    pub(crate) fn alloc_with(&self, job: &str, status: &str) -> String {
        eventually(&format!("an allocation of {job} is {status}"), || {
            let found =
                self.allocs(job).into_iter().find(|alloc| alloc["ClientStatus"] == status)?;
            Some(found["ID"].as_str().unwrap().to_owned())
        })
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        let has_exited = |child: &mut Child| child.try_wait().is_ok_and(|status| status.is_some());
        if self.child.as_mut().is_none_or(has_exited) {
            self.spawn();
        }
        self.wait_until_ready();
        if std::thread::panicking() {
            eprintln!("-- agent log --\n{}", self.log());
            self.dump_allocs();
        }
        let jobs = self.as_root(&["operator", "api", "/v1/jobs?namespace=*"]);
        let jobs: serde_json::Value = serde_json::from_slice(&jobs.stdout).unwrap_or_default();
        for job in jobs.as_array().into_iter().flatten() {
            self.as_root(&[
                "job",
                "stop",
                "-purge",
                "-detach",
                "-namespace",
                job["Namespace"].as_str().unwrap_or_default(),
                job["ID"].as_str().unwrap_or_default(),
            ]);
        }
        let start = Instant::now();
        while start.elapsed() < WAIT_TIMEOUT {
            let out = self.as_root(&["operator", "api", "/v1/allocations?namespace=*"]);
            let text = String::from_utf8_lossy(&out.stdout);
            if !text.contains("\"ClientStatus\":\"running\"")
                && !text.contains("\"ClientStatus\":\"pending\"")
            {
                break;
            }
            pause_between_polls(start);
        }
        self.as_root(&["system", "gc"]);
        self.terminate();
        cleanup::forget_sysctls_of_namespace(&self.dir().join("data"));
    }
}
