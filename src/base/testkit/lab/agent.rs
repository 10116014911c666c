//! An agent process on a host, with its files and its command line.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tempfile::TempDir;

use super::{Namespace, eventually};

pub(super) const DEFAULT_HTTP_PORT: u16 = 4646;
pub(super) const ACL_DISABLED: &str = "acl {\n  enabled = false\n}\n";
/// Makes placement and the retention of logs independent of how full the host's disk is.
const FIXED_DISK: &str =
    "  disk_total_mb = 50000\n  disk_free_mb = 50000\n  gc_disk_usage_threshold = 100\n";

/// An agent on its own host. Dropping it stops the agent and its tasks.
///
/// Its directory has the configuration files `defaults.hcl` and `agent.hcl`, which overrides the
/// first, the data directory `data` and the log.
#[derive(Debug)]
pub struct Agent {
    /// The agent's host.
    pub namespace: Namespace,
    /// The address at which other hosts reach the agent.
    pub ip: String,
    /// The binary of the next start. Upgrade tests replace it.
    pub program: PathBuf,
    pub(super) name: String,
    pub(super) http_port: u16,
    pub(super) kind: Kind,
    pub(super) child: Option<Child>,
    /// The binary under test, which runs the commands.
    stead: PathBuf,
    address: String,
    dir: TempDir,
}

/// The layout that an agent belongs to.
#[derive(Debug)]
pub(super) enum Kind {
    /// The test writes the whole configuration.
    Plain,
    /// A server and client that runs as under systemd. The socket marks its host as taken.
    Standalone { _claim: Option<UnixListener> },
    /// The host `number` of a [`Lan`](super::Lan). `extra` ends its configuration.
    OnLan { number: u8, extra: &'static str },
}

impl Agent {
    /// Returns a stopped agent without `agent.hcl`, on a host that has the address `ip`.
    pub fn new(stead: &str, namespace: Namespace, ip: &str) -> Self {
        Self::with_port(stead, namespace, ip, DEFAULT_HTTP_PORT)
    }

    pub(super) fn with_port(stead: &str, namespace: Namespace, ip: &str, http_port: u16) -> Self {
        let agent = Self {
            namespace,
            ip: ip.to_owned(),
            program: stead.into(),
            name: ip.to_owned(),
            http_port,
            kind: Kind::Plain,
            child: None,
            stead: stead.into(),
            address: format!("http://127.0.0.1:{http_port}"),
            dir: TempDir::with_prefix("stead-test-").unwrap(),
        };
        agent.set_defaults("");
        agent
    }

    pub(super) fn set_defaults(&self, more: &str) {
        let parent = self.cgroup_parent();
        let text = format!("client {{\n  cgroup_parent = {parent:?}\n{FIXED_DISK}}}\n{more}");
        self.job("defaults.hcl", &text);
    }

    /// Returns the node's name in the configuration that the lab wrote.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the URL of the HTTP API, on the agent's host.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Returns the agent's temporary directory, which is the working directory of its commands.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the path of the admin socket.
    pub fn socket(&self) -> PathBuf {
        self.dir().join("data/api.sock")
    }

    /// Returns the directory under `/run`, which the agent derives from its data directory.
    pub fn runtime_dir(&self) -> PathBuf {
        let mut hasher = DefaultHasher::new();
        self.dir().join("data").hash(&mut hasher);
        format!("/run/stead-{:08x}", hasher.finish() & 0xffff_ffff).into()
    }

    pub(super) fn cgroup_parent(&self) -> String {
        format!("{}.slice", self.dir().file_name().unwrap().display())
    }

    /// Writes a job file, or any other, to the agent's directory and returns its path.
    pub fn job(&self, name: &str, text: &str) -> String {
        let path = self.dir().join(name);
        fs::write(&path, text).unwrap();
        path.to_string_lossy().into_owned()
    }

