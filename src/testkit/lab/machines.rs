//! Simulated hosts on which documented commands run unchanged, as root.
//!
//! A host is a set of namespaces with private `/etc`, `/run`, `/srv`, `/usr/local/bin` and
//! `/var/lib` (`host.sh`) and a stand-in for systemd (`systemctl.py`). The hosts share an isolated
//! LAN, 10.0.0.0/24. They also share `/root` and the shell variable `TOKEN`, which stands for the
//! operator copying files and tokens between them.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use stead_testkit::docs::{Block, Page, root};
use tempfile::TempDir;

use crate::e2e::eventually;
use crate::network::harness::Namespace;

const PATH: &str = "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/root/.cargo/bin";
/// Time limit of one code block, in the syntax of timeout(1).
const BLOCK_TIMEOUT: &str = "180s";

/// An `unshare` process. Its namespaces and their processes are destroyed on drop.
struct Namespaces(Child);

impl Namespaces {
    /// Runs `unshare` and waits until its command prints `ready`.
    fn spawn(unshare: &mut Command) -> Self {
        let mut child = unshare.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let namespaces = Self(child);
        assert_eq!(line, "ready\n", "{unshare:?} failed");
        namespaces
    }

    fn nsenter(&self) -> Command {
        let mut command = Command::new("nsenter");
        command.env_clear().env("PATH", PATH).env("HOME", "/root").stdin(Stdio::null());
        command.arg(format!("--target={}", self.0.id())).arg("--net");
        command
    }

    fn configure_network(&self, script: &str) {
        succeed(self.nsenter().args(["sh", "-ec", script]));
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        // `wait` closes standard input, which makes the command exit.
        self.0.wait().unwrap();
    }
}

/// Runs `command` on the real host and asserts that it succeeds.
pub(crate) fn succeed(command: &mut Command) {
    let out = command.output().unwrap();
    assert!(out.status.success(), "{command:?}: {}", String::from_utf8_lossy(&out.stderr));
}

pub(crate) struct Lab {
    hosts: Vec<(String, Namespaces)>,
    switch: Namespaces,
    dir: TempDir,
}

impl Lab {
    /// Creates hosts from their names and the last bytes of their addresses. Each has the binary
    /// but no service. The first runs the steps that name no host.
    pub(crate) fn new(hosts: &[(&str, u8)]) -> Self {
        // On the binary's filesystem, so that it can be hard-linked.
        let dir = TempDir::with_prefix_in("lab-", env!("CARGO_TARGET_TMPDIR")).unwrap();
        let script = "ip link add lan type bridge; ip link set lan up; echo ready; read -r _";
        let switch =
            Namespaces::spawn(Command::new("unshare").args(["--net", "sh", "-ec", script]));
        let mut lab = Self { hosts: Vec::new(), switch, dir };
        link_binary(Path::new(env!("CARGO_BIN_EXE_stead")), &lab.home().join(".cargo/bin"));
        fs::write(lab.home().join(".token"), "").unwrap();
        succeed(Command::new("cp").arg("-r").arg(root().join("examples")).arg(lab.home()));
        for (name, number) in hosts {
            lab.add_host(name, *number);
        }
        lab
    }

    fn add_host(&mut self, name: &str, number: u8) {
        let (dir, scripts) = (self.dir.path().join(name), root().join("tests/it/docs"));
        link_binary(&self.home().join(".cargo/bin/stead"), &dir.join("bin"));
        fs::copy(scripts.join("systemctl.py"), dir.join("bin/systemctl")).unwrap();
        let host = Namespaces::spawn(
            Command::new("unshare")
                .args([
                    "--mount",
                    "--net",
                    "--uts",
                    "--pid",
                    "--kill-child",
                    "--mount-proc",
                    "bash",
                ])
                .args([&scripts.join("host.sh"), Path::new(name), &dir, &self.home()]),
        );
        self.switch.configure_network(&format!(
            "ip link add {name} type veth peer name eth0 netns {}; ip link set {name} master lan up",
            host.0.id()
        ));
        host.configure_network(&format!(
            "ip link set lo up; ip link set eth0 up; ip address add 10.0.0.{number}/24 dev eth0
             ip route add default via 10.0.0.254"
        ));
        self.hosts.push((name.to_owned(), host));
    }

