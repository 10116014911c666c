//! Test fixture: hosts on a virtual LAN, their agents and a CA. Dropping the values removes
//! everything.

use std::fs::File;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::Arc;

use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use serde_json::Value;
use stead_testkit::require_root;
use tempfile::TempDir;

use crate::e2e::eventually;

/// A test CA.
pub(crate) struct TestCa {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
}

impl TestCa {
    pub(crate) fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let pem = params.self_signed(&key).unwrap().pem();
        Self { issuer: Issuer::new(params, key), pem }
    }

    /// Writes the CA certificate, and a certificate and key for `name`. Returns the `tls` block
    /// that uses them.
    pub(crate) fn certify(&self, dir: &Path, name: &str) -> String {
        self.certify_for(dir, name, &self.pem)
    }

    /// Like `certify`, for an agent that trusts `other` instead.
    pub(crate) fn certify_trusting(&self, dir: &Path, name: &str, other: &Self) -> String {
        self.certify_for(dir, name, &other.pem)
    }

    fn certify_for(&self, dir: &Path, name: &str, trusted: &str) -> String {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(vec![name.to_owned()]).unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        std::fs::create_dir_all(dir).unwrap();
        std::fs::write(dir.join("ca.pem"), trusted).unwrap();
        std::fs::write(dir.join("cert.pem"), certificate.pem()).unwrap();
        std::fs::write(dir.join("key.pem"), key.serialize_pem()).unwrap();
        let at = |file: &str| dir.join(file).display().to_string();
        format!(
            "tls {{\n  rpc = true\n  ca_file = \"{}\"\n  cert_file = \"{}\"\n  key_file = \"{}\"\n}}\n",
            at("ca.pem"),
            at("cert.pem"),
            at("key.pem")
        )
    }
}

/// A network namespace that exists while a clone of this value or a process in it does.
#[derive(Clone)]
pub(crate) struct Namespace(Arc<File>);

impl Namespace {
    pub(crate) fn new() -> Self {
        let thread = std::thread::spawn(|| {
            unshare(CloneFlags::CLONE_NEWNET).unwrap();
            Self(Arc::new(File::open("/proc/thread-self/ns/net").unwrap()))
        });
        thread.join().unwrap()
    }

    /// Opens the namespace at `path`, such as that of a process.
    pub(crate) fn open(path: &Path) -> Option<Self> {
        File::open(path).ok().map(|file| Self(Arc::new(file)))
    }

