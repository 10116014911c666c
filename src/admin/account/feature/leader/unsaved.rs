//! The logins that the leader accepts while its disk is full, so that an owner can free space. They
//! exist only in its memory.

use std::collections::{BTreeMap, VecDeque};

use stead_feature::{Store, now};
use stead_http::node_api::NodeApiResult;
use stead_model::acl::Secret;

use super::record::Record;
use crate::secrets;

const SESSION_SECS: i64 = 3_600;
/// Another login ends the user's oldest session.
const MAX_SESSIONS_PER_USER: usize = 8;

#[derive(Debug)]
struct Session {
    key_hash: String,
    /// Unix seconds.
    expires: i64,
    /// The record after the login, in which the code is used up.
    user: Record,
}

/// The sessions by user ID, newest first.
#[derive(Debug, Default)]
pub(crate) struct Unsaved(BTreeMap<String, VecDeque<Session>>);

impl Unsaved {
    pub(super) fn start(&mut self, key: &Secret, user: Record) {
        let own = self.0.entry(user.id.clone()).or_default();
        let key_hash = secrets::digest(key.reveal());
        own.push_front(Session { key_hash, expires: now() + SESSION_SECS, user });
        own.truncate(MAX_SESSIONS_PER_USER);
    }

    /// Returns the token of a session. A change of the password or of the second factor ends it.
    pub(crate) fn find(&self, store: &Store, key: &Secret) -> NodeApiResult<Option<Secret>> {
        let hash = secrets::digest(key.reveal());
        let found = self.0.values().flatten().find(|it| it.key_hash == hash && it.expires > now());
        let Some(Session { user, .. }) = found else { return Ok(None) };
        let current = Record::get(store, &user.id)?.filter(|it| {
            it.password_hash == user.password_hash
                && it.second_factor.is_some() == user.second_factor.is_some()
        });
        Ok(current.and_then(|it| it.token(store)).map(|token| token.secret_id.clone()))
    }

    /// The entry stays, because it records the used code.
    pub(super) fn end(&mut self, key: &Secret) {
        let hash = secrets::digest(key.reveal());
        for session in self.0.values_mut().flatten().filter(|it| it.key_hash == hash) {
            session.expires = 0;
        }
    }

    /// Returns the time step of the last code with which a user has started such a session.
    pub(super) fn last_step(&self, id: &str) -> Option<u64> {
        Some(self.0.get(id)?.front()?.user.second_factor.as_ref()?.last_step)
    }
}
