//! The hosts of the lived-in server. Each has a public network and a tailnet, with IPv4 and IPv6.
//! The test's thread has the address 1 in both.

use std::collections::BTreeMap;
use std::fs;
use std::net::{IpAddr, Ipv6Addr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{PoisonError, RwLock};

use stead_testkit::lab::{Namespace, succeed};

use super::DIR;
use super::audit::{START_TIMEOUT, within};
use crate::lifecycle::host::{Disk, Host};

/// The prefix of the public IPv4 network.
pub(super) const INTERNET: &str = "203.0.113";
pub(super) const MAX_HOSTS: usize = 8;
const NAMES: [&str; MAX_HOSTS] = ["ash", "beech", "cedar", "elm", "fir", "hazel", "larch", "maple"];
const DISKS: [Disk; 2] = [Disk::Data, Disk::Media];
const COMMAND_TIMEOUT_SECS: u32 = 900;
/// Lines of each agent's log that a failure prints.
const LOG_LINES: usize = 60;

/// The last part of a host's addresses. It is never reused.
pub(super) type Number = u8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Network {
    Public,
    Tailnet,
}

impl Network {
    /// Returns the IPv4 and the IPv6 address.
    pub(super) fn addresses(self, host: Number) -> [IpAddr; 2] {
        let (v4, [a, b, c]) = match self {
            Self::Public => ([203, 0, 113, host], [0x2001, 0xdb8, 0]),
            Self::Tailnet => ([100, 64, 0, host], [0xfd7a, 0x115c, 0xa1e0]),
        };
        [v4.into(), Ipv6Addr::new(a, b, c, 0, 0, 0, 0, host.into()).into()]
    }

    fn configure(self, link: &str, host: Number) -> String {
        let [v4, v6] = self.addresses(host);
        format!(
            "sysctl -qw net.ipv6.conf.{link}.accept_dad=0
             ip link set {link} address 02:00:00:00:0{}:{host:02x} up
             ip addr replace {v4}/24 dev {link}; ip addr add {v6}/64 dev {link} nodad",
            self as u8
        )
    }
}

/// The service manager of the hosts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Init {
    /// `tests/it/docs/systemctl.py`.
    StandIn,
    Systemd,
}

pub(super) struct Output {
    pub(super) code: i32,
    /// Both streams.
    pub(super) text: String,
}

impl Output {
    /// Returns the last lines, which have the cause of a failure.
    pub(super) fn end(&self) -> String {
        let lines: Vec<_> = self.text.lines().collect();
        lines[lines.len().saturating_sub(3)..].join(" / ")
    }
}

pub(super) struct Hosts {
    /// All hosts see this directory at the same path.
    pub(super) lab: PathBuf,
    registry: String,
    init: Init,
    all: RwLock<BTreeMap<Number, Host>>,
    /// The hosts that visitors know. The owner works on the first.
    pub(super) members: RwLock<Vec<Number>>,
}

impl Hosts {
    pub(super) fn new(lab: &Path, binary: &Path, registry: &str, init: Init) -> Self {
        let switch = Namespace::current();
        switch.sh("ip link add tailnet type bridge");
        switch.sh(&Network::Public.configure("wire", 1));
        switch.sh(&Network::Tailnet.configure("tailnet", 1));
        // Symbols would double the time of each installation.
        let script = "strip -o stead \"$0\"; mkdir etc; cp -a /etc/alternatives /etc/protocols etc
                      cp --parents /etc/ssl/certs/ca-certificates.crt .
                      ssh-keygen -q -t ed25519 -N '' -f ssh-key";
        succeed(Command::new("sh").args(["-ec", script]).arg(binary).current_dir(lab));
        fs::write(lab.join("systemctl"), include_str!("../../docs/systemctl.py")).unwrap();
        let (all, members) = Default::default();
        Self { lab: lab.into(), registry: registry.into(), init, all, members }
    }

    pub(super) fn members(&self) -> Vec<Number> {
        self.members.read().unwrap().clone()
    }

    pub(super) fn home(&self) -> Number {
        self.members()[0]
    }

    /// Boots a host without stead, whose disks are empty.
    pub(super) fn rent(&self) -> Number {
        let index = self.all.read().unwrap().len();
        let (number, binary) = (Number::try_from(index + 2).unwrap(), self.lab.join("stead"));
        let mut host = Host::new(NAMES[index], &self.lab, &binary, Namespace::new(), &DISKS);
        host.format_ext4(&DISKS);
        let config = format!(
            "client {{\n cgroup_parent = {:?}\n cpu_total_compute = 20000\n \
             insecure_registries = [\"http://{}\"]\n}}\n",
            host.cgroup, self.registry
        );
        fs::create_dir(host.on_disk("/etc/stead")).unwrap();
        fs::write(host.on_disk("/etc/stead/lab.hcl"), config).unwrap();
        self.all.write().unwrap().insert(number, host);
        self.power_on(number);
        number
    }

