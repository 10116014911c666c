//! Simulated power failures, after which the disk has only some of the sectors that were written
//! but not synced.
//!
//! `strace` records the writes and syncs of a real server. The test rebuilds a possible disk state
//! for random points of that trace. A server started on it must have every write acknowledged up to
//! that point.

use std::path::PathBuf;

use stead_scheduler::rng::Rng;

use super::killed::{DIRECTORY, ROUNDS};
use super::*;

/// Unit of atomic disk writes.
const SECTOR: usize = 512;

/// A traced action of the server.
#[derive(Debug)]
enum Event {
    Write { file: PathBuf, at: Option<usize>, bytes: Vec<u8> },
    Truncate { file: PathBuf, length: usize },
    SyncBegins { thread: u32, file: PathBuf },
    Synced { thread: u32 },
    Acknowledged { round: u64, index: Index },
}

/// Runs a writing server under `strace` and returns its events.
fn record(dir: &Path) -> Vec<Event> {
    let (trace, files) = (dir.join("trace"), dir.join("recorded"));
    let ran = stead_sys::command::command("strace")
        .args(["-f", "-y", "-xx", "-s", "100000000", "-o"])
        .arg(&trace)
        .args(["-e", "trace=write,pwrite64,ftruncate,fsync,fdatasync"])
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", "killed::writes_until_it_is_killed", "--ignored", "--nocapture"])
        .env(DIRECTORY, &files)
        .env(ROUNDS, "120")
        .output()
        .unwrap();
    assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
    let mut parser = Parser { files, unfinished: BTreeMap::new() };
    let text = std::fs::read_to_string(trace).unwrap();
    text.lines().flat_map(|line| parser.line(line)).collect()
}

/// Parses the output of `strace -f -y -xx`.
struct Parser {
    files: PathBuf,
    /// Unfinished system calls, by thread.
    unfinished: BTreeMap<u32, String>,
}

impl Parser {
    fn line(&mut self, line: &str) -> Vec<Event> {
        let (thread, call) = line.split_once(' ').unwrap();
        let (thread, call) = (thread.parse().unwrap(), call.trim_start());
        if let Some(begun) = call.strip_suffix(" <unfinished ...>") {
            self.unfinished.insert(thread, begun.to_owned());
            return self.sync_begins(thread, begun).into_iter().collect();
        }
        if let Some((_, rest)) = call.strip_prefix("<... ").and_then(|c| c.split_once(" resumed>"))
        {
            let begun = self.unfinished.remove(&thread).unwrap_or_default();
            return self.ended(thread, &format!("{begun}{rest}")).into_iter().collect();
        }
        self.sync_begins(thread, call).into_iter().chain(self.ended(thread, call)).collect()
    }

    /// Returns the call's file, if it is one of the server's databases, and the remaining
    /// arguments.
    fn file<'c>(&self, call: &'c str) -> Option<(PathBuf, &'c str)> {
        let (_, rest) = call.split_once('<')?;
        let (name, rest) = rest.split_once('>')?;
        let path = PathBuf::from(String::from_utf8(bytes(name)).ok()?);
        // Skip directories and the files that SQLite recreates at startup.
        let ending = path.extension().unwrap_or_default().to_string_lossy();
        let is_kept = path.starts_with(&self.files) && matches!(&*ending, "db" | "db-wal");
        is_kept.then(|| (path.strip_prefix(&self.files).unwrap().to_owned(), rest))
    }

    fn sync_begins(&self, thread: u32, call: &str) -> Option<Event> {
        let is_sync = call.starts_with("fsync(") || call.starts_with("fdatasync(");
        let (file, _) = self.file(call).filter(|_| is_sync)?;
        Some(Event::SyncBegins { thread, file })
    }

    fn ended(&self, thread: u32, call: &str) -> Option<Event> {
        let (name, _) = call.split_once('(')?;
        let (before, result) = call.rsplit_once(" = ")?;
        if name == "write" && call.starts_with("write(1<") {
            return acknowledged(call);
        }
        let (file, given) = self.file(call)?;
        assert!(!result.starts_with('-'), "{name} {}: {result}", file.display());
        let last = || before.trim_end().trim_end_matches(')').rsplit(", ").next()?.parse().ok();
        match name {
            "fsync" | "fdatasync" => Some(Event::Synced { thread }),
            "ftruncate" => Some(Event::Truncate { file, length: last()? }),
            "write" => Some(Event::Write { file, at: None, bytes: text(given)? }),
            "pwrite64" => Some(Event::Write { file, at: Some(last()?), bytes: text(given)? }),
            _ => None,
        }
    }
}

fn acknowledged(call: &str) -> Option<Event> {
    let line = String::from_utf8(text(call)?).ok()?;
    let (round, index) = line.trim().split_once("acknowledged ")?.1.split_once(' ')?;
    Some(Event::Acknowledged { round: round.parse().ok()?, index: index.parse().ok()? })
}

