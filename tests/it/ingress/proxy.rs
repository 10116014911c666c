//! The proxy process: real clients, and its start, replacement and exit.

use std::io::{self, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use stead_ingress::rule::Rule;
use stead_ingress::table::{
    Backend, EntryPoint, HttpRoute, KeyPair, Service, Table, TcpRoute, TcpTls,
};
use stead_proxy::{Proxy, USER_ID};
use stead_testkit::lab::{Namespace, PUBLIC, eventually, with_agent};
use stead_testkit::{require, require_program, require_root};
use tokio::runtime::Runtime;

use super::harness::{Client, app};
use super::pebble::{Process, await_listener};
use crate::STEAD;

/// Debian's interpreter, which has Debian's modules.
pub(super) const PYTHON: &str = "/usr/bin/python3";
pub(super) const APPS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/ingress/apps.py");

pub(super) fn require_apps() -> bool {
    let imported = Command::new(PYTHON).args(["-c", "import grpc, websockets"]).output();
    let has_modules = imported.is_ok_and(|output| output.status.success());
    require(has_modules, "needs python3-grpcio and python3-websockets")
}

#[test]
fn the_proxy_serves_real_clients_and_survives_its_agents() {
    if !(require_root()
        && require_apps()
        && ["curl", "nghttp", "h2load"].into_iter().all(require_program))
    {
        return;
    }
    let (namespace, dir) = (Namespace::new(), tempfile::tempdir().unwrap());

    let mut apps = Command::new(PYTHON);
    apps.env_clear().args([APPS, "serve"]);
    let _apps = Process::start(&namespace, apps, &dir.path().join("apps.log"));
    await_listener(&namespace, "127.0.0.1:9002".into());
    let inner = namespace.clone();
    namespace.run(move || {
        // Its threads are created in the namespace.
        let runtime = stead_sys::tasks::runtime().unwrap();
        let (table, home) = (table(dir.path()), dir.path().join("ingress"));
        let first = Proxy::new(&home, STEAD);
        binds_only_free_ports(&runtime, &first, &table);
        serves_real_clients(&inner, dir.path());
        let pid = runtime.block_on(first.status()).pid.unwrap();
        has_no_privileges(pid);
        drop(first);

        let second = Proxy::new(&home, STEAD);
        runtime.block_on(second.apply(&table)).unwrap();
        assert_eq!(runtime.block_on(second.status()).pid, Some(pid));
        drop(second);

        let third = Proxy::new(&home, other_binary(dir.path()));
        is_replaced_under_load(&runtime, &third, &table, pid);
        is_restarted_and_exits(&runtime, &third, &table, &home);
    });
}

#[test]
fn an_agent_restarts_its_proxy_and_ends_it_with_the_tasks() {
    with_agent(STEAD, "", |host| {
        let client = Client { from: host.internet.clone(), address: PUBLIC };
        let group = app("", &["ingress=app.internal entrypoints=web"], "");
        host.submit("app", "service", &format!("count = 0\n{group}"));
        let serving = || {
            client.await_status("http://app.internal", "503");
            let pid = || host.agent.api("/v1/client/ingress")["Proxy"]["pid"].as_u64();
            u32::try_from(eventually("the proxy responds", pid)).unwrap()
        };
        crash(serving());
        let restarted = serving();
        host.agent.terminate();
        assert_eq!(client.status("http://app.internal"), "503");
        let config = host.agent.dir().join("agent.hcl");
        host.agent.ok(&["agent", "-config", &config.to_string_lossy(), "-end-tasks"]);
        await_exit(restarted);
    });
}

fn table(dir: &Path) -> Table {
    let names = vec!["a.test".to_owned(), "tcp.test".to_owned()];
    let issued = rcgen::generate_simple_self_signed(names.clone()).unwrap();
    std::fs::write(dir.join("ca.pem"), issued.cert.pem()).unwrap();
    let (chain, key) = (issued.cert.pem(), issued.signing_key.serialize_pem());
    let entry_point = |name: &str, address: &str| EntryPoint {
        name: name.into(),
        address: address.parse().unwrap(),
        private: false,
        trusted_proxies: Vec::new(),
    };
    let route = |(prefix, port, tls): (&str, u16, bool)| HttpRoute {
        name: format!("{port}-{tls}"),
        entry_points: vec![if tls { "websecure" } else { "web" }.into()],
        tls,
        rule: Rule::PathPrefix(prefix.into()),
        middlewares: Vec::new(),
        service: Service {
            backends: vec![Backend { address: ([127, 0, 0, 1], port).into(), alloc: "a".into() }],
            ..Service::default()
        },
    };
    let routes =
        [("/t/", 9001, true), ("/socket", 9002, true), ("/", 9000, true), ("/", 9000, false)];
    Table {
        entry_points: vec![entry_point("web", "[::]:80"), entry_point("websecure", "[::]:443")],
        http: routes.map(route).into(),
        tcp: vec![TcpRoute {
            name: "tcp".into(),
            entry_points: vec!["websecure".into()],
            tls: TcpTls::Terminate,
            rule: Rule::Host("tcp.test".into()),
            allow_lists: Vec::new(),
            backends: route(("/", 9000, true)).service.backends,
        }],
        certificates: vec![KeyPair { names, chain, key }],
        ..Table::default()
    }
}

fn binds_only_free_ports(runtime: &Runtime, proxy: &Proxy, table: &Table) {
    let errors = |table: &Table| -> Vec<_> {
        runtime.block_on(proxy.apply(table)).unwrap().iter().map(|port| port.error).collect()
    };
    let other = TcpListener::bind("127.0.0.1:80").unwrap();
    assert_eq!(errors(table), [Some(io::ErrorKind::AddrInUse), None]);
    drop(other);
    let mut narrow = table.clone();
    narrow.entry_points[1].address = "127.0.0.1:443".parse().unwrap();
    // A concurrent test that forks holds a copy of the sockets until it executes its program.
    for table in [&narrow, table] {
        eventually("both ports are bound", || (errors(table) == [None, None]).then_some(()));
    }
}

fn serves_real_clients(namespace: &Namespace, dir: &Path) {
    let dir = dir.display();
    let curl = format!("curl -sS --cacert {dir}/ca.pem --connect-to ::127.0.0.1:");
    for (options, version) in [("--http2", "2"), ("--http1.1 --tls-max 1.2", "1.1")] {
        let seen = namespace.sh(&format!(
            "head -c 3000000 /dev/zero | {curl} {options} -H 'Cookie: a=1' -H 'Cookie: b=2' \
             --data-binary @- -w 'HTTP/%{{http_version}}' https://a.test/x?y"
        ));
        assert_eq!(seen.matches('\0').count(), 3_000_000);
        let seen = seen.replace('\0', "");
        assert!(seen.starts_with("POST /x?y HTTP/1.1") && seen.ends_with(version), "{seen}");
        for line in ["\nHost: a.test\n", "Cookie: a=1; b=2\n", "For: 127.0.0.1\n", "Port: 443\n"] {
            assert!(seen.contains(line), "{line} in {seen}");
        }
        // The stream never ends, so the event arrives only if nothing buffers it.
        let event = namespace.sh(&format!(
            "rm -f {dir}/events; mkfifo {dir}/events
             {curl} {options} -N -m 30 https://a.test/events >{dir}/events &
             head -n 1 {dir}/events; kill $!"
        ));
        assert_eq!(event, "data: one\n");
    }
    let seen = namespace.sh(&format!("{curl} https://tcp.test/raw"));
    assert!(seen.starts_with("GET /raw HTTP/1.1") && !seen.contains("Forwarded"), "{seen}");
    let seen = namespace.sh("nghttp -H ':authority: b.test' http://127.0.0.1/");
    assert!(seen.contains("\nHost: b.test\n"), "{seen}");
    let load = namespace.sh("h2load -n 200 -c 2 -m 10 http://127.0.0.1/");
    assert!(load.contains("200 2xx"), "{load}");
    let calls = namespace.sh(&format!("{PYTHON} {APPS} call 443 {dir}/ca.pem"));
    assert_eq!(calls, "ONE\n[3000000] done\nNOT_FOUND no such photo\n500000\n1000\n");
}

fn has_no_privileges(pid: u32) {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let ids = format!("\t{USER_ID}").repeat(4);
    let lines = [format!("Uid:{ids}"), format!("Gid:{ids}"), "CapPrm:\t0000000000000000".into()];
    assert!(lines.iter().all(|line| status.contains(line)), "{status}");
    let pid = Pid::from_raw(pid.try_into().unwrap());
    assert_eq!(nix::unistd::getsid(Some(pid)), Ok(pid));
}

/// Returns another file that runs stead.
pub(super) fn other_binary(dir: &Path) -> std::path::PathBuf {
    let path = dir.join("upgraded");
    // A file that this process had open for writing could be busy in a concurrent fork.
    let script = format!("#!/bin/sh\nexec '{STEAD}' \"$@\"\n");
    let write = Command::new("sh").args(["-c", "echo \"$0\" >\"$1\"", &script]).arg(&path).status();
    assert!(write.unwrap().success());
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
    path
}

fn connect() -> TcpStream {
    let stream = TcpStream::connect("127.0.0.1:80").unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    stream
}

/// Sends a request that cannot be retried, and returns the response.
fn post(stream: &mut TcpStream) -> String {
    stream.write_all(b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 4\r\n\r\nend\n").unwrap();
    let (mut response, mut buffer) = (String::new(), [0; 1024]);
    while !response.ends_with("end\n") && !response.ends_with("Unavailable\n") {
        let read = stream.read(&mut buffer).unwrap();
        assert!(read > 0, "closed after {response:?}");
        response += std::str::from_utf8(&buffer[..read]).unwrap();
    }
    response
}

pub(super) fn await_exit(pid: u32) {
    let path = format!("/proc/{pid}/exe");
    eventually("the proxy exits", || std::fs::read_link(&path).err());
}

pub(super) fn crash(pid: u32) {
    kill(Pid::from_raw(pid.try_into().unwrap()), Signal::SIGKILL).unwrap();
    await_exit(pid);
}

fn is_replaced_under_load(runtime: &Runtime, proxy: &Proxy, table: &Table, old: u32) {
    let mut idle = connect();
    post(&mut idle);
    let (is_done, served) = (AtomicBool::new(false), AtomicUsize::new(0));
    let await_load = || {
        let goal = served.load(SeqCst) + 50;
        eventually("requests are served", || (served.load(SeqCst) > goal).then_some(()));
    };
    std::thread::scope(|scope| {
        for keeps_alive in [true, true, false] {
            let (is_done, served) = (&is_done, &served);
            scope.spawn(move || {
                let mut stream = connect();
                // The bound ends the thread if the test fails.
                while !is_done.load(SeqCst) && served.fetch_add(1, SeqCst) < 50_000 {
                    let response = post(&mut stream);
                    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
                    if !keeps_alive || response.contains("connection: close") {
                        stream = connect();
                    }
                }
            });
        }
        await_load();
        runtime.block_on(proxy.apply(table)).unwrap();
        await_load();
        is_done.store(true, SeqCst);
    });
    let status = runtime.block_on(proxy.status());
    assert!(status.pid.is_some_and(|pid| pid != old) && status.draining == [old], "{status:?}");

    // The old process follows the tables, and closes a connection only with a response.
    let mut without_instances = table.clone();
    without_instances.http[3].service.backends.clear();
    runtime.block_on(proxy.apply(&without_instances)).unwrap();
    let last = post(&mut idle);
    assert!(last.starts_with("HTTP/1.1 503") && last.contains("connection: close"), "{last}");
    drop(idle);
    await_exit(old);
}

fn is_restarted_and_exits(runtime: &Runtime, proxy: &Proxy, table: &Table, home: &Path) {
    let start = || {
        eventually("the ports are bound", || {
            let ports = runtime.block_on(proxy.apply(table)).unwrap();
            ports.iter().all(|port| port.error.is_none()).then_some(())
        });
        runtime.block_on(proxy.status()).pid.unwrap()
    };
    crash(start());
    // The connection waits in the kernel for the next process.
    let mut waiting = connect();
    let supervised = proxy.clone();
    let supervisor = runtime.spawn(async move { supervised.supervise().await });
    assert!(post(&mut waiting).starts_with("HTTP/1.1 200"));
    drop(waiting);

    let retired = start();
    runtime.block_on(proxy.apply(&Table::default())).unwrap();
    await_exit(retired);
    let stopped = start();
    runtime.block_on(proxy.stop());
    await_exit(stopped);
    assert!(!proxy.exists());
    let orphaned = start();
    supervisor.abort();
    assert_eq!(std::fs::read_to_string(home.join("proxy.stderr")).unwrap(), "");
    std::fs::remove_dir_all(home).unwrap();
    await_exit(orphaned);
}