    pub(super) fn power_on(&self, number: Number) {
        let network = Namespace::new();
        for (kind, bridge, link) in
            [(Network::Public, "wire", "eth0"), (Network::Tailnet, "tailnet", "tailscale0")]
        {
            Namespace::current().sh(&format!(
                "ip link add {bridge}{number} up master {bridge} type veth peer name {link} netns {}",
                network.path()
            ));
            network.sh(&kind.configure(link, number));
        }
        for gateway in Network::Public.addresses(1) {
            network.sh(&format!("ip route add default via {gateway}"));
        }
        self.with(number, |host| {
            host.network = network;
            host.reboot_without_disks();
            host.mount_all();
        });
        let root = self.on_disk(number, "/");
        self.must(number, &format!("root={}\n{}", root.display(), include_str!("boot.sh")));
        let start = match self.init {
            Init::StandIn => {
                "install $lab/systemctl /usr/local/bin
                 if systemctl is-enabled stead; then systemctl start stead; fi"
            }
            Init::Systemd => {
                self.with(number, |it| {
                    it.exec_init(&format!("bash {DIR}/systemd.sh {}", it.cgroup));
                });
                "timeout 120 sh -c 'until systemctl is-active -q multi-user.target; do sleep 0.2; done'"
            }
        };
        self.must(number, start);
    }

    /// Shuts a host down cleanly.
    pub(super) fn shut_down(&self, number: Number) {
        if self.init == Init::Systemd {
            // The end of the host may kill the command.
            self.run(number, "systemctl exit");
            let is_off =
                || if self.with(number, |it| it.is_on()) { Err("the host is on") } else { Ok(()) };
            within(START_TIMEOUT, is_off).unwrap();
            let agent = fs::read_to_string(self.on_disk(number, "/etc/wireguard/agent-at-stop"));
            assert_eq!(agent.unwrap(), "inactive\n", "the tunnel stops before the agent");
        } else {
            self.must(number, "touch /run/stopping; systemctl stop stead");
        }
        self.cut_power(number);
    }

    pub(super) fn cut_power(&self, number: Number) {
        Namespace::current().sh(&format!("ip link del wire{number}; ip link del tailnet{number}"));
        self.with(number, Host::reboot_without_disks);
    }

    /// Powers a host off for good, and wipes its disks.
    pub(super) fn cancel(&self, number: Number) {
        self.members.write().unwrap().retain(|it| *it != number);
        self.cut_power(number);
        self.with(number, Host::replace);
    }

    pub(super) fn with<T>(&self, number: Number, work: impl FnOnce(&mut Host) -> T) -> T {
        work(self.all.write().unwrap().get_mut(&number).unwrap())
    }

    pub(super) fn on_disk(&self, number: Number, path: &str) -> PathBuf {
        self.with(number, |host| host.on_disk(path))
    }

    /// Runs a shell script as root, until its first error.
    pub(super) fn run(&self, number: Number, script: &str) -> Output {
        let wrapper = format!("exec timeout {COMMAND_TIMEOUT_SECS} sh -ec \"$0\" 2>&1");
        let mut command = self.with(number, |host| host.shell(&wrapper));
        command.arg(script).env_clear().env("HOME", "/root").env("lab", &self.lab);
        let output = command.env("PATH", "/usr/local/bin:/usr/sbin:/usr/bin").output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        Output { code: output.status.code().unwrap_or(-1), text }
    }

    /// Runs a script without which the test cannot continue.
    pub(super) fn must(&self, number: Number, script: &str) -> String {
        let Output { code, text } = self.run(number, script);
        assert!(code == 0, "`{script}` exits with {code}: {text}");
        text
    }

    pub(super) fn print_logs(&self) {
        for (host, name) in self.all.read().unwrap().values().zip(NAMES) {
            let log = host.log();
            for line in log.lines().skip(log.lines().count().saturating_sub(LOG_LINES)) {
                eprintln!("{name}: {line}");
            }
        }
    }
}

impl Drop for Hosts {
    /// Stops the newest host first, because a rebuilt host uses the cgroup of the lost one.
    fn drop(&mut self) {
        let all = self.all.get_mut().unwrap_or_else(PoisonError::into_inner);
        while all.pop_last().is_some() {}
    }
}
