//! The requests of one task to a Vault server.
//!
//! Readers fetch secrets on demand, and [`Session::renew`] keeps the token and the leases alive. The
//! state is copied to the agent's private tmpfs, so the next agent continues with the same
//! credentials, even while Vault is unavailable.

use std::sync::Arc;

use stead_model::vault::{Block, Query, Response, ServerPaths};
use stead_model::{Index, Nanos, Timestamp};
use stead_sys::clock::ClockSample;
use stead_sys::ids;
use stead_vault::{Client, Error, Token};
use tokio::sync::{Mutex, Notify, watch};

use super::Remote;
use super::lease::Lease;
use super::state::{Entry, Login, MAX_ENTRIES, ReadStep, State};
use crate::context;
use crate::template::paths::ConfinedPath;
use crate::template::sink::{self, FilePermissions};

/// Maximum size of the stored state. Beyond it, only the token and dynamic secrets are stored.
const MAX_STORED_BYTES: usize = 1 << 20;

/// Result of [`Session::renew`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Renewed {
    /// The token or a lease was handled.
    Done,
    /// The token is invalid, or is about to reach its maximum TTL.
    NeedsLogin,
}

#[derive(Debug)]
pub(crate) struct Session {
    remote: Arc<Remote>,
    /// Client for the task's Vault namespace, without a token.
    client: Client,
    role: String,
    allows_expiration: bool,
    state: watch::Sender<State>,
    file: ConfinedPath,
    /// Held during a fetch or login, so that concurrent callers create one credential.
    requesting: Mutex<()>,
    /// Notified when Vault rejects the token of a read.
    rejected: Notify,
    /// The clocks at the last check for a jump.
    clock: watch::Sender<ClockSample>,
}

impl Session {
    /// Creates the session, with the state in `file` if the previous agent stored one.
    pub(super) fn open(remote: Arc<Remote>, block: &Block, file: ConfinedPath) -> Self {
        let own_or =
            |own: &str, default: &str| if own.is_empty() { default } else { own }.to_owned();
        let client =
            remote.client.in_namespace(&own_or(&block.namespace, remote.client.namespace()));
        let stored =
            sink::read(&file).ok().and_then(|bytes| stead_sys::json::from_slice(&bytes).ok());
        let stored = stored.filter(|state: &State| state.address == client.address());
        Self {
            role: own_or(&block.role, &remote.settings.default_role),
            allows_expiration: block.allow_token_expiration,
            state: watch::Sender::new(stored.unwrap_or_else(|| State::new(client.address()))),
            remote,
            client,
            file,
            requesting: Mutex::default(),
            rejected: Notify::new(),
            clock: watch::Sender::new(ClockSample::now()),
        }
    }

    /// Returns the paths that the server serves.
    pub(crate) fn paths(&self) -> &ServerPaths {
        &self.remote.paths
    }

    /// Returns the role, which is empty for the default of the auth method.
    pub(crate) fn role(&self) -> &str {
        &self.role
    }

    /// Returns the Vault namespace, or an empty string.
    pub(crate) fn namespace(&self) -> &str {
        self.client.namespace()
    }

    pub(crate) fn token(&self) -> Option<Token> {
        self.state.borrow().login.as_ref().map(|login| login.token.clone())
    }

    /// Returns whether the token is left to expire, and is past the time of its renewal.
    pub(crate) fn is_expiring(&self) -> bool {
        let state = self.state.borrow();
        let lease = state.login.as_ref().filter(|login| login.may_expire).map(|login| login.lease);
        let due = lease.and_then(|lease| lease.renew_at().or_else(|| lease.replace_at()));
        due.is_some_and(|due| due <= context::now())
    }

