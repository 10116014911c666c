//! Filtering, ordering and pagination of lists. Pure: no I/O, clock or randomness.

use serde_json::Value;
use stead_api::filter::{FieldType, Filter};
use stead_sys::tasks::cpu_bound;

use super::error::HttpError;
use super::query::Query;

/// One page of a list.
#[derive(Debug)]
pub(crate) struct Page<N> {
    pub(crate) rows: Vec<N>,
    /// Key of the first row of the next page.
    pub(crate) next: Option<String>,
}

/// Filters, reverses and paginates `rows`, which must be in ascending order of their keys.
/// `next_token` names a key. `filter_view` returns the JSON that a filter expression is evaluated
/// on.
pub(crate) fn page<N>(
    query: &Query,
    rows: Vec<(String, N)>,
    filter_view: impl Fn(&N) -> Value,
) -> Result<Page<N>, HttpError> {
    let mut rows = rows;
    if let Some(text) = query.non_empty("filter") {
        rows = filtered(text, rows, filter_view)?;
    }
    // As in Nomad, an invalid value is ignored.
    let reverse = query.flag("reverse", false).unwrap_or_default();
    if reverse {
        rows.reverse();
    }
    if let Some(token) = query.non_empty("next_token") {
        // The page starts at the row that the token names, or at its successor if that row was
        // deleted.
        let from = rows.iter().position(|(key, _)| key == token).or_else(|| {
            rows.iter().position(|(key, _)| {
                if reverse {
                    sort_key(key) <= sort_key(token)
                } else {
                    sort_key(key) >= sort_key(token)
                }
            })
        });
        rows.drain(..from.unwrap_or(rows.len()));
    }
    let per_page = match query.number("per_page")? {
        Some(count @ 1..) => usize::try_from(count).unwrap_or(usize::MAX),
        Some(_) | None => usize::MAX,
    };
    let next = rows.get(per_page).map(|(key, _)| key.clone());
    rows.truncate(per_page);
    Ok(Page { rows: rows.into_iter().map(|(_, row)| row).collect(), next })
}

/// Returns the sort order of a key. A leading Raft index is compared as a number.
fn sort_key(key: &str) -> (u64, &str) {
    let numbered = key.split_once('.').and_then(|(index, id)| Some((index.parse().ok()?, id)));
    numbered.unwrap_or((0, key))
}

/// Returns the rows that match a filter expression.
pub(crate) fn filtered<N>(
    text: &str,
    rows: Vec<(String, N)>,
    filter_view: impl Fn(&N) -> Value,
) -> Result<Vec<(String, N)>, HttpError> {
    let filter = Filter::parse(text).map_err(|error| {
        HttpError::bad_request(format!(
            "failed to create result paginator: failed to read filter expression: {error}"
        ))
    })?;
    // A filter may take a second, during which this worker thread must not hold up other requests.
    cpu_bound(|| matching(&filter, rows, filter_view))
}

fn matching<N>(
    filter: &Filter,
    rows: Vec<(String, N)>,
    filter_view: impl Fn(&N) -> Value,
) -> Result<Vec<(String, N)>, HttpError> {
    let mut kept = Vec::new();
    for (key, row) in rows {
        let matches = filter.matches(&filter_view(&row), &FieldType::Noun).map_err(|error| {
            HttpError::bad_request(format!("failed to read result page: {error}"))
        })?;
        if matches {
            kept.push((key, row));
        }
    }
    Ok(kept)
}
