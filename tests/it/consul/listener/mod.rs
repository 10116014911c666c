//! The Consul-compatible listener and the `stead consul` commands, with Consul's real clients.

mod access;
mod keys;
mod proxies;
mod shapes;

use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use serde_json::Value;

const ENABLED: &str = "consul {\nbuiltin_api {\nenabled = true\n}\n}\nacl {\nenabled = false\n}\n";

/// A program that runs in the network namespace of the calling thread until it is dropped.
struct Daemon(Child);

impl Daemon {
    /// Starts `program` in `dir`, where it writes its log.
    fn start(program: &Path, dir: &Path, args: &[&str]) -> Self {
        let log = dir.join(program.file_name().unwrap()).with_extension("log");
        let log = File::create(log).unwrap();
        let mut command = Command::new(program);
        command.args(args).env_clear().current_dir(dir).stdin(Stdio::null());
        Self(command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap())
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        self.0.kill().unwrap_or_default();
        drop(self.0.wait());
    }
}

#[derive(Debug)]
struct Reply {
    /// 0 if the connection failed.
    status: u16,
    index: u64,
    body: String,
}

impl Reply {
    fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_default()
    }
}

/// Sends a request from the network namespace of the calling thread.
fn curl(url: &str, args: &[&str]) -> Reply {
    let trailer = "\n%{http_code} %header{x-consul-index}";
    let mut command = Command::new("curl");
    command.args(["-q", "-sg", "--noproxy", "*", "-m", "60", "-w", trailer, url]).args(args);
    let text = String::from_utf8_lossy(&command.output().unwrap().stdout).into_owned();
    let (body, trailer) = text.rsplit_once('\n').unwrap();
    let (status, index) = trailer.split_once(' ').unwrap();
    let (status, index) = (status.parse().unwrap(), index.parse().unwrap_or_default());
    Reply { status, index, body: body.to_owned() }
}

fn send(method: &str, path: &str, body: &str) -> Reply {
    curl(&format!("http://127.0.0.1:8500/v1/{path}"), &["-X", method, "--data-binary", body])
}

fn get(path: &str) -> Reply {
    curl(&format!("http://127.0.0.1:8500/v1/{path}"), &[])
}
