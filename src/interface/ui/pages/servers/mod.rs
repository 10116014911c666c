//! The servers: their Raft health, and the steps to grow from one voter to three.

mod quorum;

use std::time::Duration;

use axum::http::StatusCode;
use maud::{Markup, html};
use stead_api_client::v1;
use stead_model::Nanos;
use stead_sys::sort::Order as _;
use stead_view::{ClusterHealth, ResizeEvent};

use self::quorum::{Health, Quorum, RESILIENT_VOTERS, Role, Server};
use super::cluster::{self, step};
use super::jobs::placement::prose;
use super::nodes::join::{self, Listener};
use crate::api;
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::{
    Action, Icon, Page, Section, Tone, badge, card, command, format, notice, stat, table,
};
use crate::response::Outcome;
use crate::route::{Route, action, page, redirect};

pub(super) const ROUTES: &[Route] = &[
    page!("servers", servers),
    action!("servers/grow", grow),
    // Nomad has a page for each server.
    redirect!("servers/**", |_| "/ui/servers".to_owned()),
];

const GROW_TIMEOUT: Duration = Duration::from_secs(30);
/// Membership and health have no blocking queries.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);

/// Lists the servers. Without a leader, only routes that any server answers are used.
async fn read(cx: &Context) -> Result<Vec<Server>> {
    let leader = cx.api.call(v1::leader()).await?;
    let members = cx.api.call(v1::members().with("local", "true")).await.map(|list| list.members);
    if !leader.is_empty()
        && let Some(report) = health(cx).await
    {
        return Ok(quorum::from_health(&report, members.as_deref().unwrap_or_default()));
    }
    let voters = cx.api.call(v1::peers()).await?;
    Ok(quorum::from_members(&members?, &leader, &voters))
}

async fn health(cx: &Context) -> Option<ClusterHealth> {
    match cx.api.call(v1::cluster_health()).await {
        Ok(report) => Some(report),
        // The report of an unhealthy cluster has this status.
        Err(error) if error.status == StatusCode::TOO_MANY_REQUESTS => {
            api::decode(stead_sys::json::from_str(&error.message).ok()?).ok()
        }
        Err(_) => None,
    }
}

async fn servers(cx: &Context) -> Result<Page> {
    let mut servers = read(cx).await?;
    servers.order_by(|a, b| {
        (a.role == Role::NonVoter, &a.name).cmp(&(b.role == Role::NonVoter, &b.name))
    });
    let quorum = Quorum::of(&servers);
    let steps = if quorum.has_leader && quorum.voters < RESILIENT_VOTERS {
        growth(cx, quorum).await
    } else {
        Markup::default()
    };
    let head = html! {
        th { "Server" } th { "Role" } th { "Status" }
        th.optional { "Last contact" } th.optional { "Log" } th.optional { "Version" }
    };
    let rows = html! { @for server in &servers { (row(server)) } };
    let mut versions = servers.iter().map(|it| it.version.as_str()).filter(|it| !it.is_empty());
    let is_mixed = versions.next().is_some_and(|first| versions.any(|other| other != first));
    Ok(Page::new(Section::SERVERS, "Servers")
        .subtitle(html! { span { "The hosts that store the cluster's state and schedule its jobs" } })
        .refresh(REFRESH_INTERVAL)
        .body(html! {
            (verdict(quorum))
            @if is_mixed {
                (notice(Tone::Info, "The servers run different versions", &html! { p { "Upgrade the older ones, one at a time." } }))
            }
            (figures(&servers, quorum))
            (table("Servers", &head, &rows))
            (steps)
        }))
}

fn verdict(quorum: Quorum) -> Markup {
    let (tone, title, text) = quorum.verdict();
    let body = html! {
        p { (text) }
        @if quorum.healthy_voters < quorum.voters || quorum.healthy_non_voters < quorum.non_voters {
            p { "On each server that is not healthy, check that the agent runs, and read its log:" }
            (command("journalctl -u stead -n 50"))
        }
        @if quorum.is_lost() {
            p {
                "Only if the other servers are lost for good: make sure that they are stopped, then make the survivor "
                "the only voter. Changes that it has not received are discarded. This command is a preview until you add " code { "-yes" } "."
            }
            (command("sudo stead operator raft recover"))
        }
    };
    notice(tone, &title, &body)
}

