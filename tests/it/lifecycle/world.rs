//! The real system of one run: a server, a client, a registry and a backup target.

use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{fs, io};

use serde_json::Value;
use stead_testkit::lab::{Namespace, TestCa};

use super::access::FRIEND;
use super::host::{Disk, Host, STEAD, with_switch};
use super::http::{self, Response};
use super::images::Images;

/// The names of the hosts. The first is the server, at 10.0.0.2.
pub(super) const HOSTS: [&str; 2] = ["one", "two"];
/// Deadline of every wait. A campaign overloads the machine on purpose.
const TIMEOUT: Duration = Duration::from_mins(2);
/// Lines of each agent's log that a failure prints.
const LOG_LINES: usize = 40;

pub(super) struct World {
    hosts: [Mutex<Host>; 2],
    pub(super) images: Images,
    /// All hosts see this directory at the same path.
    pub(super) dir: PathBuf,
}

/// Polls `check` until it succeeds. Panics with its last error after the deadline.
#[track_caller]
pub(super) fn until<T>(mut check: impl FnMut() -> Result<T, String>) -> T {
    let start = Instant::now();
    loop {
        match check() {
            Ok(value) => return value,
            Err(state) => assert!(start.elapsed() < TIMEOUT, "the system does not settle: {state}"),
        }
        let pause = start.elapsed() / 4;
        std::thread::park_timeout(pause.clamp(Duration::from_millis(50), Duration::from_secs(1)));
    }
}

/// Repeats `check`, which asserts a condition, for `duration`.
pub(super) fn throughout(duration: Duration, mut check: impl FnMut()) {
    let start = Instant::now();
    while start.elapsed() <= duration {
        check();
        std::thread::park_timeout(Duration::from_millis(500));
    }
    check();
}

/// Returns the items of a JSON array, or none.
pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

impl World {
    /// Runs `test` on a thread with its own mounts and network, which end with it.
    pub(super) fn with(binary: &Path, test: impl FnOnce(&Self) + Send) {
        with_switch("10.0.0", |dir, switch| {
            switch.namespace.sh(&format!("ip addr add {FRIEND}/24 dev wire"));
            let hosts = [0, 1].map(|index: u8| {
                let network = Namespace::new();
                switch.attach(&network, "eth0", index + 2);
                network.sh("ip route add default via 10.0.0.1");
                Mutex::new(Host::new(
                    HOSTS[usize::from(index)],
                    dir,
                    binary,
                    network,
                    &Disk::DEFAULT,
                ))
            });
            let images = Images::start("10.0.0.1");
            let world = Self { hosts, images, dir: dir.into() };
            world.install();
            test(&world);
        });
    }

    fn install(&self) {
        let authority = TestCa::new();
        for (index, role) in ["server", "client"].into_iter().enumerate() {
            let host = self.host(index);
            let dir = host.on_disk("/etc/stead");
            let tls = authority.certify(&dir, &format!("{role}.global.nomad"));
            let tls = tls.replace(dir.to_str().unwrap(), "/etc/stead");
            let config = format!(
                r#"data_dir = "/var/lib/stead"
bind_addr = "10.0.0.{number}"
addresses {{ http = "127.0.0.1" }}
acl {{ enabled = false }}
mesh {{ enabled = false }}
ingress {{ traefik_tags = true }}
server {{
  enabled         = {is_server}
  heartbeat_grace = "10m"
}}
client {{
  enabled             = true
  servers             = ["10.0.0.2"]
  cgroup_parent       = "{cgroup}"
  cpu_total_compute   = 20000
  host_volumes_dir    = "{volumes}"
  insecure_registries = ["http://{registry}"]
}}
{tls}"#,
                number = index + 2,
                is_server = index == 0,
                cgroup = host.cgroup,
                volumes = Disk::Volumes.mount_point(),
                registry = self.images.registry.host,
            );
            fs::write(dir.join("stead.hcl"), config).unwrap();
            host.start_agent();
        }
        until(|| {
            let ready = items(&self.get("nodes")).filter(|it| it["Status"] == "ready").count();
            if ready == 2 { Ok(()) } else { Err(format!("{ready} nodes are ready")) }
        });
        self.cli(0, &format!("backup init -no-backup {}", self.target().display())).unwrap();
        let schedules = "-schedule off -prune-schedule off -check-schedule off";
        self.cli(0, &format!("backup configure -keep-last 2 {schedules}")).unwrap();
        fs::write(self.dir.join("key"), text(&self.get("backup/key")["Key"])).unwrap();
    }

