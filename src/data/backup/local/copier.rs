//! The child process that copies volumes, and the agent's handle to it. They exchange lines of JSON.
//!
//! The agent freezes and thaws the tasks. The child thaws them and exits when its standard input
//! closes, so that a killed agent leaves no task paused. It also thaws them after a time limit, in case
//! the agent hangs.

use std::io::{self, BufRead as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use stead_sys::{clock, quota};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout};

use super::freezer;
use super::mirror::Mirror;

/// The first argument of the child process.
pub const VERB: &str = "__copy";

/// A first pass that takes longer is repeated, so that less is left for the pause.
const SHORT_PASS: Duration = Duration::from_secs(1);
/// Bytes between checks of the free space.
const CHECK_BYTES: u64 = 8 << 20;
/// Variable with the milliseconds from `Guard` until the child thaws the tasks.
const LIMIT_VARIABLE: &str = "STEAD_PAUSE_LIMIT_MS";
/// Interval of the thawing after that limit. A stalled agent may still freeze a task.
const THAW_INTERVAL: Duration = Duration::from_secs(1);
const NO_SPACE: &str = "not enough disk space";
const STACK_BYTES: usize = 8 << 20;

/// A volume and its copy. Neither path has symlinks.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Pair {
    /// The source.
    pub from: PathBuf,
    /// The copy, which is created if it is missing.
    pub to: PathBuf,
    /// Relative paths that are neither read nor changed.
    pub keep: Vec<String>,
}

/// Facts about a finished copy.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Copied {
    /// Whether the file system can share the blocks of source and copy.
    pub may_reflink: bool,
    /// Whether every write since the start of the copy has updated the change time of its file.
    pub has_reliable_times: bool,
    /// Mount points within the source, which were skipped.
    pub mounts: Vec<String>,
}

/// The result of each pair.
pub type Results = Vec<Result<Copied, String>>;

/// A request to the child.
#[derive(Debug, Serialize, Deserialize)]
pub enum Request {
    /// Copies sources that may be changing, after checking the free space.
    Begin(Vec<Pair>),
    /// Makes the copies of the last `Begin` exact. The sources must not change.
    Finish,
    /// Replaces the content of `to`, durably.
    Replace(Pair),
    /// Sets the freezer files to thaw when the agent disappears. The response is empty.
    Guard(Vec<PathBuf>),
}

/// A volume of a snapshot.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Source {
    pub pair: Pair,
    /// An earlier snapshot whose unchanged files the copy shares. No task may get it meanwhile.
    pub base: Option<PathBuf>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Message {
    Request(Request),
    Snapshot(Vec<Source>),
}

#[derive(Debug, Serialize, Deserialize)]
enum Response {
    Progress { done: u64, total: u64 },
    Done(Results),
}

/// The child process, which is killed when this is dropped.
#[derive(Debug)]
pub struct Copier {
    _child: Child,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
}

impl Copier {
    /// Starts the child.
    pub fn start() -> io::Result<Self> {
        Self::spawn(None)
    }

    /// Starts a child that thaws `files` when the agent exits, and once `limit` has passed.
    pub(crate) async fn guard(files: Vec<PathBuf>, limit: Duration) -> io::Result<Self> {
        let mut guard = Self::spawn(Some(limit))?;
        guard.call(&Request::Guard(files), |_, _| {}).await?;
        Ok(guard)
    }

    fn spawn(limit: Option<Duration>) -> io::Result<Self> {
        let mut command =
            tokio::process::Command::from(stead_sys::command::command("/proc/self/exe"));
        command.arg0("stead").arg(VERB).stdin(Stdio::piped()).stdout(Stdio::piped());
        command.envs(limit.map(|limit| (LIMIT_VARIABLE, limit.as_millis().to_string())));
        // A signal to the agent's process group must not keep the child from thawing the tasks.
        let mut child = command.process_group(0).kill_on_drop(true).spawn()?;
        let pipes = child.stdin.take().zip(child.stdout.take());
        let (input, output) = pipes.ok_or(io::ErrorKind::BrokenPipe)?;
        Ok(Self { _child: child, input, output: BufReader::new(output).lines() })
    }

