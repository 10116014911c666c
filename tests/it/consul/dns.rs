//! Consul's DNS names, queried from tasks in every kind of network and on port 8600.

use std::net::UdpSocket;

use nix::sched::{CloneFlags, unshare};
use stead_testkit::lab::{
    GATEWAY, Isolated, LAN, Namespace, PUBLIC, eventually, task, web_server, with_agent,
};

use crate::STEAD;

/// The address that the host's resolver returns for the names that start with `elsewhere`.
const ELSEWHERE: &str = "100.64.0.99";

/// Like [`with_agent`], on a host whose resolver is the test's own, on the LAN neighbour.
pub(super) fn with_resolver(
    extra: &'static str,
    test: impl FnOnce(&mut Isolated) + Send + 'static,
) {
    if !stead_testkit::require_root() {
        return;
    }
    let thread = std::thread::spawn(move || {
        unshare(CloneFlags::CLONE_NEWNS).unwrap();
        let file = tempfile::NamedTempFile::new().unwrap();
        // Tasks inherit the options, and repeat a query that an agent loses or answers late.
        std::fs::write(file.path(), "nameserver 10.77.0.2\noptions timeout:1 attempts:5\n")
            .unwrap();
        let path = file.path().display();
        let mount = format!("mount --make-rslave /; mount --bind {path} /etc/resolv.conf");
        let mounted = stead_sys::command::command("sh").args(["-ec", &mount]).output().unwrap();
        assert!(mounted.status.success(), "{mounted:?}");
        with_agent(STEAD, extra, |node| {
            let socket = node.neighbour.run(|| UdpSocket::bind("10.77.0.2:53").unwrap());
            let resolver = std::thread::spawn(move || serve(&socket));
            test(node);
            node.host
                .run(|| UdpSocket::bind("0.0.0.0:0").unwrap().send_to(&[], "10.77.0.2:53"))
                .unwrap();
            resolver.join().unwrap();
        });
    });
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
}

/// Answers queries until an empty datagram arrives.
fn serve(socket: &UdpSocket) {
    const RECORD: [u8; 16] = [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4, 100, 64, 0, 99];
    let mut query = [0; 512];
    while let Ok((12.., from)) = socket.recv_from(&mut query) {
        let end = 12 + query[12..].iter().position(|byte| *byte == 0).unwrap() + 5;
        let exists = query[13..].starts_with(b"elsewhere");
        let has_record = exists && query[end - 3] == 1;
        let code = if exists { 0x80 } else { 0x83 };
        let header = [query[0], query[1], 0x81, code, 0, 1, 0, has_record.into(), 0, 0, 0, 0];
        let record: &[u8] = if has_record { &RECORD } else { &[] };
        socket.send_to(&[&header, &query[12..end], record].concat(), from).unwrap();
    }
}

/// Returns what `nslookup` prints after the server's own address. `query` is a type and a name.
pub(super) fn lookup(from: &Namespace, query: &str, server: &str) -> String {
    let text = from.sh(&format!(
        "timeout 1 /bin/busybox nslookup -type={query} {server} || [ $? = 1 -o $? = 124 ]"
    ));
    text.split_once("\n\n").unwrap_or_default().1.to_owned()
}

fn await_lookup(from: &Namespace, query: &str, server: &str, expected: &str) {
    eventually(&format!("{query} at {server} has {expected}"), || {
        lookup(from, query, server).contains(expected).then_some(())
    });
}

/// Runs the service `own`, which is not in Consul's catalog.
pub(super) fn run_nomad_service(node: &Isolated) {
    let service = "service {\nname = \"own\"\nprovider = \"nomad\"\n}";
    node.service("own", &task("t", "raw_exec", "", service, "sleep 1000"));
}

fn services() -> String {
    let blocks = r#"
        network {
          port "http" { static = 8080 }
        }
        service {
          name = "web"
          port = "http"
          tags = ["v1"]
          weights { passing = 7 }
        }
        service {
          name    = "alias"
          address = "elsewhere.example"
          port    = "http"
        }
    "#;
    blocks.to_owned() + &task("t", "raw_exec", "", "", &web_server("hello", "8080"))
}