    /// Starts or restarts the agent process and waits until its node is ready.
    #[track_caller]
    pub fn launch(&mut self) {
        self.spawn();
        eventually("the node is ready", || {
            if let Some(status) = self.child.as_mut()?.try_wait().unwrap() {
                panic!("the agent exited with {status}");
            }
            let nodes = self.try_api_as_root("/v1/nodes")?;
            nodes.as_array()?.iter().any(|node| node["Status"] == "ready").then_some(())
        });
    }

    /// Starts or restarts the agent process without waiting for it.
    pub fn spawn(&mut self) {
        self.spawn_with(&[]);
    }

    /// Like [`Self::spawn`], with extra flags.
    pub fn spawn_with(&mut self, flags: &[&str]) {
        let log = File::options().create(true).append(true).open(self.log_path()).unwrap();
        let mut command = Command::new(&self.program);
        command.arg("agent").current_dir(self.dir());
        match self.kind {
            Kind::Plain => {}
            Kind::Standalone { .. } => {
                let path = std::env::var("PATH").unwrap_or_default();
                command.env("PATH", format!("{}:{path}", self.stub_dir().display()));
                // Set as under systemd, but with no listener.
                command.env("NOTIFY_SOCKET", self.dir().join("notify.sock"));
            }
            Kind::OnLan { .. } => {
                command.args(["-log-level", "debug"]);
            }
        }
        for file in ["defaults.hcl", "agent.hcl"] {
            command.arg("-config").arg(self.dir().join(file));
        }
        command.args(flags).stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        self.child = Some(self.on(|| command.spawn().unwrap()));
    }

    /// Returns the ID of the running agent process.
    pub fn pid(&self) -> u32 {
        self.child.as_ref().unwrap().id()
    }

    /// Returns the IDs of the agent's child processes that have the argument `verb`.
    pub fn children(&self, verb: &str) -> Vec<u32> {
        let threads = fs::read_dir(format!("/proc/{}/task", self.pid())).unwrap().flatten();
        let children: String =
            threads.flat_map(|it| fs::read_to_string(it.path().join("children"))).collect();
        let has_verb = |pid: &u32| {
            fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(|it| it.contains(verb))
        };
        children.split_whitespace().map(|pid| pid.parse().unwrap()).filter(has_verb).collect()
    }

    /// Returns whether the agent was started and not stopped since.
    pub fn is_running(&self) -> bool {
        self.child.is_some()
    }

    /// Sends a signal to the agent process, if it is running.
    pub fn signal(&self, signal: Signal) {
        if let Some(child) = &self.child {
            kill(Pid::from_raw(child.id().cast_signed()), signal).unwrap_or_default();
        }
    }

    /// Kills the agent process. Its tasks keep running.
    pub fn kill(&mut self) {
        self.stop(Signal::SIGKILL);
    }

    /// Stops the agent gracefully, as a service manager does. Its tasks keep running.
    pub fn terminate(&mut self) {
        self.stop(Signal::SIGTERM);
    }

    fn stop(&mut self, signal: Signal) {
        self.request_stop(signal);
        if let Some(mut child) = self.child.take() {
            child.wait().unwrap();
        }
    }

