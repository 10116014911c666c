//! Kills the agent after each commit to `client.db` while a task starts and while it stops.
//!
//! The restarted agent must reattach to the existing process, never start a duplicate, and leave
//! nothing behind.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use rusqlite::{Connection, OpenFlags};
use stead_testkit::lab::{Agent, eventually, id};
use stead_testkit::require_root;

use super::examples;
use crate::STEAD;

/// Driver and network settings of the task under test.
struct TaskSetup {
    driver: &'static str,
    network: &'static str,
    config: String,
}

const JOB: &str = r#"
job "killed" {
  group "app" {
    NETWORK
    task "main" {
      driver = "DRIVER"
      config {
        CONFIG
      }
      resources {
        cpu    = 10
        memory = 20
      }
    }
  }
}
"#;

const SLEEP: &str = "command = \"/bin/sleep\"\n args = [\"WORD\"]";

/// Pause between two queries, which leaves the CPU to the agent.
const QUERY_PAUSE: Duration = Duration::from_millis(20);
/// Pause between two polls while the command runs.
const POLL_PAUSE: Duration = Duration::from_micros(200);

/// Counts the agent's commits through a read-only connection to its database.
struct CommitCounter {
    file: Connection,
    version: i64,
    seen: usize,
}

impl CommitCounter {
    fn new(agent: &Agent) -> Self {
        let path = agent.dir().join("data/client/client.db");
        let file = Connection::open_with_flags(path, OpenFlags::SQLITE_OPEN_READ_ONLY).unwrap();
        let mut commits = Self { file, version: 0, seen: 0 };
        commits.poll();
        commits.seen = 0;
        commits
    }

    /// Returns the number of commits observed so far.
    fn poll(&mut self) -> usize {
        // The value changes whenever another connection commits
        // (sqlite.org/pragma.html#pragma_data_version).
        let version = self.file.query_row("PRAGMA data_version", [], |row| row.get(0)).unwrap();
        self.seen += usize::from(version != self.version);
        self.version = version;
        self.seen
    }
}

/// Runs `act`, and kills the agent after `step` commits or once `is_done` holds. Returns whether
/// `step` commits were reached.
pub(crate) fn killed_at(
    agent: &mut Agent,
    step: usize,
    act: impl FnOnce(&Agent),
    is_done: impl Fn(&Agent) -> bool + Sync,
) -> bool {
    let mut commits = CommitCounter::new(agent);
    // Commits between two polls count as one, and the agent can be faster than the command's exit.
    std::thread::scope(|scope| {
        let (_acting, acted) = mpsc::channel::<()>();
        let commits = &mut commits;
        scope.spawn(move || {
            while acted.recv_timeout(POLL_PAUSE) == Err(RecvTimeoutError::Timeout) {
                commits.poll();
            }
        });
        act(agent);
    });
    let (is_over, is_killed) = (AtomicBool::new(false), AtomicBool::new(false));
    let pid = nix::unistd::Pid::from_raw(agent.pid().try_into().unwrap());
    std::thread::scope(|scope| {
        scope.spawn(|| {
            // An API query takes far longer than a commit, so it runs on its own thread.
            while !is_killed.load(Ordering::Relaxed) && !is_done(agent) {
                std::thread::park_timeout(QUERY_PAUSE);
            }
            is_over.store(true, Ordering::Relaxed);
        });
        while commits.poll() < step && !is_over.load(Ordering::Relaxed) {}
        is_killed.store(true, Ordering::Relaxed);
        nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGKILL).unwrap();
    });
    agent.kill();
    commits.poll() >= step
}

/// Returns the processes whose last argument is `word`.
pub(crate) fn processes(word: &str) -> BTreeSet<String> {
    let all = std::fs::read_dir("/proc").unwrap().map(|entry| entry.unwrap().path());
    let is_it = |dir: &Path| {
        let line = std::fs::read(dir.join("cmdline")).unwrap_or_default();
        let words: Vec<&[u8]> =
            line.strip_suffix(b"\0").unwrap_or(&line).split(|b| *b == 0).collect();
        words.last() == Some(&word.as_bytes()) && words.len() < 4
    };
    all.filter(|dir| is_it(dir)).map(|dir| dir.display().to_string()).collect()
}

