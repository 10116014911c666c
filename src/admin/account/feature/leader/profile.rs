//! A user's own password and second factor. A session alone can change neither.

use std::sync::Arc;

use serde::Deserialize;
use stead_feature::{Grant, Store, fail, now};
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_model::acl::Secret;
use stead_sys::error::ErrorKind;
use stead_view::account::{SecondFactorKey, User};

use super::login::consume_code;
use super::record::Record;
use crate::feature::{Accounts, sessions};
use crate::second_factor::SecondFactor;
use crate::throttle::Bucket;
use crate::{password, secrets};

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Request {
    password: Secret,
    new_password: Secret,
    code: Secret,
    /// The key of the caller's session, which stays when the others end.
    session: Secret,
}

fn own(store: &Store, grant: &Grant) -> NodeApiResult<Record> {
    let found = if let Grant::Token(id) = grant { Record::get(store, id)? } else { None };
    found.ok_or_else(|| fail(ErrorKind::NotFound, "this token does not belong to a user"))
}

pub(crate) fn read(store: &Store, grant: &Grant) -> NodeApiResult<User> {
    Ok(own(store, grant)?.view(store))
}

fn wrong_password() -> NodeApiError {
    fail(ErrorKind::Invalid, "the current password is wrong")
}

/// Returns the caller's record if `password` is the current one.
async fn confirm(it: &Accounts, grant: &Grant, password: &Secret) -> NodeApiResult<Record> {
    let user = own(&it.cx.store()?, grant)?;
    let buckets = [Bucket::Confirmation(user.id.clone())];
    it.charge(&buckets)?;
    if !it.hasher.verify(password, user.password_hash.clone()).await? {
        return Err(wrong_password());
    }
    it.refund(&buckets);
    Ok(user)
}

/// Reads a confirmed record again under the lock. Fails if the password has changed since.
fn reread(store: &Store, confirmed: &Record) -> NodeApiResult<Record> {
    let user = Record::get(store, &confirmed.id)?;
    user.filter(|it| it.password_hash == confirmed.password_hash).ok_or_else(wrong_password)
}

pub(crate) async fn change_password(
    it: Arc<Accounts>,
    grant: Grant,
    request: Request,
) -> NodeApiResult<()> {
    let confirmed = confirm(&it, &grant, &request.password).await?;
    password::check(&request.new_password, &confirmed.name)?;
    let hash = it.hasher.hash(&request.new_password).await?;
    let (store, _writing) = (it.cx.store()?, it.writing.lock().await);
    let user =
        Record { password_hash: Some(hash), pending_key: None, ..reread(&store, &confirmed)? };
    sessions::end_all(&store, &user.id, Some(&request.session)).await?;
    user.save(&store).await
}

/// Generates a key, which has no effect until it is confirmed.
pub(crate) async fn start_second_factor(
    it: Arc<Accounts>,
    grant: Grant,
    request: Request,
) -> NodeApiResult<SecondFactorKey> {
    let confirmed = confirm(&it, &grant, &request.password).await?;
    let (store, _writing) = (it.cx.store()?, it.writing.lock().await);
    let key = Secret::from(secrets::random::<20>()?);
    let user = Record { pending_key: Some(key.clone()), ..reread(&store, &confirmed)? };
    if user.second_factor.is_some() {
        return Err(fail(
            ErrorKind::Conflict,
            "the second factor is already on; turn it off first",
        ));
    }
    user.save(&store).await?;
    Ok(SecondFactorKey { name: user.name, key })
}

/// Turns the second factor on, ends the other sessions, and returns the recovery codes.
pub(crate) async fn confirm_second_factor(
    it: Arc<Accounts>,
    grant: Grant,
    request: Request,
) -> NodeApiResult<Vec<String>> {
    let (store, _writing) = (it.cx.store()?, it.writing.lock().await);
    let mut user = own(&store, &grant)?;
    let key = user.pending_key.take().ok_or_else(|| {
        fail(ErrorKind::Conflict, "no second factor is being set up; start again")
    })?;
    let (mut factor, codes) = SecondFactor::new(key)?;
    let buckets = [Bucket::Confirmation(user.id.clone())];
    it.charge(&buckets)?;
    if !factor.consume(request.code.reveal(), now()) {
        let text = "the code is wrong; check the clocks of your phone and of the server";
        return Err(fail(ErrorKind::Invalid, text));
    }
    it.refund(&buckets);
    user.second_factor = Some(factor);
    sessions::end_all(&store, &user.id, Some(&request.session)).await?;
    user.save(&store).await?;
    Ok(codes)
}

pub(crate) async fn remove_second_factor(
    it: Arc<Accounts>,
    grant: Grant,
    request: Request,
) -> NodeApiResult<()> {
    let confirmed = confirm(&it, &grant, &request.password).await?;
    let (store, _writing) = (it.cx.store()?, it.writing.lock().await);
    let mut user = reread(&store, &confirmed)?;
    consume_code(&it, &mut user, request.code.reveal())?;
    user.second_factor = None;
    user.save(&store).await
}
