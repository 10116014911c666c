//! Measures the CPU time of an idle pass of a standby copy. The baseline is `rsync -a` from the same
//! volume to a complete copy on the same host, in the same run.
//!
//! Run as root with `cargo bench --bench standby [-- <files> [<passes>]]`. The default of 100,000 files
//! has 3 GB, and needs 10 GB in `TMPDIR`, which must not be a tmpfs.
//!
//! stead's figure is all user and system time of two agents and their child processes, from one commit
//! to the next. It includes the leader's planning, its Raft write, TLS, and the agents' idle work.
//! rsync's figure includes its sender and its receiver, but no SSH. Both have warm caches. rsync reads the
//! metadata of both trees, and stead only that of the source, at the cost of the worker's memory.

#![expect(
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a benchmark prints its results and panics on failure"
)]

#[path = "common/table.rs"]
mod table;

use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use stead_sys::clock::monotonic;
use stead_sys::command::command;
use stead_testkit::lab::{Nodes, eventually};
use table::{check_budget, head, row, show};

const FILE_BYTES: usize = 30_000;
const FILES_PER_DIRECTORY: u32 = 100;
/// Target: stead's CPU time as a ratio of rsync's.
const MAX_RATIO_TO_RSYNC: f64 = 0.5;
const TIMEOUT: Duration = Duration::from_mins(30);
const MILLIS_PER_TICK: f64 = 10.0;
const WORKER: &str = "__standby";
const JOB: &str = r#"job "app" {
  meta {
    stead_standby          = "true"
    stead_standby_interval = "3s"
  }
  group "g" {
    task "main" {
      driver = "docker"
      config {
        image         = "web:1"
        network_mode  = "none"
        command       = "/bin/busybox"
        args          = ["sleep", "100000"]
        volume_driver = "local"
        volumes       = ["data:/data"]
      }
    }
  }
}"#;

fn main() {
    let mut numbers = std::env::args().filter_map(|argument| argument.parse::<u32>().ok());
    let (files, passes) = (numbers.next().unwrap_or(100_000), numbers.next().unwrap_or(10));
    let binary =
        std::env::var("STEAD_BINARY").unwrap_or_else(|_| env!("CARGO_BIN_EXE_stead").to_owned());
    let lab = Nodes::start(&binary, 2, "mesh {\nenabled = false\n}\n").expect("run it as root");
    let data = start_job(&lab).join("files");
    let [new, mirror] = ["new", "mirror"].map(|name| lab.server().dir().join(name));
    create(&new, files);
    fs::rename(new, &data).unwrap();
    rsync(&data, &mirror);
    // The pass that is running may predate the data.
    next_pass(&lab);
    assert!((0..20).any(|_| is_idle(&next_pass(&lab))), "no pass was idle");
    table::load("before");
    let (before, first) = (cluster_millis(&lab), commits(&lab).len());
    let mut peer = 0.0;
    for _ in 0..passes {
        peer += rsync(&data, &mirror) / f64::from(passes);
        next_pass(&lab);
    }
    let (used, measured) = (cluster_millis(&lab) - before, commits(&lab).split_off(first));
    assert!(measured.iter().all(|line| is_idle(line)), "{measured:?}");
    let size = u64::from(files) * FILE_BYTES as u64;
    assert!(measured.iter().all(|line| covered_bytes(line) >= Some(size)), "{measured:?}");
    let own = used / f64::from(u32::try_from(measured.len()).unwrap());
    let ratio = Some(own / peer);
    head(&["files", "stead, ms", "rsync -a, ms", "ratio", "budget", "worker, MB"]);
    row(&[
        files.to_string(),
        show(Some(own)),
        show(Some(peer)),
        show(ratio),
        check_budget('≤', MAX_RATIO_TO_RSYNC, ratio),
        show(workers(&lab).into_iter().map(memory_mb).sum()),
    ]);
    table::load("after");
}

/// Returns the directory of the job's volume.
fn start_job(lab: &Nodes) -> PathBuf {
    let server = lab.server();
    fs::write(server.dir().join("job.hcl"), JOB).unwrap();
    server.ok(&["job", "run", "job.hcl"]);
    eventually("the volume exists", || {
        let id = server.api("/v1/volumes?type=host")[0]["ID"].as_str()?.to_owned();
        server.api(&format!("/v1/volume/host/{id}"))["HostPath"].as_str().map(PathBuf::from)
    })
}

fn create(root: &Path, files: u32) {
    let (mut random, mut content) = (File::open("/dev/urandom").unwrap(), vec![0; FILE_BYTES]);
    for file in 0..files {
        let number = file / FILES_PER_DIRECTORY;
        let dir = root.join(format!("{}/{number}", number % 32));
        fs::create_dir_all(&dir).unwrap();
        random.read_exact(&mut content).unwrap();
        fs::write(dir.join(format!("file-{file}.bin")), &content).unwrap();
    }
}

/// Returns the leader's log line of each pass.
fn commits(lab: &Nodes) -> Vec<String> {
    let log = lab.server().log();
    log.lines().filter(|it| it.contains("standby copy was committed")).map(str::to_owned).collect()
}

fn is_idle(commit: &str) -> bool {
    commit.contains("sent_bytes=0 ")
}

fn covered_bytes(commit: &str) -> Option<u64> {
    commit.split_once(" bytes=")?.1.split(' ').next()?.parse().ok()
}

fn next_pass(lab: &Nodes) -> String {
    let (started, before) = (monotonic(), commits(lab).len());
    loop {
        if let Some(line) = commits(lab).into_iter().nth(before) {
            return line;
        }
        assert!(started.elapsed() < TIMEOUT, "{}", lab.server().api("/v1/standby"));
        std::thread::park_timeout(Duration::from_millis(100));
    }
}

/// Returns the CPU time of a process, and that of the children that it has reaped.
fn cpu_millis(pid: u32) -> [f64; 2] {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    let fields = stat.rsplit_once(')').unwrap().1.split_whitespace().skip(11).take(4);
    let ticks: Vec<f64> = fields.map(|field| field.parse().unwrap()).collect();
    [ticks[0] + ticks[1], ticks[2] + ticks[3]].map(|sum| sum * MILLIS_PER_TICK)
}

fn workers(lab: &Nodes) -> Vec<u32> {
    lab.nodes.iter().flat_map(|node| node.children(WORKER)).collect()
}

fn cluster_millis(lab: &Nodes) -> f64 {
    let agents = lab.nodes.iter().map(stead_testkit::lab::Agent::pid);
    agents.chain(workers(lab)).flat_map(cpu_millis).sum()
}

fn memory_mb(pid: u32) -> Option<f64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let kib: f64 = status.split_once("RssAnon:")?.1.split_whitespace().next()?.parse().ok()?;
    Some(kib * 1.024 / 1000.0)
}

/// Returns the CPU time of one run.
fn rsync(from: &Path, to: &Path) -> f64 {
    let [_, before] = cpu_millis(std::process::id());
    assert!(command("rsync").arg("-a").args([from, to]).status().unwrap().success());
    cpu_millis(std::process::id())[1] - before
}
