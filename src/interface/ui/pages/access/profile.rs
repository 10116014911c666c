//! The caller's own login or token, and its permissions.

use maud::{Markup, html};
use stead_api_client::v1;
use stead_model::acl::{Acl, AclPolicy};
use stead_sys::sort::Order as _;
use stead_view::AclToken;

use super::abilities::abilities;
use super::tokens::{expiry, name_of};
use super::{TOKENS, unavailable};
use crate::context::Context;
use crate::error::Result;
use crate::html::{
    Action, Icon, Page, Section, Tone, badge, card, code, copy, facts, format, link_button, notice,
};
use crate::pages::people::account;

/// Maximum number of policies whose rules the page shows.
const MAX_POLICIES: usize = 50;

pub(super) async fn page(cx: &Context) -> Result<Page> {
    if let Some(page) = unavailable(cx).filter(|_| cx.is_open()) {
        return Ok(page);
    }
    let token = cx.api.call(v1::own_token()).await?;
    let user = cx.api.optional(v1::account()).await?;
    let is_logged_in = cx.session.token.is_some();
    let policies: Vec<&AclPolicy> = match &cx.acl {
        Acl::Everything => Vec::new(),
        Acl::Limited { policies, .. } => policies.iter().map(AsRef::as_ref).collect(),
    };
    let is_missing = |name: &&str| policies.iter().all(|policy| policy.name != *name);
    let missing: Vec<&str> = token.policies.iter().map(String::as_str).filter(is_missing).collect();
    let body = html! {
        @if !missing.is_empty() {
            (notice(Tone::Warning, "Some of your policies do not exist", &html! {
                p { (format::truncate(&missing.join(", "), 300)) ". They grant nothing until an Admin creates them." }
            }))
        }
        div id=(account::STEPS) data-keep {}
        .columns {
            (card("What you can do", &permissions(&cx.acl)))
            .stack {
                @if let Some(user) = &user { (account::login_card(user)) }
                @else if is_logged_in { (card("Token", &details(cx, &token))) }
                @if !policies.is_empty() && cx.role().is_none() { (card("Policies", &rules(&policies))) }
            }
        }
    };
    let actions = html! {
        @if user.is_none() {
            (link_button(Icon::KEY, if is_logged_in { "Use another token" } else { "Log in" }, "/ui/login"))
        }
        @if is_logged_in { (Action::new("Log out", "/ui/logout").icon(Icon::LOGOUT)) }
    };
    let subtitle = html! {
        @if is_logged_in { "Logged in as " (name_of(&token)) @if let Some(role) = cx.role() { ", " (role) } } @else { "Not logged in. The anonymous policy applies." }
    };
    Ok(Page::new(Section::OVERVIEW, "Profile").subtitle(subtitle).actions(actions).body(body))
}

fn details(cx: &Context, token: &AclToken) -> Markup {
    let roles = html! { @for role in token.roles.iter().take(MAX_POLICIES) { span.tag { (role.name) } " " } };
    facts(&[
        ("Name", html! { (name_of(token)) }),
        (
            "Type",
            html! { @if token.kind == "management" { (badge(Tone::Warning, "Management")) } @else { "Client" } },
        ),
        ("Roles", roles),
        ("Created", format::ago(format::nanos(&token.create_time), cx.now)),
        ("Expires", expiry(token, cx.now)),
        (
            "Accessor ID",
            html! { span.inline { code { (format::short_id(&token.accessor_id)) } (copy(&token.accessor_id)) } },
        ),
    ])
}

fn permissions(acl: &Acl) -> Markup {
    if *acl == Acl::Everything {
        return html! {
            p { "Everything. You can run any app, read every secret and change who has access." }
            p.muted { a href="/ui/people" { "Invite people" } " and " a href=(TOKENS) { "create tokens" } " for scripts, with only the access that they need." }
        };
    }
    let mut abilities = abilities(acl);
    abilities.order_by_key(|ability| ability.scope.is_none());
    html! {
        ul.rows.access-abilities {
            @for ability in abilities {
                @if let Some(scope) = &ability.scope {
                    li.good { (Icon::CHECK) span { (ability.label) } small { (scope) } }
                } @else {
                    li.neutral.muted { (Icon::CLOSE) span { (ability.label) } small { "Not allowed" } }
                }
            }
        }
    }
}

fn rules(policies: &[&AclPolicy]) -> Markup {
    html! {
        .rows {
            @for policy in policies.iter().take(MAX_POLICIES) {
                details.access-policy id={ "policy-" (policy.name) } {
                    summary { b { (policy.name) } " " span.muted { (policy.description) } }
                    (code(&format::truncate(&policy.source, 20_000)))
                }
            }
        }
    }
}
