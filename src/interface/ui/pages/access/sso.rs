//! Auth methods with their binding rules. The CLI creates and changes them.

use maud::{Markup, html};
use serde_json::json;
use stead_api_client::v1;
use stead_view::{AuthMethod, BindingRule};

use super::{frame, unavailable};
use crate::context::Context;
use crate::error::Result;
use crate::html::{
    Action, Icon, Page, Tone, card, card_with, command, facts, format, notice, table,
};
use crate::link;
use crate::pages::login::redirect_uri;
use crate::response::Outcome;

/// The lists have only names and IDs, so each object is read on its own. These bound the requests.
const MAX_METHODS: usize = 32;
const MAX_RULES: usize = 100;

pub(super) async fn page(cx: &Context) -> Result<Page> {
    if let Some(page) = unavailable(cx) {
        return Ok(page);
    }
    let page =
        frame("Single sign-on", "Log in with an identity provider instead of a pasted token.");
    let methods = cx.api.call(v1::auth_methods()).await?;
    if methods.is_empty() {
        return Ok(page.body(html! { .access-setup { (instructions(cx)) } }));
    }
    let stubs = cx.api.call(v1::binding_rules()).await?;
    // A change of an object changes its list too.
    let api = cx.api.unwatched();
    let mut rules: Vec<BindingRule> = Vec::new();
    for stub in stubs.iter().take(MAX_RULES) {
        rules.extend(api.optional(v1::binding_rule(&stub.id)).await?);
    }
    let mut cards = Vec::new();
    for stub in methods.iter().take(MAX_METHODS) {
        if let Some(method) = api.optional(v1::auth_method(&stub.name)).await? {
            let count = stubs.iter().filter(|rule| rule.auth_method == method.name).count();
            cards.push(method_card(cx, &method, &rules, count));
        }
    }
    Ok(page.body(html! {
        @for card in cards { (card) }
        p.muted {
            @if methods.len() > MAX_METHODS || stubs.len() > MAX_RULES {
                "This page shows the first " (MAX_METHODS) " methods and " (MAX_RULES) " rules. "
            }
            "To add or change one, use " code { "stead acl auth-method" } " and " code { "stead acl binding-rule" } "."
        }
    }))
}

fn rule_command(method: &str) -> Markup {
    // The name of an auth method has only letters, digits and hyphens.
    command(&format!(
        "stead acl binding-rule create -auth-method {method} -bind-type management -selector 'admins in list.groups'"
    ))
}

fn instructions(cx: &Context) -> Markup {
    let redirect = redirect_uri(cx);
    let config = json!({
        "OIDCDiscoveryURL": "https://auth.example.com",
        "OIDCClientID": "stead",
        "OIDCClientSecret": "the client secret",
        "OIDCEnablePKCE": true,
        "OIDCScopes": ["profile", "email"],
        "BoundAudiences": ["stead"],
        "AllowedRedirectURIs": [redirect, "http://localhost:4649/oidc/callback"],
        "ListClaimMappings": { "groups": "groups" },
    });
    let fields = config.as_object().into_iter().flatten();
    let fields: Vec<String> = fields.map(|(key, value)| format!("  \"{key}\": {value}")).collect();
    let config = format!("{{\n{}\n}}", fields.join(",\n"));
    card(
        "Set up single sign-on",
        &html! {
            p.muted { "Connect an OpenID Connect provider, and let its groups decide who gets which access." }
            p.muted { "For Authelia, Dex and Pocket ID, add the scope " code { "groups" } ". For Keycloak, give the client a Group Membership mapper." }
            ol.steps {
                li {
                    p { "At the provider, create a client with this redirect URI." }
                    (command(&redirect))
                }
                li {
                    p { "Save the client's settings on the server as " code { "sso.json" } "." }
                    (command(&config))
                }
                li {
                    p { "Create the auth method. The login page then has a button for it." }
                    (command("stead acl auth-method create -name sso -type OIDC -max-token-ttl 8h -default -config @sso.json"))
                }
                li {
                    p { "Decide who gets which access. This rule gives the group " code { "admins" } " full access." }
                    (rule_command("sso"))
                }
            }
        },
    )
}

