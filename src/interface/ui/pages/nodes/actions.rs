//! Drains, eligibility and the removal of a node.

use maud::{Markup, html};
use serde_json::{Value, json};
use stead_api_client::{Ignored, Route, v1};
use stead_model::node::DrainStrategy;
use stead_model::{Nanos, duration};
use stead_view::status::{Eligibility, NodeStatus};
use stead_view::{Allocation, Node};

use super::detail;
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::{Action, Icon, Tone, dialog, field, format, notice, open_dialog};
use crate::link;
use crate::pages::cluster;
use crate::response::Outcome;

/// The choices of a drain's deadline. As in the API, 0 is none and a negative one forces the drain.
const DEADLINES: [(&str, &str); 5] = [
    ("1h", "After 1 hour"),
    ("15m", "After 15 minutes"),
    ("5m", "After 5 minutes"),
    ("-1s", "Immediately, without migration"),
    ("0s", "Never"),
];

/// Returns the buttons in a node's header.
pub(super) async fn buttons(cx: &Context, node: &Node) -> Result<Markup> {
    let may = cx.api.may(v1::drain_node(&node.id)).await;
    let has_other_node = cluster::nodes(cx).await?.iter().any(|other| {
        other.id != node.id
            && other.status() == NodeStatus::Ready
            && other.scheduling_eligibility() == Eligibility::Eligible
    });
    let (url, name) = (link::node(&node.id), cluster::name(&node.name));
    let action = |label: &str, path: &str| Action::new(label, format!("{url}/{path}")).allowed(may);
    let purge = action("Remove node", "purge")
        .icon(Icon::TRASH)
        .destructive(format!("Remove the node {name}?"), purge_effect(cx, node).await);
    let pause = action("Mark ineligible", "eligibility").field("eligibility", "ineligible").confirm(
        format!("Mark {name} as ineligible?"),
        if has_other_node {
            "Running services stay. New ones, including updates, go to other nodes."
        } else {
            "Running services stay. No other node is eligible, so new apps and updates will wait."
        },
    );
    let resume = action("Mark eligible", "eligibility").field("eligibility", "eligible");
    Ok(html! {
        @if node.drain_strategy.is_some() {
            (action("Cancel drain", "cancel-drain").icon(Icon::CLOSE))
        } @else if node.status() == NodeStatus::Down {
            (purge)
        } @else {
            @if node.scheduling_eligibility() == Eligibility::Eligible { (pause.icon(Icon::LOCK)) } @else { (resume.icon(Icon::PLAY).primary()) }
            (open_dialog("drain", Icon::LOGOUT, "Drain", may))
            (drain_dialog(&name, action("Drain node", "drain"), has_other_node))
        }
    })
}

async fn purge_effect(cx: &Context, node: &Node) -> String {
    let effect = "The cluster deletes its record. Data on the host is kept, and the node registers \
                  again if its agent returns.";
    if node.status() != NodeStatus::Down {
        return effect.to_owned();
    }
    let all = cx.api.unwatched().call(v1::node_data()).await.unwrap_or_default();
    match all.iter().find(|data| data.node_id.as_str() == node.id) {
        Some(data) => format!(
            "The {}. Their apps wait until you start the host, fail them over or restore a backup. \
             {effect}",
            data.summary()
        ),
        None => effect.to_owned(),
    }
}

fn drain_dialog(name: &str, action: Action, has_other_node: bool) -> Markup {
    let deadline = html! {
        select name="deadline" { @for (value, label) in DEADLINES { option value=(value) { (label) } } }
    };
    let fields = html! {
        @if !has_other_node {
            (notice(Tone::Bad, "Everything will stop", &html! {
                p { "No other node can take these apps. They stay down until you mark this node eligible again. "
                    "Upgrading stead or rebooting the host needs no drain." }
            }))
        }
        (field("Stop the remaining services", &deadline, "Until then, services move gradually, and one-off work can finish."))
        label.check { input type="checkbox" name="keep_system"; "Keep the services that run on every node" }
    };
    let title = format!("Drain {name}?");
    let text = if has_other_node {
        "Its services move to other nodes, and it accepts no new ones. An app whose data is on this node stops and waits for it."
    } else {
        "Its services stop, and it accepts no new ones."
    };
    dialog("drain", &title, &fields, &action.destructive(&title, text))
}

/// Returns the number of allocations that have left since the drain started, and of those to go.
fn progress(drain: &DrainStrategy, allocs: &[Allocation]) -> (usize, usize) {
    let is_kept = |alloc: &Allocation| {
        drain.ignore_system_jobs && matches!(alloc.job.kind.as_str(), "system" | "sysbatch")
    };
    let (exited, remaining): (Vec<_>, Vec<_>) =
        allocs.iter().filter(|alloc| !is_kept(alloc)).partition(|alloc| alloc.has_exited());
    let gone = exited.iter().filter(|alloc| alloc.modify_time >= drain.started_at.0).count();
    (gone, remaining.len())
}

