//! The management of users by an Admin or by root.

use std::sync::Arc;

use serde::Deserialize;
use stead_feature::{Grant, Store, fail, now};
use stead_http::node_api::NodeApiResult;
use stead_sys::error::{Error, ErrorKind};
use stead_sys::ids;
use stead_sys::sort::Order as _;
use stead_sys::text::excerpt;
use stead_view::account::{User, UserLink};

use super::record::{Link, Record, ensure_policies, free_name};
use crate::feature::{Accounts, sessions};
use crate::role::Role;
use crate::secrets;

/// Maximum number of users and open invitations.
const MAX_USERS: usize = 256;
const INVITATION_SECS: i64 = 7 * 24 * 3_600;
/// Lifetime of the link of a reset, and of the link that `setup` prints.
const SHORT_LINK_SECS: i64 = 24 * 3_600;
/// The issuer of the link for the first Admin.
const SETUP: &str = "setup";
const SHORT_ID_BYTES: usize = 8;

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Request {
    /// A name or an ID. Optional for an invitation.
    name: String,
    role: String,
    /// Invites only if no Admin can log in, and replaces the previous invitation of this kind.
    first_admin: bool,
}

impl Request {
    fn role(&self) -> NodeApiResult<Role> {
        Role::named(&self.role).ok_or_else(|| {
            let text = format!(
                "invalid role {:?}: expected viewer, operator or admin",
                excerpt(&self.role)
            );
            fail(ErrorKind::Invalid, text)
        })
    }

    fn user(&self, store: &Store) -> NodeApiResult<Record> {
        let (mut all, name) = (Record::all(store)?, self.name.as_str());
        all.retain(|it| !it.has_expired(store));
        let found = (all.iter().find(|it| it.id == name))
            .or_else(|| {
                all.iter().find(|it| !name.is_empty() && it.name.eq_ignore_ascii_case(name))
            })
            .or_else(|| all.iter().find(|it| it.id.get(..SHORT_ID_BYTES) == Some(name)));
        found
            .cloned()
            .ok_or_else(|| fail(ErrorKind::NotFound, format!("user {:?} not found", excerpt(name))))
    }
}

pub(crate) fn list(store: &Store) -> NodeApiResult<Vec<User>> {
    let mut all = Record::all(store)?;
    all.order_by_key(|it| (it.is_invitation(), it.name.to_ascii_lowercase()));
    Ok(all.iter().filter(|it| !it.has_expired(store)).map(|it| it.view(store)).collect())
}

/// Returns `None` if the request is for the first Admin, and there is one already.
pub(crate) async fn invite(
    it: Arc<Accounts>,
    grant: Grant,
    request: Request,
) -> NodeApiResult<Option<UserLink>> {
    let (store, role) = (it.cx.store()?, request.role()?);
    if !store.0.has_acl() {
        let text = "users need ACLs, which are disabled";
        return Err(Error::invalid(text).hint("set `acl { enabled = true }`").into());
    }
    let _writing = it.writing.lock().await;
    if request.first_admin {
        revoke_links(&store, SETUP).await?;
        if Record::all(&store)?.iter().any(|user| user.is_active_admin(&store)) {
            return Ok(None);
        }
    }
    for user in Record::all(&store)? {
        if user.has_expired(&store) {
            user.delete(&store).await?;
        }
    }
    if Record::all(&store)?.len() >= MAX_USERS {
        let text = format!("there are already {MAX_USERS} users and invitations; remove one first");
        return Err(fail(ErrorKind::Conflict, text));
    }
    let mut user = Record { id: ids::uuid(), role, ..Record::default() };
    if !request.name.trim().is_empty() {
        user.name = free_name(&store, &user.id, &request.name)?;
    }
    ensure_policies(&it.cx, role).await?;
    let (issuer, secs) = if request.first_admin {
        (SETUP, SHORT_LINK_SECS)
    } else {
        (issuer(&grant), INVITATION_SECS)
    };
    issue_link(&store, user, issuer, secs).await.map(Some)
}