/// Returns the quoted argument of a call.
fn text(given: &str) -> Option<Vec<u8>> {
    let (_, quoted) = given.split_once('"')?;
    Some(bytes(quoted.split_once('"')?.0))
}

/// Decodes `\x0a\x62…`.
fn bytes(hex: &str) -> Vec<u8> {
    hex.split("\\x").skip(1).map(|byte| u8::from_str_radix(byte, 16).unwrap()).collect()
}

/// A file's synced content and the changes since.
#[derive(Debug, Default)]
struct OnDisk {
    synced: Vec<u8>,
    since: Vec<Change>,
    length: usize,
}

#[derive(Debug, Clone)]
enum Change {
    Write(usize, Vec<u8>),
    Truncate(usize),
}

impl Change {
    fn apply(&self, file: &mut Vec<u8>, is_written: &mut dyn FnMut() -> bool) {
        match self {
            Self::Truncate(length) => {
                if is_written() {
                    file.resize(*length, 0);
                }
            }
            Self::Write(at, bytes) => {
                let end = at + bytes.len();
                let mut from = *at;
                while from < end {
                    let to = end.min((from / SECTOR + 1) * SECTOR);
                    if is_written() {
                        file.resize(file.len().max(to), 0);
                        file[from..to].copy_from_slice(&bytes[from - at..to - at]);
                    }
                    from = to;
                }
            }
        }
    }
}

#[derive(Debug, Default)]
struct Machine {
    files: BTreeMap<PathBuf, OnDisk>,
    /// By thread: the file being synced and the number of changes that the sync covers.
    syncs: BTreeMap<u32, (PathBuf, usize)>,
    acknowledged: Option<(u64, Index)>,
}

impl Machine {
    fn step(&mut self, event: Event) {
        match event {
            Event::Write { file, at, bytes } => {
                let file = self.files.entry(file).or_default();
                let at = at.unwrap_or(file.length);
                file.length = file.length.max(at + bytes.len());
                file.since.push(Change::Write(at, bytes));
            }
            Event::Truncate { file, length } => {
                let file = self.files.entry(file).or_default();
                file.length = length;
                file.since.push(Change::Truncate(length));
            }
            Event::SyncBegins { thread, file } => {
                let covered = self.files.entry(file.clone()).or_default().since.len();
                self.syncs.insert(thread, (file, covered));
            }
            Event::Synced { thread } => {
                let (name, covered) = self.syncs.remove(&thread).unwrap();
                let file = self.files.get_mut(&name).unwrap();
                // Concurrent syncs by other threads cover some of the same changes.
                for (_, (other, count)) in self.syncs.iter_mut().filter(|(_, sync)| sync.0 == name)
                {
                    assert_eq!(*other, name);
                    *count = count.saturating_sub(covered);
                }
                let covered = covered.min(file.since.len());
                for change in file.since.drain(..covered) {
                    change.apply(&mut file.synced, &mut || true);
                }
            }
            Event::Acknowledged { round, index } => self.acknowledged = Some((round, index)),
        }
    }

    /// Writes a possible disk state after a power failure.
    fn fail(&self, dir: &Path, random: &mut Rng) {
        // Keep all, none or a random part of the unsynced sectors.
        let share = [0, 30, 70, 100][random.below(4) as usize];
        for (name, file) in &self.files {
            let mut found = file.synced.clone();
            for change in &file.since {
                change.apply(&mut found, &mut || random.below(100) < share);
            }
            let path = dir.join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, found).unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_writes_survive_a_power_failure() {
    const FAILURES: usize = 60;
    if !stead_testkit::require_program("strace") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().to_owned();
    let events = tokio::task::spawn_blocking(move || record(&path)).await.unwrap();
    let is_first = |event: &Event| matches!(event, Event::Acknowledged { .. });
    let first = events.iter().position(is_first).expect("a write was acknowledged");
    let mut random = Rng::new(1);
    let after = u32::try_from(events.len() - first).unwrap();
    let moments: BTreeSet<usize> =
        (0..FAILURES).map(|_| first + random.below(after) as usize).collect();
    let mut machine = Machine::default();
    for (moment, event) in events.into_iter().enumerate() {
        machine.step(event);
        if !moments.contains(&moment) {
            continue;
        }
        let (round, index) = machine.acknowledged.unwrap();
        let after = tempfile::tempdir().unwrap();
        machine.fail(after.path(), &mut random);
        let server = Arc::new(Net::default()).start("a", after.path(), Bootstrap::Alone).await;
        wait_until_leader(&server).await;
        let known = server.state().index();
        assert!(known >= index, "moment {moment}: only {known} of {index} entries survived");
        for n in 0..8 {
            let kept = value(&server, &format!("k{n}"));
            assert!(kept >= Some(round), "moment {moment}: k{n} is {kept:?}, not {round}");
        }
        // The server voted for itself in term 1, and must never vote in that term again.
        assert!(server.stats().term > 1, "moment {moment}: the vote was lost");
        server.shutdown().await;
    }
}
