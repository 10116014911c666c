//! Compares the backup worker with restic: time and peak memory of a first backup, an unchanged
//! backup and a restore.
//!
//! Run: `cargo bench --bench backup [-- <directory> [<rounds>]]`. `STEAD_BINARY` selects the binary.
//!
//! Both programs read the same files from the page cache, and write to a new repository on the same
//! disk, with their default settings. A time covers one process from start to exit, including the
//! key derivation. stead's restore ends with a sync, and restic's does not. The order alternates
//! between rounds, and a ratio is the median of the rounds' ratios. The worker lowers its own
//! priority, so the host must be idle.

#![expect(
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a benchmark prints its results and panics on failure"
)]

mod data;
#[path = "../common/table.rs"]
mod table;
#[path = "../common/times.rs"]
mod times;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use stead_backup::{Label, Options, RecoveryKey, Session, Source};
use stead_sys::clock;
use stead_sys::command::command;
use table::{check_budget, head, row, show};
use times::{millis, quantile, ratio};

const STEPS: [&str; 3] = ["first backup", "unchanged backup", "restore"];
/// Targets, relative to restic.
const MAX_TIME: f64 = 1.2;
const MAX_MEMORY: f64 = 1.0;

/// Milliseconds, and peak resident megabytes.
type Sample = [f64; 2];

fn main() {
    let mut arguments = std::env::args().skip(1).filter(|argument| argument != "--bench");
    let parent = PathBuf::from(arguments.next().unwrap_or_else(|| ".".to_owned()));
    let rounds: usize = arguments.next().map_or(3, |text| text.parse().unwrap());
    let restic = stead_testkit::conda_program("restic").unwrap();
    let dir = tempfile::tempdir_in(parent.canonicalize().unwrap()).unwrap();
    let data = dir.path().join("data");
    data::generate(&data);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    table::load("before");
    let (mut own, mut peer) = (Vec::new(), Vec::new());
    for turn in 0..rounds * 2 {
        let work = tempfile::tempdir_in(dir.path()).unwrap();
        if matches!(turn % 4, 0 | 3) {
            own.push(runtime.block_on(run_stead(&data, work.path())));
        } else {
            peer.push(run_restic(&restic, &data, work.path()));
        }
        let restored = work.path().join("restored");
        assert!(command("diff").arg("-rq").args([&data, &restored]).status().unwrap().success());
    }
    head(&["", "stead", "restic", "ratio", "target"]);
    for (figure, (unit, limit)) in [("ms", MAX_TIME), ("MB", MAX_MEMORY)].into_iter().enumerate() {
        for (step, name) in STEPS.iter().enumerate() {
            let [own, peer]: [Vec<f64>; 2] =
                [&own, &peer].map(|runs| runs.iter().map(|run| run[step][figure]).collect());
            let ratio = ratio(&own, &peer);
            row(&[
                format!("{name}, {unit}"),
                show(quantile(&own, 0.5)),
                show(quantile(&peer, 0.5)),
                show(ratio),
                check_budget('≤', limit, ratio),
            ]);
        }
    }
    table::load("after");
}

async fn run_stead(data: &Path, work: &Path) -> Vec<Sample> {
    let target = work.join("repository").to_str().unwrap().parse().unwrap();
    let mut options = Options::new(target, RecoveryKey::generate());
    options.program = std::env::var_os("STEAD_BINARY")
        .map_or_else(|| env!("CARGO_BIN_EXE_stead").into(), PathBuf::from);
    options.cache_dir = Some(work.join("cache"));
    Session::init(&options).await.unwrap().close().await;
    let label = Label { host: "bench".to_owned(), path: "/data".to_owned(), tags: Vec::new() };
    let dir = data.canonicalize().unwrap();
    let source = Source::Directory { dir, excludes: Vec::new(), origin: None };
    let (mut samples, mut snapshot) = (Vec::new(), String::new());
    for step in STEPS {
        nix::unistd::sync();
        let start = clock::monotonic();
        let mut session = Session::open(&options).await.unwrap();
        if step == "restore" {
            session.restore(&snapshot, "/data", &work.join("restored"), |_| {}).await.unwrap();
        } else {
            snapshot = session.save(&label, &source, |_| {}).await.unwrap().snapshot;
        }
        let status =
            fs::read_to_string(format!("/proc/{}/status", session.pid().unwrap())).unwrap();
        session.close().await;
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
        let kilobytes: f64 = peak.trim_end_matches("kB").trim().parse().unwrap();
        samples.push([millis(start.elapsed()), kilobytes / 1024.0]);
    }
    samples
}

fn run_restic(program: &Path, data: &Path, work: &Path) -> Vec<Sample> {
    let run = |arguments: &[&str]| {
        let mut restic = command(program);
        restic.env("RESTIC_PASSWORD", "bench").env("RESTIC_REPOSITORY", work.join("repository"));
        restic.env("RESTIC_CACHE_DIR", work.join("cache")).current_dir(work);
        nix::unistd::sync();
        let start = clock::monotonic();
        let pid = restic.args(arguments).stdout(Stdio::null()).spawn().map(|it| it.id()).unwrap();
        let kilobytes = wait_for_peak(pid);
        [millis(start.elapsed()), f64::from(kilobytes) / 1024.0]
    };
    let data = data.to_str().unwrap();
    run(&["init"]);
    let snapshot = format!("latest:{data}");
    vec![
        run(&["backup", data]),
        run(&["backup", data]),
        run(&["restore", &snapshot, "--target", "restored"]),
    ]
}

/// Waits for a child to succeed, and returns its peak resident kilobytes.
#[expect(unsafe_code, reason = "wait4 has no safe wrapper")]
fn wait_for_peak(pid: u32) -> u32 {
    // SAFETY: the structure consists of integers.
    let (mut status, mut usage): (i32, libc::rusage) = (0, unsafe { std::mem::zeroed() });
    // SAFETY: both pointers are valid during the call.
    let waited =
        unsafe { libc::wait4(pid.try_into().unwrap(), &raw mut status, 0, &raw mut usage) };
    assert!(waited > 0 && status == 0, "restic failed");
    usage.ru_maxrss.try_into().unwrap()
}
