//! Traefik and the ingress read the same tags from one agent, and must treat requests alike.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::time::Duration;

use rustls::crypto::ring::default_provider;
use rustls::pki_types::{PrivatePkcs8KeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, ServerConfig, ServerConnection, StreamOwned};
use serde_json::json;
use stead_sys::insecure_tls::NoCertVerifier;
use stead_testkit::lab::{Isolated, LAN, eventually, task, with_agent};

use crate::STEAD;

const CONFIG: &str = r#"
ingress {
  traefik_tags = true
  entry_point "web" { address = "127.0.0.1:8000" }
  entry_point "websecure" { address = "127.0.0.1:8001" }
  entry_point "db" {
    address  = "127.0.0.1:8002"
    protocol = "tcp"
  }
  entry_point "guarded" {
    address      = "127.0.0.1:8003"
    middlewares  = ["sso@file", "marked"]
    keep_slashes = true
  }
  middleware "sso" {
    forward_auth { address = "http://127.0.0.1:9000/verify" }
  }
  forward_auth_servers = ["http://127.0.0.1:9000"]
  acme { directory = "local" }
  middleware "marked" {
    headers { custom_request_headers = { X-Test = "file" } }
  }
}
"#;
/// The ports of `web`. Those of `websecure`, `db` and `guarded` follow.
const INGRESS_PORT: u16 = 8000;
const TRAEFIK_PORT: u16 = 8010;
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// The port of the first service. Each further one has the next.
const FIRST_PORT: u16 = 9000;
/// The port of the backend in `sloppy.py`.
const SLOPPY_PORT: u16 = 8999;

/// The services, their tags and the requests. The file's header describes its format.
const CASES: &str = include_str!("oracle.txt");

/// The headers that the backends report.
const REQUEST_HEADERS: &str = "host authorization x-test x-drop x-user x-auth-a x-forwarded-prefix \
    x-replaced-path x-forwarded-proto x-forwarded-host x-forwarded-for x-real-ip cookie \
    proxy-authorization remote-user remote-groups remote-name remote-email x-authentik-username \
    x-authentik-groups x-authentik-jwt x-authentik-meta-app";
/// The headers that are compared.
const RESPONSE_HEADERS: &str = "x-seen x-asked location content-encoding www-authenticate x-out \
    x-remove x-frame-options x-content-type-options x-xss-protection referrer-policy \
    strict-transport-security content-security-policy access-control-allow-origin \
    access-control-allow-methods access-control-allow-credentials access-control-max-age \
    access-control-expose-headers proxy-authenticate";

struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// Reads the first line and the headers of a message.
fn read_head(stream: impl Read) -> Option<(String, BTreeMap<String, String>)> {
    let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
    let first = lines.next()?;
    let mut headers: BTreeMap<String, String> = BTreeMap::new();
    for line in lines.take_while(|line| !line.is_empty()) {
        let (name, value) = line.split_once(':')?;
        let all = headers.entry(name.to_ascii_lowercase()).or_default();
        all.extend([if all.is_empty() { "" } else { "," }, value.trim()]);
    }
    Some((first, headers))
}

fn listed(names: &str, headers: &BTreeMap<String, String>) -> String {
    let found =
        names.split_whitespace().filter_map(|name| Some([" ", name, "=", headers.get(name)?]));
    found.flatten().collect()
}

/// Describes the request in `X-Seen`. At `/verify` it acts as a server for forward auth.
fn answer(name: &str, mut stream: impl Read + Write) -> Option<()> {
    let (line, headers) = read_head(&mut stream)?;
    // Traefik decodes needless escapes, and the ingress passes them on.
    let line = line.replace("%61", "a");
    let head = if !line.contains(" /verify ") {
        format!(
            "200 OK\r\nX-Remove: 1\r\nX-Seen: {name} {line}{}",
            listed(REQUEST_HEADERS, &headers)
        )
    } else if headers.get("proxy-authorization").is_some_and(|it| it == "Basic YTpi") {
        "200 OK\r\nRemote-User: zoe\r\nRemote-Name: Zoë\r\nRemote-Groups: a,b\r\nRemote-Email:\r\n\
         X-authentik-username: zoe\r\nX-authentik-groups: a|b\r\nX-authentik-jwt: a.b.c\r\n\
         Authorization: Basic Yzpk\r\nSet-Cookie: authentik_proxy=1"
            .to_owned()
    } else if headers.contains_key("proxy-authorization") {
        "407 Proxy Authentication Required\r\nProxy-Authenticate: Basic realm=\"a\"".to_owned()
    } else if headers.contains_key("x-pass") {
        "200 OK\r\nX-User: alice\r\nX-Auth-A: a\r\nX-Test: not copied".to_owned()
    } else {
        let names = "x-forwarded-method x-forwarded-proto x-forwarded-host x-forwarded-uri \
            x-forwarded-for accept x-requested-with cookie authorization";
        format!("302 Found\r\nLocation: http://login.test/\r\nX-Asked:{}", listed(names, &headers))
    };
    let body = "a".repeat(2000);
    let response = format!(
        "HTTP/1.1 {head}\r\nContent-Type: text/plain\r\nContent-Length: 2000\r\n\
         Connection: close\r\n\r\n{body}"
    );
    stream.write_all(response.as_bytes()).ok()
}

