//! Attributes a crash to the work that caused it.
//!
//! Work runs inside a [`Scope`]. A panic is caught and returned. A stack overflow or a failed memory
//! allocation ends the process, so a signal handler first appends the label of the crashing thread's
//! scope to a [`CrashLog`], which the next process reads. A signal from another process and a power
//! loss write nothing.

use std::any::Any;
use std::cell::Cell;
use std::fs::File;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::task::Poll;

use futures::future::BoxFuture;
use nix::sys::signal::{SaFlags, SigAction, SigHandler, SigSet, Signal, raise, sigaction};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// Signals that a crash raises.
const SIGNALS: [Signal; 4] = [Signal::SIGABRT, Signal::SIGBUS, Signal::SIGILL, Signal::SIGSEGV];

/// The actions that the handler replaced, in the order of [`SIGNALS`].
static PREVIOUS_ACTIONS: OnceLock<[Option<SigAction>; 4]> = OnceLock::new();

thread_local! {
    /// The scope that this thread is running in, or null. It has no destructor and no lazy
    /// initializer, so a signal handler can read it.
    static CURRENT: Cell<*const Scope> = const { Cell::new(std::ptr::null()) };
}

/// A file that receives one line, a scope's label, when the process crashes.
#[derive(Debug, Clone)]
pub struct CrashLog(Arc<File>);

impl CrashLog {
    /// Opens or creates the file, and installs the process-wide signal handler.
    pub fn open(path: &Path) -> io::Result<Self> {
        let file = File::options().create(true).append(true).open(path)?;
        PREVIOUS_ACTIONS.get_or_init(install_handler);
        Ok(Self(Arc::new(file)))
    }

    /// Removes the labels that earlier processes wrote.
    pub fn clear(&self) -> io::Result<()> {
        self.0.set_len(0)
    }
}

/// Work that fails as a unit. Cheap to clone; clones share state.
#[derive(Debug, Clone)]
pub struct Scope(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    log: Option<CrashLog>,
    /// The label and a newline, formatted in advance because the handler cannot allocate.
    line: String,
    panic: OnceLock<String>,
    panicked: CancellationToken,
    owner: Arc<Notify>,
}

impl Scope {
    /// Creates a scope. `owner` is notified when a contained future panics.
    pub fn new(log: Option<CrashLog>, label: &str, owner: Arc<Notify>) -> Self {
        let (line, panicked) = (format!("{label}\n"), CancellationToken::new());
        Self(Arc::new(Shared { log, line, panic: OnceLock::new(), panicked, owner }))
    }

    /// Returns the message of the first panic in a contained future.
    pub fn panic_message(&self) -> Option<&str> {
        self.0.panic.get().map(String::as_str)
    }

    /// Runs `work` in this scope. The error is the message of its panic.
    pub fn catch<T>(&self, work: impl FnOnce() -> T) -> Result<T, String> {
        catch_unwind(AssertUnwindSafe(|| self.enter(work))).map_err(|panic| panic_message(&*panic))
    }

    /// Polls `future` in this scope. Returns `None` as soon as any future of the scope panics.
    pub async fn contain<T>(&self, mut future: BoxFuture<'_, T>) -> Option<T> {
        let polled = std::future::poll_fn(|cx| match self.catch(|| future.as_mut().poll(cx)) {
            Ok(poll) => poll.map(Some),
            Err(message) => {
                self.0.panic.get_or_init(|| message);
                self.0.panicked.cancel();
                self.0.owner.notify_one();
                Poll::Ready(None)
            }
        });
        tokio::select! {
            biased;
            () = self.0.panicked.cancelled() => None,
            output = polled => output,
        }
    }

    fn enter<T>(&self, work: impl FnOnce() -> T) -> T {
        struct Restore(*const Scope);
        impl Drop for Restore {
            fn drop(&mut self) {
                CURRENT.set(self.0);
            }
        }
        let _outer = Restore(CURRENT.replace(std::ptr::from_ref(self)));
        work()
    }
}

/// Wraps `work` so that it runs in the caller's scope on another thread.
pub fn inherit<T>(work: impl FnOnce() -> T) -> impl FnOnce() -> T {
    let scope = with_current(Scope::clone);
    move || match scope {
        Some(scope) => scope.enter(work),
        None => work(),
    }
}

/// Returns the message of a caught panic.
pub fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned()).unwrap_or_default()
}

#[expect(unsafe_code, reason = "a signal handler cannot use a thread-local that owns its value")]
fn with_current<T>(read: impl FnOnce(&Scope) -> T) -> Option<T> {
    // SAFETY: the pointer is set only while `Scope::enter` on this thread borrows the scope.
    unsafe { CURRENT.get().as_ref() }.map(read)
}

