//! Sessions of the web UI and their protections, with curl as the browser.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use stead_testkit::lab::{Agent, Lan};

use super::{Response, as_root, server, wait_for_leader};
use crate::STEAD;

const ORIGIN: &str = "http://127.0.0.1:4646";

/// A browser with one cookie.
#[derive(Clone)]
pub(super) struct Browser {
    /// `name=value`, or empty.
    cookie: String,
    origin_key: String,
}

impl Browser {
    pub(super) fn new() -> Self {
        Self { cookie: String::new(), origin_key: String::new() }
    }

    fn curl(&self, path: &str) -> Command {
        let mut curl = Command::new("curl");
        curl.args([
            "-siN",
            "--noproxy",
            "*",
            "-m",
            "60",
            "-H",
            &format!("Cookie: {}", self.cookie),
        ]);
        curl.arg(format!("{ORIGIN}{path}"));
        curl
    }

    /// Returns the response with its headers, and stores its cookie.
    fn send(&mut self, agent: &Agent, path: &str, options: &[&str]) -> Response {
        let output = agent.on(|| self.curl(path).args(options).output().unwrap());
        let text = String::from_utf8(output.stdout).unwrap();
        let response = Response { status: text.split(' ').nth(1).unwrap().parse().unwrap(), text };
        if let Some((cookie, _)) = header(&response, "set-cookie").split_once(';') {
            cookie.clone_into(&mut self.cookie);
        }
        if let Some((_, rest)) = response.text.split_once("\"originKey\":\"") {
            rest.split('"').next().unwrap().clone_into(&mut self.origin_key);
        }
        response
    }

    pub(super) fn get(&mut self, agent: &Agent, path: &str) -> Response {
        self.send(agent, path, &[])
    }

    fn csrf_header(&mut self, agent: &Agent) -> String {
        let page = self.get(agent, "/ui/login").text;
        let (_, rest) = page.split_once("name=\"csrf-token\" content=\"").unwrap();
        format!("X-Stead-CSRF: {}", rest.split('"').next().unwrap())
    }

    /// Sends a form as the script does.
    pub(super) fn post(&mut self, agent: &Agent, path: &str, form: &str) -> Response {
        let (csrf, origin) = (self.csrf_header(agent), format!("Origin: {ORIGIN}"));
        let key = format!("X-Stead-Origin-Key: {}", self.origin_key);
        self.send(agent, path, &["-H", &csrf, "-H", &origin, "-H", &key, "-d", form])
    }

    pub(super) fn log_in(&mut self, agent: &Agent, token: &Value) -> Response {
        let response = self.post(agent, "/ui/login", &format!("token={}", secret(token)));
        response.assert_page("\"location\":\"/ui/\"");
        response
    }

    pub(super) fn is_logged_in(&mut self, agent: &Agent) -> bool {
        self.get(agent, "/ui/profile").status == 200
    }
}

fn header<'a>(response: &'a Response, name: &str) -> &'a str {
    let mut lines = response.text.lines().take_while(|line| !line.is_empty());
    lines.find_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).unwrap_or_default()
}

fn secret(token: &Value) -> &str {
    token["SecretID"].as_str().unwrap()
}

fn management_token(agent: &Agent) -> Value {
    as_root(agent, "PUT acl/token", &json!({ "Name": "admin", "Type": "management" })).json()
}

