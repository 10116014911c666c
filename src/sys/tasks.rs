//! ◇ The only spawner. A [`Tasks`] owns what it spawned: each task has a name, is told to stop by one
//! token, is awaited, and what happens when it ends by itself is said where it is spawned.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::runtime::{Builder, Handle, Runtime, RuntimeFlavor};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::Instrument as _;

/// Told to every task: finish now. Cheap to clone; a child stops with its parent, not the other way round.
pub type Stop = CancellationToken;

/// See [`Tasks::persist`].
#[expect(missing_debug_implementations, reason = "there is nothing to see in a future")]
pub struct Persistent<'a, F: Future<Output: Send> + Send + 'static> {
    tasks: &'a Tasks,
    name: &'static str,
    rest: Option<Pin<Box<F>>>,
}

impl<F: Future<Output: Send> + Send + 'static> Future for Persistent<'_, F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let Some(rest) = &mut self.rest else { return Poll::Pending };
        let output = std::task::ready!(rest.as_mut().poll(cx));
        self.rest = None;
        Poll::Ready(output)
    }
}

impl<F: Future<Output: Send> + Send + 'static> Drop for Persistent<'_, F> {
    fn drop(&mut self) {
        let Some(rest) = self.rest.take() else { return };
        // Without a runtime this process is ending.
        if Handle::try_current().is_ok() {
            let stop = self.tasks.stop_token();
            self.tasks.spawn(self.name, async move { drop(stop.run_until_cancelled(rest).await) });
        }
    }
}

/// More workers than this no agent keeps busy.
const WORKERS: usize = 8;
/// How long idle threads for [`blocking`] work are kept: for good. Tokio panics when it has none and the machine is out of processes;
/// with one, work waits its turn, and tasks can still be ended.
const KEPT: Duration = Duration::from_hours(100 * 365 * 24);

/// The runtime of an agent, with a worker for every two processors. A request passes through many small tasks, one after the
/// other: a second worker that wakes up to take them over has to fetch all that they touch, which costs more than it saves
/// (a third of the processor time of each registration, by `benches/api.rs` on two processors). The other processors have
/// threads that write, the owner's tasks, and what [`Tasks::spawn_beside`] puts there.
pub fn runtime() -> io::Result<Runtime> {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    let workers = (processors / 2).clamp(1, WORKERS);
    let mut builder = Builder::new_multi_thread();
    let runtime = builder.worker_threads(workers).thread_keep_alive(KEPT).enable_all().build()?;
    drop(runtime.spawn_blocking(|| ()));
    Ok(runtime)
}

/// Workers for the other half of the processors, made when they are first wanted and kept until [`shut_down`]. As a runtime of
/// their own they are not woken to take over tasks of the first. None without such processors, descriptors or threads.
static SPARE: OnceLock<Mutex<Option<Runtime>>> = OnceLock::new();

fn spare() -> Option<Runtime> {
    std::thread::available_parallelism().ok().filter(|processors| processors.get() > 1)?;
    // Tokio panics when it gets no thread. That would end whoever asked.
    let made =
        std::panic::catch_unwind(runtime).unwrap_or_else(|_| Err(io::Error::other("no thread")));
    made.inspect_err(|error| tracing::warn!(%error, "the agent goes on without spare workers")).ok()
}

/// Ends `runtime` and the spare workers. Each waits for at most `grace` for what is [`blocking`].
pub fn shut_down(runtime: Runtime, grace: Duration) {
    let spare = SPARE.get().and_then(|spare| spare.lock().ok()?.take());
    for one in spare.into_iter().chain([runtime]) {
        one.shutdown_timeout(grace);
    }
}

/// Does what waits for a disk where nobody else waits for it: the runtime has few workers, and all timers are theirs.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await.unwrap_or_else(|error| Err(io::Error::other(error)))
}

/// Does what may keep a processor busy for long: other tasks of the runtime go on without this one's worker.
pub fn at_length<T>(work: impl FnOnce() -> T) -> T {
    let flavor = Handle::try_current().map(|runtime| runtime.runtime_flavor());
    match flavor {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}

/// Goes on after the tasks that are ready now. [`tokio::task::yield_now`] would also wait for all that those wake. Tokio does
/// not promise this order: nothing but speed may depend on it.
pub async fn after_the_ready() {
    let mut has_waited = false;
    let turn = |cx: &mut Context<'_>| {
        if std::mem::replace(&mut has_waited, true) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    };
    std::future::poll_fn(turn).await;
}

/// The tasks of one owner.
#[derive(Debug, Clone)]
pub struct Tasks {
    owner: Arc<str>,
    tracker: TaskTracker,
    stop: Stop,
}

impl Tasks {
    /// An empty set of tasks that stops when `parent` does.
    pub fn new(owner: &str, parent: &Stop) -> Self {
        Self { owner: owner.into(), tracker: TaskTracker::new(), stop: parent.child_token() }
    }

    /// The token every task of this owner watches.
    pub fn stop_token(&self) -> Stop {
        self.stop.clone()
    }

    /// Runs `future` until it ends. It must watch the stop token itself. A panic ends that task only, and is logged.
    pub fn spawn<F>(&self, name: &str, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let span = tracing::info_span!("task", owner = %self.owner, name = %name);
        let (owner, name) = (Arc::clone(&self.owner), name.to_owned());
        let guarded = async move {
            let caught =
                futures::FutureExt::catch_unwind(std::panic::AssertUnwindSafe(future)).await;
            if let Err(panic) = caught {
                let text = panic
                    .downcast_ref::<&str>()
                    .map(|s| (*s).to_owned())
                    .or_else(|| panic.downcast_ref::<String>().cloned())
                    .unwrap_or_default();
                tracing::error!(%owner, %name, panic = %text, "task panicked");
            }
        };
        drop(self.tracker.spawn(guarded.instrument(span)));
    }

    /// As [`Tasks::spawn`], on the processors that [`runtime`] leaves alone: for when there is much to do side by side. What it
    /// spawns runs there too. Nothing but the stop token ends it before [`shut_down`].
    pub fn spawn_beside<F>(&self, name: &str, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let spare = SPARE.get_or_init(|| Mutex::new(spare()));
        let spare = spare.lock().ok().and_then(|spare| Some(spare.as_ref()?.handle().clone()));
        let _there = spare.as_ref().map(Handle::enter);
        self.spawn(name, future);
    }

    /// Runs `future` where it is awaited. If whoever awaits it gives up, the rest runs on as a task of this owner until it ends
    /// or the owner stops.
    pub fn persist<F>(&self, name: &'static str, future: F) -> Persistent<'_, F>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        Persistent { tasks: self, name, rest: Some(Box::pin(future)) }
    }

    /// Tells every task to stop and waits until all have ended, at most `grace`.
    /// Returns whether all ended in time.
    pub async fn shutdown(&self, grace: Duration) -> bool {
        self.stop.cancel();
        self.tracker.close();
        tokio::time::timeout(grace, self.tracker.wait()).await.is_ok()
    }
}
