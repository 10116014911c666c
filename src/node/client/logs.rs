//! Streams a task's output, and wakes the streams that follow it.

use std::collections::BTreeMap;
use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use stead_docker::{LogLine, LogQuery, blocking};
use stead_driver::logs::merged::{LastLine, Line, MergedLog, Selection};
use stead_driver::logs::{Stream, times};
use stead_model::Timestamp;
use stead_model::allocation::TaskPhase;
use stead_sys::inotify::{Wanted as Events, Watch, Watched};
use stead_sys::tasks::TaskSet;
use tokio::sync::watch;

use crate::context;
use crate::task::handle::TaskSnapshot;

/// Shortest time between two wake-ups of the followers, which batches output.
const WAKE_INTERVAL: Duration = Duration::from_millis(20);
/// Time between two reads of a log that cannot be watched.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Batches of lines, oldest first.
pub type Lines = BoxStream<'static, io::Result<Vec<Line>>>;

/// The lines to stream.
#[derive(Debug, Clone)]
pub struct Wanted {
    pub selection: Selection,
    /// Whether the selection's `tail` counts for each stream.
    pub is_tail_per_stream: bool,
}

/// Makes the shim record the times of the output in the log directory `dir`.
pub(crate) fn record_times(dir: &Path) {
    // It exists after the allocation's first start. Without it, log times are only approximate.
    DirBuilder::new().mode(0o700).create(times::dir(dir)).unwrap_or_default();
}

/// Watches the log directories for all followers with one inotify instance. A log collector follows
/// every container, and the kernel allows only 128 instances.
#[derive(Debug)]
pub struct LogWatcher {
    /// `None` if no instance was available.
    watch: Option<Watch>,
    /// Never held across an await.
    followers: Mutex<BTreeMap<Watched, watch::Sender<()>>>,
}

impl LogWatcher {
    pub(super) fn new() -> Self {
        Self { watch: Watch::new().ok(), followers: Mutex::default() }
    }

    /// Creates a watcher that runs until `tasks` stops.
    pub fn start(tasks: &TaskSet) -> Arc<Self> {
        let (watcher, stop) = (Arc::new(Self::new()), tasks.stop_token());
        let running = Arc::clone(&watcher);
        tasks.spawn("log watcher", async move {
            stop.run_until_cancelled(running.run()).await;
        });
        watcher
    }

    /// Returns a channel that changes after a write in `dir`.
    fn subscribe(&self, dir: &Path) -> Option<watch::Receiver<()>> {
        let mut followers = self.followers.lock().unwrap_or_else(PoisonError::into_inner);
        let wanted = Events::IN_MODIFY | Events::IN_CREATE;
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
    /// Start time of the run that is followed. `None` follows across restarts, and does not wait
    /// for the end of a line.
    started: Option<Timestamp>,
    writes: Option<watch::Receiver<()>>,
    until: Option<Timestamp>,
}

/// Streams the lines that `query` selects. As in Docker, following ends when the task exits.
pub(super) fn for_docker(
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
    let wanted = Wanted { selection, is_tail_per_stream: false };
    let lines = stream(dir, name, wanted, query.follow.then_some((watcher, task)), Some(started));
    lines.map_ok(|lines| lines.into_iter().map(convert).collect()).boxed()
}

/// Streams the lines of the task `name`. `started` limits `follow` to one run.
pub(crate) fn stream(
    dir: PathBuf,
    name: String,
    wanted: Wanted,
    follow: Option<(&LogWatcher, watch::Receiver<TaskSnapshot>)>,
    started: Option<Timestamp>,
) -> Lines {
    let Wanted { selection, is_tail_per_stream } = wanted;
    let follow = follow.map(|(watcher, task)| Follow {
        task,
        started,
        writes: watcher.subscribe(&dir),
        until: selection.until.map(Timestamp),
    });
    let opened = blocking(move || {
        let log = MergedLog::open(&dir, &name, selection)?;
        Ok(Reader {
            log: if is_tail_per_stream { log.with_tail_per_stream() } else { log },
            follow,
        })
    });
    let lines = |reader| futures::stream::try_unfold(reader, Reader::next);
    futures::stream::once(opened).map_ok(lines).try_flatten().boxed()
}

impl Reader {
    async fn next(mut self) -> io::Result<Option<(Vec<Line>, Self)>> {
        loop {
            let waits = self.follow.as_ref().is_some_and(|follow| follow.started.is_some());
            let last_line = if waits { LastLine::Wait } else { LastLine::Flush };
            let (lines, reader) = blocking(move || Ok((self.log.read(last_line)?, self))).await?;
            self = reader;
            if let Some(lines) = lines {
                return Ok(Some((lines, self)));
            }
            let Some(follow) = &mut self.follow else { return Ok(None) };
            if !follow.wait().await? {
                self.follow = None;
            }
        }
    }
}

impl Follow {
    /// Waits for more output. Returns `false` if the next read is the last.
    async fn wait(&mut self) -> io::Result<bool> {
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
        let has_exited = |task: &TaskSnapshot| match *started {
            Some(at) => task.state.state != TaskPhase::Running || task.state.started_at != at,
            None => task.state.state == TaskPhase::Dead,
        };
        let exited = async {
            let is_final = task.wait_for(has_exited).await.is_ok() || started.is_some();
            if is_final { Ok(false) } else { Err(io::Error::other("the agent is stopping")) }
        };
        // All are cancel safe: they only observe.
        tokio::select! {
            biased;
            result = exited => result,
            () = context::sleep_until(*until) => Ok(false),
            () = written => Ok(true),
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
