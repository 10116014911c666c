//! Runs the real binary as an agent for a benchmark, and stops it and its tasks afterwards.

use std::collections::BTreeSet;
#[path = "wait.rs"]
pub(crate) mod wait;

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::Write as _;
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Child;

use serde_json::Value;
use stead_sys::command::command;
use tempfile::TempDir;
pub(crate) use wait::{eventually, pause};

use crate::http_client::HttpClient;

/// A running agent with a temporary data directory.
pub(crate) struct Agent {
    pub(crate) child: Child,
    pub(crate) dir: TempDir,
    pub(crate) address: String,
}

impl Agent {
    /// Starts an agent with its data below `parent`, synced as in production, and waits until its
    /// node is ready.
    pub(crate) fn start(parent: &Path) -> Self {
        Self::start_program(&binary(), parent)
    }

    /// Like [`Self::start`], for any program that reads Nomad's configuration.
    pub(crate) fn start_program(program: &OsStr, parent: &Path) -> Self {
        Self::start_with(program, parent, &[])
    }

    /// Like [`Self::start_program`], with further top-level `blocks` in the configuration.
    pub(crate) fn start_with(program: &OsStr, parent: &Path, blocks: &[(&str, Value)]) -> Self {
        let dir = tempfile::Builder::new().prefix("stead-bench-").tempdir_in(parent).unwrap();
        let path = dir.path().canonicalize().unwrap();
        let free = || TcpListener::bind("127.0.0.1:0").unwrap();
        let (http, rpc) = (free(), free());
        let port = |listener: &TcpListener| listener.local_addr().unwrap().port();
        let mut config = serde_json::json!({
            "name": "bench",
            "data_dir": path.join("data"),
            "ports": { "http": port(&http), "rpc": port(&rpc) },
            "bind_addr": "127.0.0.1",
            "advertise": { "http": "127.0.0.1", "rpc": "127.0.0.1", "serf": "127.0.0.1" },
            "disable_update_check": true,
            "acl": { "enabled": false },
            "server": { "enabled": true, "bootstrap_expect": 1 },
            "client": { "enabled": true },
            "plugin": { "raw_exec": { "config": { "enabled": true } } },
        });
        for (name, block) in blocks {
            config[*name] = block.clone();
        }
        let address = format!("127.0.0.1:{}", port(&http));
        drop((http, rpc));
        std::fs::write(path.join("agent.json"), config.to_string()).unwrap();
        let agent = Self { child: launch(program, &path), dir, address };
        eventually("the node is ready", || {
            let nodes = HttpClient::tcp(&agent.address).ok()?.get("/v1/nodes");
            let is_ready = nodes.status == 200 && nodes.json()[0]["Status"] == "ready";
            is_ready.then_some(())
        });
        agent
    }

    pub(crate) fn wire(&self) -> HttpClient<TcpStream> {
        HttpClient::tcp(&self.address).unwrap()
    }

    /// Purges every job with live allocations, waits for them to stop, and triggers garbage
    /// collection.
    fn stop_jobs(&mut self) -> std::io::Result<()> {
        let mut wire = HttpClient::tcp(&self.address)?;
        let alive =
            "/v1/allocations?filter=ClientStatus==%22running%22+or+ClientStatus==%22pending%22";
        let running = wire.get(alive).json();
        let jobs: BTreeSet<&str> = list(&running).filter_map(|one| one["JobID"].as_str()).collect();
        for id in jobs {
            wire.send("DELETE", &format!("/v1/job/{id}?purge=true"), "");
        }
        eventually("the tasks have stopped", || {
            list(&wire.get(alive).json()).next().is_none().then_some(())
        });
        if list(&wire.get("/v1/allocations?per_page=1").json()).next().is_some() {
            wire.send("PUT", "/v1/system/gc", "");
        }
        Ok(())
    }
}

/// Returns the binary under test. `STEAD_BINARY` selects another build, such as a packaged or older
/// one.
pub(crate) fn binary() -> OsString {
    std::env::var_os("STEAD_BINARY").unwrap_or_else(|| env!("CARGO_BIN_EXE_stead").into())
}

/// Spawns the agent with the configuration in the directory `path`.
pub(crate) fn launch(program: &OsStr, path: &Path) -> Child {
    let log = File::options().create(true).append(true).open(path.join("agent.log")).unwrap();
    command(program)
        .args(["agent", "-config"])
        .arg(path.join("agent.json"))
        .stdout(log.try_clone().unwrap())
        .stderr(log)
        .spawn()
        .unwrap()
}

fn list(json: &Value) -> impl Iterator<Item = &Value> {
    json.as_array().into_iter().flatten()
}

impl Drop for Agent {
    fn drop(&mut self) {
        let stopped = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| self.stop_jobs()));
        if std::thread::panicking() || !matches!(stopped, Ok(Ok(()))) {
            let log = std::fs::read_to_string(self.dir.path().join("agent.log"));
            let log = log.unwrap_or_default();
            let from = log.floor_char_boundary(log.len().saturating_sub(4000));
            drop(writeln!(std::io::stderr(), "-- the agent's log --\n{}", &log[from..]));
        }
        let pid = nix::unistd::Pid::from_raw(i32::try_from(self.child.id()).unwrap());
        let _ = nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGTERM);
        drop(self.child.wait());
    }
}
