//! The users and invitations, and each user's own login.

pub(super) mod account;
mod qr;

use maud::{Markup, html};
use serde::de::DeserializeOwned;
use serde_json::json;
use stead_api_client::{Call, v1};
use stead_model::acl::Permission;
use stead_view::IngressStatus;
use stead_view::account::{MAX_NAME_CHARS, User, UserLink};

use super::access::sso;
use super::login::password::sentence;
use crate::context::Context;
use crate::error::Result;
use crate::html::{
    Action, Icon, Page, Section, Tone, badge, command, dialog, empty, field, format, link_button,
    notice, open_dialog, paginate, table,
};
use crate::response::Outcome;
use crate::route::{Route, action, page};

pub(super) const ROUTES: &[Route] = &[
    page!("people", list),
    action!("people/invite", invite),
    action!("people/reset", reset),
    action!("people/role", set_role),
    action!("people/delete", delete),
    action!("profile/password", account::change_password),
    action!("profile/second-factor/start", account::start),
    action!("profile/second-factor/confirm", account::confirm),
    action!("profile/second-factor/remove", account::remove),
];

const ROLES: [(&str, &str); 3] = [
    ("viewer", "Sees apps and their status. No logs, values or data."),
    ("operator", "Also manages apps, with their values, logs, shells and data."),
    ("admin", "Everything, like root on the servers."),
];
/// ID of the element that shows a new link.
const LINK: &str = "new-link";

async fn list(cx: &Context) -> Result<Page> {
    let page = Page::new(Section::PEOPLE, "People");
    if cx.is_open() {
        let text = html! { p { "ACLs are disabled, so there are no logins. " a href="/ui/access" { "Enable ACLs" } } };
        return Ok(page.body(empty(Icon::SHIELD, "Everyone has full access", &text)));
    }
    if !cx.allows(Permission::Management) {
        let text =
            html! { p { "Your own login is in your " a href="/ui/profile" { "profile" } "." } };
        return Ok(page.body(empty(Icon::LOCK, "Only an Admin can manage people", &text)));
    }
    let users = cx.api.call(v1::users()).await?;
    let own = cx.api.optional(v1::account()).await?.unwrap_or_default();
    let is_admin = |user: &User| user.role == "admin" && user.status == User::ACTIVE;
    let has_one_admin = users.iter().filter(|user| is_admin(user)).count() == 1;
    let (shown, pager) = paginate(cx, &users);
    let head = html! {
        th { "Name" } th { "Role" } th.optional { "Second factor" } th.optional { "Last login" }
        th.end { span.visually-hidden { "Actions" } }
    };
    let rows = html! {
        @for user in shown { (row(cx, user, &own, has_one_admin && is_admin(user))) }
    };
    let name = html! { input name="name" maxlength=(MAX_NAME_CHARS) autocomplete="off" autocapitalize="none"; };
    let fields = html! { (roles("viewer")) (field("Name", &name, "Optional. Without one, the person chooses.")) };
    let logins = sso::logins(cx).await?;
    let body = html! {
        div id=(LINK) data-keep role="status" {}
        @if users.is_empty() {
            (empty(Icon::PEOPLE, "No people yet", &html! {
                p { "Invite yourself as an Admin first, to get a login with a password." }
            }))
        } @else {
            (table("People", &head, &rows)) (pager)
        }
        (logins)
        (dialog("invite", "Invite a person", &fields, &Action::new("Create link", "/ui/people/invite").target(LINK)))
        @for user in shown {
            (dialog(&format!("role-{}", user.id), &format!("Change the role of {}", name_of(user)), &roles(&user.role),
                &Action::new("Save role", "/ui/people/role").field("name", key_of(user))))
        }
    };
    let page = page.subtitle(
        html! { "Each person logs in with a password, here and to apps that need a login." },
    );
    let actions = html! { (link_button(Icon::KEY, "Single sign-on", sso::URL)) (open_dialog("invite", Icon::PLUS, "Invite", true)) };
    Ok(page.actions(actions).body(body))
}

fn name_of(user: &User) -> &str {
    if user.name.is_empty() { "the invited person" } else { &user.name }
}

/// Identifies a user in a request, and so in the audit log.
fn key_of(user: &User) -> &str {
    if user.name.is_empty() { &user.id } else { &user.name }
}

