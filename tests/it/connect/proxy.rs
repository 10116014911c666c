//! The life of a node's proxy: its start and exit, agent restarts, upgrades and crashes. The test
//! itself is the client and the server, with sockets in the allocations' namespaces.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use nix::sched::{CloneFlags, setns};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use stead_connect::proxy::USER_ID;
use stead_testkit::lab::{Agent, Nodes, eventually, job, task};

use super::await_healthy;
use crate::STEAD;

const TIMEOUT: Duration = Duration::from_mins(1);
const SLEEP: &str = "echo $$ >$NOMAD_ALLOC_DIR/pid; exec /bin/busybox sleep 1000";
const UPSTREAM: &str = "upstreams {\ndestination_name = \"my-db\"\nlocal_bind_port = 5432\n}\n";
const UNIX_UPSTREAM: &str = "upstreams {\ndestination_name = \"my-db\"\n\
    local_bind_socket_path = \"${NOMAD_ALLOC_DIR}/tmp/db.sock\"\n}\n";

/// Submits a job whose service has the job's name, and a sidecar with the settings `proxy`.
fn submit(node: &Agent, name: &str, kind: &str, proxy: &str, rest: &str) {
    let group = format!(
        "network {{\nmode = \"bridge\"\n}}\nservice {{\nname = {name:?}\nport = \"9001\"\n\
         connect {{\nsidecar_service {{\nproxy {{\n{proxy}\n}}\n}}\n}}\n}}\n{rest}"
    );
    node.run_job(&format!("{name}.hcl"), &job(name, kind, &group));
}

fn sleeper() -> String {
    task("main", "raw_exec", "", "", SLEEP)
}

/// Runs `work` in a network namespace.
fn inside<T: Send>(netns: &File, work: impl FnOnce() -> T + Send) -> T {
    let work = || {
        setns(netns, CloneFlags::CLONE_NEWNET).unwrap();
        work()
    };
    std::thread::scope(|scope| scope.spawn(work).join().unwrap())
}

/// The allocations `web` and `my-db`.
struct Pair {
    web: String,
    db: String,
    web_netns: File,
    db_netns: File,
    listener: TcpListener,
}

/// The two ends of a connection.
struct Link(TcpStream, TcpStream);

impl Pair {
    fn start(lab: &Nodes) -> Self {
        let node = lab.server();
        let transparent = "transparent_proxy {\nexclude_inbound_ports = [\"9002\"]\n}";
        submit(node, "my-db", "service", transparent, &sleeper());
        submit(node, "web", "service", &format!("{UPSTREAM}{UNIX_UPSTREAM}"), &sleeper());
        let (web, db) = (lab.started("web"), lab.started("my-db"));
        let netns = |alloc: &str| File::open(node.process_of(alloc).join("ns/net")).unwrap();
        let (web_netns, db_netns) = (netns(&web), netns(&db));
        let listener = inside(&db_netns, || TcpListener::bind("0.0.0.0:9001").unwrap());
        listener.set_nonblocking(true).unwrap();
        Self { web, db, web_netns, db_netns, listener }
    }

    fn accept(&self) -> TcpStream {
        let (stream, _) = eventually("the database accepts", || self.listener.accept().ok());
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream
    }

    /// Connects through the upstream, and repeats that while the proxy refuses.
    fn connect(&self) -> Link {
        let dial = || {
            let stream = inside(&self.web_netns, || TcpStream::connect("127.0.0.1:5432")).ok()?;
            stream.set_nonblocking(true).unwrap();
            let server = eventually("the proxy connects or refuses", || {
                let is_open = stream
                    .peek(&mut [0])
                    .is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock);
                if is_open { self.listener.accept().ok().map(Some) } else { Some(None) }
            });
            Some(Link(stream, server?.0))
        };
        let mut link = eventually("the upstream answers", dial);
        for stream in [&link.0, &link.1] {
            stream.set_nonblocking(false).unwrap();
            stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        }
        link.check();
        link
    }
}

