//! A real Consul agent in development mode, for a test that has a network namespace of its own.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use serde_json::Value;
use stead_testkit::lab::eventually;
use tempfile::TempDir;

/// Address of the HTTP API, in the test's namespace.
pub(crate) const ADDRESS: &str = "127.0.0.1:8500";
/// The management token, if ACLs are enabled.
pub(crate) const TOKEN: &str = "1f0c2f0e-6f55-4d0b-9d0a-6d7f5b1c9e11";

/// Listens in the namespace of the calling thread, and is killed when dropped.
pub(crate) struct ConsulServer {
    program: PathBuf,
    dir: TempDir,
    child: Option<Child>,
}

impl ConsulServer {
    /// Prepares a server. Returns `None` and records a skip if Consul cannot be installed.
    pub(crate) fn new() -> Option<Self> {
        let program = stead_testkit::conda_program("consul")?;
        Some(Self { program, dir: tempfile::tempdir().unwrap(), child: None })
    }

    /// Returns the working directory of the server and of [`Self::cli`].
    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Starts the server with an empty state and the additional configuration `hcl`.
    pub(crate) fn start(&mut self, hcl: &str) {
        let log = File::create(self.dir().join("consul.log")).unwrap();
        let child = Command::new(&self.program)
            .args(["agent", "-dev", "-bind=127.0.0.1", "-node=consul-1", "-log-level=warn"])
            .args(["-hcl", "disable_update_check = true", "-hcl", "connect { enabled = false }"])
            .args(["-hcl", hcl])
            .env_clear()
            .current_dir(self.dir())
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn();
        self.child = Some(child.unwrap());
        eventually("Consul has a leader", || {
            let exited = self.child.as_mut().unwrap().try_wait().unwrap();
            let log = || std::fs::read_to_string(self.dir().join("consul.log"));
            assert!(exited.is_none(), "{:?}", log());
            api("GET", "catalog/service/consul", "")?.get(0).map(drop)
        });
    }

    /// Kills the server.
    pub(crate) fn stop(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }

    /// Runs `consul` with `args` and the management token, and asserts success.
    pub(crate) fn cli(&self, args: &[&str]) {
        let mut command = Command::new(&self.program);
        command.args(args).env_clear().current_dir(self.dir());
        command.envs([("CONSUL_HTTP_ADDR", ADDRESS), ("CONSUL_HTTP_TOKEN", TOKEN)]);
        let output = command.output().unwrap();
        assert!(output.status.success(), "{args:?}: {output:?}");
    }
}

impl Drop for ConsulServer {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Returns the configuration that enables ACLs, and denies what no token allows.
pub(crate) fn acl_config() -> String {
    format!("acl {{ enabled = true, default_policy = \"deny\", tokens {{ master = {TOKEN:?} }} }}")
}

/// Sends a request for `path` below `/v1` with the management token. Returns `None` if it fails,
/// and `null` for an empty response.
pub(crate) fn api(method: &str, path: &str, body: &str) -> Option<Value> {
    let output = Command::new("curl")
        .args(["-sf", "--noproxy", "*", "-X", method, "--data-raw", body, "-H"])
        .arg(format!("X-Consul-Token: {TOKEN}"))
        .arg(format!("http://{ADDRESS}/v1/{path}"))
        .output()
        .unwrap();
    output.status.success().then(|| serde_json::from_slice(&output.stdout).unwrap_or_default())
}
