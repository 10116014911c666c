//! The starts, exits and failures of a project's containers.

use std::cmp::Reverse;

use maud::html;
use stead_api_client::v1;
use stead_sys::sort::Order as _;

use super::{frame, wording};
use crate::context::Context;
use crate::error::Result;
use crate::html::{Icon, Page, empty, format};
use crate::pages::allocations::events;
use crate::pages::jobs::groups::is_current;

const MAX_CONTAINERS: usize = 24;

pub(super) async fn page(cx: &Context) -> Result<Page> {
    let (_, page) = frame(cx, "Events").await?;
    let mut allocs = cx.api.optional(cx.at(v1::job_allocs)).await?.unwrap_or_default();
    allocs.retain(|it| !it.task_states.is_empty());
    allocs.order_by_key(|it| Reverse((is_current(it), it.modify_time)));
    Ok(page.body(html! {
        @for alloc in allocs.iter().take(MAX_CONTAINERS) {
            @let age = if is_current(alloc) { "" } else { " (previous)" };
            @let title = format!("Events of {}{age}", format::truncate(&alloc.task_group, 80));
            (events::titled(cx, alloc, &title, wording::plain))
        }
        @if allocs.is_empty() { (empty(Icon::CLOCK, "No events", &html! { p { "No service has run recently." } })) }
    }))
}
