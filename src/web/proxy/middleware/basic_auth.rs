//! The middleware `basicAuth`.
//!
//! Password hashes are slow by design. They run on a blocking thread, one at a time for each
//! middleware, and each user's last correct password is cached as a keyed digest.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use http::{HeaderName, HeaderValue, StatusCode};
use sha1::{Digest as _, Sha1};
use stead_routes::login_message::derive;
use stead_routes::middleware as config;
use stead_sys::escape::HeaderParameter;
use stead_sys::ids;
use stead_sys::tasks::blocking;
use tokio::sync::Semaphore;

use super::buckets::{Buckets, too_many_requests};
use super::request::{is_alias, parse_name, parse_value, remove_where, text};
use super::{Edit, Flow, refuse};
use crate::body::{self, Request};
use crate::context::Context;

/// Hashes that run at once in the process.
static HASHING: Semaphore = Semaphore::const_new(2);
/// Requests that wait for a hash, for each middleware.
const MAX_WAITING: usize = 256;
const MAX_HEADER_BYTES: usize = 1_024;
/// A client gets this many wrong or not yet verified passwords, and then one in each interval.
const FAILURE_BURST: u64 = 60;
const FAILURE_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct BasicAuth {
    config: config::BasicAuth,
    challenge: HeaderValue,
    header_field: Option<HeaderName>,
    /// Random key of the cached digests, so that their comparison may take variable time.
    key: String,
    /// Digests of correct passwords, by user. Leaf lock.
    verified: Mutex<HashMap<String, String>>,
    waiting: Semaphore,
    turn: Semaphore,
    failures: Buckets,
}

fn is_password(password: &str, hash: &str) -> bool {
    match hash.strip_prefix("{SHA}") {
        Some(expected) => {
            let key = ids::uuid();
            derive(&key, &[&STANDARD.encode(Sha1::digest(password))]) == derive(&key, &[expected])
        }
        None => htauth::verify_password(password, hash).unwrap_or(false),
    }
}

/// Returns the user name and the password.
fn credentials(header: &str) -> Option<(String, String)> {
    let (scheme, encoded) = header.split_once(' ').filter(|_| header.len() <= MAX_HEADER_BYTES)?;
    let decoded = String::from_utf8(STANDARD.decode(encoded.trim()).ok()?).ok()?;
    let (user, password) = decoded.split_once(':')?;
    scheme.eq_ignore_ascii_case("basic").then(|| (user.to_owned(), password.to_owned()))
}

impl BasicAuth {
    pub(super) fn new(config: &config::BasicAuth) -> Result<Self, String> {
        let realm = HeaderParameter(&config.realm);
        Ok(Self {
            config: config.clone(),
            challenge: parse_value(&format!("Basic realm={realm}"))?,
            header_field: config.header_field.as_deref().map(parse_name).transpose()?,
            key: ids::uuid(),
            verified: Mutex::default(),
            waiting: Semaphore::new(MAX_WAITING),
            turn: Semaphore::new(1),
            failures: Buckets::new(FAILURE_INTERVAL, FAILURE_BURST),
        })
    }

    pub(super) async fn run(&self, request: &mut Request, context: &Context<'_>) -> Flow<'static> {
        let Some((user, password)) = credentials(text(request.headers(), "authorization")) else {
            return self.challenge();
        };
        let Ok(name) = HeaderValue::from_str(&user) else { return self.challenge() };
        if let Some(refusal) = self.verify(user, password, context).await {
            return refusal;
        }
        let headers = request.headers_mut();
        if self.config.remove_header {
            headers.remove(AUTHORIZATION);
        }
        if let Some(field) = &self.header_field {
            remove_where(headers, |name| is_alias(name, field.as_str()));
            headers.insert(field, name.clone());
        }
        Flow::Then(Edit::User(name))
    }

    /// Returns `None` if the password is correct.
    async fn verify(
        &self,
        user: String,
        password: String,
        context: &Context<'_>,
    ) -> Option<Flow<'static>> {
        let digest = derive(&self.key, &[&password]);
        let verified = || self.verified.lock().unwrap_or_else(PoisonError::into_inner);
        // A limited client must not learn from the cache whether a guess is right.
        if let Err(wait) = self.failures.take(context) {
            return Some(Flow::Respond(too_many_requests(wait, context)));
        }
        if verified().get(&user) == Some(&digest) {
            self.failures.refund(context);
            return None;
        }
        let Ok(_waiting) = self.waiting.try_acquire() else {
            let cause = "too many password checks";
            return Some(refuse(StatusCode::SERVICE_UNAVAILABLE, cause, context));
        };
        let _turn = self.turn.acquire().await;
        // Parallel requests of one browser share the first one's result.
        let is_cached = verified().get(&user) == Some(&digest);
        if !is_cached && !self.hash(&user, password).await {
            context.failure.set(Some("wrong user name or password"));
            return Some(self.challenge());
        }
        self.failures.refund(context);
        verified().insert(user, digest);
        None
    }

    async fn hash(&self, user: &str, password: String) -> bool {
        let found = self.config.users.iter().rfind(|(name, _)| name == user);
        // An unknown user takes as long as a known one.
        let Some((_, hash)) = found.or_else(|| self.config.users.first()) else { return false };
        let (hash, permit) = (hash.clone(), HASHING.acquire().await);
        let is_correct = blocking(move || {
            let _permit = permit;
            Ok(is_password(&password, &hash))
        });
        is_correct.await.unwrap_or(false) && found.is_some()
    }

    fn challenge(&self) -> Flow<'static> {
        let mut response = body::status(StatusCode::UNAUTHORIZED);
        response.headers_mut().insert(WWW_AUTHENTICATE, self.challenge.clone());
        Flow::Respond(response)
    }
}
