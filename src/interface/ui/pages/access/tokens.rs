//! The list of tokens, with their creation and deletion.

use maud::{Markup, html};
use serde_json::{Value, json};
use stead_api::acl::TokenTtlBounds;
use stead_api_client::v1;
use stead_model::Nanos;
use stead_view::account::User;
use stead_view::{AclToken, Described};

use super::{
    Choice, NEW_POLICY, choices, frame, policy_url, readable, role_url, tags, unavailable,
};
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::{
    Action, Icon, Page, Tone, badge, command, dialog, empty, field, format, notice, open_dialog,
    paginate, search_box, table,
};
use crate::link;
use crate::response::Outcome;

/// The lifetimes that the form offers, in hours.
const LIFETIMES: [(i64, &str); 7] = [
    (1, "1 hour"),
    (8, "8 hours"),
    (24, "1 day"),
    (7 * 24, "7 days"),
    (30 * 24, "30 days"),
    (90 * 24, "90 days"),
    (365 * 24, "1 year"),
];

pub(super) fn name_of(token: &AclToken) -> String {
    if token.name.trim().is_empty() {
        "Unnamed token".to_owned()
    } else {
        format::truncate(&token.name, 80)
    }
}

pub(super) async fn list(cx: &Context) -> Result<Page> {
    if let Some(page) = unavailable(cx) {
        return Ok(page);
    }
    let mut tokens = cx.api.call(v1::tokens()).await?;
    // The tokens of users are managed on the People page.
    let users = cx.api.optional(v1::users()).await?.unwrap_or_default();
    tokens.retain(|token| {
        users.iter().all(|user| user.id != token.accessor_id || user.status == User::SUSPENDED)
    });
    let own = cx.api.call(v1::own_token()).await?;
    let form = create_dialog(cx).await?;
    let (has_tokens, search) = (!tokens.is_empty(), cx.query.get("q").trim().to_lowercase());
    tokens.retain(|token| is_match(token, &search));
    tokens.reverse();
    let (shown, pager) = paginate(cx, &tokens);
    let head = html! {
        th { "Name" } th { "Access" } th.optional { "Created" } th.optional { "Expires" }
        th.end { span.visually-hidden { "Actions" } }
    };
    let rows =
        html! { @for token in shown { (row(cx, token, token.accessor_id == own.accessor_id)) } };
    let body = html! {
        #new-token data-keep role="status" {}
        @if has_tokens {
            form.toolbar data-filter { (search_box(cx, "Search tokens")) }
            @if shown.is_empty() {
                (empty(Icon::SEARCH, "No token matches", &html! { p { "Search by name, accessor ID, policy or role." } }))
            } @else {
                (table("Tokens", &head, &rows)) (pager)
            }
        } @else {
            (empty(Icon::KEY, "No tokens yet", &html! {
                p { "Create a token for each script or CI system, so that you can revoke each on its own." }
            }))
        }
        (form)
    };
    let page = frame("Tokens", "A token identifies a person or a program.");
    Ok(page.actions(open_dialog("create-token", Icon::PLUS, "Create token", true)).body(body))
}

/// `search` is in lower case.
fn is_match(token: &AclToken, search: &str) -> bool {
    let roles = token.roles.iter().map(|role| &role.name);
    let own = [&token.name, &token.accessor_id, &token.kind].into_iter();
    own.chain(&token.policies).chain(roles).any(|text| text.to_lowercase().contains(search))
}

/// Renders when a token expires.
pub(super) fn expiry(token: &AclToken, now: i64) -> Markup {
    match format::nanos(&token.expiration_time) {
        0 => html! { span.muted { "Never" } },
        time if time <= now => badge(Tone::Neutral, "Expired"),
        time => format::ago(time, now),
    }
}

fn row(cx: &Context, token: &AclToken, is_own: bool) -> Markup {
    let name = name_of(token);
    let consequence = if is_own {
        "You are logged in with this token, so you will be logged out. This cannot be undone."
    } else {
        "Everyone and everything that uses it loses access at once. This cannot be undone."
    };
    let url = format!("/ui/access/tokens/{}/delete", link::escape(&token.accessor_id));
    let delete = Action::new("Delete token", url).icon(Icon::TRASH).icon_only().quiet().small();
    let roles = token.roles.iter().map(|role| (format!("role: {}", role.name), role_url(&role.id)));
    let policies = token.policies.iter().map(|name| (name.clone(), policy_url(name)));
    html! {
        tr id={ "token-" (token.accessor_id) } {
            td.access-name {
                span.inline { b { (name) } @if is_own { (badge(Tone::Good, "You")) } }
                small.mono title={ "Accessor ID " (token.accessor_id) } { (format::short_id(&token.accessor_id)) }
            }
            td {
                @if token.kind == "management" { (badge(Tone::Warning, "Management")) }
                @else { span.inline { (tags(roles.chain(policies))) } }
            }
            td.optional.muted { (format::ago(format::nanos(&token.create_time), cx.now)) }
            td.optional { (expiry(token, cx.now)) }
            td.end { (delete.destructive(format!("Delete the token “{name}”?"), consequence)) }
        }
    }
}