    /// Runs a request. `on_progress` receives the bytes that are done, and their total.
    pub async fn call(
        &mut self,
        request: &Request,
        on_progress: impl FnMut(u64, u64) + Send,
    ) -> io::Result<Results> {
        self.send(request, on_progress).await
    }

    /// Like [`Request::Begin`], for copies with an index. Skips those that an earlier child has begun.
    pub(crate) async fn begin_snapshot(
        &mut self,
        sources: &[Source],
        on_progress: impl FnMut(u64, u64) + Send,
    ) -> io::Result<Results> {
        self.send(&sources, on_progress).await
    }

    async fn send(
        &mut self,
        request: &(impl Serialize + Sync),
        mut on_progress: impl FnMut(u64, u64) + Send,
    ) -> io::Result<Results> {
        let line = serde_json::to_string(request)? + "\n";
        self.input.write_all(line.as_bytes()).await?;
        while let Some(line) = self.output.next_line().await? {
            match stead_sys::json::from_str(&line)? {
                Response::Progress { done, total } => on_progress(done, total),
                Response::Done(results) => return Ok(results),
            }
        }
        Err(io::Error::other("the copy process exited unexpectedly"))
    }
}

/// Runs the child process.
pub fn main() -> ExitCode {
    let (requests, received) = mpsc::sync_channel(1);
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
    if thread.spawn(move || serve(&received)).is_err() {
        return ExitCode::FAILURE;
    }
    let mut frozen = Vec::new();
    for line in io::stdin().lock().lines().map_while(Result::ok) {
        let Ok(request) = stead_sys::json::from_str::<Message>(&line) else { break };
        if let Message::Request(Request::Guard(files)) = &request {
            frozen.clone_from(files);
        }
        if requests.send(request).is_err() {
            break;
        }
    }
    freezer::thaw(&frozen);
    ExitCode::SUCCESS
}

fn respond(response: &Response) {
    // A failure means that the agent has exited, which ends this process too.
    drop(writeln!(io::stdout(), "{}", serde_json::json!(response)));
}

/// One pair, with the size of its source.
struct Work {
    pair: Pair,
    mirror: Mirror,
    total: u64,
    has_index: bool,
}

fn serve(requests: &mpsc::Receiver<Message>) {
    let mut works: Vec<Result<Work, String>> = Vec::new();
    for request in requests {
        match request {
            Message::Request(Request::Begin(pairs)) => {
                works = begin(pairs.into_iter().map(Work::open).collect());
            }
            Message::Snapshot(sources) => {
                works = begin(sources.into_iter().map(Work::resume).collect());
            }
            Message::Request(Request::Finish) => advance(&mut works, |work| work.pass(true)),
            Message::Request(Request::Replace(pair)) => {
                works = vec![Work::open(pair)];
                advance(&mut works, Work::replace);
            }
            Message::Request(Request::Guard(files)) => {
                respond(&Response::Done(Vec::new()));
                thaw_when_overdue(&files, requests);
                continue;
            }
        }
        let result = |work: &Result<Work, String>| match work {
            Ok(Work { mirror, .. }) => Ok(Copied {
                may_reflink: mirror.may_reflink,
                has_reliable_times: mirror.has_reliable_times,
                mounts: mirror.mounts.clone(),
            }),
            Err(reason) => Err(reason.clone()),
        };
        respond(&Response::Done(works.iter().map(result).collect()));
    }
}

/// Runs the passes before the last one.
fn begin(mut works: Vec<Result<Work, String>>) -> Vec<Result<Work, String>> {
    let started = clock::monotonic();
    advance(&mut works, |work| work.check_space().and_then(|()| work.pass(false)));
    if started.elapsed() > SHORT_PASS {
        advance(&mut works, |work| work.pass(false));
    }
    works
}

