//! Checks with the agent whether a token may use a route, and caches the verdicts.
//!
//! | age of the last verdict | request |
//! |---|---|
//! | below `FRESH_SECS` | uses it |
//! | below `GRACE_SECS` | queries the agent, and uses it if the agent cannot decide |
//! | older, or none | queries the agent until `WAIT_TIMEOUT`, which outlasts a restart |

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use http::header::HOST;
use sha2::{Digest as _, Sha256};
use stead_routes::login_message::{CHECK_PATH, Check, Verdict};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use super::now_secs;
use crate::body::{Body, BoxError};
use crate::middleware::client::{self, AGENT_RETRY_INTERVAL};

pub(super) const FRESH_SECS: u64 = 5;
const GRACE_SECS: u64 = 15 * 60;
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);
const WAIT_TIMEOUT: Duration = Duration::from_secs(15);
/// Verdicts of one route.
const MAX_ENTRIES: usize = 2_048;
const MAX_VERDICT_BYTES: usize = 16 * 1024;
/// Checks in progress, for each route and each of its two queues.
const MAX_CHECKS: usize = 8;

type Key = [u8; 32];

/// A verdict. Times are in Unix seconds, because they also arrive in cookies.
#[derive(Debug, Clone)]
pub(super) struct Entry {
    verdict: Verdict,
    decided: i64,
    /// Time of the last attempt, which may have failed.
    asked: i64,
}

impl Entry {
    pub(super) fn new(verdict: Verdict, decided: i64) -> Self {
        Self { verdict, decided, asked: decided }
    }

    fn is_usable(&self, now: i64) -> bool {
        now.abs_diff(self.decided) < GRACE_SECS
    }

    fn is_fresh(&self, now: i64) -> bool {
        self.is_usable(now) && now.abs_diff(self.asked) < FRESH_SECS
    }
}

#[derive(Debug)]
pub(super) struct Verdicts {
    /// Leaf lock.
    entries: Mutex<HashMap<Key, Entry>>,
    checks: Semaphore,
    /// Unknown tokens have their own queue, so that guesses cannot delay a revocation.
    guesses: Semaphore,
}

fn key(check: &Check) -> Key {
    let authority = check.encrypted_for.as_deref().unwrap_or_default();
    Sha256::new()
        .chain_update(authority)
        .chain_update([0])
        .chain_update(&check.token)
        .finalize()
        .into()
}

impl Verdicts {
    pub(super) fn new() -> Self {
        let (checks, guesses) = (Semaphore::new(MAX_CHECKS), Semaphore::new(MAX_CHECKS));
        Self { entries: Mutex::default(), checks, guesses }
    }

    fn entries(&self) -> MutexGuard<'_, HashMap<Key, Entry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the token is neither from a signed message nor was valid at its last check.
    pub(super) fn is_guess(&self, check: &Check) -> bool {
        check.encrypted_for.is_none()
            && self.entries().get(&key(check)).is_none_or(|it| it.verdict == Verdict::Invalid)
    }

    /// Returns the verdict, or `None` if there is none that is recent enough. `at_login` is the
    /// verdict in the cookie.
    pub(super) async fn get(&self, check: &Check, at_login: Option<Entry>) -> Option<Verdict> {
        let (key, now) = (key(check), now_secs());
        let last = self.entries().get(&key).cloned().or(at_login);
        let verdict = match last.filter(|entry| entry.is_usable(now)) {
            Some(entry) if entry.is_fresh(now) => entry.verdict,
            Some(entry) => match timeout(CHECK_TIMEOUT, self.refresh(key, check)).await {
                Ok(Ok(verdict)) => verdict,
                Ok(Err(_)) | Err(_) => self.postpone(key, entry),
            },
            None => timeout(WAIT_TIMEOUT, self.wait(key, check)).await.ok()?,
        };
        Some(match verdict {
            Verdict::Allowed(user) if user.expires.is_some_and(|at| at <= now) => Verdict::Invalid,
            verdict => verdict,
        })
    }

    /// Spares the next requests a failing check. A newer verdict than `entry` stays.
    fn postpone(&self, key: Key, entry: Entry) -> Verdict {
        let newest = self.entries().get(&key).cloned().unwrap_or(entry);
        let verdict = newest.verdict.clone();
        self.store(key, Entry { asked: now_secs(), ..newest });
        verdict
    }

    async fn wait(&self, key: Key, check: &Check) -> Verdict {
        loop {
            match self.refresh(key, check).await {
                Ok(verdict) => return verdict,
                Err(_) => sleep(AGENT_RETRY_INTERVAL).await,
            }
        }
    }

    async fn refresh(&self, key: Key, check: &Check) -> Result<Verdict, BoxError> {
        let queue = if self.is_guess(check) { &self.guesses } else { &self.checks };
        let _permit = queue.acquire().await?;
        let now = now_secs();
        // A parallel request may have queried the agent meanwhile.
        let cached = self.entries().get(&key).cloned();
        if let Some(entry) = cached.as_ref().filter(|entry| entry.is_fresh(now)) {
            return Ok(entry.verdict.clone());
        }
        let verdict = ask(check).await?;
        // A caller without a token must not be able to fill the cache.
        if verdict != Verdict::Invalid || check.encrypted_for.is_some() || cached.is_some() {
            self.store(key, Entry::new(verdict.clone(), now));
        }
        Ok(verdict)
    }

    fn store(&self, key: Key, entry: Entry) {
        let mut entries = self.entries();
        if entries.len() >= MAX_ENTRIES && !entries.contains_key(&key) {
            let oldest = entries.iter().min_by_key(|(_, entry)| entry.asked).map(|(key, _)| *key);
            entries.remove(&oldest.unwrap_or_default());
        }
        entries.insert(key, entry);
    }
}

async fn ask(check: &Check) -> Result<Verdict, BoxError> {
    let body = Body::full(serde_json::to_vec(check)?);
    let request = http::Request::post(CHECK_PATH).header(HOST, "agent").body(body)?;
    let response = client::connect_agent().await?.send_request(request).await?;
    if !response.status().is_success() {
        return Err("the agent cannot decide".into());
    }
    Ok(serde_json::from_slice(&client::read(response.into_body(), MAX_VERDICT_BYTES).await?)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_checks_do_not_extend_the_grace_period() {
        let entry = Entry::new(Verdict::Forbidden, 1_000);
        assert!(entry.is_fresh(1_004) && !entry.is_fresh(1_005) && entry.is_usable(1_899));
        let postponed = Entry { asked: 1_899, ..entry };
        assert!(postponed.is_fresh(1_899) && !postponed.is_fresh(1_900));
        assert!(!postponed.is_usable(0), "the clock was set back");
    }
}