fn method_card(cx: &Context, method: &AuthMethod, rules: &[BindingRule], count: usize) -> Markup {
    let (name, config) = (&method.name, &method.config);
    let url = format!("/ui/access/sso/methods/{}/delete", link::escape(name));
    let delete =
        Action::new("Delete auth method", url).icon(Icon::TRASH).icon_only().quiet().small();
    let delete = delete.destructive(
        format!("Delete the auth method “{name}”?"),
        "Its binding rules are deleted too, and nobody can log in with it. Tokens from earlier logins stay valid until they expire.",
    );
    let aside =
        html! { span.tag { (method.kind) } @if method.default { span.tag { "Default" } } (delete) };
    let lines = |values: &[String]| html! { @for value in values.iter().take(10) { div { (format::truncate(value, 200)) } } };
    let keys = config.public_keys.len();
    let lifetime = stead_api::duration::parse(&method.max_token_ttl).map_or(0, |ttl| ttl.0);
    let redirect = redirect_uri(cx);
    let rules: Vec<_> = rules.iter().filter(|rule| rule.auth_method == *name).collect();
    let head = html! { th { "Who" } th { "Gets" } th.end { span.visually-hidden { "Actions" } } };
    card_with(
        name,
        &aside,
        &html! {
            (facts(&[
                ("Provider", html! { (format::truncate(&config.discovery_url, 200)) }),
                ("Keys", html! { (format::truncate(&config.jwks_url, 200)) @if keys > 0 { (format::count(keys, "public key")) } }),
                ("Client ID", html! { (format::truncate(&config.client_id, 200)) }),
                ("Audiences", lines(&config.bound_audiences)),
                ("Redirect URIs", lines(&config.allowed_redirect_uris)),
                ("A login lasts", html! { (format::duration(lifetime)) }),
            ]))
            @if method.is_oidc() && !config.allowed_redirect_uris.iter().any(|uri| allows(uri, &redirect)) {
                (notice(Tone::Warning, "This address is not an allowed redirect URI", &html! {
                    p { "To log in here, add it to " code { "AllowedRedirectURIs" } " and to the client at the provider." }
                    (command(&redirect))
                }))
            }
            @if count == 0 {
                (notice(Tone::Warning, "Nobody can log in yet", &html! {
                    p { "A login needs a binding rule that matches it. For example:" }
                    (rule_command(name))
                }))
            } @else if !rules.is_empty() {
                (table(&format!("Binding rules of {name}"), &head, &html! { @for rule in rules { (rule_row(rule)) } }))
            }
        },
    )
}

/// As on the servers, the port of a loopback address may differ.
fn allows(allowed: &str, redirect: &str) -> bool {
    let without_port = |uri: &str| {
        let mut url = url::Url::parse(uri).ok()?;
        url.set_port(None).ok()?;
        matches!(url.host_str(), Some("localhost" | "127.0.0.1" | "[::1]")).then_some(url)
    };
    allowed == redirect
        || without_port(allowed).is_some_and(|url| without_port(redirect) == Some(url))
}

fn rule_row(rule: &BindingRule) -> Markup {
    let grant = match rule.bind_type.as_str() {
        "management" => "full access".to_owned(),
        kind => format!("the {kind} {}", format::truncate(&rule.bind_name, 120)),
    };
    let url = format!("/ui/access/sso/rules/{}/delete", link::escape(&rule.id));
    let delete =
        Action::new("Delete binding rule", url).icon(Icon::TRASH).icon_only().quiet().small();
    let delete = delete.destructive(
        format!("Delete the rule that grants {grant}?"),
        "New logins no longer get this access. Tokens from earlier logins keep it until they expire.",
    );
    html! {
        tr id={ "rule-" (rule.id) } {
            td.access-name {
                @if rule.selector.is_empty() { "Everyone who logs in" }
                @else { code { (format::truncate(&rule.selector, 300)) } }
                small { (rule.description) }
            }
            td.access-name { (format::capitalize(&grant)) }
            td.end { (delete) }
        }
    }
}

pub(super) async fn delete_method(cx: &Context) -> Result<Outcome> {
    cx.api.call(v1::delete_auth_method(cx.param(0))).await?;
    Ok(Outcome::done(format!("Deleted the auth method “{}”.", cx.param(0))))
}

pub(super) async fn delete_rule(cx: &Context) -> Result<Outcome> {
    cx.api.call(v1::delete_binding_rule(cx.param(0))).await?;
    Ok(Outcome::done("Deleted the binding rule."))
}