/// Removes the password and the second factor, and ends the user's sessions.
pub(crate) async fn reset(
    it: Arc<Accounts>,
    grant: Grant,
    request: Request,
) -> NodeApiResult<UserLink> {
    let (store, _writing) = (it.cx.store()?, it.writing.lock().await);
    let user = request.user(&store)?;
    keep_last_admin(&store, &grant, &user)?;
    sessions::end_all(&store, &user.id, None).await?;
    revoke_links(&store, &user.id).await?;
    let Record { id, name, role, last_login, .. } = user;
    let user = Record { id, name, role, last_login, ..Record::default() };
    issue_link(&store, user, issuer(&grant), SHORT_LINK_SECS).await
}

pub(crate) async fn set_role(
    it: Arc<Accounts>,
    grant: Grant,
    request: Request,
) -> NodeApiResult<User> {
    let (store, _writing) = (it.cx.store()?, it.writing.lock().await);
    let user = Record { role: request.role()?, ..request.user(&store)? };
    if user.role != Role::Admin {
        keep_last_admin(&store, &grant, &user)?;
        revoke_links(&store, &user.id).await?;
    }
    // A suspended user stays suspended.
    if user.token(&store).is_some() {
        user.write_token(&it.cx).await?;
    }
    user.save(&store).await?;
    Ok(user.view(&store))
}

pub(crate) async fn delete(
    it: Arc<Accounts>,
    grant: Grant,
    request: Request,
) -> NodeApiResult<User> {
    let (store, _writing) = (it.cx.store()?, it.writing.lock().await);
    let user = request.user(&store)?;
    keep_last_admin(&store, &grant, &user)?;
    let view = user.view(&store);
    sessions::end_all(&store, &user.id, None).await?;
    revoke_links(&store, &user.id).await?;
    user.delete(&store).await?;
    Ok(view)
}

fn issuer(grant: &Grant) -> &str {
    if let Grant::Token(accessor) = grant { accessor } else { "" }
}

async fn issue_link(
    store: &Store,
    mut user: Record,
    issuer: &str,
    secs: i64,
) -> NodeApiResult<UserLink> {
    let (secret, expires) = (secrets::random::<20>()?.to_lowercase(), now() + secs);
    let needs_issuer =
        store.0.state().acl_token(issuer).is_some_and(|it| it.expiration_time.is_never());
    user.link = Some(Link {
        hash: secrets::digest(&secret),
        expires,
        issuer: issuer.to_owned(),
        needs_issuer,
    });
    user.save(store).await?;
    let query = match user.name.as_str() {
        "" => String::new(),
        name if user.is_invitation() => format!("?name={name}"),
        name => format!("?reset={name}"),
    };
    // A browser does not send the fragment, so the secret stays out of logs and link previews.
    Ok(UserLink { path: format!("/ui/welcome{query}#link={secret}").into(), expires })
}

/// Invalidates the open links of one issuer, with which a former Admin could return.
async fn revoke_links(store: &Store, issuer: &str) -> NodeApiResult<()> {
    for mut user in Record::all(store)? {
        if user.link.take_if(|link| link.issuer == issuer).is_some() {
            user.save(store).await?;
        }
    }
    Ok(())
}

/// Fails if `user` is the only Admin who can log in. Root is exempt, because it can invite another.
fn keep_last_admin(store: &Store, grant: &Grant, user: &Record) -> NodeApiResult<()> {
    let has_other =
        Record::all(store)?.iter().any(|it| it.id != user.id && it.is_active_admin(store));
    if has_other || *grant == Grant::Root || !user.is_active_admin(store) {
        return Ok(());
    }
    let text = format!("the last Admin is {}; make another user an Admin first", user.name);
    Err(fail(ErrorKind::Conflict, text))
}

/// Creates the policies of a role for a group of an identity provider, and returns their names. An
/// Admin has none.
pub(crate) async fn prepare_role(
    it: Arc<Accounts>,
    _: Grant,
    request: Request,
) -> NodeApiResult<Vec<String>> {
    let role = request.role()?;
    ensure_policies(&it.cx, role).await?;
    Ok(role.policies().iter().map(|(name, _)| (*name).to_owned()).collect())
}
