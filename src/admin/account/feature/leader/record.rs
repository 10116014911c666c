//! The stored record of a user, and the ACL token behind it.
//!
//! An invitation is a record without a password, so one write uses up the link and creates the
//! user. The token alone decides the permissions.

use std::net::IpAddr;
use std::sync::Arc;

use http::Method;
use serde::{Deserialize, Serialize};
use serde_json::json;
use stead_feature::calls::json_body;
use stead_feature::{Context, Store, fail, now};
use stead_http::node_api::NodeApiResult;
use stead_model::Timestamp;
use stead_model::acl::user::SECRET_PREFIX;
use stead_model::acl::{AclToken, Secret};
use stead_state::AclChange;
use stead_sys::clock;
use stead_sys::error::ErrorKind;
use stead_view::account::{MAX_NAME_CHARS, User};

use crate::role::Role;
use crate::second_factor::SecondFactor;
use crate::secrets;

const PREFIX: &str = "account/users/";

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    /// Also the accessor ID of the token.
    pub(super) id: String,
    pub(super) name: String,
    /// The role with which a missing token is created.
    pub(super) role: Role,
    pub(super) password_hash: Option<Secret>,
    pub(super) second_factor: Option<SecondFactor>,
    /// A TOTP key that awaits its first code.
    pub(super) pending_key: Option<Secret>,
    pub(super) link: Option<Link>,
    /// Unix seconds. 0 for an invitation.
    pub(super) last_login: i64,
    /// Hashes of the device cookies of recent logins.
    pub(super) devices: Vec<String>,
    /// The networks of recent logins.
    pub(super) networks: Vec<IpAddr>,
}

/// A one-time link that sets the password.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Link {
    pub(super) hash: String,
    /// Unix seconds.
    pub(super) expires: i64,
    /// Accessor ID of the token that created the link, `setup`, or empty for root.
    pub(super) issuer: String,
    /// Whether the link ends with the issuer's token. One of single sign-on would expire too soon.
    #[serde(default)]
    pub(super) needs_issuer: bool,
}

impl Link {
    /// Whether the link still works. `is_admin` takes an accessor ID.
    fn is_open(&self, now: i64, is_admin: impl FnOnce(&str) -> bool) -> bool {
        self.expires > now && (!self.needs_issuer || is_admin(&self.issuer))
    }
}

/// Returns a new name for the record `id`. It is ASCII, because apps receive it in a header, and so
/// that it cannot imitate another name.
pub(super) fn free_name(store: &Store, id: &str, name: &str) -> NodeApiResult<String> {
    let name = name.trim();
    let is_valid = name.len() <= MAX_NAME_CHARS
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-@".contains(c));
    if !is_valid {
        let text = format!(
            "invalid name: expected up to {MAX_NAME_CHARS} letters from a to z, digits and . _ - @, \
             such as anna or anna@example.com"
        );
        return Err(fail(ErrorKind::Invalid, text));
    }
    let is_same = |other: &str| other.eq_ignore_ascii_case(name);
    // Apps behind a login and the audit log identify a caller by the token's name.
    let is_taken = ["root", "anonymous", "stead"].into_iter().any(is_same)
        || store.0.state().acl_tokens().any(|it| it.accessor_id != id && is_same(&it.name))
        || Record::all(store)?.iter().any(|it| {
            is_same(&it.id) || (it.id != id && !it.has_expired(store) && is_same(&it.name))
        });
    if is_taken {
        let text =
            format!("the name {name} is reserved, or in use by a user or a token; choose another");
        return Err(fail(ErrorKind::Conflict, text));
    }
    Ok(name.to_owned())
}

/// Creates the missing policies of a role. An edited one stays as it is.
pub(super) async fn ensure_policies(cx: &Context, role: Role) -> NodeApiResult<()> {
    for (name, rules) in role.policies() {
        let is_missing = cx.server()?.state().acl_policy(name).is_none();
        if is_missing {
            let policy = json!({ "Name": name, "Description": "Part of a role on the People page", "Rules": rules });
            drop(
                cx.call_api(Method::PUT, &format!("acl/policy/{name}"), json_body(&policy)).await?,
            );
        }
    }
    Ok(())
}

