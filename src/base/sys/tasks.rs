//! The Tokio runtimes, and the only module that spawns async tasks.
//!
//! A `TaskSet` owns the tasks that it spawns: each has a name, watches one cancellation token, and
//! is awaited on shutdown. These are not Nomad tasks.
//!
//! Tokio generates its task code for each type of future or closure, so both are boxed first.

use std::any::Any;
use std::io;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::runtime::{Builder, Handle, Runtime, RuntimeFlavor};
use tokio::task::{JoinError, JoinHandle};
pub use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::Instrument as _;

use crate::crash::{self, Scope};

/// Future returned by `TaskSet::persist`.
#[expect(missing_debug_implementations, reason = "futures do not implement Debug")]
pub struct Persistent<'a, F: Future<Output: Send> + Send + 'static> {
    tasks: &'a TaskSet,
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
        // Without a runtime the process is shutting down.
        if Handle::try_current().is_ok() {
            let stop = self.tasks.stop_token();
            self.tasks.spawn(self.name, async move { drop(stop.run_until_cancelled(rest).await) });
        }
    }
}

/// Maximum number of worker threads per runtime.
const MAX_WORKERS: usize = 8;
/// Keep-alive of idle [`blocking`] threads: effectively forever. Tokio panics if it has no such
/// thread and the host is out of PIDs. With one thread the work is queued instead, and tasks can
/// still be stopped.
const BLOCKING_KEEP_ALIVE: Duration = Duration::from_hours(100 * 365 * 24);

/// Builds the agent's runtime, with one worker for every two CPUs.
///
/// A request passes through many small tasks in sequence. A second worker that steals them incurs
/// cache misses that cost more than it saves: a third of the CPU time of a job registration,
/// measured by `benches/api.rs` on two CPUs. The other CPUs are left to writer threads, workloads
/// and `TaskSet::spawn_beside`.
pub fn runtime() -> io::Result<Runtime> {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    let workers = (processors / 2).clamp(1, MAX_WORKERS);
    let mut builder = Builder::new_multi_thread();
    let runtime = builder
        .worker_threads(workers)
        .thread_keep_alive(BLOCKING_KEEP_ALIVE)
        .on_thread_park(crate::heap::report_activity)
        .enable_all()
        .build()?;
    drop(runtime.spawn_blocking(|| ()));
    Ok(runtime)
}

/// Secondary runtime for the other half of the CPUs, created on first use and kept until
/// [`shut_down`]. As a separate runtime, its workers never steal tasks from the main one. `None` on
/// a single CPU or if it cannot be created.
static SECONDARY_RUNTIME: OnceLock<Mutex<Option<Runtime>>> = OnceLock::new();

fn secondary() -> Option<Runtime> {
    std::thread::available_parallelism().ok().filter(|processors| processors.get() > 1)?;
    // Tokio panics if it cannot spawn a thread, which would kill the calling task. The probe keeps
    // that panic out of the log while the host is out of PIDs.
    let built = std::thread::Builder::new().spawn(|| ()).and_then(|probe| {
        drop(probe.join());
        std::panic::catch_unwind(runtime)
            .unwrap_or_else(|_| Err(io::Error::other("failed to spawn a worker thread")))
    });
    built.inspect_err(|error| tracing::warn!(%error, "failed to start the secondary runtime; continuing with the main runtime only")).ok()
}

/// Shuts down `runtime` and the secondary runtime. Each waits at most `grace` for [`blocking`]
/// work.
pub fn shut_down(runtime: Runtime, grace: Duration) {
    let secondary = SECONDARY_RUNTIME.get().and_then(|secondary| secondary.lock().ok()?.take());
    for one in secondary.into_iter().chain([runtime]) {
        one.shutdown_timeout(grace);
    }
}

/// Runs blocking I/O on the blocking pool. The runtime has few workers, and they also drive all
/// timers.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    spawn_blocking(crash::inherit(work)).await.map_err(io::Error::other)?
}

/// Like [`tokio::task::spawn_blocking`], but all callers share one copy of the task code.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Blocking<T> {
    let work = move || -> AnyOutput { Box::new(work()) };
    Blocking { task: spawn_erased(Box::new(work)), output: PhantomData }
}

type AnyOutput = Box<dyn Any + Send>;

fn spawn_erased(work: Box<dyn FnOnce() -> AnyOutput + Send>) -> JoinHandle<AnyOutput> {
    tokio::task::spawn_blocking(work)
}

