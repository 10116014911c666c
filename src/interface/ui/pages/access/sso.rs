//! Auth methods with their binding rules. The forms cover OIDC with a role for each group.

use maud::{Markup, html};
use serde_json::json;
use stead_api_client::v1;
use stead_model::acl::user::{OPERATOR_POLICY, VIEWER_POLICY};
use stead_view::{AuthMethod, BindingRule};

use super::{frame, name_input, readable, unavailable};
use crate::context::{Context, role_with};
use crate::error::{Result, UiError};
use crate::html::{
    Action, Icon, Page, Tone, card, card_with, command, dialog, facts, field, format, notice,
    open_dialog, table,
};
use crate::pages::login::redirect_uri;
use crate::pages::people;
use crate::pages::settings_form::{certificates, more, require_admin, required, secret};
use crate::response::Outcome;
use crate::{api, link};

pub(crate) const URL: &str = "/ui/access/sso";
const METHODS: &str = "/ui/access/sso/methods";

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
        return Ok(page.body(html! { .access-setup { (provider_form(cx)) } }));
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
        }
        (more("Add another provider", &provider_form(cx)))
    }))
}

fn provider_form(cx: &Context) -> Markup {
    let options = html! {
        (required("Scopes", "scopes", "profile email groups", "For Keycloak, remove groups, and give the client a Group Membership mapper."))
        (required("Claim that identifies a person", "claim", "preferred_username", ""))
        (certificates(""))
    };
    let form = html! {
        form.stack.settings-form method="post" action=(METHODS) {
            p { "At your OpenID Connect provider, create a client with this redirect URI." }
            (command(&redirect_uri(cx)))
            (field("Name", &name_input(""), "For the button on the login page, such as Authelia."))
            (required("Provider URL", "url", "", "Its issuer, such as https://auth.example.com."))
            (required("Client ID", "client", "", ""))
            (secret("Client secret", "Empty for a public client."))
            (more("More options", &options))
            .form-error role="alert" data-keep {}
            .buttons { button.button.primary { "Add the provider" } }
        }
    };
    html! { div id="new-provider" data-keep { (card("Set up single sign-on", &form)) } }
}

pub(super) async fn add_method(cx: &Context) -> Result<Outcome> {
    require_admin(cx)?;
    let (name, client) = (cx.form.required("name")?, cx.form.required("client")?);
    // The API would replace it, and its rules would then apply to another provider's people.
    if cx.api.call(v1::auth_methods()).await?.iter().any(|it| it.name == name) {
        return Err(UiError::invalid(format!("The provider “{name}” exists already.")));
    }
    let url = cx.form.required("url")?.trim_end_matches("/.well-known/openid-configuration");
    let scopes: Vec<&str> = cx.form.get("scopes").split_whitespace().collect();
    let (claim, ca) = (cx.form.required("claim")?, Vec::from_iter(cx.form.required("ca").ok()));
    let config = json!({
        "OIDCDiscoveryURL": url,
        "OIDCClientID": client,
        "OIDCClientSecret": cx.form.get("secret").trim(),
        "OIDCEnablePKCE": true,
        "OIDCScopes": scopes,
        "BoundAudiences": [client],
        "DiscoveryCaPem": ca,
        "AllowedRedirectURIs": [redirect_uri(cx), "http://localhost:4649/oidc/callback"],
        "ClaimMappings": { claim: "name" },
        "ListClaimMappings": { "groups": "groups" },
    });
    let method = json!({
        "Name": name,
        "Type": "OIDC",
        "TokenLocality": "local",
        "TokenNameFormat": "${value.name} (${auth_method_name})",
        "MaxTokenTTL": "8h",
        "Config": config,
    });
    cx.api.call(v1::create_auth_method().body(&method)).await.map_err(readable)?;
    Ok(Outcome::done("Saved the provider. Now give one of its groups a role.").then_go(URL))
}

pub(super) async fn allow_address(cx: &Context) -> Result<Outcome> {
    require_admin(cx)?;
    let mut body = cx.api.call(v1::auth_method(cx.param(0)).json()).await?;
    let mut allowed = api::decode::<AuthMethod>(body.clone())?.config.allowed_redirect_uris;
    allowed.push(redirect_uri(cx));
    body["Config"]["AllowedRedirectURIs"] = json!(allowed);
    cx.api.call(v1::put_auth_method(cx.param(0)).body(&body)).await.map_err(readable)?;
    Ok(Outcome::done("Allowed this address."))
}

fn group_form(method: &str) -> Markup {
    let id = format!("group-{method}");
    let fields = html! { (required("Group", "group", "", "As the provider spells it.")) (people::roles("viewer")) };
    let save = Action::new("Save", format!("{METHODS}/{}/groups", link::escape(method)));
    html! {
        .buttons { (open_dialog(&id, Icon::PLUS, "Add a group", true)) }
        (dialog(&id, "Give its members a role", &fields, &save))
    }
}

/// Returns the group of a rule that selects by one group only.
fn group_of(rule: &BindingRule) -> Option<&str> {
    let selector = rule.selector.trim();
    let name = selector
        .strip_suffix(" in list.groups")
        .or_else(|| selector.strip_prefix("list.groups contains "))?;
    Some(name.trim().trim_matches(['"', '`']))
}