    /// Runs `work` on a thread in the namespace. Child processes inherit the namespace.
    pub(crate) fn run<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        std::thread::scope(|scope| {
            let entered = scope.spawn(|| {
                setns(&*self.0, CloneFlags::CLONE_NEWNET).unwrap();
                work()
            });
            entered.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    pub(crate) fn sh(&self, line: &str) {
        self.output(line);
    }

    /// Runs a shell command, asserts that it succeeds and returns its stdout.
    pub(crate) fn output(&self, line: &str) -> String {
        let output = self.run(|| Command::new("sh").args(["-ec", line]).output().unwrap());
        assert!(output.status.success(), "{line}\n{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Returns a path that names the namespace in other processes, such as `ip`.
    pub(crate) fn path(&self) -> String {
        format!("/proc/{}/fd/{}", std::process::id(), self.0.as_raw_fd())
    }
}

/// Hosts on one bridge, and their cluster's CA.
pub(crate) struct Lan {
    pub(crate) authority: TestCa,
    dir: TempDir,
    /// Contains the bridge `wire`.
    pub(crate) bridge: Namespace,
    machines: std::cell::Cell<u8>,
    /// Ends the configuration of each agent that is added from now on.
    pub(crate) extra: &'static str,
}

impl Lan {
    /// Returns `None` and reports a skip unless run as root.
    pub(crate) fn new() -> Option<Self> {
        if !require_root() {
            return None;
        }
        let bridge = Namespace::new();
        bridge.sh("ip link add wire type bridge; ip link set wire up");
        let dir = tempfile::Builder::new().prefix("stead-test-").tempdir().unwrap();
        let machines = std::cell::Cell::new(0);
        Some(Self { authority: TestCa::new(), dir, bridge, machines, extra: "" })
    }

    /// Adds a host. Returns its number, namespace, address and directory.
    fn machine(&self) -> (u8, Namespace, String, PathBuf) {
        let number = self.machines.get() + 1;
        self.machines.set(number);
        let namespace = Namespace::new();
        let path = namespace.path();
        self.bridge.sh(&format!(
            "ip link add port{number} type veth peer name lan netns {path}
             ip link set port{number} master wire; ip link set port{number} up"
        ));
        let address = format!("10.88.0.{number}");
        namespace.sh(&format!(
            "ip link set lo up; ip link set lan up; ip addr add {address}/24 dev lan
             ip route add default via 10.88.0.254"
        ));
        let dir = self.dir.path().join(format!("machine{number}"));
        std::fs::create_dir(&dir).unwrap();
        (number, namespace, address, dir)
    }

    /// Disconnects a host silently: its packets are dropped.
    pub(crate) fn unplug(&self, agent: &Agent) {
        self.bridge.sh(&format!("ip link set port{} nomaster", agent.machine));
    }

    /// Reconnects a host.
    pub(crate) fn plug(&self, agent: &Agent) {
        self.bridge.sh(&format!("ip link set port{} master wire", agent.machine));
    }

    /// Adds a host with a configured but stopped agent, with a certificate for `role`.
    pub(crate) fn agent(&self, role: &str, more: &str) -> Agent {
        let (machine, namespace, address, dir) = self.machine();
        let tls = self.authority.certify(&dir.join("tls"), &format!("{role}.global.nomad"));
        let role = role.to_owned();
        let binary = env!("CARGO_BIN_EXE_stead").into();
        let agent = Agent {
            machine,
            namespace,
            address,
            dir,
            binary,
            role,
            extra: self.extra,
            child: None,
        };
        agent.configure(&tls, more);
        agent
    }

    /// Starts a single server and waits until it is the leader.
    pub(crate) fn server(&self) -> Agent {
        let mut server = self.agent("server", "server {\n  enabled = true\n  heartbeat_grace = \"500ms\"\n  min_heartbeat_ttl = \"500ms\"\n}");
        server.launch();
        server.wait_for_leader();
        server
    }

    /// Starts a client of `server` and waits until it is ready.
    pub(crate) fn client_of(&self, server: &Agent) -> Agent {
        let mut client = self.agent("client", &client_of(&server.address));
        client.launch();
        server.wait_for_nodes("ready", 1);
        client
    }
}

/// A job whose task prints one line to each stream and then sleeps.
pub(crate) const SLEEPER: &str = r#"
job "sleeper" {
  group "app" {
    task "main" {
      driver = "raw_exec"
      config {
        command = "/bin/sh"
        args    = ["-c", "echo $$ > ${NOMAD_ALLOC_DIR}/pid; echo out; echo err >&2; trap 'exit 0' INT; while :; do sleep 0.1; done"]
      }
      resources {
        cpu    = 20
        memory = 16
      }
    }
  }
}
"#;

/// A server and a client. Dropping it stops all jobs, also when a test fails.
pub(crate) struct Cluster {
    pub(crate) server: Agent,
    pub(crate) client: Agent,
}

impl Cluster {
    pub(crate) fn new(lan: &Lan) -> Self {
        let server = lan.server();
        let client = lan.client_of(&server);
        Self { server, client }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if !self.client.is_running() {
            self.client.launch();
        }
        self.server.clear();
    }
}

/// Returns the configuration of a client that joins the server at `address`.
pub(crate) fn client_of(address: &str) -> String {
    format!(
        "client {{\n  enabled = true\n  servers = [\"{address}\"]\n}}\nplugin \"raw_exec\" {{\n  config {{\n    enabled = true\n  }}\n}}"
    )
}

/// An agent on its own host.
pub(crate) struct Agent {
    machine: u8,
    pub(crate) namespace: Namespace,
    pub(crate) address: String,
    pub(crate) dir: PathBuf,
    /// The program that the next launch runs.
    pub(crate) binary: PathBuf,
    role: String,
    extra: &'static str,
    child: Option<Child>,
}

impl Agent {
    /// Writes the configuration. The API listens on loopback and RPC on the LAN.
    pub(crate) fn configure(&self, tls: &str, more: &str) {
        let has_acl_block = more.contains("acl {");
        let acl = if has_acl_block { "" } else { "acl {\n  enabled = false\n}\n" };
        let text = format!(
            "name = \"{}-{}\"\ndata_dir = \"{}\"\nbind_addr = \"{}\"\naddresses {{\n  http = \"127.0.0.1\"\n}}\n{acl}{tls}{more}\n{}",
            self.role,
            self.address.rsplit('.').next().unwrap(),
            self.dir.join("data").display(),
            self.address,
            self.extra
        );
        std::fs::write(self.dir.join("agent.hcl"), text).unwrap();
    }

    /// Starts or restarts the agent process.
    pub(crate) fn launch(&mut self) {
        self.launch_with(&[]);
    }

    /// Like `launch`, with extra flags.
    pub(crate) fn launch_with(&mut self, flags: &[&str]) {
        let log = File::options().create(true).append(true).open(self.log_path()).unwrap();
        let child = self.namespace.run(|| {
            Command::new(&self.binary)
                .args(["agent", "-log-level", "debug", "-config"])
                .arg(self.dir.join("agent.hcl"))
                .args(flags)
                .stdin(Stdio::null())
                .stdout(log.try_clone().unwrap())
                .stderr(log)
                .spawn()
                .unwrap()
        });
        self.child = Some(child);
    }

    /// Waits until the API responds and there is a leader.
    pub(crate) fn wait_for_leader(&self) {
        eventually("there is a leader", || {
            self.cli(&["operator", "api", "/v1/jobs"]).status.success().then_some(())
        });
    }

    /// Kills the agent process. Its tasks keep running.
    pub(crate) fn kill(&mut self) {
        self.end(Signal::SIGKILL);
    }

    /// Stops the agent gracefully, as a service manager does.
    pub(crate) fn terminate(&mut self) {
        self.end(Signal::SIGTERM);
    }

    fn end(&mut self, signal: Signal) {
        self.signal(signal);
        // A paused process would not handle the signal.
        self.signal(Signal::SIGCONT);
        if let Some(mut child) = self.child.take() {
            child.wait().unwrap();
        }
    }

    /// Sends a signal to the agent process, if it is running.
    pub(crate) fn signal(&self, signal: Signal) {
        if let Some(child) = &self.child {
            kill(Pid::from_raw(i32::try_from(child.id()).unwrap()), signal).unwrap_or_default();
        }
    }

    /// Returns the ID of the running agent process.
    pub(crate) fn pid(&self) -> u32 {
        self.child.as_ref().unwrap().id()
    }

    pub(crate) fn is_running(&self) -> bool {
        self.child.is_some()
    }

    /// Waits for the agent to exit, then restarts it.
    pub(crate) fn restart_after_exit(&mut self) {
        self.wait_for_exit();
        self.launch();
    }

    /// Waits for the agent to exit by itself.
    pub(crate) fn wait_for_exit(&mut self) {
        let mut child = self.child.take().unwrap();
        eventually("the agent exits", || child.try_wait().unwrap());
    }

    /// Waits for the agent to exit with an error, and returns its log.
    pub(crate) fn wait_for_failure(&mut self) -> String {
        let mut child = self.child.take().unwrap();
        let status = eventually("the agent exits", || child.try_wait().unwrap());
        assert!(!status.success());
        self.log()
    }

    fn log_path(&self) -> PathBuf {
        self.dir.join("agent.log")
    }

    pub(crate) fn log(&self) -> String {
        std::fs::read_to_string(self.log_path()).unwrap_or_default()
    }

    /// Waits until the agent logs a line that contains all of `words`.
    pub(crate) fn wait_for_log(&self, words: &[&str]) {
        eventually(&format!("{} logs {words:?}", self.role), || {
            let has_all = |line: &str| words.iter().all(|word| line.contains(word));
            self.log().lines().any(has_all).then_some(())
        });
    }

    /// Builds a `stead` command for this host.
    pub(crate) fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_stead"));
        command
            .args(args)
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .env("STEAD_ADDR", "http://127.0.0.1:4646")
            .current_dir(&self.dir)
            .stdin(Stdio::null());
        command
    }

    /// Runs `work` on this host.
    pub(crate) fn on<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        self.namespace.run(work)
    }

    /// Runs `stead` against this agent.
    pub(crate) fn cli(&self, args: &[&str]) -> Output {
        self.on(|| self.command(args).output().unwrap())
    }

    /// Runs `stead`, asserts that it succeeds and returns its stdout.
    pub(crate) fn ok(&self, args: &[&str]) -> String {
        let out = self.cli(args);
        let err = String::from_utf8_lossy(&out.stderr);
        assert!(out.status.success(), "stead {}: {}\n{err}", args.join(" "), out.status);
        String::from_utf8(out.stdout).unwrap()
    }

    /// Sends a GET request and parses the JSON response.
    pub(crate) fn api(&self, path: &str) -> Value {
        serde_json::from_str(&self.ok(&["operator", "api", path])).unwrap()
    }

    /// Registers a job.
    pub(crate) fn run_job(&self, name: &str, text: &str) {
        let path = self.dir.join(name);
        std::fs::write(&path, text).unwrap();
        self.ok(&["job", "run", "-detach", &path.to_string_lossy()]);
    }

    /// Waits until exactly `count` nodes have `status`.
    pub(crate) fn wait_for_nodes(&self, status: &str, count: usize) {
        eventually(&format!("{count} nodes are {status}"), || {
            let out = self.cli(&["operator", "api", "/v1/nodes"]);
            let nodes: Value = serde_json::from_slice(&out.stdout).ok()?;
            let are = nodes.as_array()?.iter().filter(|node| node["Status"] == status).count();
            (are == count).then_some(())
        });
    }

    /// Waits until an allocation of `job` has the client status `status`, and returns it.
    pub(crate) fn alloc_with(&self, job: &str, status: &str) -> Value {
        eventually(&format!("an allocation of {job} is {status}"), || {
            let allocs = self.api(&format!("/v1/job/{job}/allocations"));
            allocs.as_array()?.iter().find(|alloc| alloc["ClientStatus"] == status).cloned()
        })
    }

    /// Returns the `/proc` directory of a [`SLEEPER`] task on this node. Waits for its PID file,
    /// which appears shortly after the task starts.
    pub(crate) fn process_of(&self, alloc: &str) -> PathBuf {
        let file = self.dir.join("data/alloc").join(alloc).join("alloc/pid");
        eventually("the task wrote its pid", || {
            let text = std::fs::read_to_string(&file).ok()?;
            Some(Path::new("/proc").join(text.strip_suffix('\n')?))
        })
    }

    /// Stops every job in the cluster and waits until no allocation runs. Call this on a server.
    pub(crate) fn clear(&mut self) {
        if self.child.is_none() {
            self.launch();
        }
        self.wait_for_leader();
        let jobs = self.cli(&["operator", "api", "/v1/jobs?namespace=*"]);
        let jobs: Value = serde_json::from_slice(&jobs.stdout).unwrap_or_default();
        for job in jobs.as_array().into_iter().flatten() {
            self.cli(&["job", "stop", "-purge", "-detach", job["ID"].as_str().unwrap_or_default()]);
        }
        eventually("no allocation runs", || {
            let out = self.cli(&["operator", "api", "/v1/allocations?namespace=*"]);
            let text = String::from_utf8_lossy(&out.stdout);
            let runs = ["running", "pending"]
                .iter()
                .any(|status| text.contains(&format!("\"ClientStatus\":\"{status}\"")));
            (!runs).then_some(())
        });
        self.cli(&["system", "gc"]);
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("-- the log of {} --\n{}", self.role, self.log());
        }
        self.terminate();
    }
}
