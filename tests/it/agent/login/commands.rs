//! `stead login`, `stead acl auth-method` and `stead acl binding-rule`.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use stead_testkit::lab::{Agent, Lan};
use stead_testkit::require_program;

use super::jwt::{sign, token};
use super::provider::{self, Provider, REDIRECT_URI};
use super::session::Browser;
use super::{get, put_method, put_rule, server, socket};
use crate::STEAD;

/// The result of a command.
#[derive(Debug)]
pub(super) struct Printed {
    is_success: bool,
    pub(super) stdout: String,
    stderr: String,
}

impl Printed {
    /// Asserts success and returns stdout.
    #[track_caller]
    pub(super) fn success(&self) -> &str {
        assert!(self.is_success, "{self:?}");
        &self.stdout
    }

    #[track_caller]
    pub(super) fn assert_notes(&self, text: &str) {
        assert!(self.is_success && self.stderr.contains(text), "expected {text:?}: {self:?}");
    }

    #[track_caller]
    pub(super) fn assert_failure(&self, text: &str) {
        assert!(!self.is_success && self.stderr.contains(text), "expected {text:?}: {self:?}");
    }
}

pub(super) fn run(agent: &Agent, command: &mut Command) -> Printed {
    let output = agent.on(|| command.output().unwrap());
    let [stdout, stderr] = [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
    Printed { is_success: output.status.success(), stdout, stderr }
}

/// Runs `stead` over the admin socket.
pub(super) fn as_admin(agent: &Agent, args: &[&str]) -> Printed {
    run(agent, agent.command(args).env("STEAD_ADDR", format!("unix://{}", socket(agent))))
}

fn acl(agent: &Agent, line: &str) -> Printed {
    as_admin(agent, &["acl"].into_iter().chain(line.split(' ')).collect::<Vec<_>>())
}

#[test]
fn a_method_and_a_rule_from_the_cli_let_a_jwt_log_in() {
    let Some(lan) = Lan::new(STEAD).filter(|_| require_program("node")) else { return };
    let agent = &server(&lan);
    let signed = &sign(&json!({ "a": token("ES256", "key", &json!({})) }))["a"];
    let write = |name: &str, text: &str| std::fs::write(agent.dir().join(name), text).unwrap();
    let create =
        "auth-method create -name ci -type jwt -max-token-ttl 1h -default -config @ci.json";
    write("ci.json", "{\n  \"BoundAudiences\": \"stead\"\n}");
    acl(agent, create).assert_failure("ci.json:2:3: BoundAudiences");
    acl(agent, "auth-method create -name ci").assert_failure("-type, -max-token-ttl, -config");
    // As saved on Windows, and with a misspelled key.
    let config = format!(
        "\u{feff}{{\r\n\"JWTValidationPubKeys\": [{}], \"SigningAlgs\": [\"ES256\"],\r\n\
         \"BoundAudiences\": [\"stead\"], \"ClaimMappings\": {{\"sub\": \"user\"}},\r\n\"Issuer\": 1}}",
        signed["pem"]
    );
    write("ci.json", &config);
    acl(agent, create).assert_notes("warning: ci.json:4:1: unknown key `Issuer`");
    acl(agent, "auth-method update -default=false -max-token-ttl 30m ci").success();
    let fields = acl(agent, "auth-method info -t {{.Default}},{{.MaxTokenTTL}},{{.Type}} ci");
    assert_eq!(fields.success(), "false,30m0s,JWT\n");

    let rule = "binding-rule create -auth-method ci -bind-type policy -bind-name staff \
                -selector value.user==Other -t {{.ID}}";
    let id = acl(agent, rule).success().trim().to_owned();
    write("jwt", &format!("{}\n", signed["jwt"].as_str().unwrap()));
    // An expired token in the environment is the usual reason for a login.
    let login = |args: &[&str]| run(agent, agent.command(args).env("NOMAD_TOKEN", "expired"));
    login(&["login"]).assert_failure("pass it with -login-token");
    login(&["login", "-login-token", "@jwt"]).assert_failure("Error performing login");
    acl(agent, &format!("binding-rule update -selector= {id}")).assert_failure("-no-merge");
    let replace = format!("binding-rule update -no-merge -bind-type policy -bind-name staff {id}");
    assert!(acl(agent, &replace).success().contains("Selector     = \"\""));
    let printed = login(&["login", "-login-token", "@jwt"]);
    assert!(printed.success().starts_with("Successfully logged in via JWT and ci\n\nAccessor ID"));
    assert!(printed.stdout.contains("Policies     = [staff]"), "{printed:?}");

    let mut browser = Browser::new();
    browser.post(agent, "/ui/login", &format!("token={}", signed["jwt"].as_str().unwrap()));
    browser.get(agent, "/ui/profile").assert_page("Logged in as JWT-ci");

    acl(agent, "auth-method delete ci").success();
    assert_eq!(acl(agent, "binding-rule list").success(), "No ACL binding rules found\n");
    login(&["login"]).assert_failure("the cluster has no auth method");
}

/// Runs `stead login`, and calls `browse` with the provider's URL.
fn log_in(agent: &Agent, browse: impl FnOnce(&str)) -> Printed {
    let mut command = agent.command(&["login", "-json"]);
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = agent.on(|| command.spawn().unwrap());
    let mut notes = BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap);
    browse(notes.find(|line| line.starts_with("    http")).unwrap().trim());
    let stderr = notes.collect();
    let output = child.wait_with_output().unwrap();
    let stdout = String::from_utf8(output.stdout).unwrap();
    Printed { is_success: output.status.success(), stdout, stderr }
}

