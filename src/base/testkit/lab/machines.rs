//! Simulated hosts on which documented commands run unchanged, as root.
//!
//! A host is a set of namespaces with private `/etc`, `/run`, `/srv`, `/usr/local/bin` and
//! `/var/lib` and a stand-in for systemd; see `host.sh` and `systemctl.py` in `tests/it/docs`. The
//! hosts share an isolated LAN, 10.0.0.0/24. They also share `/root` and the shell variable `TOKEN`,
//! which stands for the operator copying files and tokens between them.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use tempfile::TempDir;

use super::{Namespace, Switch, eventually, succeed};
use crate::docs::{Block, Page, root};

const PATH: &str = "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/root/.cargo/bin";
/// Time limit of one code block, in the syntax of timeout(1).
const BLOCK_TIMEOUT: &str = "180s";

/// An `unshare` process. Its namespaces and their processes are destroyed on drop.
#[derive(Debug)]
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

    fn network(&self) -> Namespace {
        Namespace::open(Path::new(&format!("/proc/{}/ns/net", self.0.id()))).unwrap()
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        // `wait` closes standard input, which makes the command exit.
        self.0.wait().unwrap();
    }
}

/// Simulated hosts on one switch.
#[derive(Debug)]
pub struct Machines {
    hosts: Vec<(String, Namespaces)>,
    switch: Switch,
    dir: TempDir,
}

impl Machines {
    /// Creates hosts from their names and the last bytes of their addresses. Each has the binary
    /// but no service. The first runs the steps that name no host.
    pub fn new(stead: &str, hosts: &[(&str, u8)]) -> Self {
        // On the binary's filesystem, so that it can be hard-linked.
        let parent = Path::new(stead).with_file_name("lab");
        fs::create_dir_all(&parent).unwrap();
        let dir = TempDir::new_in(parent).unwrap();
        let mut lab = Self { hosts: Vec::new(), switch: Switch::new("10.0.0"), dir };
        link_binary(Path::new(stead), &lab.home().join(".cargo/bin"));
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
        host.network().sh("ip link set lo up");
        self.switch.attach_with_route(&host.network(), "eth0", number);
        self.hosts.push((name.to_owned(), host));
    }

    /// Returns the directory that the hosts see as `/root`, their working directory.
    pub fn home(&self) -> PathBuf {
        self.dir.path().join("home")
    }

    /// Returns the network namespace of a host.
    pub fn network(&self, host: &str) -> Namespace {
        let (_, namespaces) = self.hosts.iter().find(|(name, _)| name == host).unwrap();
        namespaces.network()
    }

    /// Runs the numbered steps under `heading` in `docs/<page>.md`, and returns their output.
    pub fn follow(&self, page: &str, heading: &str) -> String {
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
    pub fn run_blocks(&self, host: &str, blocks: &[Block]) -> String {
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
    pub fn sh(&self, host: &str, script: &str) -> String {
        let out = self.try_sh(host, script);
        let [stdout, stderr] = [&out.stdout, &out.stderr].map(|text| String::from_utf8_lossy(text));
        assert!(out.status.success(), "on {host}: {script}\n{}\n{stdout}{stderr}", out.status);
        stdout.into_owned()
    }

    /// Retries a script until it succeeds.
    pub fn wait_for(&self, host: &str, script: &str) {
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

impl Drop for Machines {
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
