//! Serves `/v1/connect/intentions`. All intentions are one record, so a node never gets half of a
//! change.

use std::cmp::Reverse;

use stead_feature::{Store, decode, fail, respond};
use stead_http::feature_api::{FeatureRequest, FeatureResponse};
use stead_http::node_api::NodeApiResult;
use stead_sys::error::ErrorKind;
use stead_sys::sort::Order as _;
use stead_view::{ConnectIntention, ConnectVerdict};

use super::scan;
use crate::identity::ServiceId;
use crate::intentions::{self, Intention, WILDCARD};

const PATH: &str = "connect/intentions";
/// Size of the record's JSON. An intention with short names takes about 120 bytes.
const MAX_BYTES: usize = 60 << 10;

/// Returns the intentions, highest precedence first.
pub(super) fn stored(store: &Store) -> NodeApiResult<Vec<Intention>> {
    Ok(store.get(PATH)?.unwrap_or_default())
}

/// Lists the intentions, or returns the verdict on the connection in the query.
pub(crate) fn read(store: &Store, request: &FeatureRequest<'_>) -> NodeApiResult<FeatureResponse> {
    let (all, names) = (stored(store)?, [request.param("source"), request.param("destination")]);
    if names == ["", ""] {
        return respond(&all.iter().map(describe).collect::<Vec<_>>());
    }
    let [source, destination] = parse(request, names)?;
    if source.name == WILDCARD || destination.name == WILDCARD {
        return Err(fail(ErrorKind::Invalid, "invalid service \"*\": expected a name to check"));
    }
    let found = intentions::decide(&all, &source, &destination);
    let allowed = found.is_none_or(|intention| intention.allow);
    let verdict = ConnectVerdict { allowed, intention: found.map(describe) };
    let mut response = serde_json::json!(verdict);
    response["Warnings"] = warnings(store, request, [&source, &destination]).into();
    respond(&response)
}

/// Adds or replaces an intention. The caller excludes other writers.
pub(crate) async fn put(
    store: &Store,
    request: &FeatureRequest<'_>,
) -> NodeApiResult<FeatureResponse> {
    let body: ConnectIntention = decode(request.body)?;
    let [source, destination] = parse(request, [&body.source, &body.destination])?;
    if !matches!(body.action.as_str(), "allow" | "deny") {
        return Err(fail(ErrorKind::Invalid, "invalid Action: expected `allow` or `deny`"));
    }
    let new = Intention { source, destination, allow: body.action == "allow" };
    let mut all = stored(store)?;
    all.retain(|it| (&it.source, &it.destination) != (&new.source, &new.destination));
    all.push(new.clone());
    all.order_by_cached_key(|it| {
        (Reverse(it.precedence()), it.destination.clone(), it.source.clone())
    });
    if serde_json::json!(all).to_string().len() > MAX_BYTES {
        let text = "the intentions exceed 60 KiB; hint: delete some, or merge them with `*`";
        return Err(fail(ErrorKind::Invalid, text));
    }
    store.put(PATH, &all).await?;
    let warnings = warnings(store, request, [&new.source, &new.destination]);
    respond(&ConnectIntention { warnings, ..describe(&new) })
}

/// Deletes the intention in the query. The caller excludes other writers.
pub(crate) async fn delete(
    store: &Store,
    request: &FeatureRequest<'_>,
) -> NodeApiResult<FeatureResponse> {
    let names = [request.param("source"), request.param("destination")];
    let ([source, destination], mut all) = (parse(request, names)?, stored(store)?);
    let at = all.iter().position(|it| it.source == source && it.destination == destination);
    let deleted = all.remove(at.ok_or_else(|| {
        let (source, destination) = (intentions::format(&source), intentions::format(&destination));
        fail(ErrorKind::NotFound, format!("no intention from {source} to {destination} found"))
    })?);
    store.put(PATH, &all).await?;
    respond(&describe(&deleted))
}

fn parse(request: &FeatureRequest<'_>, names: [&str; 2]) -> NodeApiResult<[ServiceId; 2]> {
    let namespace = Some(request.param("namespace")).filter(|it| !matches!(*it, "" | WILDCARD));
    let parse = |text| {
        let parsed = intentions::parse(text, namespace.unwrap_or("default"));
        parsed.map_err(|problem| fail(ErrorKind::Invalid, problem))
    };
    Ok([parse(names[0])?, parse(names[1])?])
}

/// Reports the names that match no service, because a misspelt deny would go unnoticed.
fn warnings(store: &Store, request: &FeatureRequest<'_>, names: [&ServiceId; 2]) -> Vec<String> {
    let services = scan::services(&store.0.state());
    let is_unknown = |pattern: &&ServiceId| {
        pattern.name != WILDCARD
            && request.allows(stead_model::acl::Permission::Services(&pattern.namespace))
            && !services.keys().any(|id| intentions::covers(pattern, id))
    };
    let unknown = names.into_iter().filter(is_unknown);
    let warning = |id| {
        format!("no job has the Connect service {id}; hint: compare with `stead connect status`")
    };
    unknown.map(warning).collect()
}

fn describe(intention: &Intention) -> ConnectIntention {
    ConnectIntention {
        source: intentions::format(&intention.source),
        destination: intentions::format(&intention.destination),
        action: if intention.allow { "allow" } else { "deny" }.to_owned(),
        precedence: intention.precedence(),
        warnings: Vec::new(),
    }
}