    /// Gets a token in place of `old`, unless a concurrent caller has replaced that.
    pub(crate) async fn log_in(&self, jwt: &str, old: Option<&Token>) -> Result<Token, Error> {
        let _requesting = self.requesting.lock().await;
        if let Some(token) = self.token().filter(|token| Some(token) != old) {
            return Ok(token);
        }
        let result = self.client.login(&self.remote.settings.auth_path, &self.role, jwt).await;
        let ((token, renewal), now) = (self.observe(result)?, context::now());
        let lease = Lease::issued(renewal, now, ids::random_u64());
        // As in Nomad, a token that cannot be renewed does not restart its task.
        let may_expire = self.allows_expiration || !renewal.renewable;
        self.update(|state| state.log_in(Login { token: token.clone(), lease, may_expire }, now));
        Ok(token)
    }

    /// Deletes the token and the secrets, and returns a client with that token.
    pub(crate) fn close(&self) -> Option<Client> {
        let token = self.token()?;
        self.update(|state| {
            state.login = None;
            state.entries.clear();
        });
        Some(self.client.with_token(token))
    }

    /// Makes the next reader fetch a static secret again.
    pub(crate) fn expire_static(&self, query: &Query) {
        self.update(|state| {
            if let Some(entry) = state.entry_mut(query).filter(|entry| !entry.is_dynamic()) {
                entry.lease = Lease::Replace(Timestamp(0));
            }
        });
    }

    /// Waits for a result whose index is not `after`. During an outage, it can be a cached one.
    pub(super) async fn read(
        &self,
        query: &Query,
        after: Index,
    ) -> Result<(Index, Response), Error> {
        let mut changes = self.state.subscribe();
        loop {
            self.follow_clock();
            let step = changes.borrow_and_update().read_step(query, after, context::now());
            match step {
                ReadStep::Return(index, response) => return Ok((index, response)),
                ReadStep::Wait(until) => tokio::select! {
                    _ = changes.changed() => {}
                    () = context::sleep_until(until) => {}
                },
                ReadStep::Fetch => {
                    let Err(error) = self.fetch(query).await else { continue };
                    let cached = self.state.borrow().entry(query).cloned();
                    let cached = cached.filter(|it| error.is_transient() && it.index != after);
                    return cached.map(|entry| (entry.index, entry.response)).ok_or(error);
                }
            }
        }
    }

    async fn fetch(&self, query: &Query) -> Result<(), Error> {
        let _requesting = self.requesting.lock().await;
        let is_due = self.state.borrow().read_step(query, 0, context::now()) == ReadStep::Fetch;
        let Some(token) = self.token().filter(|_| is_due) else { return Ok(()) };
        let mut has_room = false;
        self.state.send_if_modified(|state| {
            has_room = state.make_room(query, context::now());
            false
        });
        if !has_room {
            return Err(Error::Input(format!("a task can read at most {MAX_ENTRIES} secrets")));
        }
        let result = self.client.with_token(token).query(query).await;
        if result.as_ref().is_err_and(Error::is_invalid_token) {
            self.rejected.notify_one();
        } else if result.as_ref().is_err_and(|error| !error.is_transient()) {
            // A later outage must not bring back a secret that the task may no longer read.
            self.update(|state| state.entries.retain(|entry| entry.query != *query));
        }
        let (response, default) = (self.observe(result)?, self.remote.settings.default_lease);
        let lease = Lease::of(&response, default, context::now(), ids::random_u64());
        self.update(|state| state.store(query, response, lease));
        Ok(())
    }

    /// Waits until the token or a lease is due, and renews it. Fails only if Vault is unavailable.
    pub(crate) async fn renew(&self) -> Result<Renewed, Error> {
        let mut changes = self.state.subscribe();
        loop {
            self.follow_clock();
            let (token_due, entry) = {
                let state = changes.borrow_and_update();
                (state.token_due(), state.next_renewal().map(|(at, entry)| (at, entry.clone())))
            };
            let entry_due = entry.as_ref().map(|(at, _)| *at);
            tokio::select! {
                biased;
                () = context::sleep_until(token_due) => return self.renew_token().await,
                () = self.rejected.notified(), if token_due.is_some() => {
                    return self.renew_token().await;
                }
                () = context::sleep_until(entry_due) => {
                    if let Some((_, entry)) = &entry {
                        return self.renew_lease(entry).await;
                    }
                }
                _ = changes.changed() => {}
            }
        }
    }