async fn delete_group(cx: &Context, method: &str, group: &str) -> Result<()> {
    for stub in cx.api.call(v1::binding_rules()).await? {
        if stub.auth_method == method
            && group_of(&cx.api.call(v1::binding_rule(&stub.id)).await?) == Some(group)
        {
            cx.api.call(v1::delete_binding_rule(&stub.id)).await?;
        }
    }
    Ok(())
}

/// Gives a group exactly one role, so that a demotion leaves no permission behind.
pub(super) async fn add_group(cx: &Context) -> Result<Outcome> {
    require_admin(cx)?;
    let (group, role) = (cx.form.required("group")?, cx.form.required("role")?);
    if group.contains('`') {
        return Err(UiError::invalid("The name of a group cannot contain a backtick."));
    }
    // An older leader rejects this name, which no user can have.
    let request = json!({ "Name": format!("the group {group}"), "Role": role });
    let call = v1::set_user_role().with("group", "true").body(&request);
    let policies: Vec<String> = cx.api.call(call.read_as()).await?;
    let description = format!("Members of {group}");
    delete_group(cx, cx.param(0), group).await?;
    let (kind, names) =
        if role == "admin" { ("management", vec![String::new()]) } else { ("policy", policies) };
    for name in names {
        let rule = json!({
            "AuthMethod": cx.param(0),
            "Description": description,
            "Selector": format!("`{group}` in list.groups"),
            "BindType": kind,
            "BindName": name,
        });
        cx.api.call(v1::create_binding_rule().body(&rule)).await.map_err(readable)?;
    }
    Ok(Outcome::done("Saved the role. It applies from each member's next login."))
}

/// Lists the current logins through a provider. Only its name ties a token to its auth method.
pub(crate) async fn logins(cx: &Context) -> Result<Markup> {
    let methods = cx.api.call(v1::auth_methods()).await?;
    if methods.is_empty() {
        return Ok(Markup::default());
    }
    let mut tokens = cx.api.call(v1::tokens()).await?;
    tokens.retain(|token| {
        let is_from = |it: &AuthMethod| {
            token.name.ends_with(&format!(" ({})", it.name))
                || token.name == format!("OIDC-{}", it.name)
        };
        format::nanos(&token.expiration_time) > cx.now && methods.iter().any(is_from)
    });
    let head = html! { th { "Name" } th { "Role" } th.optional { "Logged in" } th.end { span.visually-hidden { "Actions" } } };
    let rows = html! {
        @for token in &tokens {
            @let role = role_with(|name| token.policies.iter().any(|it| it == name));
            tr id={ "login-" (token.accessor_id) } {
                td.access-name { b { (token.name) } }
                td { @if token.kind == "management" { "Admin" } @else { (role.unwrap_or("Custom")) } }
                td.optional.muted { (format::ago(format::nanos(&token.create_time), cx.now)) }
                td.end { (Action::new("End the login", format!("/ui/access/tokens/{}/delete", link::escape(&token.accessor_id))).small()) }
            }
        }
    };
    Ok(
        html! { @if !tokens.is_empty() { (card("Logged in with single sign-on", &table("Logins", &head, &rows))) } },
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
    let rules: Vec<_> = rules
        .iter()
        .filter(|rule| rule.auth_method == *name && !rules.iter().any(|it| is_part_of(rule, it)))
        .collect();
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
                    p { "To log in here, add it to the client at the provider, and allow it." }
                    (command(&redirect))
                    .buttons { (Action::new("Allow this address", format!("{METHODS}/{}/address", link::escape(name)))) }
                }))
            }
            @if count == 0 {
                (notice(Tone::Warning, "Nobody can log in yet", &html! {
                    p { "Give a group of the provider a role." }
                }))
            } @else if !rules.is_empty() {
                (table(&format!("Binding rules of {name}"), &head, &html! { @for rule in rules { (rule_row(rule)) } }))
            }
            @if config.list_claim_mappings.values().any(|it| it == "groups") { (group_form(name)) }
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

/// The Operator role takes two rules, which are shown and deleted as one.
fn is_part_of(part: &BindingRule, rule: &BindingRule) -> bool {
    part.bind_name == VIEWER_POLICY
        && rule.bind_name == OPERATOR_POLICY
        && (&part.auth_method, &part.selector) == (&rule.auth_method, &rule.selector)
}

fn rule_row(rule: &BindingRule) -> Markup {
    let grant = match (rule.bind_type.as_str(), role_with(|it| it == rule.bind_name)) {
        ("management", _) => "the Admin role".to_owned(),
        ("policy", Some(role)) => format!("the {role} role"),
        (kind, _) => format!("the {kind} {}", format::truncate(&rule.bind_name, 120)),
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
    let rule = cx.api.call(v1::binding_rule(cx.param(0))).await?;
    for stub in cx.api.call(v1::binding_rules()).await? {
        if rule.bind_name == OPERATOR_POLICY
            && is_part_of(&cx.api.call(v1::binding_rule(&stub.id)).await?, &rule)
        {
            cx.api.call(v1::delete_binding_rule(&stub.id)).await?;
        }
    }
    cx.api.call(v1::delete_binding_rule(cx.param(0))).await?;
    Ok(Outcome::done("Deleted the binding rule."))
}