fn figures(servers: &[Server], quorum: Quorum) -> Markup {
    let leader = servers.iter().find(|server| server.role == Role::Leader);
    let leader = leader.map_or_else(|| "None".to_owned(), |it| format::truncate(&it.name, 24));
    let voters = format!("{} of {}", quorum.healthy_voters, quorum.voters);
    let tolerance = quorum.tolerance().to_string();
    html! {
        .stats.server-figures {
            (stat("Leader", &leader, &html! { @if quorum.has_leader { "Accepts all changes" } @else { "Changes need a leader" } }))
            (stat("Healthy voters", &voters, &html! { (quorum.majority()) " must be up" }))
            (stat("Failures tolerated", &tolerance, &html! {
                @if quorum.voters < RESILIENT_VOTERS { "Three voters tolerate one" } @else { "Voters that can still fail" }
            }))
        }
    }
}

fn row(server: &Server) -> Markup {
    html! {
        tr id={ "server-" (server.id) } {
            td.cluster-name { strong { (cluster::name(&server.name)) } small { (cluster::name(&server.address)) } }
            td.nowrap {
                @match server.role {
                    Role::Leader => { strong { "Leader" } }
                    Role::Voter => { "Voter" }
                    Role::NonVoter => { span.muted { "Non-voter" } }
                }
            }
            td {
                @match &server.health {
                    Health::Healthy => { (badge(Tone::Good, "Healthy")) }
                    Health::Unreachable => { (badge(Tone::Bad, "Unreachable")) }
                    Health::Degraded(problem) => { (badge(Tone::Warning, "Degraded")) small { (prose(problem)) } }
                }
            }
            td.optional.muted {
                @match server.last_contact.filter(|_| server.role != Role::Leader) {
                    None => { (format::none()) }
                    Some(age) if age < Nanos::ZERO => { "None yet" }
                    Some(age) if age < Nanos::from_secs(1) => { "Just now" }
                    Some(age) => { (format::duration(age.0)) " ago" }
                }
            }
            td.optional.muted {
                @match server.lag {
                    None => { (format::none()) }
                    Some(0) => { "Up to date" }
                    Some(lag) => { (format::count(lag, "change")) " behind" }
                }
            }
            td.optional.muted { @if server.version.is_empty() { (format::none()) } @else { (cluster::name(&server.version)) } }
        }
    }
}

async fn growth(cx: &Context, quorum: Quorum) -> Markup {
    let listener = Listener::read(cx, quorum.non_voters > 0).await;
    let current = quorum.step(listener.is_open);
    let joined = quorum.healthy_non_voters.min(2);
    let join = html! {
        p.muted {
            @if current > 2 { "Both have joined, and replicate the state." } @else {
                "One command installs stead on each host. They join without a vote, and replicate the state. "
                @if joined > 0 { strong { (joined) " of 2 has joined." } }
            }
        }
        @if current <= 2 { (join::token_button(cx, "server").await) }
    };
    let promote = Action::new("Grow to three voters", "/ui/servers/grow")
        .icon(Icon::SERVERS)
        .primary()
        .confirm(
            "Grow to three voters?",
            "From then on, two of the three servers must be up for the cluster to accept changes.",
        )
        .allowed(cx.api.may(v1::resize().with("count", "3")).await);
    let promote = html! {
        p.muted { "stead checks their versions, clocks and logs, then promotes both in one step. The cluster never rests at two voters." }
        @if current == 3 { .buttons { (promote) } }
    };
    let steps = html! {
        ol.steps {
            (listener.step(current))
            (step(2, current, "Join two more servers", &join))
            (step(3, current, "Give them a vote", &promote))
        }
    };
    card("Grow to three servers", &steps)
}

async fn grow(cx: &Context) -> Result<Outcome> {
    let mut waiting = String::new();
    let each = |event: ResizeEvent| {
        if !event.waiting.is_empty() {
            waiting = event.waiting;
        }
        event.done.is_some()
    };
    let grown = tokio::time::timeout(
        GROW_TIMEOUT,
        cluster::follow(cx, v1::resize().with("count", "3"), each),
    )
    .await;
    let Ok(result) = grown else {
        let text = format!("The servers are not ready yet: {waiting}");
        return Err(UiError::invalid(text).hint("It is safe to try again."));
    };
    result.map(|()| Outcome::done("Three servers vote now."))
}