/// Returns the progress of a drain, or the reason why the node gets no work.
pub(super) fn drain_notice(cx: &Context, node: &Node, allocs: &[Allocation]) -> Markup {
    if let Some(drain) = &node.drain_strategy {
        let (gone, remaining) = progress(drain, allocs);
        let body = html! {
            progress.meter.info max=((gone + remaining).max(1)) value=(gone) aria-label="Drain progress" {}
            p {
                "Started " (format::ago(drain.started_at.0, cx.now)) ". "
                @if drain.deadline > Nanos::ZERO {
                    "Services that remain are stopped " (format::ago(drain.force_deadline.0, cx.now)) "."
                } @else if drain.deadline == Nanos::ZERO {
                    "There is no deadline."
                }
                @if drain.ignore_system_jobs { " Those that run on every node stay." }
            }
        };
        let title = format!("Draining: {} left", format::count(remaining, "service"));
        return notice(Tone::Info, &title, &body);
    }
    let drained = node.last_drain.as_ref().filter(|drain| drain.status == "complete");
    let body = html! {
        p {
            @if let Some(drain) = drained { "Its last drain completed " (format::ago(drain.updated_at.0, cx.now)) ". " }
            "Mark it eligible to run apps here again."
        }
    };
    html! {
        @if node.status() == NodeStatus::Ready && node.scheduling_eligibility() == Eligibility::Ineligible {
            (notice(Tone::Warning, "This node accepts no new services", &body))
        }
    }
}

async fn update(
    cx: &Context,
    route: Route<Ignored>,
    body: Value,
    message: &str,
) -> Result<Outcome> {
    cx.api.call(route(cx.param(0)).body(&body)).await?;
    Ok(Outcome::done(message))
}

pub(super) async fn drain(cx: &Context) -> Result<Outcome> {
    let deadline = duration::parse(cx.form.required("deadline")?)
        .map_err(|error| UiError::invalid(format!("Invalid deadline: {error}.")))?;
    let spec = json!({ "Deadline": deadline.0, "IgnoreSystemJobs": cx.form.flag("keep_system") });
    update(cx, v1::drain_node, json!({ "DrainSpec": spec }), "The drain has started.").await
}

pub(super) async fn cancel_drain(cx: &Context) -> Result<Outcome> {
    let body = json!({ "DrainSpec": null, "MarkEligible": true });
    update(cx, v1::drain_node, body, "The drain is canceled, and the node is eligible again.").await
}

pub(super) async fn eligibility(cx: &Context) -> Result<Outcome> {
    let eligibility = cx.form.required("eligibility")?;
    let body = json!({ "Eligibility": eligibility });
    update(cx, v1::set_eligibility, body, &format!("The node is now {eligibility}.")).await
}

pub(super) async fn purge(cx: &Context) -> Result<Outcome> {
    // The node may have returned while the confirmation was open.
    let node = detail::read(cx).await?;
    if node.status() != NodeStatus::Down {
        return Err(UiError::invalid("The node is no longer down, so it was not removed."));
    }
    cx.api.call(v1::purge_node(&node.id)).await?;
    Ok(Outcome::done(format!("Removed the node {}.", cluster::name(&node.name)))
        .then_go("/ui/nodes"))
}

#[cfg(test)]
mod tests {
    use stead_model::Timestamp;

    use super::*;

    #[test]
    fn progress_counts_only_the_allocations_of_this_drain() {
        let alloc = |kind: &str, status: &str, time: i64| -> Allocation {
            let json =
                json!({ "Job": { "Type": kind }, "ClientStatus": status, "ModifyTime": time });
            crate::api::decode(json).unwrap()
        };
        let allocs = [
            alloc("service", "complete", 5),
            alloc("service", "complete", 15),
            alloc("batch", "running", 5),
            alloc("system", "running", 5),
        ];
        let drain = DrainStrategy { started_at: Timestamp(10), ..DrainStrategy::default() };
        assert_eq!(progress(&drain, &allocs), (1, 2));
        assert_eq!(progress(&DrainStrategy { ignore_system_jobs: true, ..drain }, &allocs), (1, 1));
    }

    #[test]
    fn draining_the_only_node_has_a_warning() {
        let warns = |has_other| {
            drain_dialog("a", Action::new("Drain", "/"), has_other)
                .0
                .contains("Everything will stop")
        };
        assert!(warns(false) && !warns(true));
        assert!(DEADLINES.iter().all(|(value, _)| duration::parse(value).is_ok()));
    }
}
