//! Kills and failures during a move leave the job on exactly one node, with all its data.

use std::fs::{self, File};
use std::io::{Read as _, Seek as _, SeekFrom};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use stead_testkit::lab::{Agent, Nodes, eventually};

use super::{
    NO_MESH, WRITER, assert_no_lost_row, copies, fails, job, node_of, only_copy, run_on, settled,
};
use crate::STEAD;
use crate::operations::{WAITING, await_stuck};

/// The start of each phase's name, in their order.
const PHASES: [&str; 13] = [
    "pulling images",
    "measuring the data",
    "creating the volumes",
    "copying while the jobs run",
    "reading the copy back",
    "checking the jobs",
    "stopping the jobs",
    "copying the final changes",
    "verifying the copy",
    "handing the volumes over",
    "starting the jobs",
    "releasing the data",
    "discarding the old copy",
];
const BLOB_BYTES: usize = 3 << 20;

#[derive(Debug, Clone, Copy)]
enum Fault {
    KillLeader,
    KillSource,
    KillTarget,
    KillAll,
    /// Kills the copy processes of both nodes.
    KillWorkers,
    Cancel,
}

/// Returns a job that fails to start if its volume has the file `broken`.
fn writer() -> String {
    let script = format!("[ -e /data/broken ] && exit 1; {WRITER}");
    job("app", "restart { attempts = 0 }", "volumes = [\"rows:/data\"]", "", &script)
}

/// Kills the agents' child processes that have this argument.
pub(super) fn kill_workers(lab: &Nodes, verb: &str) {
    for pid in lab.nodes.iter().flat_map(|node| node.children(verb)) {
        kill(Pid::from_raw(pid.cast_signed()), Signal::SIGKILL).unwrap_or_default();
    }
}

/// A server without jobs, and two clients.
struct Cluster {
    lab: Nodes,
    /// The node with the job.
    owner: usize,
    blob: Vec<u8>,
}

impl Cluster {
    fn start() -> Option<Self> {
        let lab = Nodes::start(STEAD, 3, NO_MESH)?;
        run_on(&lab, 1, &writer());
        let mut blob = vec![0; BLOB_BYTES];
        File::open("/dev/urandom").unwrap().read_exact(&mut blob).unwrap();
        fs::write(only_copy(&lab, "rows", 1).join("blob"), &blob).unwrap();
        Some(Self { lab, owner: 1, blob })
    }

    fn other(&self) -> usize {
        3 - self.owner
    }

    /// Starts a move, and returns its ID as soon as the leader logs `phase`. Most phases last only
    /// milliseconds, so the log is read without a pause.
    fn move_until(&self, phase: &str) -> String {
        let server = self.lab.server();
        let mut log = File::open(server.dir().join("agent.log")).unwrap();
        log.seek(SeekFrom::End(0)).unwrap();
        let to = self.lab.name(self.other());
        let command = ["job", "move", "-detach", "-t", "{{.ID}}", "app", to.as_str()];
        let (mut text, started) = (Vec::new(), Instant::now());
        std::thread::scope(|scope| {
            let request = scope.spawn(|| server.cli(&command));
            while !String::from_utf8_lossy(&text).contains(phase) {
                assert!(
                    started.elapsed() < Duration::from_mins(1),
                    "no {phase}: {:?}",
                    request.join()
                );
                log.read_to_end(&mut text).unwrap();
                std::thread::park_timeout(Duration::from_micros(200));
            }
            // The request may still wait for its response.
            server.signal(Signal::SIGSTOP);
            let text = String::from_utf8_lossy(&text);
            let line = text.lines().find(|line| line.contains(phase)).unwrap();
            let id = line.split_once("id=").unwrap().1[..8].to_owned();
            if !request.is_finished() {
                server.signal(Signal::SIGCONT);
                request.join().unwrap();
                server.signal(Signal::SIGSTOP);
            }
            id
        })
    }

    /// Causes `fault` while the leader is paused at the start of `phase`, and checks the outcome.
    fn inject(&mut self, phase: &str, fault: Fault) {
        let id = self.move_until(phase);
        let killed = match fault {
            Fault::KillLeader => vec![0],
            Fault::KillSource => vec![self.owner],
            Fault::KillTarget => vec![self.other()],
            Fault::KillAll => vec![0, 1, 2],
            Fault::KillWorkers | Fault::Cancel => Vec::new(),
        };
        if matches!(fault, Fault::KillWorkers) {
            kill_workers(&self.lab, "__transfer");
        }
        for node in &killed {
            self.lab.nodes[*node].kill();
        }
        self.lab.server().signal(Signal::SIGCONT);
        if matches!(fault, Fault::Cancel) {
            // It is refused after the commit.
            self.lab.server().cli(&["volume", "moves", "cancel", &id]);
        }
        for node in &killed {
            self.lab.nodes[*node].spawn();
        }
        self.lab.nodes.iter().for_each(Agent::wait_for_leader);
        let ended = settled(&self.lab);
        println!("{fault:?} at {phase:?}: {} {}", ended["Status"], ended["Error"]);
        match ended["Status"].as_str().unwrap() {
            "succeeded" => self.owner = self.other(),
            "failed" | "cancelled" => {}
            _ => panic!("{ended}"),
        }
        self.check();
    }

