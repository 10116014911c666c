//! Three hosts that are both servers and clients, with the default timeouts, ACLs and mesh.

use std::fs;
use std::net::TcpListener;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde_json::Value;
use stead_testkit::lab::{Namespace, TestCa, succeed};

use crate::alerts::receiver::Receiver;
use crate::lifecycle::host::{Disk, Host, STEAD, await_exit, with_switch};
use crate::lifecycle::records::entries;
use crate::lifecycle::world::{items, text, until};
use crate::lifecycle::{binary, http};

pub(super) const NAMES: [&str; 3] = ["one", "two", "three"];
/// Lines of each agent's log that a failure prints.
const LOG_LINES: usize = 80;

#[derive(Debug, Clone, Copy)]
pub(super) enum Fault {
    PowerCut,
    /// The host reaches no other host, but visitors still reach it.
    Partition,
    FrozenAgent,
}

pub(super) struct Cluster {
    hosts: [Mutex<Host>; 3],
    /// All hosts see this directory at the same path.
    pub(super) dir: PathBuf,
}

pub(super) fn address(host: usize) -> String {
    format!("10.0.0.{}", host + 2)
}

pub(super) fn others(host: usize) -> [usize; 2] {
    [(host + 1) % 3, (host + 2) % 3]
}

/// Connects or disconnects the host's cable.
fn set_port(host: usize, setting: &str) {
    let port = format!("port{}", host + 2);
    succeed(Command::new("ip").args(["link", "set", port.as_str()]).args(setting.split(' ')));
}

/// Takes the fields after the name in `/proc/PID/stat`. A process that is killed while it waits for a
/// hung disk stays listed, but runs no more code.
fn is_live(stat: &str) -> bool {
    const PF_EXITING: u64 = 4;
    const SIGKILL_MASK: u64 = 1 << 8;
    let field = |index: usize| stat.split(' ').nth(index).unwrap().parse::<u64>().unwrap();
    let (flags, pending_signals) = (field(6), field(28));
    flags & PF_EXITING == 0 && pending_signals & SIGKILL_MASK == 0
}

impl Cluster {
    /// Runs `test` on a thread with its own mounts and network. Each host has the image `archive`,
    /// and ext4 on the disks `ext4`.
    pub(super) fn with(archive: &Path, ext4: &[Disk], test: impl FnOnce(&Self) + Send) {
        with_switch("10.0.0", |dir, switch| {
            let hosts = [0, 1, 2].map(|index: u8| {
                let network = Namespace::new();
                switch.attach(&network, "eth0", index + 2);
                network.sh("ip route add default via 10.0.0.1");
                let mut host =
                    Host::new(NAMES[usize::from(index)], dir, &binary(), network, &Disk::DEFAULT);
                if !ext4.is_empty() {
                    host.format_ext4(ext4);
                }
                Mutex::new(host)
            });
            let cluster = Self { hosts, dir: dir.into() };
            cluster.install();
            cluster.load_image(archive);
            test(&cluster);
        });
    }

    fn install(&self) {
        let authority = TestCa::new();
        for index in 0..3 {
            let host = self.host(index);
            let dir = host.on_disk("/etc/stead");
            let tls = authority.certify(&dir, "server.global.nomad");
            let tls = tls.replace(dir.to_str().unwrap(), "/etc/stead");
            let config = format!(
                r#"data_dir = "/var/lib/stead"
bind_addr = "{own}"
addresses {{ http = "127.0.0.1" }}
server {{
  enabled          = true
  bootstrap_expect = 3
  retry_join       = {peers:?}
}}
client {{
  enabled           = true
  cgroup_parent     = "{cgroup}"
  cpu_total_compute = 20000
  host_volumes_dir  = "{volumes}"
}}
{tls}"#,
                own = address(index),
                peers = others(index).map(address),
                cgroup = host.cgroup,
                volumes = Disk::Volumes.mount_point(),
            );
            fs::write(dir.join("stead.hcl"), config).unwrap();
            host.start_agent();
        }
        self.await_nodes();
    }

    /// Copies the unpacked image to the other hosts, because a debug build unpacks slowly.
    fn load_image(&self, archive: &Path) {
        self.cli(0, &format!("image load {}", archive.display())).unwrap();
        let store = self.host(0).on_disk("/var/lib/stead/images");
        for host in others(0) {
            self.sh(host, &format!("cp -a {} /var/lib/stead", store.display()));
            self.host(host).kill_agent();
            self.await_nodes();
        }
    }

    /// Waits until every host reports three ready nodes.
    pub(super) fn await_nodes(&self) {
        for host in 0..3 {
            until(|| {
                let nodes = self.get(host, "nodes")?;
                let ready = items(&nodes).filter(|it| it["Status"] == "ready").count();
                if ready == 3 { Ok(()) } else { Err(format!("{ready} nodes are ready")) }
            });
        }
    }

