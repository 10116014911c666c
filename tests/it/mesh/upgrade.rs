//! Upgrades three servers with tasks one at a time under load, and then turns the mesh on.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use stead_testkit::lab::{CLIENT, Namespace, Nodes, eventually, job, task};
use stead_testkit::require_program;

use super::apps::{App, PAYLOAD};
use crate::STEAD;

const JOINS: &str = "server {\nenabled = true\nretry_join = [\"10.88.0.1\"]\n}\n";
/// The reply of 0.1.0 to a write that it accepted just before it gave up the leadership.
const OLD_LEADER_REFUSAL: &str = "this server does not lead;";
const TIMEOUT: Duration = Duration::from_secs(30);

/// Requests that are sent until the load is stopped.
#[derive(Default)]
struct Load {
    is_over: AtomicBool,
    sent: AtomicUsize,
    failures: Mutex<Vec<String>>,
}

impl Load {
    fn run(&self, name: &str, mut request: impl FnMut() -> Result<(), String>) {
        while !self.is_over.load(Ordering::Relaxed) {
            if let Err(error) = request() {
                self.failures.lock().unwrap().push(format!("{name}: {error}"));
            }
            self.sent.fetch_add(1, Ordering::Relaxed);
            std::thread::park_timeout(Duration::from_millis(50));
        }
    }

    /// Waits for some more requests.
    fn await_progress(&self) {
        let goal = self.sent.load(Ordering::Relaxed) + 200;
        eventually("requests are sent", || {
            (self.sent.load(Ordering::Relaxed) > goal).then_some(())
        });
    }
}

/// Stops the load on drop, also when the test fails.
struct Stopping<'a>(&'a Load);

impl Drop for Stopping<'_> {
    fn drop(&mut self) {
        self.0.is_over.store(true, Ordering::Relaxed);
    }
}

fn connect(target: &str) -> std::io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&target.parse().unwrap(), TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    Ok(stream)
}

/// Sends a request on a new connection, and expects a successful response with `text`.
fn http(target: &str, request: &str, text: &str) -> Result<(), String> {
    let mut response = String::new();
    let exchange = connect(target).and_then(|mut stream| {
        stream.write_all(request.as_bytes())?;
        stream.read_to_string(&mut response)
    });
    exchange.map_err(|error| error.to_string())?;
    if response.contains(" 200 ") && response.contains(text) { Ok(()) } else { Err(response) }
}

fn start_old_cluster(lab: &mut Nodes, before: &std::path::Path) {
    lab.add("");
    for _ in 0..2 {
        lab.nodes.push(lab.lan.agent("server", &format!("{JOINS}{CLIENT}")));
    }
    for node in &mut lab.nodes {
        before.clone_into(&mut node.program);
        node.spawn();
    }
    lab.await_nodes();
    lab.server().ok(&["operator", "grow", "-to", "3"]);
}

/// Runs an echo server on the second node.
fn run_echo(lab: &Nodes) {
    let group = format!(
        "{}network {{\nmode = \"bridge\"\nport \"echo\" {{\nstatic = 7007\n}}\n}}\n{}",
        lab.on(1),
        task("t", "docker", "", "", "exec /bin/busybox nc -ll -p 7007 -e /bin/busybox cat")
    );
    lab.server().run_job("echo.hcl", &job("echo", "service", &group));
    lab.started("echo");
}

/// Returns the network namespace of an app's container.
fn namespace_of(lab: &Nodes, app: &App) -> Namespace {
    let link = app.sh(lab, "readlink /proc/self/ns/net");
    let paths = std::fs::read_dir("/proc").unwrap().map(|it| it.unwrap().path().join("ns/net"));
    let mut found = paths.filter(|path| path.read_link().is_ok_and(|it| it.as_os_str() == &*link));
    found.find_map(|path| Namespace::open(&path)).unwrap()
}