/// Serves HTTP both with and without TLS.
fn start_backend(port: u16) {
    const TLS_HANDSHAKE: u8 = 0x16;
    let own = rcgen::generate_simple_self_signed(["backend".to_owned()]).unwrap();
    let key = PrivatePkcs8KeyDer::from(own.signing_key.serialize_der());
    let builder = ServerConfig::builder_with_provider(Arc::new(default_provider()));
    let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let tls = Arc::new(builder.with_single_cert(vec![own.cert.der().clone()], key.into()).unwrap());
    let listener = TcpListener::bind(("0.0.0.0", port)).unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let tls = ServerConnection::new(Arc::clone(&tls)).unwrap();
            std::thread::spawn(move || {
                let mut first = [0];
                stream.set_read_timeout(Some(READ_TIMEOUT)).ok()?;
                stream.peek(&mut first).ok()?;
                if first == [TLS_HANDSHAKE] {
                    answer(&format!("{port}/tls"), StreamOwned::new(tls, stream))
                } else {
                    answer(&port.to_string(), stream)
                }
            });
        }
    });
}

fn tls_client(host: &str) -> ClientConnection {
    let provider = Arc::new(default_provider());
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider));
    let builder = builder.with_safe_default_protocol_versions().unwrap().dangerous();
    let config = builder.with_custom_certificate_verifier(Arc::new(NoCertVerifier(provider)));
    let name = ServerName::try_from(host.to_owned()).unwrap();
    ClientConnection::new(Arc::new(config.with_no_client_auth()), name).unwrap()
}

fn exchange(
    mut stream: impl Read + Write,
    request: &str,
) -> Option<(String, BTreeMap<String, String>)> {
    stream.write_all(request.as_bytes()).ok()?;
    read_head(stream)
}

/// Sends `METHOD [ENTRY_POINT=]HOST/PATH [NAME:VALUE|…]`, and describes the response.
fn send(web_port: u16, request: &str) -> Option<String> {
    let mut words = request.splitn(3, ' ');
    let (method, url) = (words.next()?, words.next()?);
    let (host, target) = url.split_at(url.find('/')?);
    let (entry_point, host) = host.split_once('=').unwrap_or(("web", host));
    let mut ports = ["web", "websecure", "db", "guarded"].into_iter().zip(web_port..);
    let (_, port) = ports.find(|(name, _)| *name == entry_point)?;
    let headers = words.flat_map(|all| all.split('|')).flat_map(|header| [header, "\r\n"]);
    let headers: String = headers.collect();
    let text =
        format!("{method} {target} HTTP/1.1\r\nHost: {host}\r\n{headers}Connection: close\r\n\r\n");
    let stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    stream.set_read_timeout(Some(READ_TIMEOUT)).ok()?;
    let (line, mut headers) = if entry_point == "websecure" {
        exchange(StreamOwned::new(tls_client(host), stream), &text)?
    } else {
        exchange(stream, &text)?
    };
    if !headers.contains_key("x-seen") {
        // The ingress sets it on all responses of its own.
        headers.remove("x-content-type-options");
    }
    let cookie = headers.get("set-cookie").and_then(|cookie| cookie.split('=').next());
    let (status, cookie) = (line.split(' ').nth(1)?, cookie.unwrap_or_default());
    Some(format!("{status}{} {cookie}", listed(RESPONSE_HEADERS, &headers)))
}

/// Returns the job's group, and the number of its services.
fn group() -> (String, u16) {
    let mut services: Vec<(&str, Vec<String>)> = Vec::new();
    for line in CASES.lines() {
        if let Some(name) = line.strip_prefix("service ") {
            services.push((name, vec!["traefik.enable=true".to_owned()]));
        } else if let Some(tag) = line.strip_prefix("  ") {
            let tag = tag.replace("FIRST", &format!("{LAN}:{FIRST_PORT}"));
            let tag = tag.replace("SLOPPY", &SLOPPY_PORT.to_string());
            let protocol = if tag.starts_with("tcp.") { "" } else { "http." };
            services.last_mut().unwrap().1.push(format!("traefik.{protocol}{tag}"));
        }
    }
    let (mut ports, mut blocks) = (String::new(), String::new());
    for ((name, tags), port) in services.iter().zip(FIRST_PORT..) {
        writeln!(ports, "port \"p{port}\" {{ static = {port} }}").unwrap();
        let tags = json!(tags).to_string().replace("${", "$${");
        let body =
            format!("name = {name:?}\nprovider = \"nomad\"\nport = \"p{port}\"\ntags = {tags}");
        writeln!(blocks, "service {{\n{body}\n}}").unwrap();
    }
    let task = task("t", "raw_exec", "", "", "sleep 600");
    (format!("network {{\n{ports}}}\n{blocks}{task}"), services.len().try_into().unwrap())
}

