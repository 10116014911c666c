//! The log filter, which follows `log_level` and the levels of the attached monitors.

use std::sync::{Mutex, MutexGuard, PoisonError};

use tracing::{Level, Metadata};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;

type Reload = Box<dyn Fn(EnvFilter) + Send>;

/// The level of stderr, the log file and syslog. Separate from [`FILTER`], because it is read while
/// the subscriber holds its own locks.
static OUTPUT_LEVEL: Mutex<LevelFilter> = Mutex::new(LevelFilter::TRACE);
/// Unset if `STEAD_LOG` fixes the filter.
static FILTER: Mutex<Option<Filter>> = Mutex::new(None);

struct Filter {
    reload: Reload,
    monitors: Vec<Level>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn parse(level: &str) -> LevelFilter {
    level.parse().unwrap_or(LevelFilter::INFO)
}

fn at(level: LevelFilter) -> EnvFilter {
    // Targets match by prefix, so `stead` covers the `stead_*` crates.
    // Below `error`, openraft logs an unreachable peer several times a second.
    EnvFilter::new(format!("stead={level},openraft=error,warn"))
}

/// Returns the filter for a `log_level`.
pub(super) fn initial(level: &str) -> EnvFilter {
    at(parse(level))
}

/// Makes the filter adjustable. `reload` installs a filter in the subscriber.
pub(super) fn enable(level: &str, reload: Reload) {
    *lock(&OUTPUT_LEVEL) = parse(level);
    *lock(&FILTER) = Some(Filter { reload, monitors: Vec::new() });
}

fn update(change: impl FnOnce(&mut Vec<Level>)) {
    if let Some(filter) = lock(&FILTER).as_mut() {
        change(&mut filter.monitors);
        let own = *lock(&OUTPUT_LEVEL);
        let monitors = filter.monitors.iter().copied().map(LevelFilter::from_level);
        (filter.reload)(at(monitors.fold(own, Ord::max)));
    }
}

pub(super) fn set_level(level: &str) {
    update(|_| *lock(&OUTPUT_LEVEL) = parse(level));
}

/// Returns whether the event is only enabled because of a monitor.
pub(super) fn is_for_monitors_only(metadata: &Metadata<'_>) -> bool {
    metadata.target().starts_with("stead") && *metadata.level() > *lock(&OUTPUT_LEVEL)
}

/// Enables a level until it is dropped.
#[derive(Debug)]
pub(super) struct MonitorLevel(Level);

impl MonitorLevel {
    pub(super) fn new(level: Level) -> Self {
        update(|monitors| monitors.push(level));
        Self(level)
    }

    pub(super) fn includes(&self, level: Level) -> bool {
        level <= self.0
    }
}

impl Drop for MonitorLevel {
    fn drop(&mut self) {
        update(|monitors| {
            if let Some(index) = monitors.iter().position(|level| *level == self.0) {
                monitors.swap_remove(index);
            }
        });
    }
}
