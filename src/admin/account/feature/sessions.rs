//! The sessions of the web UI, stored under the hash of their key. Each server reads its own copy,
//! so they outlast a lost quorum. A login deletes those that have expired.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use stead_feature::{Store, now};
use stead_http::node_api::NodeApiResult;
use stead_model::acl::Secret;
use stead_model::acl::user::SESSIONS_PREFIX;
use stead_view::account::SESSION_SECS;

use crate::secrets;

/// Maximum number of sessions. Another login ends the oldest of the token that has the most.
const MAX_SESSIONS: usize = 512;
/// Maximum number of expired sessions that one login deletes.
const MAX_COLLECTED: usize = 8;

#[derive(Debug, Serialize, Deserialize)]
struct Session {
    token: Secret,
    /// Accessor ID of the token.
    owner: String,
    /// Unix seconds.
    expires: i64,
}

fn path(key: &Secret) -> String {
    format!("{SESSIONS_PREFIX}{}", secrets::digest(key.reveal()))
}

/// Returns the token of a session.
pub(super) fn find(store: &Store, key: &Secret) -> NodeApiResult<Option<Secret>> {
    Ok(store.get::<Session>(&path(key))?.filter(|it| it.expires > now()).map(|it| it.token))
}

pub(super) async fn start(
    store: &Store,
    key: &Secret,
    owner: &str,
    token: &Secret,
) -> NodeApiResult<()> {
    for path in surplus(&store.list(SESSIONS_PREFIX)?, now()) {
        store.delete(&path).await?;
    }
    let session =
        Session { token: token.clone(), owner: owner.to_owned(), expires: now() + SESSION_SECS };
    store.put(&path(key), &session).await
}

/// An unknown key causes no write.
pub(super) async fn end(store: &Store, key: &Secret) -> NodeApiResult<()> {
    let path = path(key);
    if store.contains(&path) { store.delete(&path).await } else { Ok(()) }
}

/// Ends the sessions of a user, apart from the one with the key `kept`.
pub(super) async fn end_all(
    store: &Store,
    owner: &str,
    kept: Option<&Secret>,
) -> NodeApiResult<()> {
    let kept = kept.map(path);
    for (path, session) in store.list::<Session>(SESSIONS_PREFIX)? {
        if session.owner == owner && Some(&path) != kept.as_ref() {
            store.delete(&path).await?;
        }
    }
    Ok(())
}

/// Returns the paths of the sessions to delete before another starts.
fn surplus(all: &BTreeMap<String, Session>, now: i64) -> Vec<String> {
    let expired = all.iter().filter(|(_, it)| it.expires <= now).take(MAX_COLLECTED);
    let mut paths: Vec<String> = expired.map(|(path, _)| path.clone()).collect();
    if paths.is_empty() && all.len() >= MAX_SESSIONS {
        let count = |owner: &str| all.values().filter(|it| it.owner == owner).count();
        let first = all.iter().min_by_key(|(_, it)| (Reverse(count(&it.owner)), it.expires));
        paths.extend(first.map(|(path, _)| path.clone()));
    }
    paths
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_logins_of_one_token_evict_only_its_own_sessions() {
        let session = |expires: i64| {
            let owner = if expires == 1 { "anna" } else { "script" }.to_owned();
            (expires.to_string(), Session { token: Secret::default(), owner, expires })
        };
        let mut all: BTreeMap<_, _> = (1..).take(MAX_SESSIONS).map(session).collect();
        assert_eq!(surplus(&all, 0), ["2"]);
        assert_eq!(surplus(&all, 1), ["1"]);
        all.remove("2");
        assert!(surplus(&all, 0).is_empty());
    }
}