impl Link {
    fn check(&mut self) {
        let mut buffer = [0; 4];
        self.0.write_all(b"ping").unwrap();
        self.1.read_exact(&mut buffer).unwrap();
        self.1.write_all(&buffer).unwrap();
        self.0.read_exact(&mut buffer).unwrap();
        assert_eq!(&buffer, b"ping");
    }
}

fn proxy_pid(node: &Agent) -> u64 {
    eventually("the proxy runs", || {
        node.api("/v1/client/connect")["PID"].as_u64().filter(|pid| *pid != 0)
    })
}

/// Returns the first word of a field of `/proc/<pid>/status`.
fn proc_field(pid: u64, name: &str) -> Option<String> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
    line.split_whitespace().next().map(str::to_owned)
}

fn await_exit(pid: u64) {
    let has_exited = || proc_field(pid, "State").is_none_or(|state| state == "Z").then_some(());
    eventually("the process exits", has_exited);
}

fn child_of(pid: u64) -> u64 {
    let all = std::fs::read_dir("/proc").unwrap();
    let mut all = all.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse::<u64>().ok());
    all.find(|other| proc_field(*other, "PPid") == Some(pid.to_string())).unwrap()
}

fn alloc(node: &Agent, id: &str) -> Value {
    node.api(&format!("/v1/allocation/{id}"))
}

/// The first task of a batch job finds its upstream open, and its last bytes are delivered.
fn check_batch(node: &Agent, pair: &Pair) {
    let script = "echo $NOMAD_UPSTREAM_ADDR_my_db | /bin/busybox nc 127.0.0.1 5432";
    let prestart = task("first", "raw_exec", "", "lifecycle {\nhook = \"prestart\"\n}", script);
    let tasks = prestart + &task("main", "raw_exec", "", "", "true");
    submit(node, "batch", "batch", UPSTREAM, &tasks);
    let mut received = String::new();
    pair.accept().read_to_string(&mut received).unwrap();
    assert_eq!(received, "127.0.0.1:5432\n");
    let sidecar = &node.await_alloc("batch", "complete")["TaskStates"]["connect-proxy-batch"];
    assert_eq!((&sidecar["State"], &sidecar["Failed"]), (&"dead".into(), &false.into()));
}

fn check_unix_socket(node: &Agent, pair: &Pair) {
    let tmp = File::open(node.dir().join("data/alloc").join(&pair.web).join("alloc/tmp")).unwrap();
    let path = format!("/proc/self/fd/{}/db.sock", std::os::fd::AsRawFd::as_raw_fd(&tmp));
    let mut client = UnixStream::connect(path).unwrap();
    client.write_all(b"unix").unwrap();
    let mut buffer = [0; 4];
    pair.accept().read_exact(&mut buffer).unwrap();
    assert_eq!(&buffer, b"unix");
}

/// A transparent proxy closes the service's own port, but not an excluded one.
fn check_inbound_filter(node: &Agent, pair: &Pair) {
    let ip = alloc(node, &pair.db)["NetworkStatus"]["Address"].as_str().unwrap().to_owned();
    let _excluded = inside(&pair.db_netns, || TcpListener::bind("0.0.0.0:9002").unwrap());
    let connect = |port: u16, limit: Duration| {
        let address = SocketAddr::new(ip.parse().unwrap(), port);
        inside(&pair.web_netns, || TcpStream::connect_timeout(&address, limit))
    };
    connect(9002, TIMEOUT).unwrap();
    connect(9001, Duration::from_millis(300)).unwrap_err();
}

fn check_unusable_address(node: &Agent) {
    let upstream = UPSTREAM.replace("5432", "5432\nlocal_bind_address = \"192.0.2.1\"");
    submit(node, "broken", "service", &upstream, &sleeper());
    let states = node.await_alloc("broken", "failed")["TaskStates"].to_string();
    assert!(states.contains("Connect proxy: failed to listen on 192.0.2.1:5432"), "{states}");
}

