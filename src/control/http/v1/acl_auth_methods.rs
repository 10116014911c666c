//! `/v1/acl/auth-method…` and `/v1/acl/binding-rule…`. The state has only redacted client secrets.

use axum::body::Bytes;
use serde_json::{Value, json};
use stead_model::Index;
use stead_model::acl::login::{AuthMethod, BindingRule};
use stead_state::State;
use stead_state::records::{RECORD_TOPIC, Record};

use super::acl::acl_error;
use super::view;
use crate::context::Context;
use crate::error::HttpError;
use crate::query::Query;
use crate::response::{self, HandlerResult};
use crate::{blocking_query, body};

/// Lists the stubs of the records whose keys start with the `prefix` parameter.
async fn list<T: Record>(cx: &Context, query: &Query, stub: fn(&T) -> Value) -> HandlerResult {
    blocking_query::rows(cx, query, &[RECORD_TOPIC], |state| {
        let records = state.records::<T>(query.text("prefix"));
        (state.records_index(), records.map(|stored| (stored.key, stub(&stored.value))).collect())
    })
    .await
}

fn find<T: Record>(state: &State, key: &str) -> (Index, Option<Value>) {
    match state.record::<T>(key) {
        Some(stored) => (stored.modify_index, Some(view::value(&stored.value))),
        None => (state.records_index(), None),
    }
}

/// Lists the auth methods. As in Nomad, this needs no token, so it shows no settings.
pub(crate) async fn methods(cx: &Context, query: &Query) -> HandlerResult {
    let stub = |method: &AuthMethod| {
        json!({
            "Name": method.name,
            "Type": method.kind,
            "Default": method.default,
            "Hash": method.hash,
            "CreateIndex": method.create_index,
            "ModifyIndex": method.modify_index,
        })
    };
    list::<AuthMethod>(cx, query, stub).await
}

pub(crate) async fn read_method(cx: &Context, query: &Query, name: &str) -> HandlerResult {
    let read = |state: &State| find::<AuthMethod>(state, name);
    blocking_query::object(cx, query, &[RECORD_TOPIC], "ACL auth-method not found", read).await
}

/// Creates or updates an auth method. `name` is from the path, and may be empty.
pub(crate) async fn put_method(
    cx: &Context,
    query: &Query,
    name: &str,
    body: &Bytes,
) -> HandlerResult {
    let method: AuthMethod = body::decode_small(body)?;
    if !name.is_empty() && method.name != name {
        return Err(HttpError::bad_request("ACL auth-method name does not match request path"));
    }
    let (name, ttl) = (method.name.clone(), cx.acl().unwrap_or_default().lifetime);
    let index = cx.server()?.put_auth_method(method, ttl.min..=ttl.max).await.map_err(acl_error)?;
    response::indexed(query, index, &find::<AuthMethod>(&*cx.state()?, &name).1)
}

pub(crate) async fn delete_method(cx: &Context, name: &str) -> HandlerResult {
    cx.server()?.delete_auth_method(name).await.map(response::empty).map_err(acl_error)
}

pub(crate) async fn rules(cx: &Context, query: &Query) -> HandlerResult {
    let stub = |rule: &BindingRule| {
        json!({
            "ID": rule.id,
            "Description": rule.description,
            "AuthMethod": rule.auth_method,
            "Hash": rule.hash,
            "CreateIndex": rule.create_index,
            "ModifyIndex": rule.modify_index,
        })
    };
    list::<BindingRule>(cx, query, stub).await
}

pub(crate) async fn read_rule(cx: &Context, query: &Query, id: &str) -> HandlerResult {
    let read = |state: &State| find::<BindingRule>(state, id);
    blocking_query::object(cx, query, &[RECORD_TOPIC], "ACL binding rule not found", read).await
}

/// Creates or updates a binding rule. `id` is from the path, and may be empty.
pub(crate) async fn put_rule(cx: &Context, query: &Query, id: &str, body: &Bytes) -> HandlerResult {
    let mut rule: BindingRule = body::decode_small(body)?;
    if rule.id.is_empty() {
        id.clone_into(&mut rule.id);
    }
    if !id.is_empty() && rule.id != id {
        return Err(HttpError::bad_request("ACL binding rule ID does not match request path"));
    }
    let (index, id) = cx.server()?.put_binding_rule(rule).await.map_err(acl_error)?;
    response::indexed(query, index, &find::<BindingRule>(&*cx.state()?, &id).1)
}

pub(crate) async fn delete_rule(cx: &Context, id: &str) -> HandlerResult {
    cx.server()?.delete_binding_rule(id).await.map(response::empty).map_err(acl_error)
}