/// Returns the mounts, files and cgroups whose names contain the allocation ID.
pub(crate) fn traces(agent: &Agent, alloc: &str) -> Vec<String> {
    let mounts = std::fs::read_to_string("/proc/mounts").unwrap();
    let mounts = mounts.lines().filter(|line| line.contains(alloc)).map(str::to_owned);
    let places = ["/run".as_ref(), "/sys/fs/cgroup".as_ref(), agent.dir()];
    let found = places.into_iter().flat_map(|place| {
        let name = format!("*{alloc}*");
        let found = std::process::Command::new("find").arg(place).args(["-name", &name]).output();
        let found = String::from_utf8(found.unwrap().stdout).unwrap();
        found.lines().map(str::to_owned).collect::<Vec<_>>()
    });
    mounts.chain(found).collect()
}

fn at_every_step(setup: &TaskSetup) {
    let mut agent = Agent::start(STEAD);
    // It makes the command line of the task unique on the host.
    let first_pid = agent.pid();
    let mut allocs = BTreeSet::new();
    let (mut up, mut down) = (true, true);
    for step in 1.. {
        let word = format!("{first_pid}{step:03}");
        let text = JOB
            .replace("NETWORK", setup.network)
            .replace("DRIVER", setup.driver)
            .replace("CONFIG", &setup.config.replace("WORD", &word));
        let file = agent.job("killed.hcl", &text);
        // The agent may be killed before it responds.
        let one = |agent: &Agent, status: &str| agent.find_alloc("killed", status).as_ref().map(id);
        let run = |agent: &Agent| drop(agent.ok(&["job", "run", "-detach", &file]));
        up &= killed_at(&mut agent, step, run, |agent| one(agent, "running").is_some());
        let before = processes(&word);
        agent.launch();
        let alloc = eventually("the allocation is running", || one(&agent, "running"));
        let after = eventually("the task's process exists", || {
            Some(processes(&word)).filter(|found| !found.is_empty())
        });
        assert_eq!(after.len(), 1, "step {step}: {after:?}");
        assert!(before.is_empty() || before == after, "step {step}: {before:?} became {after:?}");
        assert_eq!(agent.allocs("killed").len(), 1, "step {step}");

        let stop = |agent: &Agent| drop(agent.ok(&["job", "stop", "-detach", "killed"]));
        down &= killed_at(&mut agent, step, stop, |agent| one(agent, "complete").is_some());
        agent.launch();
        eventually("the allocation is complete", || one(&agent, "complete"));
        assert_eq!(processes(&word), BTreeSet::new(), "step {step}");
        agent.ok(&["job", "stop", "-purge", "-detach", "killed"]);
        allocs.insert(alloc);
        if !up && !down {
            println!("{} steps", step - 1);
            assert!(step > 3, "too few commits were observed for a meaningful test");
            break;
        }
    }
    agent.ok(&["system", "gc"]);
    for alloc in allocs {
        eventually(&format!("nothing is left of {alloc}"), || {
            traces(&agent, &alloc).is_empty().then_some(())
        });
    }
}

#[test]
fn raw_exec_task_survives_an_agent_kill_at_every_step() {
    at_every_step(&TaskSetup {
        driver: "raw_exec",
        network: "network {\n port \"http\" {}\n }",
        config: SLEEP.to_owned(),
    });
}

#[test]
fn exec_task_survives_an_agent_kill_at_every_step() {
    if !require_root() {
        return;
    }
    at_every_step(&TaskSetup {
        driver: "exec",
        network: "network {\n mode = \"none\"\n }",
        config: SLEEP.to_owned(),
    });
}

#[test]
fn container_survives_an_agent_kill_at_every_step() {
    if !require_root() {
        return;
    }
    let image = format!("image = {:?}", examples::busybox());
    let config = format!("{image}\n command = \"/bin/busybox\"\n args = [\"sleep\", \"WORD\"]");
    at_every_step(&TaskSetup {
        driver: "container",
        network: "network {\n mode = \"bridge\"\n port \"http\" {\n to = 80\n }\n }",
        config,
    });
}