#[expect(unsafe_code, reason = "installing a signal handler is unsafe")]
fn install_handler() -> [Option<SigAction>; 4] {
    // After a stack overflow, only the alternate stack that Rust gives each thread is usable.
    let flags = SaFlags::SA_ONSTACK;
    let action = SigAction::new(SigHandler::SigAction(on_signal), flags, SigSet::empty());
    // SAFETY: `on_signal` neither allocates nor locks, and calls only async-signal-safe functions.
    SIGNALS.map(|signal| unsafe { sigaction(signal, &action) }.ok())
}

/// Logs the current scope, then passes the signal to the previous action.
#[expect(unsafe_code, reason = "the kernel passes a raw pointer to a union")]
extern "C" fn on_signal(number: libc::c_int, info: *mut libc::siginfo_t, _: *mut libc::c_void) {
    // SAFETY: the kernel passes a valid `siginfo_t` to a handler with `SA_SIGINFO`.
    let info = unsafe { &*info };
    let is_fault = info.si_code > 0;
    // SAFETY: a signal that is not a fault carries the PID of its sender.
    if is_fault || unsafe { info.si_pid() } == nix::unistd::getpid().as_raw() {
        with_current(|scope| {
            let log = scope.0.log.as_ref()?;
            nix::unistd::write(&*log.0, scope.0.line.as_bytes()).ok()
        });
    }
    let Ok(signal) = Signal::try_from(number) else { return };
    let at = SIGNALS.iter().position(|known| *known == signal);
    let previous = at.and_then(|at| PREVIOUS_ACTIONS.get()?[at]);
    let previous = previous
        .unwrap_or_else(|| SigAction::new(SigHandler::SigDfl, SaFlags::empty(), SigSet::empty()));
    // SAFETY: the action is the default, or was installed before.
    let is_restored = unsafe { sigaction(signal, &previous) }.is_ok();
    // A fault occurs again when this handler returns.
    if is_restored && !is_fault {
        raise(signal).unwrap_or_default();
    }
}

#[cfg(test)]
mod tests {
    use std::hint::black_box;
    use std::os::unix::process::ExitStatusExt as _;

    use futures::FutureExt as _;
    use nix::sys::resource::{Resource, setrlimit};

    use super::*;

    fn overflow(depth: u64) -> u64 {
        let frame = black_box([depth; 64]);
        if depth == u64::MAX { 0 } else { overflow(depth + 1) + frame[1] }
    }

    /// Crashes this process with the fault named by `how`.
    fn crash(how: &str, log: &Path) {
        setrlimit(Resource::RLIMIT_CORE, 0, 0).unwrap();
        let scope = Scope::new(Some(CrashLog::open(log).unwrap()), "guilty", Arc::default());
        let signal_from_outside = |name: &str| {
            let script = format!("kill -{name} {}", std::process::id());
            crate::command::command("sh").args(["-c", &script]).status().unwrap();
            std::thread::park_timeout(std::time::Duration::from_secs(20));
        };
        scope.enter(|| match how {
            "stack" => drop(black_box(overflow(0).to_string())),
            "memory" => drop(black_box(Vec::<u8>::with_capacity(1 << 62))),
            "thread" => std::thread::spawn(inherit(|| std::process::abort())).join().unwrap(),
            "KILL" | "ABRT" => signal_from_outside(how),
            _ => {}
        });
        std::process::abort();
    }

    #[test]
    fn only_a_crash_inside_a_scope_is_logged() {
        if let (Ok(how), Ok(log)) = (std::env::var("CRASH"), std::env::var("CRASH_LOG")) {
            return crash(&how, Path::new(&log));
        }
        let dir = tempfile::tempdir().unwrap();
        let guilty = ["stack", "memory", "thread"].map(|how| (how, Some("guilty")));
        let innocent = ["KILL", "ABRT", "outside"].map(|how| (how, None));
        for (how, expected) in guilty.into_iter().chain(innocent) {
            let log = dir.path().join(how);
            let mut child = crate::command::command(std::env::current_exe().unwrap());
            child.arg("only_a_crash_inside_a_scope_is_logged");
            let output = child.env("CRASH", how).env("CRASH_LOG", &log).output().unwrap();
            assert!(output.status.signal().is_some(), "{how}: {output:?}");
            assert_eq!(std::fs::read_to_string(log).unwrap().lines().next(), expected, "{how}");
        }
    }

    #[tokio::test]
    async fn panic_ends_all_futures_of_the_scope() {
        let owner = Arc::new(Notify::new());
        let scope = Scope::new(None, "a", Arc::clone(&owner));
        assert_eq!(scope.contain(async { 1 }.boxed()).await, Some(1));
        let waiting = scope.contain(std::future::pending::<()>().boxed());
        let panicking = scope.contain::<()>(async { panic!("broken") }.boxed());
        assert_eq!(tokio::join!(waiting, panicking), (None, None));
        assert_eq!(scope.panic_message(), Some("broken"));
        assert!(owner.notified().now_or_never().is_some());
    }
}
