//! Access control: tokens, policies, roles and single sign-on, and the caller's own profile.

mod abilities;
mod policies;
mod policy_text;
mod profile;
mod roles;
pub(super) mod sso;
mod tokens;

use maud::{Markup, html};
use stead_model::acl::Permission;

use crate::context::Context;
use crate::error::UiError;
use crate::html::{Icon, Page, Section, Tab, code, command, empty, format, link_button};
use crate::link;
use crate::route::{Route, action, page, redirect};

pub(super) const ROUTES: &[Route] = &[
    page!("profile", profile::page),
    page!("access", tokens::list),
    action!("access/tokens", tokens::create),
    action!("access/tokens/*/delete", tokens::delete),
    page!("access/policies", policies::list),
    page!("access/new-policy", policies::new),
    page!("access/policies/*", policies::edit),
    action!("access/policies", policies::create),
    action!("access/policies/*", policies::update),
    action!("access/policies/*/delete", policies::delete),
    page!("access/roles", roles::list),
    page!("access/roles/*", roles::edit),
    action!("access/roles", roles::save),
    action!("access/roles/*", roles::save),
    action!("access/roles/*/delete", roles::delete),
    page!("access/sso", sso::page),
    action!("access/sso/methods", sso::add_method),
    action!("access/sso/methods/*/groups", sso::add_group),
    action!("access/sso/methods/*/address", sso::allow_address),
    action!("access/sso/methods/*/delete", sso::delete_method),
    action!("access/sso/rules/*/delete", sso::delete_rule),
    redirect!("access/tokens", |_| TOKENS.to_owned()),
    // Nomad's paths.
    redirect!("settings", |_| "/ui/profile".to_owned()),
    redirect!("administration", |_| TOKENS.to_owned()),
    redirect!("administration/**", |cx| from_nomad(cx.param(0))),
];

const TOKENS: &str = "/ui/access";
const POLICIES: &str = "/ui/access/policies";
const NEW_POLICY: &str = "/ui/access/new-policy";
const ROLES: &str = "/ui/access/roles";
/// Maximum number of unselected policies or roles that a form offers.
const MAX_CHOICES: usize = 200;
/// Maximum number of names in a table cell.
const MAX_TAGS: usize = 8;

fn policy_url(name: &str) -> String {
    format!("{POLICIES}/{}", link::escape(name))
}

fn role_url(id: &str) -> String {
    format!("{ROLES}/{}", link::escape(id))
}

/// Returns the page for the path after Nomad's `/ui/administration/`.
fn from_nomad(path: &str) -> String {
    match path.split_once('/').unwrap_or((path, "")) {
        ("policies", "") => POLICIES.to_owned(),
        ("policies", "new") => NEW_POLICY.to_owned(),
        ("policies", name) => policy_url(name),
        ("roles", "" | "new") => ROLES.to_owned(),
        ("roles", id) => role_url(id),
        _ => TOKENS.to_owned(),
    }
}

/// Returns an empty page with the tabs.
fn frame(tab: &'static str, subtitle: &str) -> Page {
    let tabs = vec![
        Tab::new("Tokens", TOKENS),
        Tab::new("Policies", POLICIES),
        Tab::new("Roles", ROLES),
        Tab::new("Single sign-on", "/ui/access/sso"),
    ];
    Page::new(Section::ACCESS, "Access").subtitle(html! { (subtitle) }).tabs(tabs, tab)
}

/// Returns the page to show instead if the caller cannot manage access.
fn unavailable(cx: &Context) -> Option<Page> {
    let body = if cx.is_open() {
        let steps = html! {
            p { "Everyone who can reach this address has full access. To require a login, put this into the configuration of every agent, and restart it:" }
            .access-snippet { (code("acl {\n  enabled = true\n}")) }
            p { "Then get a login link on a server:" }
            (command("sudo stead ui"))
        };
        empty(Icon::SHIELD, "ACLs are disabled", &steps)
    } else if cx.allows(Permission::Management) {
        return None;
    } else {
        let steps = html! {
            p { "Ask an Admin for a token, or for another role." }
            .buttons { (link_button(Icon::LOCK, "View your permissions", "/ui/profile")) }
        };
        empty(Icon::LOCK, "Only an Admin can manage access", &steps)
    };
    Some(Page::new(Section::ACCESS, "Access").body(body))
}

/// Renders names as links, with the number of those that do not fit.
fn tags(links: impl Iterator<Item = (String, String)>) -> Markup {
    let links: Vec<_> = links.collect();
    html! {
        @for (label, url) in links.iter().take(MAX_TAGS) { a.tag href=(url) { (format::truncate(label, 60)) } }
        @if links.len() > MAX_TAGS { span.muted { "+" (links.len() - MAX_TAGS) } }
    }
}

/// A checkbox for a policy or a role.
struct Choice<'a> {
    value: &'a str,
    label: &'a str,
    description: &'a str,
    is_checked: bool,
}

/// Renders a list of checkboxes. Every checked one is included, so that saving removes none.
fn choices<'a>(legend: &str, name: &str, choices: impl Iterator<Item = Choice<'a>>) -> Markup {
    let shown = choices.enumerate().filter(|(at, choice)| *at < MAX_CHOICES || choice.is_checked);
    html! {
        fieldset {
            legend { (legend) }
            .access-choices {
                @for (_, choice) in shown {
                    label.check {
                        input type="checkbox" name=(name) value=(choice.value) checked[choice.is_checked];
                        span { (choice.label) }
                        small.muted.truncate { (choice.description) }
                    }
                }
            }
        }
    }
}

/// Returns the entries of Nomad's list of validation errors, or else the whole message.
fn reasons(message: &str) -> Vec<&str> {
    let listed: Vec<&str> = message.split("\n\t* ").skip(1).map(str::trim).collect();
    if listed.is_empty() { vec![message] } else { listed }
}

/// Removes the list around the validation errors of the API.
fn readable(error: UiError) -> UiError {
    let lines: Vec<String> = reasons(&error.message).into_iter().map(format::capitalize).collect();
    UiError { message: lines.join("\n"), ..error }
}

/// Returns the input for the name of a policy or a role.
fn name_input(value: &str) -> Markup {
    html! {
        input name="name" value=(value) required maxlength="128" pattern="[A-Za-z0-9\\-]+"
            title="Letters, digits and hyphens" autocomplete="off" spellcheck="false";
    }
}

fn description_input(value: &str) -> Markup {
    html! { input name="description" value=(value) maxlength="256" autocomplete="off"; }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nomads_paths_lead_to_the_matching_page() {
        assert_eq!(
            ["tokens/abc", "policies", "policies/a b", "roles/new"].map(from_nomad),
            [TOKENS, POLICIES, "/ui/access/policies/a%20b", ROLES]
        );
    }

    #[test]
    fn validation_errors_lose_their_list() {
        let errors = ["invalid name".to_owned(), "no policy".to_owned()];
        let message = format!("role 0 invalid: {}", stead_sys::error::multierror(&errors));
        assert_eq!(readable(UiError::invalid(message)).message, "Invalid name\nNo policy");
        assert_eq!(readable(UiError::invalid("plain")).message, "Plain");
    }
}
