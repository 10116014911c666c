//! Finds the allocation of a request, and builds the header that its pages share.

use maud::{Markup, html};
use serde_json::Value;
use stead_api_client::v1;
use stead_view::Allocation;

use super::health;
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::{Action, Icon, Page, Section, Tab, format};
use crate::{api, link};

const UUID_LEN: usize = 36;

/// Returns the allocation in the first wildcard, and its page without a body. `tab` is `Overview`,
/// `Logs`, `Terminal` or `Files`.
pub(crate) async fn frame(cx: &Context, tab: &'static str) -> Result<(Allocation, Page)> {
    let alloc: Allocation = api::decode(read(cx).await?)?;
    let page = header(cx, &alloc, tab).await;
    Ok((alloc, page))
}

/// Reads the allocation whose ID, or a unique prefix of it, is in the first wildcard.
pub(super) async fn read(cx: &Context) -> Result<Value> {
    let id = resolve(cx, &cx.param(0).to_ascii_lowercase()).await?;
    let alloc = cx.api.call(v1::alloc(&id).json()).await;
    alloc.map_err(|error| if error.is_not_found() { not_found(&id) } else { error })
}

async fn resolve(cx: &Context, prefix: &str) -> Result<String> {
    let fits = |(position, byte): (usize, u8)| match position {
        8 | 13 | 18 | 23 => byte == b'-',
        ..UUID_LEN => byte.is_ascii_hexdigit(),
        _ => false,
    };
    if prefix.len() < 2 || !prefix.bytes().enumerate().all(fits) {
        return Err(not_found(prefix));
    }
    if prefix.len() == UUID_LEN {
        return Ok(prefix.to_owned());
    }
    // The API accepts only an even number of digits.
    let even = &prefix[..prefix.len().min(8) & !1];
    let call = v1::allocs().namespace("*").with("task_states", "false").with("prefix", even);
    let mut found = cx.api.call(call).await?;
    found.retain(|alloc| alloc.id.starts_with(prefix));
    match found.as_slice() {
        [] => Err(not_found(prefix)),
        [alloc] => Ok(alloc.id.clone()),
        several => Err(UiError::invalid(format!(
            "The IDs of {} allocations start with \"{prefix}\".",
            several.len()
        ))
        .hint("Use more characters of the ID.")),
    }
}

fn not_found(id: &str) -> UiError {
    UiError::not_found(format!("There is no allocation \"{}\".", format::truncate(id, 40)))
        .hint("Stopped allocations are garbage-collected. The job's page lists the current ones.")
}

pub(super) async fn header(cx: &Context, alloc: &Allocation, tab: &'static str) -> Page {
    let url = link::alloc(&alloc.id);
    let tabs = vec![
        Tab::new("Overview", &url),
        Tab::new("Logs", format!("{url}/logs")),
        Tab::new("Terminal", format!("{url}/terminal")),
        Tab::new("Files", format!("{url}/files")),
    ];
    Page::new(Section::JOBS, &alloc.name)
        .crumb(&alloc.job_id, link::job(&alloc.namespace, &alloc.job_id))
        .badges(health::badges(alloc))
        .subtitle(html! {
            span.mono title=(alloc.id) { (format::short_id(&alloc.id)) }
            span { "Version " (alloc.version()) }
            span { "On " a href=(link::node(&alloc.node_id)) { (alloc.node_name) } }
            span { "Created " (format::ago(alloc.create_time, cx.now)) }
        })
        .actions(actions(cx, alloc).await)
        .tabs(tabs, tab)
}

async fn actions(cx: &Context, alloc: &Allocation) -> Markup {
    if !alloc.is_active() {
        return Markup::default();
    }
    let (url, name) = (link::alloc(&alloc.id), format::truncate(&alloc.name, 80));
    let is_allowed = cx.api.may(v1::stop_alloc(&alloc.id)).await;
    let restart = Action::new("Restart", format!("{url}/restart")).icon(Icon::RESTART).confirm(
        format!("Restart {name}?"),
        "Its running tasks stop and start again on the same node. Its files are kept.",
    );
    let stop = Action::new("Reschedule", format!("{url}/stop")).icon(Icon::STOP).destructive(
        format!("Stop and reschedule {name}?"),
        "This allocation stops, and the scheduler places a new one, possibly on another node. \
         Files outside volumes and sticky disks do not move to it.",
    );
    html! {
        @if alloc.is_running() { (restart.allowed(is_allowed)) }
        (stop.allowed(is_allowed))
    }
}