impl Record {
    pub(super) fn all(store: &Store) -> NodeApiResult<Vec<Self>> {
        Ok(store.list::<Self>(PREFIX)?.into_values().collect())
    }

    pub(super) fn get(store: &Store, id: &str) -> NodeApiResult<Option<Self>> {
        store.get(&format!("{PREFIX}{id}"))
    }

    pub(super) async fn save(&self, store: &Store) -> NodeApiResult<()> {
        store.put(&format!("{PREFIX}{}", self.id), self).await
    }

    /// Deletes the token first, so that an interruption leaves no access.
    pub(super) async fn delete(&self, store: &Store) -> NodeApiResult<()> {
        if self.token(store).is_some() {
            let change = AclChange::DeleteTokens(vec![self.id.clone()]);
            store.0.change_acl(change).await?;
        }
        store.delete(&format!("{PREFIX}{}", self.id)).await
    }

    pub(super) fn token(&self, store: &Store) -> Option<Arc<AclToken>> {
        store.0.state().acl_token(&self.id).filter(|token| token.is_of_user()).cloned()
    }

    /// Gives the token the record's name and role, and creates it if it is missing.
    pub(super) async fn write_token(&self, cx: &Context) -> NodeApiResult<()> {
        let store = cx.store()?;
        ensure_policies(cx, self.role).await?;
        // An update keeps the secret and the creation time.
        let token = Box::new(self.role.apply(AclToken {
            accessor_id: self.id.clone(),
            secret_id: format!("{SECRET_PREFIX}{}", secrets::random::<20>()?).into(),
            name: self.name.clone(),
            create_time: Timestamp(clock::unix_nanos()),
            ..AclToken::default()
        }));
        let exists = self.token(&store).is_some();
        let change =
            if exists { AclChange::UpdateToken(token) } else { AclChange::AddToken(token) };
        Ok(store.0.change_acl(change).await.map(drop)?)
    }

    pub(super) fn recovery_codes(&self) -> usize {
        self.second_factor.as_ref().map_or(0, |it| it.recovery.len())
    }

    pub(super) fn is_invitation(&self) -> bool {
        self.last_login == 0
    }

    pub(super) fn open_link(&self, store: &Store) -> Option<&Link> {
        let state = store.0.state();
        let is_admin =
            |id: &str| state.acl_token(id).is_some_and(|it| Role::of(it) == Some(Role::Admin));
        self.link.as_ref().filter(|link| link.is_open(now(), is_admin))
    }

    /// Whether this is an invitation that can no longer be accepted.
    pub(super) fn has_expired(&self, store: &Store) -> bool {
        self.is_invitation() && self.open_link(store).is_none()
    }

    /// Whether this is an Admin who can log in.
    pub(super) fn is_active_admin(&self, store: &Store) -> bool {
        self.password_hash.is_some()
            && self.token(store).is_some_and(|it| Role::of(&it) == Some(Role::Admin))
    }

    pub(super) fn view(&self, store: &Store) -> User {
        let token = self.token(store);
        let status = match (&self.password_hash, &token) {
            _ if self.is_invitation() => User::INVITED,
            (None, _) => User::RESET,
            (Some(_), None) => User::SUSPENDED,
            (Some(_), Some(_)) => User::ACTIVE,
        };
        let role = token.map_or(Some(self.role), |token| Role::of(&token));
        User {
            id: self.id.clone(),
            name: self.name.clone(),
            role: role.map_or("custom", Role::word).to_owned(),
            status: status.to_owned(),
            second_factor: self.second_factor.is_some(),
            recovery_codes: self.recovery_codes(),
            last_login: self.last_login,
            link_expires: self.link.as_ref().map_or(0, |link| link.expires),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_ends_at_its_time_or_with_its_issuer() {
        for needs_issuer in [false, true] {
            let link =
                Link { hash: String::new(), expires: 100, issuer: String::new(), needs_issuer };
            assert!(link.is_open(99, |_| true) && !link.is_open(100, |_| true));
            assert_eq!(link.is_open(99, |_| false), !needs_issuer);
        }
    }
}