async fn create_dialog(cx: &Context) -> Result<Markup> {
    let policies: Vec<Described> = cx.api.call(v1::policies().read_as()).await?;
    let roles = cx.api.call(v1::roles()).await?;
    let agent = cx.api.optional(v1::agent()).await?.unwrap_or_default();
    let max_ttl = match agent.config.stead.token_max_ttl {
        0 => TokenTtlBounds::default().max,
        nanos => Nanos(nanos),
    };
    let lifetimes =
        LIFETIMES.iter().filter(|(hours, _)| Nanos::from_secs(hours * 3_600) <= max_ttl);
    let expiry = html! {
        select name="ttl" {
            option value="" { "Never" }
            @for (hours, label) in lifetimes { option value={ (hours) "h" } { "In " (label) } }
        }
    };
    let name = html! { input name="name" required maxlength="256" autocomplete="off" placeholder="Who or what uses it"; };
    let policy_choices = policies.iter().map(|it| Choice {
        value: &it.name,
        label: &it.name,
        description: &it.description,
        is_checked: false,
    });
    let role_choices = roles.iter().map(|it| Choice {
        value: &it.id,
        label: &it.name,
        description: &it.description,
        is_checked: false,
    });
    let fields = html! {
        (field("Name", &name, ""))
        fieldset {
            legend { "Type" }
            .access-types {
                label { input type="radio" name="type" value="client" checked; b { "Client" } small { "Limited to its policies" } }
                label { input type="radio" name="type" value="management"; b { "Management" } small { "Everything, like root" } }
            }
        }
        .access-grants.stack.tight {
            @if policies.is_empty() {
                p.muted { "A client token needs a policy. " a href=(NEW_POLICY) { "Create a policy" } " first." }
            } @else {
                (choices("Policies", "policy", policy_choices))
            }
            @if !roles.is_empty() { (choices("Roles", "role", role_choices)) }
        }
        (field("Expires", &expiry, "The agent setting acl.token_max_expiration_ttl limits the lifetimes."))
    };
    let action = Action::new("Create token", "/ui/access/tokens").target("new-token");
    Ok(dialog("create-token", "Create a token", &fields, &action))
}

pub(super) async fn create(cx: &Context) -> Result<Outcome> {
    let mut request = json!({
        "Name": cx.form.required("name")?,
        "Type": cx.form.required("type")?,
        "ExpirationTTL": cx.form.get("ttl"),
    });
    // The hidden checkboxes of a management token are sent too.
    if cx.form.get("type") != "management" {
        let policies: Vec<&str> = cx.form.all("policy").collect();
        let roles: Vec<Value> = cx.form.all("role").map(|id| json!({ "ID": id })).collect();
        if policies.is_empty() && roles.is_empty() {
            return Err(UiError::invalid("Select at least one policy or role."));
        }
        (request["Policies"], request["Roles"]) = (policies.into(), roles.into());
    }
    let token = cx.api.call(v1::create_token().body(&request)).await.map_err(readable)?;
    let secret = html! {
        p { "Copy the secret now. This page shows it only once." }
        (command(&token.secret_id))
        p { "Paste it on the login page, or set " code { "STEAD_TOKEN" } " to it for the CLI." }
    };
    Ok(Outcome::show(notice(Tone::Good, &format!("Created “{}”", name_of(&token)), &secret)))
}

pub(super) async fn delete(cx: &Context) -> Result<Outcome> {
    if cx
        .api
        .optional(v1::token(cx.param(0)))
        .await?
        .is_some_and(|token| token.secret_id.is_empty())
    {
        return Err(UiError::invalid("This token belongs to a user.")
            .hint("Remove the user on the People page."));
    }
    cx.api.call(v1::delete_token(cx.param(0))).await?;
    Ok(Outcome::done("Deleted the token."))
}
