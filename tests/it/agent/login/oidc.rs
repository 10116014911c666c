//! The authorization code flow against a real provider.

use std::process::Command;

use serde_json::{Value, json};
use stead_testkit::lab::{Agent, Lan};

use super::provider::{Provider, REDIRECT_URI, script};
use super::session::Browser;
use super::{
    ACL, Response, anonymous, as_root, get, merged, one_time, operator, put_method, put_rule,
    server, wait_for_leader, with_token,
};
use crate::STEAD;
use crate::agent::resize::JOINS;

fn request(changes: &Value) -> Value {
    let request =
        json!({ "AuthMethodName": "sso", "RedirectURI": REDIRECT_URI, "ClientNonce": "private" });
    merged(&request, changes)
}

fn start(agent: &Agent, changes: &Value) -> Response {
    anonymous(agent, "PUT acl/oidc/auth-url", &request(changes))
}

fn auth_url(agent: &Agent) -> String {
    start(agent, &json!({})).json()["AuthURL"].as_str().unwrap().to_owned()
}

fn complete(agent: &Agent, callback: &Value) -> Response {
    anonymous(agent, "PUT acl/oidc/complete-auth", &request(callback))
}

fn log_in(agent: &Agent, provider: &Provider, user: &str) -> Response {
    complete(agent, &provider.log_in(agent, &auth_url(agent), user))
}

/// Starts a provider and adds its auth method, which grants the group `staff` its policy.
fn configure(agent: &Agent, script: &std::path::Path) -> Provider {
    let provider = Provider::start(script, agent);
    put_method(agent, "OIDC", &provider.config(&json!({})));
    put_rule(agent, "staff in list.groups", "policy", "staff");
    provider
}

#[test]
fn code_flow_grants_the_bound_access_and_refuses_everything_else() {
    let (Some(lan), Some(script)) = (Lan::new(STEAD), script()) else { return };
    let agent = &server(&lan);
    let provider = &configure(agent, &script);
    put_rule(agent, "admins in list.groups", "management", "");

    let bob = log_in(agent, provider, "bob").json();
    assert_eq!((&bob["Name"], &bob["ExpirationTTL"]), (&json!("sso-bob"), &json!("1h0m0s")));
    assert_eq!(with_token(agent, &bob, "GET jobs").status, 200);
    assert_eq!(with_token(agent, &bob, "GET acl/auth-method/sso").status, 403);
    assert_eq!(log_in(agent, provider, "alice").json()["Type"], "management");
    log_in(agent, provider, "carol").assert_error(400, "no role or policy bindings matched");

    assert_callback_is_bound_to_its_attempt(agent, provider);
    assert_settings_are_enforced(agent, provider);
    assert_secret_is_protected_and_restored(agent, provider);
}

fn assert_callback_is_bound_to_its_attempt(agent: &Agent, provider: &Provider) {
    let other_uri = json!({ "RedirectURI": "http://localhost:4649/other" });
    start(agent, &other_uri).assert_error(400, "is not allowed");
    let url = auth_url(agent);
    assert!(!url.contains("private"), "{url}");
    let callback = provider.log_in(agent, &url, "bob");
    let other = provider.log_in(agent, &auth_url(agent), "bob");
    for (change, status, text) in [
        (other_uri, 400, "is not allowed"),
        (json!({ "RedirectURI": "http://localhost:1/oidc/callback" }), 400, "state does not match"),
        (json!({ "ClientNonce": "guessed" }), 400, "state does not match"),
        (json!({ "State": "guessed" }), 400, "state does not match"),
        (json!({ "Iss": "https://other.example" }), 400, "issuer (iss)"),
        (json!({ "Iss": "" }), 400, "issuer (iss)"),
        // PKCE ties a code to its attempt.
        (json!({ "Code": other["Code"] }), 401, "invalid_grant"),
    ] {
        complete(agent, &merged(&callback, &change)).assert_error(status, text);
    }
    assert_eq!(complete(agent, &callback).json()["Policies"], json!(["staff"]));
    complete(agent, &callback).assert_error(401, "invalid_grant");

    let other_nonce = auth_url(agent).replace("&nonce=", "&nonce=x");
    complete(agent, &provider.log_in(agent, &other_nonce, "bob")).assert_error(401, "nonce");
    let jwt_login = json!({ "AuthMethodName": "sso", "LoginToken": "a.b.c" });
    anonymous(agent, "PUT acl/login", &jwt_login).assert_error(400, "has type OIDC, not JWT");
}