fn start_traefik(node: &Isolated, program: &Path) -> Process {
    // Without a default certificate, Traefik generates an RSA key.
    let own = rcgen::generate_simple_self_signed(["web".to_owned()]).unwrap();
    let files = json!({
        "certFile": node.agent.job("cert.pem", &own.cert.pem()),
        "keyFile": node.agent.job("key.pem", &own.signing_key.serialize_pem()),
    });
    let config = json!({
        "tls": {"stores": {"default": {"defaultCertificate": files}}},
        "http": {"middlewares": {
            "marked": {"headers": {"customRequestHeaders": {"X-Test": "file"}}},
            "sso": {"forwardAuth": {"address": "http://127.0.0.1:9000/verify"}},
        }},
    });
    let mut command = stead_sys::command::command(program);
    command.current_dir(node.agent.dir()).env_clear().stdout(Stdio::null()).args([
        "--global.checknewversion=false",
        "--global.sendanonymoususage=false",
        "--providers.providersthrottleduration=10ms",
        "--providers.nomad.refreshinterval=1s",
        "--serverstransport.insecureskipverify=true",
        "--entrypoints.websecure.http.tls=true",
        &format!("--entrypoints.web.address=127.0.0.1:{TRAEFIK_PORT}"),
        &format!("--entrypoints.websecure.address=127.0.0.1:{}", TRAEFIK_PORT + 1),
        &format!("--entrypoints.db.address=127.0.0.1:{}", TRAEFIK_PORT + 2),
        &format!("--entrypoints.guarded.address=127.0.0.1:{}", TRAEFIK_PORT + 3),
        "--entrypoints.guarded.http.middlewares=sso@file,marked@file",
        "--entrypoints.guarded.http.sanitizepath=false",
        &format!("--providers.nomad.endpoint.address={}", node.agent.address()),
        &format!("--providers.file.filename={}", node.agent.job("file.yml", &config.to_string())),
    ]);
    Process(command.spawn().unwrap())
}

fn compare(node: &Isolated, traefik: &Path) {
    let (group, count) = group();
    node.service("cases", &group);
    (FIRST_PORT..FIRST_PORT + count).for_each(start_backend);
    eventually("all services are registered", || {
        let services = node.agent.api("/v1/services");
        (services[0]["Services"].as_array()?.len() == usize::from(count)).then_some(())
    });
    let _traefik = start_traefik(node, traefik);
    for port in [INGRESS_PORT, TRAEFIK_PORT] {
        eventually("the routes are served", || {
            send(port, "GET chain.test/ready").filter(|it| it.starts_with("200"))
        });
    }
    let (mut differences, mut count) = (String::new(), 0);
    for case in CASES.lines().filter_map(|line| line.strip_prefix("> ")) {
        let (status, request) = case.split_once(' ').unwrap();
        let [ours, theirs] = [INGRESS_PORT, TRAEFIK_PORT].map(|port| match status {
            "closed" => send(port, request).unwrap_or_else(|| status.to_owned()),
            // A handshake fails until the name has its certificate.
            _ => eventually(&format!("port {port} answers {request}"), || send(port, request)),
        });
        if ours != theirs || !theirs.starts_with(status) {
            writeln!(differences, "{case}\n  stead:   {ours}\n  traefik: {theirs}").unwrap();
        }
        count += 1;
    }
    assert!(differences.is_empty() && count > 100, "{differences}");
    compare_sloppy_messages(node);
}

fn compare_sloppy_messages(node: &Isolated) {
    let script = node.agent.job("sloppy.py", include_str!("sloppy.py"));
    let ports = [INGRESS_PORT, TRAEFIK_PORT, SLOPPY_PORT].map(|port| port.to_string());
    let out = stead_sys::command::command("python3").arg(script).args(ports).output().unwrap();
    let is_equal = out.status.success() && out.stdout.is_empty();
    assert!(is_equal, "{}", String::from_utf8_lossy(&[out.stdout, out.stderr].concat()));
}

