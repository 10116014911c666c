//! Measures committed writes per second of a single server. The baselines are raw SQLite commits
//! and raw fdatasync on the same disk in the same run.
//!
//! Run with `cargo bench --bench raft [-- <directory> [<rounds>]]`.
//!
//! A write is a command of about 300 bytes that changes one row. It counts once it is synced and
//! applied. Many disks throttle sustained writes, so runs are short, interleaved and separated by
//! pauses. Ratios are computed within a round.

#![expect(
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a benchmark prints its results and panics on failure"
)]

#[path = "common/table.rs"]
mod table;
#[path = "common/times.rs"]
mod times;

use std::fs::OpenOptions;
use std::io::Write as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde_json::json;
use stead_raft::{
    Bootstrap, Leadership, Member, NullTransport, RaftConfig, RaftHandle, Retention, Storage,
    Timing, open,
};
use stead_state::{Operation, RowTable};
use stead_sys::clock::monotonic;
use table::{check_budget, row, show};
use times::{millis, quantile, ratio};

/// One write method and its measurements, one per round.
struct Series {
    name: &'static str,
    rates: Vec<f64>,
    ms: Vec<f64>,
    note: String,
    /// Target throughput as a ratio of raw SQLite commits.
    min_ratio: Option<f64>,
}

/// Result of one run: number of writes, total time and individual latencies.
struct Run {
    count: u64,
    elapsed: Duration,
    ms: Vec<f64>,
    note: String,
}

impl Series {
    fn new((name, min_ratio): (&'static str, Option<f64>)) -> Self {
        Self { name, rates: Vec::new(), ms: Vec::new(), note: String::new(), min_ratio }
    }

    fn add(&mut self, run: Run) {
        self.rates.push(as_f64(run.count) / run.elapsed.as_secs_f64());
        self.ms.extend(run.ms);
        self.note = run.note;
    }
}

#[expect(clippy::cast_precision_loss, reason = "benchmark counts are small")]
fn as_f64(count: u64) -> f64 {
    count as f64
}

const RAW: usize = 1;
const WRITERS: [u64; 4] = [1, 8, 64, 256];

fn main() {
    let mut arguments = std::env::args().skip(1).filter(|argument| argument != "--bench");
    let parent = arguments.next().unwrap_or_else(|| ".".to_owned());
    let rounds = arguments.next().and_then(|text| text.parse().ok()).unwrap_or(5);
    let dir = tempfile::tempdir_in(parent).unwrap();
    let limit = Duration::from_millis(500);
    let runtime = stead_sys::tasks::runtime().unwrap();
    let (server, opened) = runtime.block_on(start(dir.path()));
    let names = [
        ("4 KiB write and fdatasync", None),
        ("raw SQLite FULL, 1 row per commit", None),
        ("raw SQLite FULL, 64 rows per commit", None),
        ("stead, 1 writer", Some(0.7)),
        ("stead, 8 writers", None),
        ("stead, 64 writers", Some(15.0)),
        ("stead, 256 writers", None),
    ];
    let mut all = names.map(Series::new);
    table::load("before");
    for _ in 0..rounds {
        all[0].add(synced_file(dir.path(), limit));
        all[1].add(raw_sqlite(dir.path(), 1, limit));
        all[2].add(raw_sqlite(dir.path(), 64, limit));
        for (series, writers) in all[3..].iter_mut().zip(WRITERS) {
            pause();
            series.add(runtime.block_on(load(&server, writers, limit)));
        }
        pause();
    }
    runtime.block_on(server.shutdown());
    let (server, reopened) = runtime.block_on(start(dir.path()));
    let rows = server.state().counts().values().sum::<usize>();
    runtime.block_on(server.shutdown());
    table::load("after");
    print(&all);
    println!(
        "open, election and first write: {opened:.1?} on first start; {reopened:.1?} on \
         restart with {rows} rows"
    );
}

/// Pauses between runs, because many disks throttle sustained writes.
#[expect(
    clippy::disallowed_methods,
    reason = "a fixed pause between runs, not a wait for a condition"
)]
fn pause() {
    std::thread::sleep(Duration::from_millis(300));
}

fn print(all: &[Series]) {
    let to_raw = "ratio to raw SQLite with 1 row, same round";
    table::head(&["", "per second", "p50 ms", "p99 ms", to_raw, "budget", ""]);
    for one in all {
        let to_raw = ratio(&one.rates, &all[RAW].rates);
        row(&[
            one.name.to_owned(),
            show(quantile(&one.rates, 0.5)),
            show(quantile(&one.ms, 0.5)),
            show(quantile(&one.ms, 0.99)),
            show(to_raw),
            one.min_ratio.map(|min_ratio| check_budget('≥', min_ratio, to_raw)).unwrap_or_default(),
            one.note.clone(),
        ]);
    }
}