    pub(super) fn host(&self, index: usize) -> MutexGuard<'_, Host> {
        self.hosts[index].lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn sh(&self, host: usize, script: &str) {
        let mut command = self.host(host).shell(script);
        succeed(&mut command);
    }

    /// Runs `stead` in the shared directory, and returns its output.
    pub(super) fn cli(&self, host: usize, arguments: &str) -> Result<String, String> {
        let script =
            format!("cd {}; exec timeout 180 {STEAD} {arguments} 2>&1", self.dir.display());
        let mut command = self.host(host).shell(&script);
        let output = command.output().unwrap();
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        if output.status.success() { Ok(printed) } else { Err(printed) }
    }

    pub(super) fn get(&self, host: usize, path: &str) -> Result<Value, String> {
        let socket = self.host(host).on_disk("/var/lib/stead/api.sock");
        let response = UnixStream::connect(socket).and_then(|stream| {
            stream.set_read_timeout(Some(Duration::from_secs(10)))?;
            http::send(stream, &format!("GET /v1/{path}"), "application/json", &[])
        });
        let body = response.map_err(|error| format!("{path}: {error}"))?.body;
        serde_json::from_str(&body).map_err(|_| format!("{path}: {body}"))
    }

    pub(super) fn make_leader(&self, host: usize) {
        let wanted = format!("{}:4647", address(host));
        until(|| {
            if text(&self.get(host, "status/leader")?) == wanted {
                return Ok(());
            }
            Err(self
                .cli(host, &format!("operator raft transfer-leadership -peer-address {wanted}"))?)
        });
    }

    /// Returns the host's PIDs of the live processes with this name.
    pub(super) fn processes(&self, host: usize, name: &str) -> Vec<String> {
        let (host, name) = (self.host(host), format!(" ({name}) "));
        let pid = |process: PathBuf| {
            let stat = fs::read_to_string(process.join("stat")).ok()?;
            let (pid, state) = stat.split_once(name.as_str())?;
            is_live(state).then(|| pid.to_owned())
        };
        entries(&host.inside("/proc")).filter_map(pid).collect()
    }

    pub(super) fn runs_database(&self, host: usize) -> bool {
        !self.processes(host, "postgres").is_empty()
    }

    pub(super) fn signal_agent(&self, host: usize, signal: &str) {
        self.sh(host, &format!("read pid </run/agent.pid; kill -{signal} $pid"));
    }

    pub(super) fn stop_agent(&self, host: usize) {
        let agent = self.host(host).begin_stop();
        await_exit(&agent);
    }

    /// Powers the host off cleanly. The repair of a power cut boots it.
    pub(super) fn shut_down(&self, host: usize) {
        let agent = self.host(host).begin_shutdown();
        await_exit(&agent);
        self.inject(Fault::PowerCut, host);
    }

    pub(super) fn add_webhook(&self) -> Receiver {
        let receiver = Receiver::on(TcpListener::bind("10.0.0.1:8000").unwrap());
        self.cli(0, &format!("alert add webhook {}", receiver.url())).unwrap();
        receiver
    }

    pub(super) fn inject(&self, fault: Fault, host: usize) {
        match fault {
            Fault::PowerCut => {
                set_port(host, "nomaster");
                self.host(host).reboot_without_disks();
            }
            Fault::Partition => self.edit_neighbours(host, "replace lladdr 02:00:00:00:00:99"),
            Fault::FrozenAgent => self.signal_agent(host, "STOP"),
        }
    }

    pub(super) fn repair(&self, fault: Fault, host: usize) {
        match fault {
            Fault::PowerCut => {
                set_port(host, "master wire");
                self.host(host).reboot();
            }
            Fault::Partition => self.edit_neighbours(host, "del"),
            Fault::FrozenAgent => self.signal_agent(host, "CONT"),
        }
    }

    /// Packets to a wrong hardware address are lost without an error.
    fn edit_neighbours(&self, host: usize, change: &str) {
        for (from, to) in others(host).into_iter().flat_map(|it| [(host, it), (it, host)]) {
            self.sh(from, &format!("ip neigh {change} to {} dev eth0", address(to)));
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for host in (0..3).filter(|_| std::thread::panicking()) {
            let log = self.host(host).log();
            let lines: Vec<_> = log.lines().filter(|it| !it.contains("peer server is")).collect();
            for line in &lines[lines.len().saturating_sub(LOG_LINES)..] {
                println!("{}: {line}", NAMES[host]);
            }
            let Ok(allocs) = self.get(host, "allocations") else { continue };
            for alloc in items(&allocs) {
                let events = &alloc["TaskStates"][text(&alloc["TaskGroup"])]["Events"];
                let events: Vec<_> = items(events).map(|it| text(&it["DisplayMessage"])).collect();
                let state = ["Name", "NodeName", "DesiredStatus", "ClientStatus"];
                println!("{}: {events:?}", state.map(|it| text(&alloc[it])).join(" "));
            }
            for path in ["standby", "failovers"] {
                println!("{}", self.get(host, path).unwrap_or_default());
            }
        }
    }
}