    fn check(&self) {
        assert_eq!(node_of(&self.lab, "app"), self.owner);
        let dir = only_copy(&self.lab, "rows", self.owner);
        assert!(fs::read(dir.join("blob")).unwrap() == self.blob, "the data differs");
        assert_no_lost_row(&self.lab, &dir);
        let claims = self.lab.server().api("/v1/job/app/volume-claims");
        let [claim] = &claims.as_array().unwrap()[..] else { panic!("{claims}") };
        assert_eq!(claim["NodeName"], self.lab.name(self.owner));
        // A node that was killed may not have reconnected yet.
        let to = self.lab.name(self.other());
        eventually("another move is possible", || {
            self.lab
                .server()
                .cli(&["job", "move", "-dry-run", "app", &to])
                .status
                .success()
                .then_some(())
        });
    }
}

#[test]
fn kills_before_and_after_the_commit_lose_nothing() {
    let Some(mut cluster) = Cluster::start() else { return };
    cluster.inject("reading the copy back", Fault::KillWorkers);
    cluster.inject("handing the volumes over", Fault::KillLeader);
    cluster.inject("starting the jobs", Fault::KillAll);

    // A job that fails on the new node stays there, and the old copy is kept.
    let (lab, to) = (&cluster.lab, cluster.lab.name(cluster.other()));
    let patient = writer()
        .replace("migrate { min_healthy_time = \"10ms", "migrate { min_healthy_time = \"1m");
    fs::write(lab.server().dir().join("job.hcl"), patient).unwrap();
    lab.server().ok(&["job", "run", "job.hcl"]);
    fs::write(only_copy(lab, "rows", cluster.owner).join("broken"), "").unwrap();
    let error = fails(lab, 2, &["job", "move", "app", &to]);
    assert!(
        error.contains("job app has failed") && error.contains("The old copy is kept"),
        "{error}"
    );
    assert_eq!(copies(lab, "rows").len(), 2);

    // The cleanup waits for a node that was purged, until the operator gives it up.
    let (id, old) = (settled(lab)["ID"].as_str().unwrap().to_owned(), cluster.owner);
    let node = lab.nodes[old].ok(&["node", "status", "-self", "-t", "{{.ID}}"]);
    cluster.lab.nodes[old].kill();
    let server = cluster.lab.server();
    server.ok(&["operator", "api", "-X", "PUT", &format!("/v1/node/{}/purge", node.trim())]);
    let waiting = server.cli(&["volume", "moves", "discard", &id]);
    assert!(String::from_utf8_lossy(&waiting.stderr).contains("was removed"), "{waiting:?}");
    server.ok(&["volume", "moves", "cancel", &id]);
    assert_eq!(settled(&cluster.lab)["Kept"], serde_json::json!([]));
}

#[test]
fn a_cancelled_switch_unlocks_its_job_and_completes_when_the_node_returns() {
    let Some(mut cluster) = Cluster::start() else { return };
    // The switch is so short that a kill can miss it.
    let id = eventually("the destination fails during the switch", || {
        let (id, target) = (cluster.move_until("starting the jobs"), cluster.other());
        cluster.owner = target;
        let lab = &mut cluster.lab;
        lab.nodes[target].kill();
        lab.nodes[0].kill();
        lab.nodes[0].spawn();
        let phase = eventually("the move resumes", || {
            let phase = lab.server().try_api("/v1/operations")?[0]["Phase"].take();
            (phase != "resuming" && phase != WAITING).then_some(phase)
        });
        if phase == "starting the jobs on the destination" {
            return Some(id);
        }
        lab.nodes[target].spawn();
        settled(lab);
        cluster.check();
        None
    });
    let Cluster { lab, owner, .. } = &mut cluster;
    await_stuck(lab.server());
    lab.server().ok(&["volume", "moves", "cancel", &id]);
    lab.server().ok(&["job", "eval", "-detach", "-force-reschedule", "app"]);
    lab.nodes[*owner].spawn();
    assert_eq!(settled(lab)["Status"], "unhealthy");
    assert_eq!(copies(lab, "rows").len(), 2);
    lab.server().ok(&["volume", "moves", "discard", &id]);
    cluster.check();
}

#[test]
#[ignore = "long: 78 moves"]
fn every_fault_in_every_phase_loses_nothing() {
    use Fault::{Cancel, KillAll, KillLeader, KillSource, KillTarget, KillWorkers};
    let Some(mut cluster) = Cluster::start() else { return };
    for phase in PHASES {
        for fault in [KillLeader, KillSource, KillTarget, KillAll, KillWorkers, Cancel] {
            cluster.inject(phase, fault);
        }
    }
}