    pub(super) fn host(&self, index: usize) -> MutexGuard<'_, Host> {
        self.hosts[index].lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs `stead` on a host, and returns its output.
    pub(super) fn cli(&self, host: usize, arguments: &str) -> Result<String, String> {
        let script = format!("exec timeout {} {STEAD} {arguments} 2>&1", TIMEOUT.as_secs());
        let mut command = self.host(host).shell(&script);
        let output = command.output().unwrap();
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        if output.status.success() { Ok(printed) } else { Err(printed) }
    }

    /// Sends one request to the server. `path` is relative to `/v1/`.
    pub(super) fn send(&self, method: &str, path: &str, body: &Value) -> io::Result<Response> {
        let socket = self.host(0).on_disk("/var/lib/stead/api.sock");
        let stream = UnixStream::connect(socket)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let body = if body.is_null() { String::new() } else { body.to_string() };
        http::send(stream, &format!("{method} /v1/{path}"), "application/json", body.as_bytes())
    }

    /// Reads `path` as soon as the server responds. Returns null if it is not found.
    pub(super) fn get(&self, path: &str) -> Value {
        until(|| match self.send("GET", path, &Value::Null) {
            Ok(Response { status: 200, body, .. }) => serde_json::from_str(&body).or(Err(body)),
            Ok(Response { status: 404, .. }) => Ok(Value::Null),
            Ok(Response { body, .. }) => Err(format!("{path}: {body}")),
            Err(error) => Err(format!("{path}: {error}")),
        })
    }

    /// Returns the directory to which the agents send backups.
    pub(super) fn target(&self) -> PathBuf {
        self.dir.join("target")
    }

    /// Returns the directory of the repository, which is not the target while that is down.
    pub(super) fn repository(&self) -> PathBuf {
        Some(self.dir.join("offline")).filter(|it| it.exists()).unwrap_or_else(|| self.target())
    }

    pub(super) fn take_target_down(&self) {
        fs::rename(self.repository(), self.dir.join("offline")).unwrap();
    }

    pub(super) fn has_fault(&self) -> bool {
        self.repository() != self.target() || (0..2).any(|it| !self.host(it).faults.is_empty())
    }

    /// Brings back the target and all disks.
    pub(super) fn repair(&self) {
        fs::rename(self.repository(), self.target()).unwrap();
        for index in 0..2 {
            self.host(index).repair();
        }
    }

    /// Returns the ends of the logs, and the events of each task that has not completed.
    pub(super) fn diagnosis(&self) -> String {
        let mut lines = Vec::new();
        for (index, name) in HOSTS.iter().enumerate() {
            let log = self.host(index).log();
            let end = log.lines().skip(log.lines().count().saturating_sub(LOG_LINES));
            lines.extend(end.map(|line| format!("{name}: {line}")));
        }
        let body = self.send("GET", "allocations", &Value::Null).map(|it| it.body);
        let allocs: Value = serde_json::from_str(&body.unwrap_or_default()).unwrap_or_default();
        for alloc in items(&allocs).filter(|it| it["ClientStatus"] != "complete") {
            let events = &alloc["TaskStates"][text(&alloc["TaskGroup"])]["Events"];
            let events: Vec<_> = items(events).map(|it| text(&it["DisplayMessage"])).collect();
            let state = ["Name", "NodeName", "DesiredStatus", "ClientStatus"];
            lines.push(format!("{}: {events:?}", state.map(|it| text(&alloc[it])).join(" ")));
        }
        for app in super::apps::APPS {
            let (Ok(history) | Err(history)) = self.cli(0, &format!("job history -p {app}"));
            lines.extend(history.lines().take(LOG_LINES).map(|line| format!("{app}: {line}")));
        }
        lines.join("\n")
    }
}