fn check_memory(node: &Agent, pid: u64) {
    const COUNT: usize = 8;
    let kilobytes = || proc_field(pid, "RssAnon").unwrap().parse::<usize>().unwrap();
    let before = kilobytes();
    submit(node, "many", "service", UPSTREAM, &format!("count = {COUNT}\n{}", sleeper()));
    await_healthy(node, "many", COUNT);
    let each = kilobytes().saturating_sub(before) / COUNT;
    println!("the proxy has {before} KiB, and {each} KiB more for each allocation");
    assert!(each < 1000, "{each} KiB");
    assert_eq!(proxy_pid(node), pid);
}

#[test]
fn one_unprivileged_proxy_serves_the_node_through_restarts_and_exits_with_its_last_allocation() {
    let Some(mut lab) = Nodes::start(STEAD, 1, "") else { return };
    assert!(!lab.server().dir().join("data/connect").exists());
    let pair = Pair::start(&lab);
    let (mut link, pid) = (pair.connect(), proxy_pid(lab.server()));
    assert_eq!(proc_field(pid, "Uid"), Some(USER_ID.to_string()));
    assert_eq!(proc_field(pid, "CapEff").as_deref(), Some("0000000000000000"));
    check_batch(lab.server(), &pair);
    check_unix_socket(lab.server(), &pair);
    check_inbound_filter(lab.server(), &pair);
    check_unusable_address(lab.server());

    let states = alloc(lab.server(), &pair.web)["TaskStates"].clone();
    lab.nodes[0].kill();
    link.check();
    pair.connect();
    lab.nodes[0].spawn();
    let node = lab.server();
    node.wait_for_leader();
    check_memory(node, pid);
    link.check();
    assert_eq!(alloc(node, &pair.web)["TaskStates"], states);

    let child = child_of(pid);
    kill(Pid::from_raw(i32::try_from(pid).unwrap()), Signal::SIGKILL).unwrap();
    await_exit(pid);
    await_exit(child);
    pair.connect();
    check_unix_socket(node, &pair);

    node.ok(&["alloc", "signal", "-s", "SIGCONT", &pair.web]);
    node.ok(&["alloc", "restart", "-all-tasks", &pair.web]);
    eventually("all tasks have restarted", || {
        let states = alloc(node, &pair.web)["TaskStates"].clone();
        let mut tasks = states.as_object()?.values();
        tasks.all(|task| task["State"] == "running" && task["Restarts"] == 1).then_some(())
    });
    pair.connect();

    let pid = proxy_pid(node);
    let child = child_of(pid);
    for name in ["many", "web", "my-db"] {
        node.ok(&["job", "stop", "-detach", name]);
    }
    await_exit(pid);
    await_exit(child);
}

#[test]
#[ignore = "long: copies the binary"]
fn an_upgrade_replaces_the_proxy_without_a_failed_connection() {
    let Some(mut lab) = Nodes::start(STEAD, 1, "") else { return };
    let pair = Pair::start(&lab);
    let (mut link, old) = (pair.connect(), proxy_pid(lab.server()));
    let node = &mut lab.nodes[0];
    let upgraded = node.dir().join("upgraded");
    std::fs::copy(&node.program, &upgraded).unwrap();
    node.terminate();
    node.program = upgraded;
    node.spawn();
    let connect_once = || {
        let client = inside(&pair.web_netns, || TcpStream::connect("127.0.0.1:5432")).unwrap();
        Link(client, pair.accept()).check();
    };
    let new = eventually("a new proxy serves", || {
        (0..5).for_each(|_| connect_once());
        node.try_api("/v1/client/connect")?["PID"].as_u64().filter(|pid| ![0, old].contains(pid))
    });
    link.check();
    drop(link);
    await_exit(old);
    connect_once();

    node.terminate();
    node.ok(&["agent", "-end-tasks", "-config", "agent.hcl"]);
    await_exit(new);
}