/// Enforces the time limit of [`Copier::guard`], whose child gets no further request.
fn thaw_when_overdue(files: &[PathBuf], requests: &mpsc::Receiver<Message>) {
    let limit = std::env::var(LIMIT_VARIABLE).ok().and_then(|text| text.parse().ok());
    let Some(mut wait) = limit.map(Duration::from_millis) else { return };
    while matches!(requests.recv_timeout(wait), Err(mpsc::RecvTimeoutError::Timeout)) {
        freezer::thaw(files);
        wait = THAW_INTERVAL;
    }
}

/// Applies `step` to each pair that has not failed.
fn advance(works: &mut [Result<Work, String>], step: impl Fn(&mut Work) -> io::Result<()>) {
    for slot in works {
        if let Ok(work) = slot
            && let Err(error) = step(work)
        {
            *slot = Err(failure(&work.pair, &error));
        }
    }
}

fn failure(pair: &Pair, error: &io::Error) -> String {
    format!("failed to copy {}: {error}", pair.from.display())
}

impl Work {
    fn open(pair: Pair) -> Result<Self, String> {
        let opened = Mirror::open(&pair.from, &pair.to, pair.keep.clone());
        match opened.and_then(|mirror| Ok((mirror.measure()?, mirror))) {
            Ok((total, mirror)) => Ok(Self { pair, mirror, total, has_index: false }),
            Err(error) => Err(failure(&pair, &error)),
        }
    }

    fn resume(Source { pair, base }: Source) -> Result<Self, String> {
        let failed = |error| failure(&pair, &error);
        let mut mirror = Mirror::open(&pair.from, &pair.to, pair.keep.clone()).map_err(failed)?;
        let is_warm = mirror.resume(&pair.to, base.as_deref());
        // A pass checks the free space too, which is enough for a difference.
        let total = if is_warm || base.is_some() { 0 } else { mirror.measure().map_err(failed)? };
        Ok(Self { pair, mirror, total, has_index: true })
    }

    fn needed_bytes(&self) -> u64 {
        if self.mirror.may_reflink { 0 } else { self.total }
    }

    fn check_space(&self) -> io::Result<()> {
        check_space(self.pair.to.parent().unwrap_or(&self.pair.to), self.needed_bytes())
    }

    fn pass(&mut self, is_last: bool) -> io::Result<()> {
        let (dir, total) = (self.pair.to.parent().unwrap_or(&self.pair.to), self.total);
        let (mut done, mut checked) = (0, 0);
        self.mirror.pass(is_last, &mut |bytes| {
            done += bytes;
            if done - checked < CHECK_BYTES {
                return Ok(());
            }
            checked = done;
            respond(&Response::Progress { done: done.min(total), total });
            check_space(dir, 0)
        })?;
        if self.has_index { self.mirror.save_index(&self.pair.to, is_last) } else { Ok(()) }
    }

    fn replace(&mut self) -> io::Result<()> {
        self.mirror.clear()?;
        self.mirror.pass(true, &mut |_| Ok(()))?;
        super::paths::sync(&self.pair.to)
    }
}

/// Returns whether the failure of a copy comes from [`check_space`].
pub fn is_out_of_space(failure: &str) -> bool {
    failure.contains(NO_SPACE)
}

/// Fails if writing `needed` bytes in `dir` would leave too little space for the tasks.
pub fn check_space(dir: &Path, needed: u64) -> io::Result<()> {
    let shortage = stead_trash::disk::shortage(dir, needed)?;
    if shortage == 0 {
        return Ok(());
    }
    let space = quota::space(dir)?;
    let text = format!(
        "{NO_SPACE} for a local copy in {}: {} MiB are needed and {} MiB are free",
        dir.display(),
        space.available.saturating_add(shortage).div_ceil(1 << 20),
        space.available >> 20
    );
    Err(io::Error::new(io::ErrorKind::StorageFull, text))
}