/// Follows the provider's redirect to the command's listener, and returns the page.
fn call_back(agent: &Agent, fields: &Value) -> String {
    let mut curl = Command::new("curl");
    curl.args(["-sS", "--noproxy", "*", "-m", "30", "--get", REDIRECT_URI]);
    for (name, value) in fields.as_object().unwrap() {
        let field = format!("{}={}", name.to_lowercase(), value.as_str().unwrap());
        curl.args(["--data-urlencode", &field]);
    }
    run(agent, &mut curl).success().to_owned()
}

#[test]
fn login_names_the_setting_for_a_refused_scope() {
    let Some((lan, script)) = Lan::new(STEAD).zip(provider::script()) else { return };
    let agent = &server(&lan);
    let provider = Provider::start(&script, agent);
    put_method(agent, "OIDC", &provider.config(&json!({ "OIDCClientID": "keycloak" })));
    acl(agent, "auth-method update -default sso").success();
    let printed = log_in(agent, |url| {
        run(agent, Command::new("curl").args(["-skL", "--noproxy", "*", "-m", "30", url]))
            .success();
    });
    printed.assert_failure("remove the scope from OIDCScopes");
}

#[test]
fn login_waits_for_the_callback_of_its_own_attempt() {
    let Some((lan, script)) = Lan::new(STEAD).zip(provider::script()) else { return };
    let agent = &server(&lan);
    let provider = Provider::start(&script, agent);
    put_method(agent, "OIDC", &provider.config(&json!({})));
    put_rule(agent, "admins in list.groups", "management", "");
    // The command sends the redacted client secret back.
    acl(agent, "auth-method update -default sso").success();

    let printed = log_in(agent, |url| {
        let foreign = call_back(agent, &json!({ "state": "other", "code": "a" }));
        assert!(foreign.contains("does not belong"), "{foreign}");
        run(agent, &mut agent.command(&["login"])).assert_failure("failed to listen on localhost");
        let page = call_back(agent, &provider.log_in(agent, url, "alice"));
        assert!(page.contains("return to the terminal"), "{page}");
    });
    let token: Value = serde_json::from_str(printed.success()).unwrap();
    assert_eq!([&token["Name"], &token["Type"]], ["sso-alice", "management"]);

    let refused = log_in(agent, |url| {
        let state = url.split(['?', '&']).find_map(|field| field.strip_prefix("state=")).unwrap();
        call_back(agent, &json!({ "state": state, "error": "access_denied" }));
    });
    refused.assert_failure("the provider refused the login: access_denied");
    assert_eq!(get(agent, "acl/tokens").as_array().unwrap().len(), 1);
}
