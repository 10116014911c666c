//! `/v1/operator/keyring/…`: the root keys that encrypt variables.

use serde_json::{Value, json};
use stead_model::root_key::Rotation;
use stead_model::{KeyId, RootKey, RootKeyState, Timestamp};
use stead_state::{Table, Topic};
use stead_sys::error::ErrorKind;

use crate::blocking_query;
use crate::context::Context;
use crate::error::HttpError;
use crate::query::Query;
use crate::response::{self, HandlerResult};

pub(crate) async fn remove(cx: &Context, query: &Query, id: &str) -> HandlerResult {
    let index = cx.server()?.remove_root_key(&KeyId::from(id)).await?;
    response::indexed(query, index, &json!({ "Index": index }))
}

/// Returns a key's metadata, without key material.
fn view(key: &RootKey) -> Value {
    json!({
        "KeyID": key.id,
        "Algorithm": "aes256-gcm",
        "State": key.state,
        "CreateTime": key.create_time,
        "PublishTime": key.publish_time,
        "CreateIndex": key.create_index,
        "ModifyIndex": key.modify_index,
    })
}

pub(crate) async fn list(cx: &Context, query: &Query) -> HandlerResult {
    blocking_query::value(cx, query, &[Topic::Table(Table::RootKeys)], |state| {
        let keys = state.root_keys().map(|key| view(key)).collect();
        (state.table_index(Table::RootKeys), keys)
    })
    .await
}

pub(crate) async fn rotate(cx: &Context, query: &Query) -> HandlerResult {
    let parse = |text: &str| {
        let invalid = || {
            let text = format!(
                "invalid publish_time: strconv.ParseInt: parsing \"{text}\": invalid syntax"
            );
            HttpError::nomad(ErrorKind::Internal, text)
        };
        text.parse().map(Timestamp).map_err(|_| invalid())
    };
    let publish_time = query.non_empty("publish_time").map(parse).transpose()?;
    let publish_time = publish_time.filter(|time| !time.is_never());
    let rotation = match (publish_time, query.flag("full", false)?) {
        (None, false) => Rotation::Now,
        (None, true) => Rotation::Full,
        (Some(time), false) => Rotation::Prepublish(time),
        (Some(_), true) => {
            let text = "a prepublished key cannot be used for a full rotation: set only one of full and \
             publish_time";
            return Err(HttpError::nomad(ErrorKind::Internal, text));
        }
    };
    let (index, key) = cx.server()?.rotate_root_key(rotation).await?;
    let (state, publish_time) = match rotation {
        Rotation::Prepublish(time) => (RootKeyState::Prepublished, time),
        Rotation::First | Rotation::Now | Rotation::Full => {
            (RootKeyState::Active, Timestamp::NEVER)
        }
    };
    let key = view(&RootKey { state, publish_time, ..key });
    response::indexed(query, index, &json!({ "Key": key, "Index": index }))
}