pub(super) fn roles(current: &str) -> Markup {
    html! {
        fieldset {
            legend { "Role" }
            .access-types.people-roles {
                @for (role, text) in ROLES {
                    label {
                        input type="radio" name="role" value=(role) required checked[role == current];
                        b { (format::capitalize(role)) } small { (text) }
                    }
                }
            }
        }
    }
}

fn ago(cx: &Context, secs: i64) -> Markup {
    format::ago(secs.saturating_mul(1_000_000_000), cx.now)
}

fn row(cx: &Context, user: &User, own: &User, is_last_admin: bool) -> Markup {
    let is_own = user.id == own.id;
    let (name, is_invited) = (name_of(user), user.status == User::INVITED);
    let button = |label: &str, url: &str, icon| {
        Action::new(label, url).field("name", key_of(user)).icon(icon).icon_only().quiet().small()
    };
    let reset = button("Reset login", "/ui/people/reset", Icon::KEY).target(LINK).confirm(
        format!("Reset the login of {name}?"),
        "This removes the password and the second factor, and ends all sessions. You get a link that sets a new password.",
    );
    let consequence = if is_invited {
        "The link stops working."
    } else {
        "Their access ends at once, and git repositories that they added stop deploying. Apps keep running. Tokens that they created remain."
    };
    let remove = button("Remove", "/ui/people/delete", Icon::TRASH)
        .destructive(format!("Remove {name}?"), consequence);
    let has_link = user.link_expires > cx.now / 1_000_000_000;
    html! {
        tr id={ "user-" (user.id) } {
            td.access-name {
                span.inline {
                    b { (user.name) }
                    @if is_own { (badge(Tone::Good, "You")) }
                    @if user.status != User::ACTIVE {
                        (badge(if has_link { Tone::Info } else { Tone::Warning }, &format::capitalize(&user.status)))
                    }
                }
                @if has_link { small { "The link expires " (ago(cx, user.link_expires)) } }
                @else if user.status != User::ACTIVE { small { "Reset the login to restore access." } }
            }
            td { (format::capitalize(&user.role)) }
            td.optional { @if user.second_factor { "On" } @else { span.muted { "Off" } } }
            td.optional.muted { @if is_invited { "Never" } @else { (ago(cx, user.last_login)) } }
            td.end {
                @if is_last_admin { small.muted { "The only Admin" } } @else {
                    .people-actions {
                        button.button.quiet.small type="button" data-open={ "role-" (user.id) }
                            aria-label="Change role" title="Change role" { (Icon::EDIT) }
                        @if !is_own && !is_invited { (reset) }
                        (remove)
                    }
                }
            }
        }
    }
}

async fn change<T: DeserializeOwned>(cx: &Context, call: Call<T>) -> Result<T> {
    let request = json!({ "Name": cx.form.get("name"), "Role": cx.form.get("role") });
    cx.api.call(call.body(&request)).await.map_err(sentence)
}

async fn invite(cx: &Context) -> Result<Outcome> {
    show_link(cx, v1::invite_user(), "The invitation is ready").await
}

async fn reset(cx: &Context) -> Result<Outcome> {
    show_link(cx, v1::reset_user(), "The login was reset").await
}

async fn show_link(cx: &Context, call: Call<UserLink>, title: &str) -> Result<Outcome> {
    // The recipient cannot use this browser's SSH tunnel.
    let ingress: IngressStatus = cx.api.call(v1::ingress().read_as()).await.unwrap_or_default();
    let origin = ingress.ui_origin().map_or_else(|| super::login::origin(cx), str::to_owned);
    let link = change(cx, call).await?;
    let body = html! {
        p { "Send this link privately. It is shown only now, works once, and expires " (ago(cx, link.expires)) "." }
        (command(&format!("{origin}{}", link.path.reveal())))
    };
    Ok(Outcome::show(notice(Tone::Good, title, &body)))
}

async fn set_role(cx: &Context) -> Result<Outcome> {
    change(cx, v1::set_user_role()).await?;
    Ok(Outcome::done("Changed the role."))
}

async fn delete(cx: &Context) -> Result<Outcome> {
    let user: User = change(cx, v1::delete_user()).await?;
    Ok(Outcome::done(format!("Removed {}.", name_of(&user))))
}