/// Future returned by [`spawn_blocking`]. The work continues if it is dropped.
#[derive(Debug)]
pub struct Blocking<T> {
    task: JoinHandle<AnyOutput>,
    output: PhantomData<fn() -> T>,
}

impl<T: 'static> Future for Blocking<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let polled = Pin::new(&mut self.task).poll(cx);
        polled.map_ok(|output| *output.downcast::<T>().expect("the work returns a T"))
    }
}

/// Runs CPU-intensive work in place, after handing this worker's other tasks to another thread.
pub fn cpu_bound<T>(work: impl FnOnce() -> T) -> T {
    let flavor = Handle::try_current().map(|runtime| runtime.runtime_flavor());
    match flavor {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}

/// Yields to the tasks that are ready now. [`tokio::task::yield_now`] would also wait for the tasks
/// that those wake. Tokio does not guarantee this order, so only performance may depend on it.
pub async fn yield_to_ready() {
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

/// A set of async tasks with one owner and one cancellation token.
#[derive(Debug, Clone)]
pub struct TaskSet {
    owner: Arc<str>,
    tracker: TaskTracker,
    stop: CancellationToken,
    scope: Option<Scope>,
}

impl TaskSet {
    /// Creates an empty set that is cancelled together with `parent`.
    pub fn new(owner: &str, parent: &CancellationToken) -> Self {
        Self {
            owner: owner.into(),
            tracker: TaskTracker::new(),
            stop: parent.child_token(),
            scope: None,
        }
    }

    /// Returns a handle to this set whose tasks run in `scope`. A panic in one ends them all.
    #[must_use]
    pub fn in_scope(&self, scope: Scope) -> Self {
        Self { scope: Some(scope), ..self.clone() }
    }

    /// Returns the cancellation token of this set.
    pub fn stop_token(&self) -> CancellationToken {
        self.stop.clone()
    }

    /// Spawns `future`, which must watch the cancellation token itself. A panic is logged and ends
    /// only that task.
    pub fn spawn<F>(&self, name: &str, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.spawn_boxed(name, Box::pin(future));
    }

    fn spawn_boxed(&self, name: &str, future: BoxFuture<'static, ()>) {
        let span = tracing::info_span!("task", owner = %self.owner, name = %name);
        if let Some(scope) = self.scope.clone() {
            let contained = async move {
                scope.contain(future).await;
            };
            drop(self.tracker.spawn(contained.instrument(span)));
            return;
        }
        let (owner, name) = (Arc::clone(&self.owner), name.to_owned());
        let guarded = async move {
            let caught =
                futures::FutureExt::catch_unwind(std::panic::AssertUnwindSafe(future)).await;
            if let Err(panic) = caught {
                let text = crash::panic_message(&*panic);
                tracing::error!(%owner, %name, panic = %text, "task panicked");
            }
        };
        drop(self.tracker.spawn(guarded.instrument(span)));
    }

    /// Like `spawn`, but on the secondary runtime, for highly parallel work. Tasks that `future`
    /// spawns also run there. Only the cancellation token stops it before [`shut_down`].
    pub fn spawn_beside<F>(&self, name: &str, future: F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let secondary = SECONDARY_RUNTIME.get_or_init(|| Mutex::new(secondary()));
        let secondary =
            secondary.lock().ok().and_then(|secondary| Some(secondary.as_ref()?.handle().clone()));
        let _entered = secondary.as_ref().map(Handle::enter);
        self.spawn(name, future);
    }

    /// Makes `future` cancellation-safe. It is polled in place, but if the caller drops it, the
    /// rest runs as a task of this set until it completes or the set is cancelled.
    pub fn persist<F>(&self, name: &'static str, future: F) -> Persistent<'_, F>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        Persistent { tasks: self, name, rest: Some(Box::pin(future)) }
    }

    /// Cancels all tasks and waits at most `grace` for them. Returns whether all finished in time.
    pub async fn shutdown(&self, grace: Duration) -> bool {
        self.stop.cancel();
        self.tracker.close();
        tokio::time::timeout(grace, self.tracker.wait()).await.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn blocking_work_returns_its_output_or_its_panic() {
        assert_eq!(spawn_blocking(|| "done").await.unwrap(), "done");
        let error = spawn_blocking::<()>(|| panic!("broken")).await.unwrap_err();
        assert_eq!(crash::panic_message(&*error.into_panic()), "broken");
    }

    #[tokio::test]
    async fn blocking_work_runs_without_being_awaited() {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        drop(spawn_blocking(move || sender.send(1)));
        assert_eq!(receiver.await, Ok(1));
    }
}