    pub(super) fn request_stop(&mut self, signal: Signal) {
        // The ID of a process that has been reaped may belong to another.
        if self.child.as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(None))) {
            self.signal(signal);
            // A paused process would not handle the signal.
            self.signal(Signal::SIGCONT);
        }
    }

    /// Terminates an agent from [`Self::start`] during a simulated host shutdown: a stub
    /// `systemctl` reports `stopping`.
    pub fn terminate_for_host_shutdown(&mut self) {
        let program = self.stub_dir().join("systemctl");
        fs::create_dir(self.stub_dir()).unwrap();
        fs::write(&program, "#!/bin/sh\necho stopping\n").unwrap();
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
        self.terminate();
        fs::remove_dir_all(self.stub_dir()).unwrap();
    }

    /// Returns the directory that is first in the `PATH` of a standalone agent.
    fn stub_dir(&self) -> PathBuf {
        self.dir().join("bin")
    }

    /// Waits for the agent to exit by itself.
    #[track_caller]
    pub fn wait_for_exit(&mut self) -> ExitStatus {
        let child = self.child.as_mut().unwrap();
        let status = eventually("the agent exits", || child.try_wait().unwrap());
        self.child = None;
        status
    }

    /// Waits for the agent to exit, then restarts it.
    pub fn restart_after_exit(&mut self) {
        self.wait_for_exit();
        self.spawn();
    }

    /// Waits for the agent to exit with an error, and returns its log.
    #[track_caller]
    pub fn wait_for_failure(&mut self) -> String {
        assert!(!self.wait_for_exit().success());
        self.log()
    }

    /// Returns the path of the log, to which every start appends.
    pub fn log_path(&self) -> PathBuf {
        self.dir().join("agent.log")
    }

    /// Returns the agent's log so far.
    pub fn log(&self) -> String {
        fs::read_to_string(self.log_path()).unwrap_or_default()
    }

    /// Waits until the agent logs a line that contains all of `words`.
    #[track_caller]
    pub fn wait_for_log(&self, words: &[&str]) {
        eventually(&format!("{} logs {words:?}", self.name), || {
            let has_all = |line: &str| words.iter().all(|word| line.contains(word));
            self.log().lines().any(has_all).then_some(())
        });
    }

    /// Runs `work` on the agent's host.
    pub fn on<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        self.namespace.run(work)
    }

    /// Builds a `stead` command for this agent. Start it with [`Self::on`].
    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.stead);
        command
            .args(args)
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .env("STEAD_ADDR", &self.address)
            .current_dir(self.dir())
            .stdin(Stdio::null());
        command
    }

    /// Runs `stead` against this agent.
    pub fn cli(&self, args: &[&str]) -> Output {
        self.on(|| self.command(args).output().unwrap())
    }

    /// Runs `stead` over the admin socket, where root needs no token.
    pub fn as_root(&self, args: &[&str]) -> Output {
        let address = format!("unix://{}", self.socket().display());
        self.on(|| self.command(args).env("STEAD_ADDR", address).output().unwrap())
    }

    /// Runs `stead`, asserts success and returns its stdout.
    #[track_caller]
    pub fn ok(&self, args: &[&str]) -> String {
        let out = self.cli(args);
        assert!(
            out.status.success(),
            "stead {}: {}\n{}",
            args.join(" "),
            out.status,
            printed(&out)
        );
        String::from_utf8(out.stdout).unwrap()
    }

    /// Runs `stead`, and asserts that it fails and prints `expected`.
    #[track_caller]
    pub fn fails(&self, args: &[&str], expected: &str) {
        let out = self.cli(args);
        let (line, text) = (args.join(" "), printed(&out));
        assert!(!out.status.success(), "stead {line} succeeded:\n{text}");
        assert!(text.contains(expected), "stead {line}: {expected:?} is not in:\n{text}");
    }

    /// Writes a job file and registers the job.
    #[track_caller]
    pub fn run_job(&self, name: &str, text: &str) {
        self.ok(&["job", "run", "-detach", &self.job(name, text)]);
    }

    /// Returns the `/proc` directory of a [`SLEEPER`](super::SLEEPER) task on this node. Waits for
    /// its PID file, which appears shortly after the task starts.
    pub fn process_of(&self, alloc: &str) -> PathBuf {
        let file = self.dir().join("data/alloc").join(alloc).join("alloc/pid");
        eventually("the task wrote its pid", || {
            let text = fs::read_to_string(&file).ok()?;
            Some(Path::new("/proc").join(text.strip_suffix('\n')?))
        })
    }
}

/// Returns stdout, followed by stderr.
pub(super) fn printed(out: &Output) -> String {
    String::from_utf8_lossy(&[&out.stdout[..], &out.stderr].concat()).into_owned()
}
