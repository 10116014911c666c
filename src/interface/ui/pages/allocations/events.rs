//! The events of all tasks of an allocation, as one timeline.

use std::cmp::Reverse;

use maud::{Markup, html};
use stead_sys::sort::Order as _;
use stead_view::{Allocation, TaskEvent, TaskState};

use super::health;
use crate::context::Context;
use crate::html::{Tone, card, format};

/// A task retains ten events.
const MAX_EVENTS: usize = 40;

pub(super) fn timeline(cx: &Context, alloc: &Allocation) -> Markup {
    titled(cx, alloc, "Events", str::to_owned)
}

/// Like [`timeline`], with each text passed through `reword`.
pub(crate) fn titled(
    cx: &Context,
    alloc: &Allocation,
    title: &str,
    reword: fn(&str) -> String,
) -> Markup {
    let mut events = Vec::new();
    for (task, state) in &alloc.task_states {
        // A task that exits at once can have an exit time before that of its start event.
        let mut order = i64::MAX;
        for event in state.events.iter().rev() {
            order = order.min(event.time);
            events.push((order, task, event, tone(state, event)));
        }
    }
    if events.is_empty() {
        return Markup::default();
    }
    events.order_by_key(|(order, ..)| Reverse(*order));
    let list = html! {
        ol.alloc-events {
            @for (_, task, event, tone) in events.into_iter().take(MAX_EVENTS) {
                li.(tone.class()) {
                    span {
                        @if alloc.task_states.len() > 1 { span.tag { (format::truncate(task, 40)) } " " }
                        span.toned[tone == Tone::Bad] title=(reword(&event.kind)) {
                            (format::truncate(&format::capitalize(&reword(&health::describe(event))), 1_000))
                        }
                    }
                    small.muted { (format::ago(event.time, cx.now)) }
                }
            }
        }
    };
    card(title, &list)
}

fn tone(state: &TaskState, event: &TaskEvent) -> Tone {
    match event.kind.as_str() {
        "Started" => Tone::Good,
        "Restarting" | "Restart Signaled" | "Sibling Task Failed" => Tone::Warning,
        "Not Restarting" => Tone::Bad,
        _ if state.failures().any(|failure| std::ptr::eq(failure, event)) => Tone::Bad,
        _ => Tone::Neutral,
    }
}