    /// Returns the directory that the hosts see as `/root`, their working directory.
    pub(crate) fn home(&self) -> PathBuf {
        self.dir.path().join("home")
    }

    /// Returns the network namespace of a host.
    pub(crate) fn network(&self, host: &str) -> Namespace {
        let (_, namespaces) = self.hosts.iter().find(|(name, _)| name == host).unwrap();
        Namespace::open(Path::new(&format!("/proc/{}/ns/net", namespaces.0.id())))
    }

    /// Runs the numbered steps under `heading` in `docs/<page>.md`, and returns their output.
    pub(crate) fn follow(&self, page: &str, heading: &str) -> String {
        let page = Page::read(&format!("docs/{page}.md"));
        let steps = &page.section(heading).steps;
        assert!(!steps.is_empty(), "{heading:?} has no steps");
        let first = [self.hosts[0].0.clone()];
        let mut output = String::new();
        for step in steps {
            for host in if step.hosts.is_empty() { &first[..] } else { &step.hosts } {
                output += &self.run_blocks(host, &step.blocks);
            }
        }
        output
    }

    /// Runs shell blocks, and writes any other block to the file named on its first line.
    pub(crate) fn run_blocks(&self, host: &str, blocks: &[Block]) -> String {
        let script = |block: &Block| {
            if block.language == "sh" {
                return block.text.clone();
            }
            let path = block.title().unwrap();
            format!("mkdir -p $(dirname {path}); cat >{path} <<'FILE'\n{}FILE", block.text)
        };
        blocks.iter().map(|block| self.sh(host, &script(block))).collect()
    }

    /// Runs a script that must succeed, and returns its standard output.
    pub(crate) fn sh(&self, host: &str, script: &str) -> String {
        let out = self.try_sh(host, script);
        let [stdout, stderr] = [&out.stdout, &out.stderr].map(|text| String::from_utf8_lossy(text));
        assert!(out.status.success(), "on {host}: {script}\n{}\n{stdout}{stderr}", out.status);
        stdout.into_owned()
    }

    /// Retries a script until it succeeds.
    pub(crate) fn wait_for(&self, host: &str, script: &str) {
        eventually(script, || self.try_sh(host, script).status.success().then_some(()));
    }

    fn try_sh(&self, host: &str, script: &str) -> Output {
        let found = self.hosts.iter().find(|(name, _)| name == host);
        let (_, namespaces) = found.unwrap_or_else(|| panic!("unknown host {host}"));
        let script = format!("cd; TOKEN=$(<.token)\n{script}\nprintf %s \"$TOKEN\" >~/.token");
        let pid = format!("--pid=/proc/{}/ns/pid_for_children", namespaces.0.id());
        let mut command = namespaces.nsenter();
        command.args(["--mount", "--uts", &pid, "timeout", BLOCK_TIMEOUT]);
        command.args(["bash", "--norc", "-euo", "pipefail", "-c", &script]).output().unwrap()
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        for (name, _) in &self.hosts {
            if std::thread::panicking() {
                let log = fs::read_to_string(self.dir.path().join(name).join("agent.log"));
                eprintln!("-- agent log of {name} --\n{}", log.unwrap_or_default());
            }
        }
        // Cgroups outlive the namespaces, so stop the tasks properly.
        for (name, _) in self.hosts.iter().rev() {
            let out = self.try_sh(name, "stead setup -remove -yes");
            let stderr = String::from_utf8_lossy(&out.stderr);
            assert!(out.status.success() || std::thread::panicking(), "on {name}: {stderr}");
        }
    }
}

/// Copies the binary if it is on another mount.
fn link_binary(binary: &Path, dir: &Path) {
    fs::create_dir_all(dir).unwrap();
    let to = dir.join("stead");
    fs::hard_link(binary, &to).or_else(|_| fs::copy(binary, &to).map(drop)).unwrap();
}
