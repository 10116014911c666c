//! The HTTP routes of users.

use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use stead_feature::{Caller, Grant, Route, decode, fail, respond, routes};
use stead_http::feature_api::{FeatureRequest, FeatureResponse};
use stead_http::node_api::NodeApiResult;
use stead_sys::error::ErrorKind;

use super::Accounts;
use super::leader::{login, people, profile};

pub(super) const MAX_BODY_BYTES: usize = 16 * 1024;

pub(super) const ROUTES: &[Route<Accounts>] = routes! { |it: Accounts, r|
    Get "users", Management, State => respond(&people::list(&it.cx.store()?)?);
    Put "users/invite", Management, Leader => change(it, r, people::invite).await;
    Put "users/reset", Management, Leader => change(it, r, people::reset).await;
    Put "users/role", Management, Leader => if r.param("group") == "true" {
        change(it, r, people::prepare_role).await
    } else {
        change(it, r, people::set_role).await
    };
    Put "users/delete", Management, Leader => change(it, r, people::delete).await;
    Get "account", AnyToken, State => respond(&profile::read(&it.cx.store()?, &Caller::of(&r).grant())?);
    Put "account/password", AnyToken, Leader => change(it, r, profile::change_password).await;
    Put "account/second-factor/start", AnyToken, Leader => change(it, r, profile::start_second_factor).await;
    Put "account/second-factor/confirm", AnyToken, Leader => change(it, r, profile::confirm_second_factor).await;
    Put "account/second-factor/remove", AnyToken, Leader => change(it, r, profile::remove_second_factor).await;
    Put "node-call/account/session", Management, Leader => change(it, r, login::serve).await;
};

async fn change<B, T, F>(
    accounts: &Arc<Accounts>,
    request: FeatureRequest<'_>,
    handler: fn(Arc<Accounts>, Grant, B) -> F,
) -> NodeApiResult<FeatureResponse>
where
    B: DeserializeOwned + Send,
    T: Serialize + Send + 'static,
    F: Future<Output = NodeApiResult<T>> + Send + 'static,
{
    if request.body.len() > MAX_BODY_BYTES {
        return Err(fail(ErrorKind::Invalid, "the request is larger than 16 KiB"));
    }
    let work = Box::pin(handler(
        Arc::clone(accounts),
        Caller::of(&request).grant(),
        decode(request.body)?,
    ));
    respond(&accounts.complete(work).await?)
}
