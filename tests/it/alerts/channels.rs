//! Each kind of channel against a real server, and the heartbeat.

use std::fs;
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use serde_json::{Value, json};
use stead_testkit::lab::{Agent, eventually};
use stead_testkit::{conda_program, docs, require};

use super::receiver::Receiver;
use crate::STEAD;

const PYTHON: &str = "/usr/bin/python3";
const NTFY_TOKEN: &str = "tk_s3cret0123456789abcdefghijklm";
/// A bcrypt hash for a user who only uses the token.
const NTFY_HASH: &str = "$2a$10$aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa";

/// A server process that is killed when dropped.
struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}

/// Runs a command that must fail, and returns its output.
fn refused(agent: &Agent, args: &[&str]) -> String {
    let output = agent.cli(args);
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(!output.status.success() && !text.contains("s3cret"), "{args:?}: {text}");
    text
}

fn assert_refused(agent: &Agent, args: &[&str], expected: &str) {
    let text = refused(agent, args);
    assert!(text.contains(expected), "{args:?}: {text}");
}

#[test]
fn channels_deliver_to_real_servers_and_hide_their_secrets() {
    let agent = Agent::start(STEAD);
    assert_refused(&agent, &["alert", "test"], "stead alert add");
    documented_bodies(&agent);
    let _receiver = webhook(&agent);
    let _servers = (ntfy(&agent), mail(&agent));
    heartbeat(&agent);
    let shown = [agent.ok(&["alert", "status"]), agent.ok(&["alert", "status", "-json"])];
    for text in shown.into_iter().chain([agent.log()]) {
        assert!(!text.contains("s3cret") && !text.contains("pass word"), "{text}");
    }
    let list: Vec<Value> = serde_json::from_str(&agent.ok(&["alert", "list", "-json"])).unwrap();
    for channel in list {
        agent.ok(&["alert", "remove", channel["Name"].as_str().unwrap()]);
    }
    assert!(agent.ok(&["alert", "status"]).contains("No channels found"));
    assert_refused(&agent, &["alert", "remove", "webhook"], "not found");
}

/// Sends each JSON template of the manual.
fn documented_bodies(agent: &Agent) {
    let receiver = Receiver::start();
    let manual = fs::read_to_string(docs::root().join("docs/guides/alerts.md")).unwrap();
    let bodies: Vec<_> = manual.split('`').filter(|it| it.starts_with("{\"")).collect();
    assert_eq!(bodies.len(), 4);
    for body in bodies {
        agent.ok(&["alert", "add", "webhook", "-replace", "-body", body, &receiver.url()]);
        let sent = receiver.requests().pop().unwrap().body;
        // A notification shows only the top-level fields, not Slack's blocks.
        let json: Value = serde_json::from_str(&sent).unwrap();
        let mut texts = json.as_object().unwrap().values().filter_map(Value::as_str);
        assert!(texts.any(|text| text.contains("Test alert from stead")), "{sent}");
    }
    agent.ok(&["alert", "remove", "webhook"]);
}

