//! Blocking queries: reads that wait until the state passes `?index=`, for at most `?wait=`.

use serde::Serialize;
use serde_json::Value;
use stead_model::Index;
use stead_state::{State, Topic};

use super::context::Context;
use super::list;
use super::query::Query;
use super::response::{self, HandlerResult};

/// A query whose type is erased, so that the routes share the code that waits.
type Read<'a, T> = &'a mut (dyn FnMut(&State) -> (Index, T) + Send);

/// Responds with a paginated list. `read` returns the index and the keyed rows in ascending order.
pub(crate) async fn rows(
    cx: &Context,
    query: &Query,
    topics: &[Topic],
    mut read: impl FnMut(&State) -> (Index, Vec<(String, Value)>) + Send,
) -> HandlerResult {
    erased_rows(cx, query, topics, &mut read).await
}

async fn erased_rows(
    cx: &Context,
    query: &Query,
    topics: &[Topic],
    read: Read<'_, Vec<(String, Value)>>,
) -> HandlerResult {
    typed_rows(cx, query, topics, read, Value::clone, |_: &State, row| row).await
}

/// Like [`rows`], but renders only the rows of the requested page. Filters are evaluated on the
/// result of `filter_view`.
pub(crate) async fn typed_rows<N, S: Serialize>(
    cx: &Context,
    query: &Query,
    topics: &[Topic],
    mut read: impl FnMut(&State) -> (Index, Vec<(String, N)>),
    filter_view: impl Fn(&N) -> Value,
    render: impl Fn(&State, N) -> S,
) -> HandlerResult {
    query.validate()?;
    let (after, wait) = query.wait()?;
    let (state, index, rows) = cx.watch()?.block(topics, after, wait, |state| read(state)).await;
    let page = list::page(query, rows, filter_view)?;
    let rows: Vec<S> = page.rows.into_iter().map(|row| render(&state, row)).collect();
    let response = response::indexed(query, index, &rows);
    response::with_next_token(response, page.next.as_deref())
}

/// Responds with one object, or with a 404 whose text is `missing`.
pub(crate) async fn object(
    cx: &Context,
    query: &Query,
    topics: &[Topic],
    missing: &str,
    mut read: impl FnMut(&State) -> (Index, Option<Value>) + Send,
) -> HandlerResult {
    erased_object(cx, query, topics, missing, &mut read).await
}

async fn erased_object(
    cx: &Context,
    query: &Query,
    topics: &[Topic],
    missing: &str,
    read: Read<'_, Option<Value>>,
) -> HandlerResult {
    query.validate()?;
    let (after, wait) = query.wait()?;
    let (_, index, found) = cx.watch()?.block(topics, after, wait, read).await;
    match found {
        Some(value) => response::indexed(query, index, &value),
        None => Ok(response::not_found(index, missing)),
    }
}

/// Responds with a value that always exists, but may be null.
pub(crate) async fn value(
    cx: &Context,
    query: &Query,
    topics: &[Topic],
    mut read: impl FnMut(&State) -> (Index, Value),
) -> HandlerResult {
    query.validate()?;
    let (after, wait) = query.wait()?;
    let (_, index, found) = cx.watch()?.block(topics, after, wait, |state| read(state)).await;
    response::indexed(query, index, &found)
}
