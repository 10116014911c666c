//! Spaces requests out while a project's rate limit is nearly used up.
//!
//! Hetzner returns the requests of an hour one by one. `RateLimit-Reset` is the time at which all
//! are back, so waiting for it would pause for up to an hour.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use reqwest::StatusCode;
use reqwest::header::HeaderMap;
use stead_sys::clock;

/// Requests per hour.
const DEFAULT_LIMIT: u32 = 3600;
/// Requests that are left to the project's other clients.
const RESERVE: u32 = 100;
const MAX_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Pace(Mutex<Option<Slowdown>>);

#[derive(Debug, Clone, Copy)]
struct Slowdown {
    interval: Duration,
    next: Instant,
}

impl Pace {
    fn lock(&self) -> MutexGuard<'_, Option<Slowdown>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for the turn of one request.
    pub(super) async fn wait(&self) {
        let turn = self.lock().as_mut().map(|slowdown| {
            let turn = slowdown.next.max(clock::monotonic());
            slowdown.next = turn + slowdown.interval;
            turn
        });
        if let Some(turn) = turn {
            tokio::time::sleep_until(turn.into()).await;
        }
    }

    pub(super) fn record(&self, status: StatusCode, headers: &HeaderMap) {
        let mut slowdown = self.lock();
        let earlier = slowdown.map(|it| it.next);
        *slowdown = interval(status, headers).map(|interval| {
            let next = clock::monotonic() + interval;
            Slowdown { interval, next: earlier.map_or(next, |it| it.max(next)) }
        });
    }
}

/// Returns the time in which two requests come back, if few are left.
pub(super) fn interval(status: StatusCode, headers: &HeaderMap) -> Option<Duration> {
    let number = |name: &str| headers.get(name)?.to_str().ok()?.parse::<u32>().ok();
    let is_low = number("ratelimit-remaining").is_some_and(|left| left < RESERVE);
    let limit = number("ratelimit-limit").unwrap_or(DEFAULT_LIMIT).max(1);
    (is_low || status == StatusCode::TOO_MANY_REQUESTS)
        .then(|| (Duration::from_hours(2) / limit).min(MAX_INTERVAL))
}