/// Appends 4 KiB and syncs, repeatedly.
fn synced_file(dir: &Path, limit: Duration) -> Run {
    let mut file = OpenOptions::new().create(true).append(true).open(dir.join("synced")).unwrap();
    let started = monotonic();
    let (mut count, mut ms) = (0, Vec::new());
    while started.elapsed() < limit {
        let one = monotonic();
        file.write_all(&[7; 4096]).unwrap();
        file.sync_data().unwrap();
        ms.push(millis(one.elapsed()));
        count += 1;
    }
    Run { count, elapsed: started.elapsed(), ms, note: String::new() }
}

fn raw_sqlite(dir: &Path, rows: u64, limit: Duration) -> Run {
    let path = dir.join(format!("raw-{rows}.db"));
    let file = rusqlite::Connection::open(path).unwrap();
    file.execute_batch(
        "PRAGMA journal_mode=WAL; PRAGMA synchronous=FULL;
         CREATE TABLE IF NOT EXISTS log (idx INTEGER PRIMARY KEY, body TEXT NOT NULL);",
    )
    .unwrap();
    let body = serde_json::to_string(&write("key", 1)).unwrap();
    let started = monotonic();
    let (mut count, mut ms) = (0, Vec::new());
    while started.elapsed() < limit {
        let one = monotonic();
        let transaction = file.unchecked_transaction().unwrap();
        let mut insert = transaction.prepare_cached("INSERT INTO log (body) VALUES (?1)").unwrap();
        for _ in 0..rows {
            insert.execute([&body]).unwrap();
        }
        drop(insert);
        transaction.commit().unwrap();
        ms.push(millis(one.elapsed()));
        count += rows;
    }
    Run { count, elapsed: started.elapsed(), ms, note: String::new() }
}

async fn start(dir: &Path) -> (RaftHandle, Duration) {
    let started = monotonic();
    let config = RaftConfig {
        storage: Storage::Directory(dir.join("server")),
        member: Member { name: "bench".to_owned(), ..Member::default() },
        bootstrap: Bootstrap::Alone,
        timing: Timing::default(),
        retention: Retention::default(),
        transport: Arc::new(NullTransport),
    };
    let server = open(config).await.unwrap();
    drop(server.leadership().wait_for(Leadership::is_leader).await.unwrap());
    server.propose(write("first", 0)).await.unwrap();
    (server, started.elapsed())
}

fn write(key: &str, value: u64) -> Operation {
    Operation::PutRow {
        table: RowTable::ScalingPolicies,
        key: key.to_owned(),
        row: json!({ "Value": value, "Padding": "x".repeat(180) }),
        check_index: None,
    }
}

async fn load(server: &RaftHandle, writers: u64, limit: Duration) -> Run {
    let before = server.stats();
    let cpu_before = cpu();
    let count = Arc::new(AtomicU64::new(0));
    let started = monotonic();
    let mut tasks = tokio::task::JoinSet::new();
    for writer in 0..writers {
        let (server, count) = (server.clone(), Arc::clone(&count));
        tasks.spawn(async move {
            let (mut ms, mut value) = (Vec::new(), 0);
            while started.elapsed() < limit {
                let one = monotonic();
                let key = format!("w{writer}-{}", value % 50);
                server.propose(write(&key, value)).await.unwrap();
                ms.push(millis(one.elapsed()));
                value += 1;
                count.fetch_add(1, Ordering::Relaxed);
            }
            ms
        });
    }
    let ms: Vec<f64> = tasks.join_all().await.concat();
    let elapsed = started.elapsed();
    let written = count.load(Ordering::Relaxed);
    let after = server.stats();
    let synced = after.transactions - before.transactions;
    let cpu_us =
        cpu().checked_sub(cpu_before).unwrap().as_secs_f64() * 1e6 / as_f64(written.max(1));
    let note = format!(
        "{:.1} writes per sync, {cpu_us:.0} µs of CPU per write",
        as_f64(written) / as_f64(synced.max(1))
    );
    Run { count: written, elapsed, ms, note }
}

/// Returns the total CPU time of this process.
fn cpu() -> Duration {
    use nix::sys::time::TimeValLike as _;
    let usage = nix::sys::resource::getrusage(nix::sys::resource::UsageWho::RUSAGE_SELF).unwrap();
    let micros = usage.user_time().num_microseconds() + usage.system_time().num_microseconds();
    Duration::from_micros(u64::try_from(micros).unwrap_or_default())
}