/// Checks the warning about a Traefik whose entry point has middlewares, and the printed block.
fn check_migration(node: &Isolated) {
    let args = json!([
        "--entrypoints.https.address=:443",
        "--entrypoints.https.http3",
        "--entrypoints.https.http.middlewares=lan@file",
        "--entrypoints.https.proxyProtocol.trustedIPs=10.0.0.2",
        "--entrypoints.guarded.address=:8003",
        "--entrypoints.guarded.http.middlewares=lan@file",
        "--entrypoints.dns.address=:53/udp",
    ]);
    let file = "http.middlewares.lan.ipAllowList.sourceRange = ['10.0.0.0/8', '::1']";
    let text = format!(
        "job \"edge\" {{\ndatacenters = [\"none\"]\ntask \"t\" {{\ndriver = \"docker\"\n\
         config {{\nimage = \"traefik\"\nargs = {args}\n}}\n\
         template {{\ndestination = \"local/a.toml\"\ndata = {file:?}\n}}\n}}\n}}"
    );
    let job = node.agent.job("edge.hcl", &text);
    let out = node.agent.cli(&["job", "validate", &job]);
    let text = String::from_utf8_lossy(&[out.stdout, out.stderr].concat()).into_owned();
    assert!(text.contains("\"https\"") && !text.contains("\"guarded\""), "{text}");
    node.agent.ok(&["job", "run", "-detach", &job]);
    assert!(node.agent.ok(&["ingress", "status", "-json"]).contains("middlewares lan@file"));
    node.agent.ok(&["job", "stop", "-purge", "-detach", "edge"]);
    let block = node.agent.ok(&["job", "check", "-offline", "-agent-config", &job]);
    assert!(block.contains("middlewares = [\"lan\"]"), "{block}");
    let config = node.agent.job("replaced.hcl", &block.replace("\n# ", "\n"));
    node.agent.ok(&["config", "validate", &config]);
}

/// Returns the output of `job validate` for a job in `namespace` whose service has `tags`.
fn validate(node: &Isolated, namespace: &str, tags: &[&str]) -> String {
    let service = format!(
        "network {{\nport \"p\" {{}}\n}}\nservice {{\nname = \"new\"\nport = \"p\"\ntags = {}\n}}\n{}",
        json!(tags),
        task("t", "raw_exec", "", "", "sleep 600")
    );
    let text =
        format!("job \"new\" {{\nnamespace = {namespace:?}\ngroup \"g\" {{\n{service}\n}}\n}}");
    let out = node.agent.cli(&["job", "validate", &node.agent.job("new.hcl", &text)]);
    let text = String::from_utf8_lossy(&[out.stdout, out.stderr].concat()).into_owned();
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Replaces `old` in the agent's configuration, and reloads it.
fn reload(node: &Isolated, old: &str, new: &str) {
    let path = node.agent.dir().join("agent.hcl");
    std::fs::write(&path, std::fs::read_to_string(&path).unwrap().replace(old, new)).unwrap();
    node.agent.ok(&["operator", "api", "-X", "PUT", "/v1/agent/reload"]);
}

fn check_warnings_and_reload(node: &Isolated) {
    node.agent.ok(&["namespace", "apply", "other"]);
    let (enable, rule) = ("traefik.enable=true", "traefik.http.routers.r.rule=Host(`new.test`)");
    let check = |namespace: &str, tags: &[&str], expected: Option<&str>| {
        let text = validate(node, namespace, tags);
        let is_right = match expected {
            Some(expected) => text.contains(expected),
            None => text.contains("successful") && !text.contains("service \"new\""),
        };
        assert!(is_right, "{tags:?}: {text}");
    };
    check("default", &["ingress=new.test middlewares=marked,strip"], None);
    check("other", &["ingress=new.test middlewares=strip"], Some("unknown middleware \"strip\""));
    check("other", &["ingress=chain.test/x"], Some("belongs to another namespace"));
    check("other", &[enable, &format!("{rule} &")], Some("invalid rule"));

    reload(node, "X-Test = \"file\"", "X-Test = \"reloaded\"");
    eventually("the new middleware applies", || {
        send(INGRESS_PORT, "GET chain.test/").filter(|it| it.contains("x-test=reloaded"))
    });
    reload(node, "traefik_tags = true", "traefik_tags = false");
    check("other", &[enable, rule], Some("traefik_tags = true"));
    node.submit("proxy", "service", &task("traefik", "raw_exec", "", "", "sleep 600"));
    check("other", &[enable, rule], None);
    reload(node, "traefik_tags = false", "enabled = false");
    check("other", &["ingress=new.test"], Some("ingress { enabled = true }"));
}

#[test]
fn tags_mean_the_same_as_in_traefik_and_faults_are_warnings() {
    let Some(traefik) = stead_testkit::conda_program("traefik") else { return };
    with_agent(STEAD, CONFIG, move |node| {
        compare(node, &traefik);
        check_migration(node);
        check_warnings_and_reload(node);
    });
}
