//! Resource limits that the worker applies to itself before it starts a thread.
//!
//! The memory limit is `RLIMIT_DATA`, which counts heap and stacks but not reserved address space.
//! A cgroup is not available: the agent's unit cannot have child cgroups with controllers, and the
//! CLI runs workers without an agent.

use std::io;
use std::sync::OnceLock;

use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::unistd::Pid;

use crate::{EngineError, Failure};

/// `rustic_core` starts threads and buffers for each usable CPU.
const MAX_CPUS: usize = 4;
/// Half the CPU share of a normal process. With much less, a backup stalls on a busy host.
const NICE: i32 = 3;
const IOPRIO_WHO_PROCESS: i32 = 1;
/// The lowest level of the best-effort class.
const IO_PRIORITY: i32 = (2 << 13) | 7;

static LIMIT_MB: OnceLock<u64> = OnceLock::new();

pub(super) fn apply(memory_limit_mb: u64) -> io::Result<()> {
    LIMIT_MB.get_or_init(|| memory_limit_mb);
    let (_, hard) = getrlimit(Resource::RLIMIT_DATA)?;
    setrlimit(Resource::RLIMIT_DATA, memory_limit_mb.saturating_mul(1 << 20).min(hard), hard)?;
    // A core file would contain the keys.
    setrlimit(Resource::RLIMIT_CORE, 0, 0)?;
    // The rest is tuning. The inherited score protects the agent, and would sacrifice tasks instead.
    drop(std::fs::write("/proc/self/oom_score_adj", "500"));
    drop(stead_sys::open_files::raise_limit());
    lower_priority();
    limit_cpus().unwrap_or_default();
    Ok(())
}

#[expect(unsafe_code, reason = "the calls have no safe wrappers")]
fn lower_priority() {
    // SAFETY: the call takes no pointer.
    unsafe { nix::libc::nice(NICE) };
    // SAFETY: the call takes no pointer.
    unsafe { nix::libc::syscall(nix::libc::SYS_ioprio_set, IOPRIO_WHO_PROCESS, 0, IO_PRIORITY) };
}

fn limit_cpus() -> nix::Result<()> {
    let mut cpus = sched_getaffinity(Pid::from_raw(0))?;
    let usable: Vec<usize> =
        (0..CpuSet::count()).filter(|&cpu| cpus.is_set(cpu) == Ok(true)).collect();
    for &cpu in usable.iter().skip(MAX_CPUS) {
        cpus.unset(cpu)?;
    }
    sched_setaffinity(Pid::from_raw(0), &cpus)
}

/// Whether a message of the allocator, zstd or the standard library reports a lack of memory.
pub(crate) fn is_out_of_memory(text: &str) -> bool {
    const SIGNS: [&str; 6] = [
        "memory allocation",
        "out of memory",
        "not enough memory",
        "Cannot allocate memory",
        "failed to spawn thread",
        "ThreadPoolBuildError",
    ];
    SIGNS.iter().any(|sign| text.contains(sign))
}

/// Replaces an error that the memory limit caused, so that it is not taken for damage.
pub(super) fn attribute(error: EngineError) -> EngineError {
    // Other errors quote the names of users' files.
    let is_library =
        matches!(error.failure, Failure::Other | Failure::Damaged | Failure::OutOfMemory);
    match LIMIT_MB.get().filter(|_| is_library) {
        Some(&limit) if is_out_of_memory(&error.message) => EngineError::out_of_memory(limit),
        _ => error,
    }
}