#[test]
fn only_the_uis_own_pages_can_use_the_cookie() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let agent = &server(&lan);
    let (token, mut browser) = (management_token(agent), Browser::new());
    let redirect = browser.get(agent, "/ui/access?q=a&ott=b");
    let login = "/ui/login?next=%2Fui%2Faccess%3Fq%3Da&ott=b";
    assert_eq!((redirect.status, header(&redirect, "location")), (303, login));
    let page = browser.get(agent, login);
    for (name, value) in [
        ("content-security-policy", "default-src 'none'; script-src 'self';"),
        ("x-frame-options", "DENY"),
        ("x-content-type-options", "nosniff"),
        ("referrer-policy", "same-origin"),
        ("cache-control", "no-store"),
    ] {
        assert!(header(&page, name).starts_with(value), "{name}: {page:?}");
    }
    for text in [token["AccessorID"].as_str().unwrap(), "%C3%A4%0A", &"a".repeat(300)] {
        let refused = browser.post(agent, "/ui/login", &format!("token={text}"));
        refused.assert_page("does not exist");
    }
    let elsewhere = format!("token={}&next=https://example.com/ui/", secret(&token));
    Browser::new().post(agent, "/ui/login", &elsewhere).assert_page("\"location\":\"/ui/\"");

    let mut visitor = browser.clone();
    let response = browser.log_in(agent, &token);
    let cookie = header(&response, "set-cookie");
    assert!(cookie.ends_with("; Path=/ui; Max-Age=604800; HttpOnly; SameSite=Lax"), "{cookie}");
    assert!(!response.text.contains(secret(&token)));
    assert!(browser.is_logged_in(agent) && !visitor.is_logged_in(agent), "a login gets a new ID");
    let proxied = Browser::new().send(agent, "/ui/login", &["-H", "X-Forwarded-Proto: https"]);
    assert!(header(&proxied, "set-cookie").ends_with("; Secure"), "{proxied:?}");

    let as_token = format!("X-Nomad-Token: {}", browser.cookie.split_once('=').unwrap().1);
    assert_eq!(browser.get(agent, "/v1/acl/tokens").status, 403);
    assert_eq!(browser.send(agent, "/v1/acl/tokens", &["-H", &as_token]).status, 403);

    let (csrf, other_csrf) = (browser.csrf_header(agent), visitor.csrf_header(agent));
    for (headers, reason) in [
        (["X-None: 1", "X-None: 1"], "no valid CSRF token"),
        ([other_csrf.as_str(), "X-None: 1"], "no valid CSRF token"),
        ([csrf.as_str(), "Origin: http://127.0.0.1:8080"], "another site"),
        ([csrf.as_str(), "Sec-Fetch-Site: same-site"], "another site"),
        // Everything that an app on another port can learn from the cookie.
        ([csrf.as_str(), "Sec-Fetch-Site: same-origin"], "the key of its login"),
    ] {
        let options = ["-H", headers[0], "-H", headers[1], "-d", "name=forged&type=management"];
        browser.send(agent, "/ui/access/tokens", &options).assert_error(403, reason);
    }
    assert!(!as_root(agent, "GET acl/tokens", &Value::Null).text.contains("forged"));
    assert!(!browser.get(agent, "/ui/login").text.contains(&browser.origin_key));

    // The pages offer a limited token no form, and the API refuses it anyway.
    let staff =
        as_root(agent, "PUT acl/token", &json!({ "Type": "client", "Policies": ["staff"] }));
    visitor.log_in(agent, &staff.json());
    visitor.get(agent, "/ui/access").assert_page("Only an Admin can manage access");
    visitor.post(agent, "/ui/access/tokens", "name=a&type=management").assert_error(403, "denied");
}

#[test]
fn a_session_survives_a_restart_and_ends_with_a_logout_or_its_token() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let mut agent = server(&lan);
    let (token, mut kept, mut ended) = (management_token(&agent), Browser::new(), Browser::new());
    kept.log_in(&agent, &token);
    ended.log_in(&agent, &token);
    let logout = ended.clone().post(&agent, "/ui/logout", "");
    assert!(header(&logout, "set-cookie").contains("Max-Age=0;"), "{logout:?}");
    assert!(!ended.is_logged_in(&agent), "a copy of the cookie is revoked");

    agent.kill();
    agent.spawn();
    wait_for_leader(&agent);
    assert!(kept.is_logged_in(&agent) && !ended.is_logged_in(&agent));
    let id = kept.cookie.split_once('=').unwrap().1;
    let found = Command::new("grep")
        .args(["-rlF", "-D", "skip", "-e", id])
        .arg(agent.dir())
        .output()
        .unwrap();
    assert_eq!(found.status.code(), Some(1), "{found:?}");
    assert!(!agent.log().contains(secret(&token)));

    let mut curl = kept.curl("/ui/access?live=none");
    let mut stream = agent.on(|| curl.stdout(Stdio::piped()).spawn().unwrap());
    let lines = BufReader::new(stream.stdout.take().unwrap()).lines().map(Result::unwrap);
    let mut events = lines.filter(|line| line.starts_with("event: "));
    assert_eq!(events.next().unwrap(), "event: page");
    let delete = format!("DELETE acl/token/{}", token["AccessorID"].as_str().unwrap());
    as_root(&agent, &delete, &Value::Null).json();
    assert_eq!(events.last().unwrap(), "event: logout");
    assert!(stream.wait().unwrap().success(), "the agent closes the stream");
    assert!(!kept.is_logged_in(&agent));
}

#[test]
fn a_session_in_the_file_format_of_0_2_0_stays_valid() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let agent = &server(&lan);
    let token = json!({ "BootstrapSecret": "11111111-1111-1111-1111-111111111111" });
    as_root(agent, "PUT acl/bootstrap", &token).json();
    // That token, encrypted with a session ID of zeros. The agent reads the file on first use.
    let file = json!({ "bXOmqCmTzvXAVrTqVq0MDD8WBReMtwcqFND3oeY4lck": {
        "token": "AAAAAAAAAAAAAAAArql5bfP1Yex46G6zztCiJBzT30GU1KyFElKHESsE7k83GgfAyRMg-wYDGChXvXrsGjjCHg",
        "expires": i64::MAX,
        "owner": "",
    }});
    std::fs::write(agent.dir().join("data/ui-sessions.json"), file.to_string()).unwrap();
    let mut browser =
        Browser { cookie: format!("stead_session_4646={}", "A".repeat(43)), ..Browser::new() };
    assert!(browser.is_logged_in(agent));
    browser.clone().post(agent, "/ui/logout", "");
    assert!(!browser.is_logged_in(agent));
}
