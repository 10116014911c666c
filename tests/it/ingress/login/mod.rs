//! The login in front of routes, the web UI's host name, the access log and the metrics, with curl
//! as the browser. The names get certificates from the local CA.

mod browser;
mod single_sign_on;

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};

use serde_json::Value;

use self::browser::{Browser, curl, open_stream};
use stead_testkit::lab::{Agent, Isolated, eventually, task, with_agent};

use crate::STEAD;

const CONFIG: &str = "ingress {\nui_host = \"ui.test\"\naccess_log = true\n}\n";
const UI: &str = "https://ui.test";
const APP_PORT: u16 = 8123;

/// Returns the request's head as the body. At `/socket` and `/events`, the response stays open.
fn answer(mut stream: &TcpStream) {
    let lines = BufReader::new(stream).lines().map_while(Result::ok);
    let lines: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let path = lines.first().and_then(|line| line.split(' ').nth(1)).unwrap_or_default();
    let head = match path {
        "/socket" => "101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket",
        _ => "200 OK\r\nConnection: close",
    };
    let lower = |line: &String| match line.split_once(": ") {
        Some((name, value)) => format!("{}: {value}\n", name.to_ascii_lowercase()),
        None => format!("{line}\n"),
    };
    let body: String = lines.iter().map(lower).collect();
    let response = format!("HTTP/1.1 {head}\r\n\r\napp got {body}");
    drop(stream.write_all(response.as_bytes()));
    if matches!(path, "/socket" | "/events") {
        drop(std::io::copy(&mut stream, &mut std::io::sink()));
    }
}

/// The thread ends with the test process.
fn serve_app() {
    let listener = TcpListener::bind(("0.0.0.0", APP_PORT)).unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            std::thread::spawn(move || answer(&stream));
        }
    });
}

fn root(agent: &Agent, args: &[&str]) -> String {
    let out = agent.as_root(args);
    assert!(out.status.success(), "{args:?}: {out:?}");
    String::from_utf8(out.stdout).unwrap()
}

/// Creates a policy, and a token with it that is named after it. Returns the two IDs.
fn token(agent: &Agent, name: &str, rules: &str) -> (String, String) {
    root(agent, &["acl", "policy", "apply", name, &agent.job("policy.hcl", rules)]);
    let created = root(agent, &["acl", "token", "create", "-name", name, "-policy", name, "-json"]);
    let created: Value = serde_json::from_str(&created).unwrap();
    let id = |field: &str| created[field].as_str().unwrap().to_owned();
    (id("AccessorID"), id("SecretID"))
}

fn configure(agent: &Agent, old: &str, new: &str) {
    let path = agent.dir().join("agent.hcl");
    std::fs::write(&path, std::fs::read_to_string(&path).unwrap().replace(old, new)).unwrap();
}

fn start_without_acls(it: &Isolated) {
    let service = |name: &str, tag: &str| {
        format!(
            "service {{\nname = {name:?}\nprovider = \"nomad\"\nport = \"http\"\ntags = [{tag:?}]\n}}\n"
        )
    };
    let group = [
        format!("network {{\nport \"http\" {{\nstatic = {APP_PORT}\n}}\n}}\n"),
        service("app", "ingress=app.test/private login strip"),
        service("open", "ingress=app.test"),
        service("family", "ingress=family.test login=family,role:staff"),
        task("t", "raw_exec", "", "", "exec sleep 600"),
    ];
    it.service("app", &group.concat());
    // The allocation does not start while its port is in use.
    serve_app();
    for url in ["https://app.test/", "https://family.test/", UI] {
        eventually(&format!("{url} has a certificate"), || {
            (curl(url, &[]).status > 0).then_some(())
        });
    }
    eventually("the app is served", || {
        (curl("https://app.test/", &[]).status == 200).then_some(())
    });
    assert_eq!(curl("https://app.test/private", &["-H", "X-Stead-Token: any"]).status, 503);
    curl("https://ui.test/ui/", &[]).assert(503, "ACLs are disabled");
    assert!(it.agent.ok(&["ingress", "status", "family.test"]).contains("ACLs are disabled"));
}