/// A task that logs the result of each lookup. The job has no `.consul` name if `name` has none.
fn polling_task(driver: &str, config: &str, name: &str) -> String {
    // A handover can lose a query that is in flight, and the resolver repeats it.
    let script = format!(
        "while :; do timeout 15 wget -Y off -qO- http://{name}:8080/ || echo missing; sleep 0.1; done"
    );
    task("t", driver, config, "", &script)
}

fn log_of(node: &Isolated, alloc: &str) -> String {
    let path = node.agent.dir().join(format!("data/alloc/{alloc}/alloc/logs/t.stdout.0"));
    std::fs::read_to_string(path).unwrap_or_default()
}

#[test]
fn names_resolve_in_every_network_and_between_two_agents() {
    with_resolver("consul {\nbuiltin_dns {\nenabled = true\n}\n}", |node| {
        run_nomad_service(node);
        node.service("web", &services());
        let name = node.agent.api("/v1/nodes")[0]["Name"].as_str().unwrap().to_owned();
        await_lookup(&node.host, "a web.service.consul", "127.0.0.1:8600", LAN);
        let on_host = "network_mode = \"host\"";
        let pollers = [
            ("bridged", polling_task("docker", "", "v1.web.service.consul")),
            ("host", polling_task("docker", on_host, "web.service.dc1.consul")),
            ("exec", polling_task("exec", "", "web.service.$(echo consul)")),
        ];
        for (job, group) in &pollers {
            node.submit(job, "service", group);
        }
        let pollers = pollers.map(|(job, _)| node.started(job));
        for alloc in &pollers {
            node.await_page_in(alloc, "t", &format!("{name}.node.consul:8080"), "hello");
            let forwarded = node.exec(alloc, "t", "nslookup -type=a elsewhere.service.consul");
            assert!(forwarded.contains(ELSEWHERE), "{forwarded}");
        }
        for server in [GATEWAY, LAN, PUBLIC] {
            let script = format!("nslookup -type=srv web.service.consul {server}:8600");
            let found = node.exec(&pollers[0], "t", &script);
            assert!(found.contains("1 7 8080 0a4d0001.addr.dc1.consul"), "{found}");
        }
        check_own_port(node);

        let has_more_pages = |node: &Isolated| {
            for alloc in &pollers {
                let before = log_of(node, alloc).len();
                eventually("the task gets two more pages", || {
                    log_of(node, alloc)[before..].contains("hello\nhello\n").then_some(())
                });
            }
        };
        has_more_pages(node);
        let start = pollers.each_ref().map(|alloc| log_of(node, alloc).len());
        node.agent.terminate();
        has_more_pages(node);
        await_lookup(&node.neighbour, "a v1.web.service.consul", &format!("{LAN}:8600"), LAN);
        node.agent.launch();
        has_more_pages(node);
        for (alloc, start) in pollers.iter().zip(start) {
            assert!(!log_of(node, alloc)[start..].contains("missing"), "{}", log_of(node, alloc));
        }
    });
}

fn check_own_port(node: &Isolated) {
    for (query, expected) in [
        ("srv _web._tcp.service.consul", "1 7 8080"),
        ("srv _web._v1.service.dc1.consul", "1 7 8080"),
        ("a c0000207.addr.dc1.consul", "192.0.2.7"),
        ("a alias.service.consul", ELSEWHERE),
        ("a nomad.service.consul", "Address: "),
        ("a consul.service.consul", "Address: "),
        ("a v2.web.service.consul", "NXDOMAIN"),
        ("a web.service.dc9.consul", "NXDOMAIN"),
        ("a own.service.consul", "NXDOMAIN"),
        // The host's resolver may forward to this port, which therefore forwards nothing.
        ("a elsewhere.service.consul", "NXDOMAIN"),
        ("a elsewhere.example", "REFUSED"),
    ] {
        await_lookup(&node.neighbour, query, &format!("{LAN}:8600"), expected);
    }
    let connects = |from: &Namespace| {
        let address = format!("{PUBLIC}:8600").parse().unwrap();
        let timeout = std::time::Duration::from_millis(200);
        from.run(move || std::net::TcpStream::connect_timeout(&address, timeout).is_ok())
    };
    eventually("the host connects", || connects(&node.host).then_some(()));
    assert!(!connects(&node.internet));
}
