//! A login to a route through a real OIDC provider.

use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::json;
use stead_testkit::lab::Agent;

use super::browser::{Browser, Process, Response};
use super::{UI, root};

/// Opens the route as `user`, and returns its response after the login.
fn log_in(agent: &Agent, user: &str) -> Response {
    let mut browser = Browser::new(agent, user);
    let page = browser.open("https://family.test/album?page=2", &[]);
    let field = |page: &Response, name: &str| {
        format!("{name}={}", page.between(&format!("name=\"{name}\" value=\""), '"'))
    };
    let started = browser.post(&page, "/ui/login/oidc", &["method=sso", &field(&page, "next")]);
    let provider = started.between("\"location\":\"", '"');
    let callback = browser.open(&format!("{provider}&login_hint={user}"), &[]);
    let [code, state, iss] = ["code", "state", "iss"].map(|name| field(&callback, name));
    let page = browser.submit_login(&callback, "/ui/login/oidc/complete", &[&code, &state, &iss]);
    browser.open(&browser.code(&page), &[])
}

/// The provider's group `staff` gets the role that the route names. Other users get only a policy.
pub(super) fn check(agent: &Agent, script: &Path) {
    let redirect = format!("{UI}/ui/settings/tokens");
    let mut provider =
        Process::start(Command::new("node").arg(script).arg(&redirect).stderr(Stdio::null()));
    let put = |path: &str, body: &serde_json::Value| {
        let path = format!("/v1/acl/{path}");
        root(agent, &["operator", "api", "-X", "PUT", &path, &body.to_string()]);
    };
    let config = json!({
        "OIDCDiscoveryURL": provider.line_with("http"),
        "OIDCClientID": "stead",
        "OIDCClientSecret": "stead-secret",
        "OIDCEnablePKCE": true,
        "OIDCScopes": ["groups"],
        "AllowedRedirectURIs": [redirect],
        "ClaimMappings": {"sub": "user"},
        "ListClaimMappings": {"groups": "groups"},
    });
    let method = json!({
        "Name": "sso", "Type": "OIDC", "TokenLocality": "local", "MaxTokenTTL": "1h",
        "TokenNameFormat": "${value.user}", "Config": config,
    });
    put("auth-method", &method);
    put("role", &json!({"Name": "staff", "Policies": [{"Name": "reader"}]}));
    for (selector, kind, name) in
        [("staff in list.groups", "role", "staff"), ("", "policy", "reader")]
    {
        let rule =
            json!({"AuthMethod": "sso", "Selector": selector, "BindType": kind, "BindName": name});
        put("binding-rule", &rule);
    }
    let admitted = log_in(agent, "bob");
    admitted.assert(200, "app got GET /album?page=2 ");
    admitted.assert(200, "x-stead-user: bob");
    log_in(agent, "carol").assert(403, "does not allow this site");
}