fn check_ui_host(secret: &str) {
    let page = curl(UI, &["-L"]);
    assert_eq!(page.url, "https://ui.test/ui/login", "the anonymous policy does not apply");
    let cookie = page.between("set-cookie: __Host-stead_session=", '\n');
    assert!(cookie.contains("Path=/;") && cookie.contains("Secure"), "{cookie}");
    let token = format!("X-Nomad-Token: {secret}");
    for path in ["/v1/jobs", "/v1/metrics", "/check", "/ui/../v1/jobs"] {
        assert_eq!(curl(&format!("{UI}{path}"), &["--path-as-is", "-H", &token]).status, 404);
    }
}

fn check_api_clients(reader: &str, family: &str) {
    for header in ["X-Stead-Token:", "X-Nomad-Token:", "Authorization: Bearer"] {
        let options = ["-H", &format!("{header} {reader}"), "-H", "X-Stead-User: root"];
        let response = curl("https://app.test/private/", &options);
        response.assert(200, "x-stead-user: reader");
        assert!(!response.text.contains(reader) && !response.text.contains("root"), "{response:?}");
    }
    let status = |url, token: &str| curl(url, &["-H", &format!("X-Stead-Token: {token}")]).status;
    assert_eq!(status("https://app.test/private/", family), 403);
    assert_eq!(status("https://family.test/", family), 200);
    assert_eq!(status("https://family.test/", reader), 403);
    for invalid in ["wrong", "anonymous", "not a token"] {
        assert_eq!(status("https://family.test/", invalid), 401, "{invalid}");
    }
    assert_eq!(curl("https://app.test/private/", &[]).status, 401);
}

fn check_browser(agent: &Agent, reader: &str) -> Browser {
    let (mut browser, url) = (Browser::new(agent, "jar"), "https://app.test/private/a?secret=1");
    let login = browser.open(url, &[]);
    assert!(login.url.starts_with("https://ui.test/ui/login?next="), "{login:?}");
    let page = browser.log_in(&login, reader);
    let thief = Browser::new(agent, "jar");
    thief.authorize(&page).assert(403, "key of its login");
    browser.post(&page, "/ui/login/site", &["ticket=e30.AA"]).assert(200, "invalid");

    let code = browser.code(&page);
    Browser::new(agent, "other").open(&code, &[]).assert(403, "The login failed");
    let app = browser.open(&code, &[]);
    assert_eq!(app.url, url);
    app.assert(200, "app got GET /a?secret=1");
    app.assert(200, "x-stead-user: reader");
    let open = browser.open("https://app.test/", &[]);
    for received in [&app, &open].map(|response| response.between("app got", '\0')) {
        assert!(!received.contains("cookie") && !received.contains(reader), "{received}");
    }
    assert!(!open.text.contains("x-stead-user"), "{open:?}");

    let cookie = format!("__Host-stead-session={}", app.between("__Host-stead-session=", ';'));
    assert_eq!(curl(url, &["-b", &cookie]).status, 200);
    assert_eq!(curl("https://family.test/", &["-b", &cookie]).status, 401);
    let page = browser.open("https://family.test/", &[]);
    browser.open(&browser.code(&page), &[]).assert(403, "does not allow this site");
    browser
}

