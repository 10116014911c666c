//! The list of roles, and the form of one.

use maud::{Markup, html};
use serde_json::{Value, json};
use stead_api_client::v1;
use stead_model::acl::AclRole;
use stead_sys::sort::Order as _;
use stead_view::{AclToken, Described};

use super::{
    Choice, NEW_POLICY, ROLES, TOKENS, choices, description_input, frame, name_input, policy_url,
    readable, role_url, tags, tokens, unavailable,
};
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::{
    Action, Icon, Page, Section, card, dialog, empty, field, format, open_dialog, paginate, table,
};
use crate::link;
use crate::response::Outcome;

fn holders<'a>(tokens: &'a [AclToken], role: &'a AclRole) -> impl Iterator<Item = &'a AclToken> {
    tokens.iter().filter(|token| token.roles.iter().any(|link| link.id == role.id))
}

fn delete_button(role: &AclRole, holders: usize) -> Action {
    let consequence = match holders {
        0 => "No token has it.".to_owned(),
        count => format!("{} will lose its policies at once.", format::count(count, "token")),
    };
    Action::new("Delete role", format!("{}/delete", role_url(&role.id)))
        .icon(Icon::TRASH)
        .destructive(
            format!("Delete the role “{}”?", role.name),
            format!("{consequence} This cannot be undone."),
        )
}

fn fields(role: &AclRole, policies: &[Described]) -> Markup {
    let policy_choices = policies.iter().map(|policy| Choice {
        value: &policy.name,
        label: &policy.name,
        description: &policy.description,
        is_checked: role.policies.iter().any(|link| link.name == policy.name),
    });
    html! {
        (field("Name", &name_input(&role.name), "Letters, digits and hyphens. Binding rules refer to a role by its name."))
        (field("Description", &description_input(&role.description), ""))
        @if policies.is_empty() {
            p.muted { "A role needs a policy. " a href=(NEW_POLICY) { "Create a policy" } " first." }
        } @else {
            (choices("Policies", "policy", policy_choices))
        }
    }
}

pub(super) async fn list(cx: &Context) -> Result<Page> {
    if let Some(page) = unavailable(cx) {
        return Ok(page);
    }
    let mut roles = cx.api.call(v1::roles()).await?;
    let policies: Vec<Described> = cx.api.call(v1::policies().read_as()).await?;
    let tokens = cx.api.call(v1::tokens()).await?;
    roles.order_by(|a, b| a.name.cmp(&b.name));
    let (shown, pager) = paginate(cx, &roles);
    let head = html! {
        th { "Name" } th { "Policies" } th.optional.number { "Tokens" }
        th.end { span.visually-hidden { "Actions" } }
    };
    let rows = html! {
        @for role in shown {
            @let count = holders(&tokens, role).count();
            tr id={ "role-" (role.id) } {
                td.access-name { a.row-link href=(role_url(&role.id)) { (role.name) } small { (role.description) } }
                td { span.inline { (tags(role.policies.iter().map(|it| (it.name.clone(), policy_url(&it.name))))) } }
                td.optional.number { (count) }
                td.end { (delete_button(role, count).icon_only().quiet().small()) }
            }
        }
    };
    let create = Action::new("Create role", ROLES);
    let body = html! {
        @if shown.is_empty() {
            (empty(Icon::SHIELD, "No roles yet", &html! {
                p { "When several tokens need the same policies, give them a role. A change to the role applies to all of them at once." }
            }))
        } @else {
            (table("Roles", &head, &rows)) (pager)
        }
        (dialog("create-role", "Create a role", &fields(&AclRole::default(), &policies), &create))
    };
    let page = frame("Roles", "A role is a named set of policies.");
    Ok(page.actions(open_dialog("create-role", Icon::PLUS, "Create role", true)).body(body))
}

pub(super) async fn edit(cx: &Context) -> Result<Page> {
    if let Some(page) = unavailable(cx) {
        return Ok(page);
    }
    let role = cx.api.call(v1::role(cx.param(0))).await?;
    let policies: Vec<Described> = cx.api.call(v1::policies().read_as()).await?;
    let tokens = cx.api.call(v1::tokens()).await?;
    let count = holders(&tokens, &role).count();
    let links = holders(&tokens, &role).map(|token| {
        (tokens::name_of(token), link::with_query(TOKENS, &[("q", &token.accessor_id)]))
    });
    let form = html! {
        form.stack method="post" action=(role_url(&role.id)) data-guard {
            (fields(&role, &policies))
            .form-error role="alert" data-keep {}
            .buttons { button.button.primary { "Save role" } a.button href=(ROLES) { "Cancel" } }
        }
    };
    let used_by = html! {
        @if count == 0 { p.muted { "No token has this role." } } @else { span.inline { (tags(links)) } }
    };
    let body = html! { .split { (card("Role", &form)) (card("Tokens", &used_by)) } };
    let page = Page::new(Section::ACCESS, &role.name).crumb("Roles", ROLES);
    Ok(page.actions(html! { (delete_button(&role, count)) }).body(body).fixed())
}

/// Creates a role, or updates the one in the path.
pub(super) async fn save(cx: &Context) -> Result<Outcome> {
    let (id, name) = (cx.param(0), cx.form.required("name")?);
    let policies: Vec<Value> = cx.form.all("policy").map(|name| json!({ "Name": name })).collect();
    if policies.is_empty() {
        return Err(UiError::invalid("Select at least one policy."));
    }
    let description = cx.form.get("description").trim();
    let request =
        json!({ "ID": id, "Name": name, "Description": description, "Policies": policies });
    let call = if id.is_empty() { v1::create_role() } else { v1::put_role(id) };
    cx.api.call(call.body(&request)).await.map_err(readable)?;
    Ok(Outcome::done(format!("Saved the role “{name}”.")).then_go(ROLES))
}

pub(super) async fn delete(cx: &Context) -> Result<Outcome> {
    cx.api.call(v1::delete_role(cx.param(0))).await?;
    Ok(Outcome::done("Deleted the role.").then_go(ROLES))
}
