//! `/v1/kv/`: reads, writes and deletes keys.

use axum::body::{Body, HttpBody as _};
use axum::http::{Method, StatusCode};
use axum::response::IntoResponse as _;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use stead_model::consul::{KvPair, MAX_VALUE_BYTES, Query, Response};

use super::call::{Call, with_index};
use super::reply::{Failure, Reply};

pub(super) async fn read(call: &Call<'_>, key: &str) -> Reply {
    let not_found = |index| Ok(with_index(StatusCode::NOT_FOUND.into_response(), index));
    if call.has("keys") || call.has("recurse") {
        let (index, pairs) = result_of!(Tree, call.watch(Query::Tree(key.to_owned())));
        // Consul has always accepted the misspelled parameter too.
        let separator = call.text("separator").or_else(|| call.text("seperator"));
        return match (call.has("keys"), pairs.is_empty()) {
            (true, false) => call.indexed(index, &names(&pairs, key, separator)),
            (true, true) if key.is_empty() => call.indexed(index, &pairs),
            (false, false) => call.indexed(index, &pairs),
            (_, true) => not_found(index),
        };
    }
    check_present(key)?;
    let (index, pair) = result_of!(Key, call.watch(Query::Key(key.to_owned())));
    match pair {
        None => not_found(index),
        Some(pair) if call.has("raw") => {
            Ok(with_index(call.bytes("text/plain; charset=utf-8", pair.value)?, index))
        }
        Some(pair) => call.indexed(index, &[pair]),
    }
}

/// Returns the sorted keys, each cut after the first `separator` that follows `prefix`.
fn names<'a>(pairs: &'a [KvPair], prefix: &str, separator: Option<&str>) -> Vec<&'a str> {
    let cut = |key: &'a str| {
        let separator = separator?;
        let at = key.strip_prefix(prefix)?.find(separator)?;
        key.get(..prefix.len() + at + separator.len())
    };
    let mut names: Vec<_> = pairs.iter().map(|it| cut(&it.key).unwrap_or(&it.key)).collect();
    names.dedup();
    names
}

pub(super) async fn put(call: &Call<'_>, key: &str, body: Body) -> Reply {
    check_present(key)?;
    if call.has("acquire") || call.has("release") {
        return Err(Failure::unsupported("there are no locks; hint: use `stead var lock`"));
    }
    if !usize::try_from(body.size_hint().lower()).is_ok_and(|size| size <= MAX_VALUE_BYTES) {
        call.api.limits.discard(body).await;
        let text = format!("Value exceeds {MAX_VALUE_BYTES} byte limit");
        return Err(Failure::new(StatusCode::PAYLOAD_TOO_LARGE, text));
    }
    outcome(call, call.send(Method::PUT, &uri(call, "kv", key)?, body).await)
}

pub(super) async fn delete(call: &Call<'_>, key: &str) -> Reply {
    let route = match (call.has("recurse"), call.has("cas")) {
        (true, true) => return Err(Failure::bad_request("Conflicting flags: recurse, cas")),
        (true, false) => "tree",
        (false, _) => check_present(key).map(|()| "kv")?,
    };
    let deleted = call.send(Method::DELETE, &uri(call, route, key)?, Body::empty()).await;
    // In Consul, a key that does not exist passes any check.
    if call.has("cas")
        && deleted.as_ref().is_err_and(|failure| failure.status == StatusCode::CONFLICT)
        && call.read(Query::Key(key.to_owned()), 0).await?.1 == Response::Key(None)
    {
        return call.json(&true);
    }
    outcome(call, deleted)
}

fn check_present(key: &str) -> Result<(), Failure> {
    if key.is_empty() { Err(Failure::bad_request("Missing key name")) } else { Ok(()) }
}

/// Returns the URI of a key in stead's API. An empty parameter counts as absent there.
fn uri(call: &Call<'_>, route: &str, key: &str) -> Result<String, Failure> {
    let text = |number: Option<u64>| number.map(|it| it.to_string()).unwrap_or_default();
    let (flags, cas) = (text(call.number("flags")?), text(call.number("cas")?));
    if call.has("cas") && cas.is_empty() {
        return Err(Failure::bad_request("Invalid cas"));
    }
    let key = utf8_percent_encode(key, NON_ALPHANUMERIC);
    Ok(format!("/v1/consul/{route}/{key}?flags={flags}&cas={cas}"))
}

/// Responds whether the write took effect. Only a failed check-and-set is `false`.
fn outcome(call: &Call<'_>, result: Result<String, Failure>) -> Reply {
    match result {
        Ok(_) => call.json(&true),
        Err(failure) if failure.status == StatusCode::CONFLICT && call.has("cas") => {
            call.json(&false)
        }
        Err(failure) => Err(failure),
    }
}