fn webhook(agent: &Agent) -> Receiver {
    let receiver = Receiver::start();
    let url = format!("@{}", agent.job("url", &format!("{}/s3cret\r\n", receiver.url())));
    let add = ["alert", "add", "webhook", "-header", "X-Key: s3cret", url.as_str()];
    let with = |flags: &[&'static str]| [&add[..], flags].concat();
    assert_refused(agent, &with(&["-body", "{\"a\": {{.Title}}}"]), "put each value in quotes");
    assert_refused(agent, &with(&["-events", "backup-failed,crash"]), "event `crash`");
    assert_refused(agent, &["alert", "add", "webhook", "-"], "stdin: it is empty");
    receiver.respond_with(404);
    assert_refused(agent, &add, "404 Not Found");
    assert_eq!(agent.api("/v1/alerts")["Channels"], json!([]));

    receiver.respond_with(200);
    assert!(!agent.ok(&add).contains("s3cret"));
    let sent = receiver.requests().pop().unwrap();
    assert_eq!((&*sent.request, &*sent.headers["x-key"]), ("POST /hook/s3cret", "s3cret"));
    assert_refused(agent, &add, "-replace");
    receiver.respond_with(500);
    assert_refused(agent, &["alert", "test"], "webhook: the server responded with 500");
    assert!(agent.ok(&["alert", "list"]).contains("failing"));
    receiver.respond_with(200);
    assert_eq!(agent.ok(&["alert", "test", "webhook"]), "webhook: sent\n");
    receiver
}

fn ntfy(agent: &Agent) -> Option<Server> {
    let address = "127.0.0.1:2586";
    let mut command = Command::new(conda_program("ntfy")?);
    command.args(["serve", "--config", &agent.job("ntfy.yml", ""), "--listen-http", address]);
    command.env("NTFY_AUTH_FILE", agent.dir().join("ntfy.db"));
    command.env("NTFY_AUTH_DEFAULT_ACCESS", "read-only");
    command.env("NTFY_AUTH_USERS", format!("me:{NTFY_HASH}:admin"));
    command.env("NTFY_AUTH_TOKENS", format!("me:{NTFY_TOKEN}"));
    let server = Server(command.stderr(Stdio::null()).spawn().unwrap());
    eventually("ntfy listens", || TcpStream::connect(address).ok());

    let topic = format!("http://{address}/s3cret-topic");
    assert_refused(agent, &["alert", "add", "ntfy", &topic], "check the token");
    let token = agent.job("token", &format!("{NTFY_TOKEN}\n"));
    agent.ok(&["alert", "add", "ntfy", "-token-file", &token, &topic]);
    let message: Value = eventually("ntfy has the message", || {
        let poll = format!("{topic}/json?poll=1");
        let output = Command::new("curl").args(["-s", "--noproxy", "*", &poll]).output().unwrap();
        serde_json::from_slice(&output.stdout).ok()
    });
    assert_eq!(message["title"], "Test alert from stead");
    assert_eq!(message["priority"], 2);
    Some(server)
}

/// Writes a certificate for `localhost` with its key, and returns the path of its CA.
fn certify(agent: &Agent) -> String {
    let mut ca = CertificateParams::default();
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    ca.distinguished_name.push(DnType::CommonName, "test CA");
    let (ca_key, key) = (KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
    let path = agent.job("ca.pem", &ca.self_signed(&ca_key).unwrap().pem());
    let leaf = CertificateParams::new(["localhost".to_owned()]).unwrap();
    agent.job("cert.pem", &leaf.signed_by(&key, &Issuer::new(ca, ca_key)).unwrap().pem());
    agent.job("key.pem", &key.serialize_pem());
    path
}

/// Starts the mail servers with the certificate in the agent's directory.
fn mail_servers(agent: &Agent, ports: [&str; 3]) -> Option<Server> {
    let probe = Command::new(PYTHON).args(["-c", "import aiosmtpd"]).output();
    if !require(probe.is_ok_and(|output| output.status.success()), "needs python3-aiosmtpd") {
        return None;
    }
    let mut command = Command::new(PYTHON);
    command.args(["-c", include_str!("smtp.py")]).arg(agent.dir()).args(ports);
    let server = Server(command.stderr(Stdio::null()).spawn().unwrap());
    let mailbox = agent.dir().join("mail.jsonl");
    eventually("the mail servers listen", || mailbox.exists().then_some(()));
    Some(server)
}

#[test]
fn mail_trusts_only_the_given_self_signed_certificate() {
    let agent = Agent::start(STEAD);
    // As `openssl req -x509` creates them. The server gets the last key.
    let [other, own] = ["other.pem", "cert.pem"].map(|name| {
        let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        agent.job("key.pem", &key.serialize_pem());
        agent.job(name, &params.self_signed(&key).unwrap().pem())
    });
    let Some(_server) = mail_servers(&agent, ["3465", "3587", "3025"]) else { return };
    let password = agent.job("password", "pass word");
    let login = ["-user", "me@example.com", "-password-file", &password, "-ca-file"];
    let add = [&["alert", "add", "email", "-replace", "-to", "a@example.org"], &login[..]].concat();
    let urls = ["smtps://localhost:3465", "smtp://localhost:3587"];
    for (ca, url) in [(&other, urls[0]), (&other, urls[1]), (&own, "smtps://127.0.0.1:3465")] {
        assert_refused(&agent, &[&add[..], &[ca, url]].concat(), "certificate");
    }
    assert!(!agent.dir().join("login").exists());
    for url in urls {
        agent.ok(&[&add[..], &[&own, url]].concat());
    }
    let mails = fs::read_to_string(agent.dir().join("mail.jsonl")).unwrap();
    assert_eq!(mails.matches(r#""from": "me@example.com""#).count(), 2, "{mails}");
}

fn mail(agent: &Agent) -> Option<Server> {
    let (ca, ports) = (certify(agent), ["2465", "2587", "2025"]);
    let (server, mailbox) = (mail_servers(agent, ports)?, agent.dir().join("mail.jsonl"));
    let tls = format!("smtps://localhost:{}", ports[0]);
    let [starttls, plain] = [1, 2].map(|it| format!("smtp://localhost:{}", ports[it]));
    let (password, wrong) = (agent.job("password", "pass word\n"), agent.job("wrong", "s3cret"));
    let add = ["alert", "add", "email", "-to", "a@example.com", "-to", "B <b@example.com>"];
    let login = [&add[..], &["-user", "me", "-password-file"]].concat();
    let untrusted = [&login[..], &[&password, &tls]].concat();
    assert_refused(agent, &untrusted, "certificate");
    let rejected = [&login[..], &[&wrong, "-ca-file", &ca, &starttls]].concat();
    assert_refused(agent, &rejected, "check the user and the password");
    assert_refused(agent, &[&add[..], &[&plain]].concat(), "STARTTLS");
    for (name, url) in [("tls", &tls), ("starttls", &starttls)] {
        agent.ok(&[&login[..], &[&password, "-ca-file", &ca, "-name", name, url]].concat());
    }
    agent.ok(&[&add[..], &["-no-tls", &plain]].concat());

    let mails = fs::read_to_string(mailbox).unwrap();
    assert_eq!(mails.lines().count(), 3, "{mails}");
    for mail in mails.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()) {
        assert_eq!(mail["to"], json!(["a@example.com", "b@example.com"]));
        assert_eq!(mail["subject"], "[stead] Test alert from stead");
        assert!(mail["text"].as_str().unwrap().starts_with("This channel receives"), "{mail}");
    }
    Some(server)
}

fn heartbeat(agent: &Agent) {
    let monitor = Receiver::start();
    let url = format!("{}/s3cret", monitor.url());
    assert_refused(agent, &["alert", "heartbeat", "-interval", "0s", &url], "1s to 24h");
    agent.ok(&["alert", "heartbeat", "-interval", "1s", &url]);
    let third = monitor.wait_until("three heartbeats", |requests| requests.get(2).cloned());
    assert_eq!(third.request, "GET /hook/s3cret");
    monitor.respond_with(503);
    eventually("the status shows the failure", || {
        agent.ok(&["alert", "status"]).contains("503 Service Unavailable").then_some(())
    });
    agent.ok(&["alert", "heartbeat", "-disable"]);
    assert_eq!(agent.api("/v1/alerts")["Heartbeat"], Value::Null);
}