fn check_log_and_metrics(agent: &Agent) {
    let log = eventually("the request without an agent is logged", || {
        Some(root(agent, &["ingress", "logs", "app.test"])).filter(|log| log.contains("/down "))
    });
    let line = "127.0.0.1 \"reader\" default/app.test/private 200 GET https://app.test/private/a ";
    assert!(log.contains(line), "{log}");
    assert!(!log.contains("secret") && !log.contains("family"), "{log}");
    let last = root(agent, &["ingress", "logs", "-json", "-n", "1", "default/family.test"]);
    assert_eq!(serde_json::from_str::<Value>(&last).unwrap()["host"], "family.test");

    let metrics = root(agent, &["operator", "api", "/v1/metrics?format=prometheus"]);
    let value = |name: &str, label: &str| {
        let is_wanted = |line: &&str| {
            line.starts_with(name)
                && line.contains(label)
                && line.contains("\"default/family.test\"")
        };
        metrics.lines().find(is_wanted).and_then(|line| line.rsplit(' ').next()).expect(&metrics)
    };
    assert_eq!(value("stead_ingress_requests{", "2xx"), "1");
    let count = value("stead_ingress_latency_seconds_count", "");
    assert_eq!(value("stead_ingress_latency_seconds_bucket", "+Inf"), count);
    assert!(metrics.contains("# TYPE stead_ingress_latency_seconds histogram\n"));
}

fn check_without_ui_host(agent: &Agent, family: &str) {
    configure(agent, "ui_host = \"ui.test\"", "");
    root(agent, &["operator", "api", "-X", "PUT", "/v1/agent/reload"]);
    let mut browser = Browser::new(agent, "tunnel");
    let page = eventually("the route shows a link to the UI", || {
        Some(browser.open("https://family.test/", &[])).filter(|page| page.status == 401)
    });
    assert!(!page.text.contains("<form"), "{page:?}");
    let login = browser.open(&page.between("<a href=\"", '"'), &[]);
    let page = browser.log_in(&login, family);
    browser.open(&browser.code(&page), &[]).assert(200, "x-stead-user: family");
    browser.open("https://family.test/?stead_logout", &[]).assert(200, "logged out");
    assert_eq!(browser.open("https://family.test/", &[]).status, 401);
}

#[test]
fn routes_with_a_login_and_the_ui_host() {
    let provider = crate::agent::login::provider::script();
    with_agent(STEAD, CONFIG, move |it| {
        start_without_acls(it);
        let agent = &mut it.agent;
        configure(agent, "ingress {", "acl {\nenabled = true\n}\ningress {");
        agent.terminate();
        agent.launch();
        let read = "namespace \"default\" {\npolicy = \"read\"\n}\n";
        token(agent, "anonymous", read);
        let (accessor, reader) = token(agent, "reader", read);
        let (_, family) = token(agent, "family", "namespace \"*\" {\npolicy = \"deny\"\n}\n");
        let private = "https://app.test/private/down";
        eventually("the login is served", || (curl(private, &[]).status == 401).then_some(()));
        check_ui_host(&reader);
        check_api_clients(&reader, &family);
        let browser = check_browser(agent, &reader);

        agent.kill();
        browser.open(private, &[]).assert(200, "x-stead-user: reader");
        agent.launch();
        let [revoked, kept] = [&reader, &family].map(|token| format!("X-Stead-Token: {token}"));
        let upgrade = ["--http1.1", "-H", "Connection: Upgrade", "-H", "Upgrade: websocket", "-H"];
        let socket = |url, header: &str| open_stream(url, &[&upgrade[..], &[header]].concat());
        let mut kept = socket("https://family.test/socket", &kept);
        let mut streams = [
            socket("https://app.test/private/socket", &revoked),
            open_stream("https://app.test/private/events", &["-H", &revoked]),
        ];
        root(agent, &["acl", "token", "delete", &accessor]);
        check_log_and_metrics(agent);
        if let Some(script) = &provider {
            single_sign_on::check(agent, script);
        }
        let attempts = curl("https://ui.test/ui/login?[1-40]", &["-d", "token=wrong"]);
        assert!(attempts.text.contains("too many login attempts"), "{attempts:?}");
        eventually("the deleted token loses access", || {
            browser.open(private, &[]).url.starts_with("https://ui.test/ui/login?").then_some(())
        });
        for stream in &mut streams {
            eventually("its stream is closed", || stream.0.try_wait().unwrap());
        }
        assert_eq!(kept.0.try_wait().unwrap(), None, "the WebSocket of another token stays open");
        check_without_ui_host(agent, &family);
    });
}
