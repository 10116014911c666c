//! `GET /v1/audit`, and the routes on which agents deliver their entries. No route deletes one.

use std::collections::BTreeSet;

use serde_json::Value;
use stead_feature::{Route, decode, fail, feed, respond, routes};
use stead_http::feature_api::{FeatureRequest, FeatureResponse};
use stead_http::node_api::NodeApiResult;
use stead_model::audit::{Entry, Listing, Outcome};
use stead_sys::clock;
use stead_sys::error::ErrorKind;

use super::Audit;
use super::leader::{self, Ring};

const DEFAULT_PER_PAGE: usize = 50;
/// More than a spool holds.
const MAX_BATCH: usize = 4096;
/// Equal events in a row within this many nanoseconds are listed as one.
const REPEAT_WINDOW: i64 = 60_000_000_000;

pub(super) const ALL: &[Route<Audit>] = routes! { |audit: Audit, r|
    Get "audit", Management, Leader => {
        // The log stays readable while it cannot be written, as on a full disk.
        drop(Box::pin(audit.send()).await);
        respond(&list(leader::read(&audit.cx.store()?)?, &r)?)
    };
    Put "audit/entries", Management, Leader => from_server(audit, &r).await;
    Put "node-call/audit", Management, Leader => from_node(audit, &r).await;
};

fn batch(request: &FeatureRequest<'_>) -> NodeApiResult<Vec<Entry>> {
    if !request.is_from_root() {
        return Err(fail(ErrorKind::Denied, "only agents can add audit entries"));
    }
    let entries: Vec<Entry> = decode(request.body)?;
    Ok(entries.into_iter().take(MAX_BATCH).map(leader::bounded).collect())
}

async fn from_server(
    audit: &Audit,
    request: &FeatureRequest<'_>,
) -> NodeApiResult<FeatureResponse> {
    let (store, entries) = (audit.cx.store()?, batch(request)?);
    let _appending = audit.appending.lock().await;
    for ring in Ring::OF_SERVERS {
        let own: Vec<_> =
            entries.iter().filter(|it| Ring::of(&it.event) == ring).cloned().collect();
        leader::append(&store, ring, own).await?;
    }
    respond(&Value::Null)
}

/// A node cannot report in another agent's name, or pin an entry to the top of the list.
async fn from_node(audit: &Audit, request: &FeatureRequest<'_>) -> NodeApiResult<FeatureResponse> {
    let store = audit.cx.store()?;
    let name = store.0.state().node(&feed::caller(request)).map(|it| format!("node {}", it.name));
    let name = name.ok_or_else(|| fail(ErrorKind::NotFound, "node not found"))?;
    let now = clock::unix_nanos();
    let (rejected, others): (Vec<_>, Vec<_>) = (batch(request)?.into_iter())
        .map(|it| leader::bounded(Entry { agent: name.clone(), time: it.time.min(now), ..it }))
        .partition(|it| Ring::of(&it.event) == Ring::Rejected);
    let _appending = audit.appending.lock().await;
    leader::append(&store, Ring::Rejected, rejected).await?;
    leader::append(&store, Ring::Nodes, others).await?;
    respond(&Value::Null)
}

fn number<T: std::str::FromStr>(
    request: &FeatureRequest<'_>,
    key: &str,
) -> NodeApiResult<Option<T>> {
    let text = Some(request.param(key)).filter(|text| !text.is_empty());
    let parsed = text.map(str::parse::<T>).transpose();
    parsed.map_err(|_| fail(ErrorKind::Invalid, format!("invalid {key}: expected a whole number")))
}

/// Applies `user`, `result`, `search`, `since` (Unix seconds), `per_page` and `next_token`.
fn list(mut entries: Vec<Entry>, request: &FeatureRequest<'_>) -> NodeApiResult<Listing> {
    let (user, result) = (request.param("user"), request.param("result"));
    if !["", "accepted", "refused", "failed", "unknown"].contains(&result) {
        let text = "invalid result: expected `accepted`, `refused`, `failed` or `unknown`";
        return Err(fail(ErrorKind::Invalid, text));
    }
    let search = request.param("search").trim().to_lowercase();
    let since = number::<i64>(request, "since")?.unwrap_or(0).saturating_mul(1_000_000_000);
    let until = number::<i64>(request, "next_token")?.unwrap_or(i64::MAX);
    let per_page = number::<usize>(request, "per_page")?.filter(|count| *count > 0);
    let per_page = per_page.unwrap_or(DEFAULT_PER_PAGE);
    let accepted = entries.iter().filter(|it| it.event.result == Outcome::Accepted);
    let users: BTreeSet<String> = accepted.map(|it| it.event.who().to_owned()).collect();
    entries.dedup_by(|older, newer| {
        let is_same = (&older.event, &older.agent) == (&newer.event, &newer.agent)
            && newer.time.saturating_sub(older.time) < REPEAT_WINDOW;
        if is_same {
            newer.count = newer.count.saturating_add(older.count);
        }
        is_same
    });
    entries.retain(|entry| {
        let event = &entry.event;
        let text =
            || format!("{} {} {} {}", event.who(), event.token, event.action, entry.source());
        (since..=until).contains(&entry.time)
            && (user.is_empty() || event.who() == user)
            && (result.is_empty() || event.result.as_str() == result)
            && (search.is_empty() || text().to_lowercase().contains(&search))
    });
    let next_token = entries.get(per_page).map(|next| next.time.to_string()).unwrap_or_default();
    entries.truncate(per_page);
    Ok(Listing { entries, next_token, users: users.into_iter().collect() })
}
