//! Streams a task's output, and wakes the streams that follow it.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use stead_docker::{LogLine, LogQuery, blocking};
use stead_driver::logs::Stream;
use stead_driver::logs::merged::{LastLine, Line, MergedLog, Selection};
use stead_model::Timestamp;
use stead_model::allocation::TaskPhase;
use stead_sys::inotify::{Wanted, Watch, Watched};
use tokio::sync::watch;

use crate::context;
use crate::task::handle::TaskSnapshot;

/// Shortest time between two wake-ups of the followers, which batches output.
const WAKE_INTERVAL: Duration = Duration::from_millis(20);
/// Time between two reads of a log that cannot be watched.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Watches the log directories for all followers with one inotify instance. A log collector follows
/// every container, and the kernel allows only 128 instances.
#[derive(Debug)]
pub(super) struct LogWatcher {
    /// `None` if no instance was available.
    watch: Option<Watch>,
    /// Never held across an await.
    followers: Mutex<BTreeMap<Watched, watch::Sender<()>>>,
}

impl LogWatcher {
    pub(super) fn new() -> Self {
        Self { watch: Watch::new().ok(), followers: Mutex::default() }
    }

    /// Returns a channel that changes after a write in `dir`.
    fn subscribe(&self, dir: &Path) -> Option<watch::Receiver<()>> {
        let mut followers = self.followers.lock().unwrap_or_else(PoisonError::into_inner);
        let wanted = Wanted::IN_MODIFY | Wanted::IN_CREATE;
        let watched = self.watch.as_ref()?.add(File::open(dir).ok()?, wanted).ok()?;
        Some(followers.entry(watched).or_insert_with(|| watch::Sender::new(())).subscribe())
    }

    /// Wakes the followers, and removes the watches that have none.
    pub(super) async fn run(&self) {
        let Some(watch) = &self.watch else { return };
        while let Ok(changed) = watch.changed_watches().await {
            self.followers.lock().unwrap_or_else(PoisonError::into_inner).retain(|id, sender| {
                if changed.as_ref().is_none_or(|changed| changed.contains(id)) {
                    sender.send_replace(());
                }
                let is_followed = !sender.is_closed();
                if !is_followed {
                    watch.remove(*id);
                }
                is_followed
            });
            tokio::time::sleep(WAKE_INTERVAL).await;
        }
    }
}

/// State of one stream.
struct Reader {
    log: MergedLog,
    /// `None` once the stream no longer waits for output.
    follow: Option<Follow>,
}

struct Follow {
    task: watch::Receiver<TaskSnapshot>,
    /// Start time of the run that is followed.
    started: Timestamp,
    writes: Option<watch::Receiver<()>>,
    until: Option<Timestamp>,
}

/// Streams the lines that `query` selects. As in Docker, following ends when the task exits.
pub(super) fn stream(
    watcher: &LogWatcher,
    dir: PathBuf,
    name: String,
    task: watch::Receiver<TaskSnapshot>,
    query: LogQuery,
) -> BoxStream<'static, io::Result<Vec<LogLine>>> {
    let streams = [(query.stdout, Stream::Stdout), (query.stderr, Stream::Stderr)];
    let selection = Selection {
        streams: streams.into_iter().filter_map(|(is_set, one)| is_set.then_some(one)).collect(),
        tail: query.tail,
        since: query.since.map(|time| time.0),
        until: query.until.map(|time| time.0),
    };
    let started = task.borrow().state.started_at;
    let follow = query.follow.then(|| Follow {
        task,
        started,
        writes: watcher.subscribe(&dir),
        until: query.until,
    });
    let opened =
        blocking(move || Ok(Reader { log: MergedLog::open(&dir, &name, selection)?, follow }));
    let lines = |reader| futures::stream::try_unfold(reader, Reader::next);
    futures::stream::once(opened).map_ok(lines).try_flatten().boxed()
}

impl Reader {
    async fn next(mut self) -> io::Result<Option<(Vec<LogLine>, Self)>> {
        loop {
            let last_line = if self.follow.is_some() { LastLine::Wait } else { LastLine::Flush };
            let (lines, reader) = blocking(move || Ok((self.log.read(last_line)?, self))).await?;
            self = reader;
            if let Some(lines) = lines {
                return Ok(Some((lines.into_iter().map(convert).collect(), self)));
            }
            let Some(follow) = &mut self.follow else { return Ok(None) };
            if !follow.wait().await {
                self.follow = None;
            }
        }
    }
}

impl Follow {
    /// Waits for more output. Returns `false` if the next read is the last.
    async fn wait(&mut self) -> bool {
        let Self { task, started, writes, until } = self;
        let written = async {
            let is_watched = match writes {
                Some(writes) => writes.changed().await.is_ok(),
                None => false,
            };
            if !is_watched {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let has_exited = |task: &TaskSnapshot| {
            task.state.state != TaskPhase::Running || task.state.started_at != *started
        };
        // All are cancel safe: they only observe.
        tokio::select! {
            biased;
            () = async { drop(task.wait_for(has_exited).await) } => false,
            () = context::sleep_until(*until) => false,
            () = written => true,
        }
    }
}

fn convert(line: Line) -> LogLine {
    LogLine {
        is_stderr: line.stream == Stream::Stderr,
        time: Timestamp(line.time),
        data: line.data,
    }
}