    async fn renew_token(&self) -> Result<Renewed, Error> {
        let login = self.state.borrow().login.clone();
        let Some(Login { token, lease, .. }) = login else { return Ok(Renewed::Done) };
        if lease.renew_at().is_none() {
            return Ok(Renewed::NeedsLogin);
        }
        let result = self.client.with_token(token.clone()).renew_token().await;
        let lease = self.lease_after(lease, result)?;
        self.update(|state| {
            if let Some(login) = state.login.as_mut().filter(|login| login.token == token) {
                login.lease = lease;
            }
        });
        Ok(Renewed::Done)
    }

    async fn renew_lease(&self, entry: &Entry) -> Result<Renewed, Error> {
        let (token, secret) = (self.token().unwrap_or_default(), entry.secret());
        let result = if let Some(auth) = secret.and_then(|secret| secret.auth.as_ref()) {
            self.client.with_token(auth.client_token.clone().into()).renew_token().await
        } else {
            let lease_id = secret.map_or("", |secret| secret.lease_id.as_str());
            self.client.with_token(token).renew_lease(lease_id).await
        };
        let lease = self.lease_after(entry.lease, result)?;
        self.update(|state| {
            if let Some(stored) = state.entry_mut(&entry.query).filter(|it| it.lease == entry.lease)
            {
                stored.lease = lease;
            }
        });
        Ok(Renewed::Done)
    }

    /// Returns the lease after an attempt to renew it. A refusal makes it due for replacement.
    fn lease_after(
        &self,
        lease: Lease,
        result: Result<stead_vault::Renewal, Error>,
    ) -> Result<Lease, Error> {
        match self.observe(result) {
            Ok(renewal) => Ok(lease.renewed(renewal, context::now())),
            Err(error) if error.is_transient() => Err(error),
            Err(error) => {
                tracing::info!(%error, "Vault refused to renew a token or lease; replacing it");
                Ok(Lease::Replace(context::now()))
            }
        }
    }

    /// Moves the leases with a clock that was set back, which would let them expire. A jump forward
    /// can be a suspend, and only renews them early.
    fn follow_clock(&self) {
        let now = ClockSample::now();
        let jump = now.set_since(self.clock.send_replace(now));
        if jump < 0 {
            self.update(|state| {
                let token = state.login.iter_mut().map(|login| &mut login.lease);
                for lease in token.chain(state.entries.iter_mut().map(|entry| &mut entry.lease)) {
                    if let Lease::Renew { at, .. } | Lease::Replace(at) = lease {
                        *at = at.plus(Nanos::from_secs(jump));
                    }
                }
            });
        }
    }

    /// Wakes the node's monitor if `result` indicates an outage.
    fn observe<T>(&self, result: Result<T, Error>) -> Result<T, Error> {
        // A new lease follows, which must not be moved.
        self.follow_clock();
        if result.as_ref().is_err_and(Error::is_transient) {
            self.remote.failed.notify_one();
        }
        result
    }

    /// Changes the state, stores it and wakes the readers.
    fn update(&self, change: impl FnOnce(&mut State)) {
        self.state.send_modify(|state| {
            change(state);
            let mut bytes = serde_json::to_vec(&*state).unwrap_or_default();
            if bytes.len() > MAX_STORED_BYTES {
                let mut essential = state.clone();
                essential.entries.retain(Entry::is_dynamic);
                bytes = serde_json::to_vec(&essential).unwrap_or_default();
            }
            let permissions = FilePermissions { mode: 0o600, uid: None, gid: None };
            let written = sink::write(&self.file, &bytes, permissions);
            // The directory of a stopped task may be gone already.
            if let Some(error) = written.err().filter(|_| state.login.is_some()) {
                tracing::warn!(%error, "failed to store a task's Vault token and leases");
            }
        });
    }
}
