//! The token and the cached secrets of one task, and what is due next.
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};
use stead_model::vault::{Query, Response, Secret};
use stead_model::{Index, Timestamp};
use stead_vault::Token;

use super::lease::Lease;

/// Maximum number of cached results per task.
pub(super) const MAX_ENTRIES: usize = 1024;

/// A task's token.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Login {
    pub token: Token,
    pub lease: Lease,
    /// Whether the token is left to expire while the task runs.
    pub may_expire: bool,
}

/// The result of a query.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Entry {
    pub query: Query,
    pub response: Response,
    /// Changes when the content of `response` does.
    pub index: Index,
    pub lease: Lease,
}

impl Entry {
    pub(super) fn secret(&self) -> Option<&Secret> {
        if let Response::Secret(secret) = &self.response { secret.as_deref() } else { None }
    }

    /// Returns whether the secret becomes invalid together with the token that created it.
    fn is_leased(&self) -> bool {
        self.secret().is_some_and(|secret| !secret.lease_id.is_empty() || secret.auth.is_some())
    }

    /// Returns whether repeating the query would create another secret.
    pub(super) fn is_dynamic(&self) -> bool {
        self.is_leased() || matches!(self.query, Query::Write { .. })
    }
}

/// The next step of a reader.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ReadStep {
    Return(Index, Response),
    Fetch,
    /// Wait until the state changes, or until the given time.
    Wait(Option<Timestamp>),
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct State {
    /// Address of the server that issued the token.
    pub address: String,
    pub login: Option<Login>,
    pub entries: Vec<Entry>,
    last_index: Index,
}

impl State {
    pub(super) fn new(address: &str) -> Self {
        Self { address: address.to_owned(), ..Self::default() }
    }

    pub(super) fn entry(&self, query: &Query) -> Option<&Entry> {
        self.entries.iter().find(|entry| entry.query == *query)
    }

    pub(super) fn entry_mut(&mut self, query: &Query) -> Option<&mut Entry> {
        self.entries.iter_mut().find(|entry| entry.query == *query)
    }

    pub(super) fn read_step(&self, query: &Query, after: Index, now: Timestamp) -> ReadStep {
        match self.entry(query) {
            _ if self.login.is_none() => ReadStep::Wait(None),
            None => ReadStep::Fetch,
            Some(entry) if entry.lease.replace_at().is_some_and(|at| at <= now) => ReadStep::Fetch,
            Some(entry) if entry.index == after => ReadStep::Wait(entry.lease.replace_at()),
            Some(entry) => ReadStep::Return(entry.index, entry.response.clone()),
        }
    }

    /// Returns whether the result of `query` can be stored, after dropping the results that are
    /// overdue because nothing reads them.
    pub(super) fn make_room(&mut self, query: &Query, now: Timestamp) -> bool {
        if self.entries.len() < MAX_ENTRIES || self.entry(query).is_some() {
            return true;
        }
        self.entries.retain(|entry| entry.lease.replace_at().is_none_or(|at| at > now));
        self.entries.len() < MAX_ENTRIES
    }

    pub(super) fn store(&mut self, query: &Query, response: Response, lease: Lease) {
        if let Some(entry) = self.entry_mut(query).filter(|old| is_same(&old.response, &response)) {
            entry.lease = lease;
            return;
        }
        self.last_index += 1;
        self.entries.retain(|entry| entry.query != *query);
        self.entries.push(Entry { query: query.clone(), response, index: self.last_index, lease });
    }

    /// Replaces the token. The leases of the old one are replaced too, because they end with it.
    pub(super) fn log_in(&mut self, login: Login, now: Timestamp) {
        self.login = Some(login);
        for entry in self.entries.iter_mut().filter(|entry| entry.is_leased()) {
            entry.lease = Lease::Replace(now);
        }
    }

    /// Returns the time at which the token must be renewed or replaced.
    pub(super) fn token_due(&self) -> Option<Timestamp> {
        let login = self.login.as_ref().filter(|login| !login.may_expire)?;
        login.lease.renew_at().or_else(|| login.lease.replace_at())
    }

    /// Returns the secret whose lease must be renewed first.
    pub(super) fn next_renewal(&self) -> Option<(Timestamp, &Entry)> {
        let due = self.entries.iter().filter_map(|entry| Some((entry.lease.renew_at()?, entry)));
        due.min_by_key(|(at, _)| *at)
    }
}

/// Compares two results, except for the request IDs.
fn is_same(old: &Response, new: &Response) -> bool {
    match (old, new) {
        (Response::Secret(Some(old)), Response::Secret(Some(new))) => {
            old.data == new.data && old.lease_id == new.lease_id && old.auth == new.auth
        }
        _ => old == new,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_token_replaces_only_the_leased_secrets() {
        let (now, later) = (Timestamp(10), Timestamp(20));
        let login = Login { token: Token::default(), lease: Lease::Permanent, may_expire: false };
        let query = |path: &str| Query::Read { path: path.to_owned(), parameters: [].into() };
        let response = |lease_id: &str, request_id: &str| {
            let (lease_id, request_id) = (lease_id.to_owned(), request_id.to_owned());
            Response::Secret(Some(Box::new(Secret { request_id, lease_id, ..Secret::default() })))
        };
        let (kv, database, mut state) = (query("kv/a"), query("db/creds/a"), State::default());
        assert_eq!(state.read_step(&kv, 0, now), ReadStep::Wait(None));
        state.log_in(login.clone(), now);
        assert_eq!(state.read_step(&kv, 0, now), ReadStep::Fetch);
        state.store(&kv, response("", "1"), Lease::Replace(now));
        state.store(&kv, response("", "2"), Lease::Replace(later));
        state.store(&database, response("l", "3"), Lease::Renew { at: later, full_secs: 9 });
        assert_eq!(state.read_step(&database, 0, later), ReadStep::Return(2, response("l", "3")));
        state.log_in(login, now);
        assert_eq!(state.read_step(&kv, 1, now), ReadStep::Wait(Some(later)));
        assert_eq!(state.read_step(&database, 2, now), ReadStep::Fetch);
    }
}