#[test]
fn a_cluster_upgrades_and_turns_the_mesh_on_without_a_failed_request() {
    let Some(before) = crate::released::binary("0.1.0") else { return };
    let Some(mut lab) = Nodes::new(STEAD).filter(|_| require_program("tcpdump")) else { return };
    start_old_cluster(&mut lab, &before);
    let apps = App::on_each_node(&lab);
    run_echo(&lab);
    let hosts: Vec<Namespace> = lab.nodes.iter().map(|node| node.namespace.clone()).collect();
    let tasks: Vec<Namespace> = apps.iter().map(|app| namespace_of(&lab, app)).collect();
    let (load, api_host) = (Load::default(), Mutex::new(hosts[0].clone()));
    std::thread::scope(|scope| {
        let stopping = Stopping(&load);
        spawn_load(scope, &load, &hosts, &tasks);
        scope.spawn(|| {
            let request =
                "PUT /v1/var/a HTTP/1.0\r\nContent-Length: 19\r\n\r\n{\"Items\":{\"k\":\"v\"}}";
            let write =
                || api_host.lock().unwrap().run(|| http("127.0.0.1:4646", request, "Items"));
            load.run("API", || match write() {
                Err(response) if response.contains(OLD_LEADER_REFUSAL) => write(),
                result => result,
            });
        });
        for node in [2, 0, 1] {
            // A client sends its API requests to an agent that runs.
            *api_host.lock().unwrap() = hosts[(node + 1) % 3].clone();
            lab.nodes[node].terminate();
            lab.nodes[node].program = STEAD.into();
            lab.nodes[node].spawn();
            lab.nodes[node].wait_for_leader();
            load.await_progress();
        }
        assert!(lab.server().ok(&["mesh", "status"]).contains("stead mesh enable"));
        assert!(hosts.iter().all(|host| !host.sh("ip link").contains(stead_mesh::LINK)));
        lab.server().ok(&["mesh", "enable"]);
        // All nodes of 0.1.0 have the same bridge subnet.
        assert!(lab.server().ok(&["mesh", "status"]).contains("overlaps that of node"));
        let capture = lab.capture();
        load.await_progress();
        lab.server().ok(&["mesh", "rotate"]);
        load.await_progress();
        apps[0].await_reply(&lab, "10.88.0.3:8080");
        assert!(!capture.contains(PAYLOAD));
        drop(stopping);
    });
    eprintln!("{} requests", load.sent.into_inner());
    assert_eq!(load.failures.into_inner().unwrap(), [""; 0]);
    assert!(apps.iter().all(|app| lab.started(&app.name) == app.alloc));
}

/// Sends requests from each task and each host to the next node's port, and
/// uses one connection between two tasks throughout.
fn spawn_load<'a>(
    scope: &'a std::thread::Scope<'a, '_>,
    load: &'a Load,
    hosts: &'a [Namespace],
    tasks: &'a [Namespace],
) {
    for node in 0..3 {
        for (kind, from) in [("task", &tasks[node]), ("host", &hosts[node])] {
            let target = format!("10.88.0.{}:8080", (node + 1) % 3 + 1);
            let name = format!("{kind} to {target}");
            let send = move || http(&target, "GET / HTTP/1.0\r\n\r\n", PAYLOAD);
            from.run(|| eventually(&format!("{name} succeeds"), || send().ok()));
            scope.spawn(move || from.run(|| load.run(&name, &send)));
        }
    }
    let stream = tasks[0].run(|| eventually("echo listens", || connect("10.88.0.2:7007").ok()));
    scope.spawn(move || {
        let mut reader = BufReader::new(&stream);
        load.run("connection", || {
            let mut line = String::new();
            let echoed = writeln!(&stream, "{PAYLOAD}").and_then(|()| reader.read_line(&mut line));
            echoed.map_err(|error| error.to_string())?;
            if line.trim() == PAYLOAD { Ok(()) } else { Err(format!("received {line:?}")) }
        });
    });
}