fn assert_settings_are_enforced(agent: &Agent, provider: &Provider) {
    let log_in_with = |changes: Value| {
        put_method(agent, "OIDC", &provider.config(&changes));
        log_in(agent, provider, "bob")
    };
    for accepted in [
        json!({ "OIDCClientID": "no-pkce", "OIDCClientSecret": "a b+c:d%", "OIDCEnablePKCE": false }),
        json!({ "OIDCClientID": "public", "OIDCClientSecret": "", "BoundAudiences": ["public"] }),
        json!({ "OIDCClientID": "es256", "SigningAlgs": ["ES256"] }),
        json!({ "OIDCClientID": "authentik", "OIDCScopes": ["profile", "email"] }),
        json!({ "OIDCClientID": "keycloak", "OIDCScopes": ["profile", "email"] }),
    ] {
        assert_eq!(log_in_with(accepted).json()["Name"], "sso-bob");
    }
    for (refused, status, text) in [
        (json!({ "OIDCClientID": "es256" }), 401, "ES256 is not in the auth method's SigningAlgs"),
        (json!({ "OIDCClientSecret": "wrong" }), 401, "invalid_client"),
        (json!({ "BoundAudiences": ["other"] }), 401, "invalid audience"),
        (json!({ "BoundIssuer": ["https://other.example"] }), 401, "invalid JWT issuer"),
        (json!({ "OIDCClientID": "authentik" }), 400, "sent no claim \"groups\""),
        // Only the userinfo endpoint has the groups.
        (json!({ "OIDCDisableUserInfo": true }), 400, "no role or policy bindings matched"),
    ] {
        log_in_with(refused).assert_error(status, text);
    }
    put_method(agent, "OIDC", &provider.config(&json!({ "DiscoveryCaPem": null })));
    start(agent, &json!({})).assert_error(500, "failed to fetch the OIDC discovery document");
}

fn assert_secret_is_protected_and_restored(agent: &Agent, provider: &Provider) {
    let method = put_method(agent, "OIDC", &provider.config(&json!({ "VerboseLogging": true })));
    assert_eq!(method["Config"]["OIDCClientSecret"], "redacted");
    as_root(agent, "PUT acl/auth-method/sso", &method).json();
    assert_eq!(get(agent, "vars?namespace=*"), json!([]));
    let snapshot = agent.dir().join("backup.snap").display().to_string();
    operator(agent, &["snapshot", "save", &snapshot]);

    as_root(agent, "DELETE acl/auth-method/sso", &Value::Null).json();
    assert_eq!(get(agent, "acl/binding-rules"), json!([]));
    start(agent, &json!({})).assert_error(400, "auth-method \"sso\" not found");
    put_method(agent, "OIDC", &provider.config(&json!({ "OIDCClientSecret": "wrong" })));
    put_rule(agent, "", "management", "");

    operator(agent, &["snapshot", "restore", &snapshot]);
    assert_eq!(log_in(agent, provider, "bob").json()["Type"], "client");
    agent.wait_for_log(&["login claims verified", "staff"]);
    let mut grep = Command::new("grep");
    let found = grep.args(["-rl", "-D", "skip", "stead-secret"]).arg(agent.dir()).output().unwrap();
    assert_eq!(found.status.code(), Some(1), "{found:?}");
}

#[test]
fn login_works_across_three_servers_and_a_leader_change() {
    let (Some(lan), Some(script)) = (Lan::new(STEAD), script()) else { return };
    let joins = format!("{JOINS}\n{ACL}");
    let mut servers = [server(&lan), lan.agent("server", &joins), lan.agent("server", &joins)];
    servers[1..].iter_mut().for_each(Agent::spawn);
    let provider = configure(&servers[0], &script);
    operator(&servers[0], &["grow", "-to", "3"]);
    let callback = provider.log_in(&servers[1], &auth_url(&servers[1]), "bob");
    one_time::assert_single_use(&servers, &log_in(&servers[2], &provider, "bob").json());

    servers[0].terminate();
    wait_for_leader(&servers[2]);
    let token = complete(&servers[2], &callback).json();
    assert_eq!(with_token(&servers[1], &token, "GET jobs").status, 200);
}

#[test]
fn the_forms_add_a_provider_whose_people_have_names_and_roles() {
    let (Some(lan), Some(script)) = (Lan::new(STEAD), script()) else { return };
    let agent = &server(&lan);
    let provider = &Provider::start(&script, agent);
    let mut browser = Browser::new();
    browser
        .log_in(agent, &as_root(agent, "PUT acl/token", &json!({ "Type": "management" })).json());
    let config = provider.config(&json!({}));
    let ca = config["DiscoveryCaPem"][0].as_str().unwrap().replace('+', "%2B");
    let url = config["OIDCDiscoveryURL"].as_str().unwrap();
    let form = format!(
        "name=sso&url={url}&client=stead&secret=stead-secret&scopes=groups&claim=sub&ca={ca}"
    );
    browser.post(agent, "/ui/access/sso/methods", &form).assert_page("Saved");
    browser.post(agent, "/ui/access/sso/methods", &form).assert_page("exists already");
    browser.post(agent, "/ui/access/sso/methods/sso/address", "a=b").assert_page("Allowed");
    put_rule(agent, "staff in list.groups", "management", "");
    for role in ["admin", "operator"] {
        let form = format!("group=staff&role={role}");
        browser.post(agent, "/ui/access/sso/methods/sso/groups", &form).assert_page("Saved");
    }
    assert_eq!(log_in(agent, provider, "bob").json()["Type"], "client");
    browser.get(agent, "/ui/people").assert_page("bob (sso)</b></td><td>Operator");
}
