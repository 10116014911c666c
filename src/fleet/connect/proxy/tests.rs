//! Proxies in this process and its network, between real sockets.

use std::collections::BTreeMap;
use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use http::{Request, Response};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use socket2::{Domain, Socket, Type};
use stead_sys::daemon::{self, Started};
use stead_sys::tasks::{CancellationToken, TaskSet};
use stead_sys::{clock, fs};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use super::{Credentials, Desired, Proxy, Sandbox, Workload, server};
use crate::catalog::{Catalog, Destination, Instance, ServiceId};
use crate::identity::{self, Authority};
use crate::intentions::Intention;
use crate::plan::{Bind, Exposed, Listener, Role, Target};

const TIMEOUT: Duration = Duration::from_mins(1);
const PROGRAM: &str = "/proc/self/exe";

struct Lab {
    dir: tempfile::TempDir,
    tasks: TaskSet,
    ca: Authority,
    catalog: Catalog,
    workloads: BTreeMap<String, Workload>,
    /// Bound but not listening, so that no other test gets the ports.
    reserved: Vec<Socket>,
}

fn id(name: &str) -> ServiceId {
    ServiceId { namespace: "default".to_owned(), name: name.to_owned() }
}

fn credentials(ca: &Authority, name: &str, now: i64) -> Credentials {
    let (key, request) = identity::new_request().unwrap();
    Credentials { certificate: ca.sign(&request, &id(name), now).unwrap().0, key }
}

fn now() -> i64 {
    clock::unix_nanos() / 1_000_000_000
}

impl Lab {
    fn new() -> Self {
        let lab = Self {
            dir: tempfile::tempdir().unwrap(),
            tasks: TaskSet::new("test", &CancellationToken::new()),
            ca: Authority::generate().unwrap(),
            catalog: Catalog::default(),
            workloads: BTreeMap::new(),
            reserved: Vec::new(),
        };
        lab.start("first.sock", daemon::build_id(PROGRAM.as_ref()).unwrap());
        lab
    }

    fn start(&self, socket: &str, build: String) {
        let control = fs::listen_in(File::open(self.dir.path()).unwrap(), socket).unwrap();
        let socket_file = daemon::open_socket_file(&self.dir.path().join(socket)).unwrap();
        self.tasks.spawn("proxy", async move {
            let (channel, _child) = std::os::unix::net::UnixStream::pair().unwrap();
            server::run(Started { control, socket_file, build }, channel).await.unwrap();
        });
    }

    fn proxy(&self) -> Proxy {
        Proxy::new(self.dir.path(), PROGRAM)
    }

    fn port(&mut self) -> SocketAddr {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        socket.set_reuse_address(true).unwrap();
        socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into()).unwrap();
        let address = socket.local_addr().unwrap().as_socket().unwrap();
        self.reserved.push(socket);
        address
    }

    /// Adds an allocation of `service` with one listener, and returns its address.
    fn add(&mut self, alloc: &str, service: &str, role: Role) -> SocketAddr {
        let address = self.port();
        let workload = Workload {
            namespace: "default".to_owned(),
            listeners: vec![Listener {
                service: service.to_owned(),
                bind: Bind::Tcp(address),
                role,
            }],
            credentials: [(service.to_owned(), credentials(&self.ca, service, now()))].into(),
            trust_domain: self.ca.trust_domain.clone(),
            roots: vec![self.ca.certificate.clone()],
        };
        self.workloads.insert(alloc.to_owned(), workload);
        address
    }

    /// Adds the allocation `web`, and returns the address of its upstream `db`.
    fn client(&mut self) -> SocketAddr {
        self.add("web", "web", Role::Upstream(Target { namespace: None, name: "db".to_owned() }))
    }

    /// Adds an allocation whose task greets with the allocation's name, and then echoes.
    async fn server(&mut self, alloc: &'static str, service: &str) -> SocketAddr {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = self.add(alloc, service, Role::Inbound(listener.local_addr().ok()));
        let tasks = self.tasks.clone();
        self.tasks.spawn("task", async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                tasks.spawn("echo", async move {
                    let (mut reader, mut writer) = stream.split();
                    drop(writer.write_all(alloc.as_bytes()).await);
                    drop(tokio::io::copy(&mut reader, &mut writer).await);
                });
            }
        });
        address
    }

    /// Lists these instances of `db`, and applies everything.
    async fn apply(&mut self, instances: &[SocketAddr]) {
        let instance = |address: &SocketAddr| Instance { alloc_id: "a".into(), address: *address };
        let instances = instances.iter().map(instance).collect();
        self.catalog.services = vec![Destination { id: id("db"), instances }];
        let entry = |(id, workload): (&String, &Workload)| {
            (id.as_str().into(), Some((Sandbox::default(), workload.clone())))
        };
        let allocations = self.workloads.iter().map(entry).collect();
        let desired = Desired { catalog: Some(&self.catalog), allocations };
        let applied = self.proxy().apply(&desired).await.unwrap();
        assert_eq!(applied.rejected, BTreeMap::new());
        assert_eq!(applied.served.len(), self.workloads.len());
    }

    /// Asserts that a connection to `upstream` fails, and returns the cause.
    async fn failure(&self, upstream: SocketAddr) -> String {
        assert_eq!(exchange(upstream, b"").await, None);
        self.proxy().status().await.allocations["web"].errors["db"].clone()
    }
}

/// Sends `request` and closes that direction. Returns the response, or `None` after a reset.
async fn exchange(address: SocketAddr, request: &[u8]) -> Option<String> {
    let mut stream = TcpStream::connect(address).await.ok()?;
    let ((mut reader, mut writer), mut response) = (stream.split(), String::new());
    let send = async {
        writer.write_all(request).await?;
        writer.shutdown().await
    };
    let both = async { tokio::try_join!(send, reader.read_to_string(&mut response)) };
    timeout(TIMEOUT, both).await.unwrap().ok()?;
    Some(response)
}

/// Opens a connection, and reads the greeting of `db1`.
async fn open(upstream: SocketAddr) -> TcpStream {
    let mut stream = TcpStream::connect(upstream).await.unwrap();
    timeout(TIMEOUT, stream.read_exact(&mut [0; 3])).await.unwrap().unwrap();
    stream
}

async fn echoes(stream: &mut TcpStream) -> bool {
    stream.write_u8(7).await.is_ok() && timeout(TIMEOUT, stream.read_u8()).await.unwrap().is_ok()
}

#[tokio::test]
async fn connections_are_spread_over_the_instances_that_accept() {
    let mut lab = Lab::new();
    let (upstream, refusing, dead) = (lab.client(), lab.port(), lab.port());
    let (one, two) = (lab.server("db1", "db").await, lab.server("db2", "db").await);
    let broken = lab.add("db3", "db", Role::Inbound(Some(refusing)));
    lab.apply(&[one, dead, broken, two]).await;
    let mut greetings = Vec::new();
    for _ in 0..12 {
        greetings.push(exchange(upstream, b"!").await.unwrap());
    }
    greetings.sort();
    greetings.dedup();
    assert_eq!(greetings, ["db1!", "db2!"]);

    lab.apply(&[two]).await;
    let large = "0123456789".repeat(400_000);
    assert!(exchange(upstream, large.as_bytes()).await == Some(format!("db2{large}")));
    lab.apply(&[broken]).await;
    assert!(lab.failure(upstream).await.contains("does not accept"));
    lab.apply(&[]).await;
    assert!(lab.failure(upstream).await.contains("no healthy instance"));
}

#[tokio::test]
async fn an_intention_denies_new_connections_and_closes_open_ones() {
    let mut lab = Lab::new();
    let (upstream, db) = (lab.client(), lab.server("db1", "db").await);
    lab.apply(&[db]).await;
    let mut stream = open(upstream).await;
    let deny = |source| Intention { source: id(source), destination: id("db"), allow: false };
    lab.catalog.intentions = vec![deny("other")];
    lab.apply(&[db]).await;
    assert!(echoes(&mut stream).await);
    lab.catalog.intentions = vec![deny("web")];
    lab.apply(&[db]).await;
    timeout(TIMEOUT, stream.read_u8()).await.unwrap().unwrap_err();
    assert!(lab.failure(upstream).await.contains("intention"));
    assert_eq!(lab.proxy().status().await.allocations["db1"].denied, 1);
}

#[tokio::test]
async fn both_ends_need_a_valid_certificate_of_the_cluster() {
    let mut lab = Lab::new();
    let (upstream, db) = (lab.client(), lab.server("db1", "db").await);
    let other = lab.server("cache", "cache").await;
    lab.apply(&[other]).await;
    assert!(lab.failure(upstream).await.contains("another service"));
    let plain = exchange(db, b"GET / HTTP/1.0\r\n\r\n").await;
    assert!(!plain.unwrap_or_default().contains("db1"));

    let mut foreign = Authority::generate().unwrap();
    foreign.trust_domain.clone_from(&lab.ca.trust_domain);
    let valid = lab.workloads.clone();
    for (alloc, service) in [("web", "web"), ("db1", "db")] {
        let expired = credentials(&lab.ca, service, now() - 100 * 3600);
        for invalid in [credentials(&foreign, service, now()), expired] {
            lab.workloads.get_mut(alloc).unwrap().credentials.insert(service.to_owned(), invalid);
            lab.apply(&[db]).await;
            assert!(lab.failure(upstream).await.contains("failed to connect"));
            lab.workloads.clone_from(&valid);
        }
    }
    lab.apply(&[db]).await;
    assert_eq!(exchange(upstream, b"").await.unwrap(), "db1");
}

#[tokio::test]
async fn a_new_binary_takes_the_listeners_and_leaves_the_connections() {
    let mut lab = Lab::new();
    let (upstream, db) = (lab.client(), lab.server("db1", "db").await);
    lab.apply(&[db]).await;
    let mut stream = open(upstream).await;

    let program = lab.dir.path().join("program");
    File::create(&program).unwrap();
    lab.start("second.sock", daemon::build_id(&program).unwrap());
    let entry = |(id, workload): (&String, &Workload)| {
        (id.as_str().into(), Some((Sandbox::default(), workload.clone())))
    };
    let allocations = lab.workloads.iter().map(entry).collect();
    let desired = Desired { catalog: Some(&lab.catalog), allocations };
    let proxy = Proxy::new(lab.dir.path(), program);
    assert_eq!(proxy.apply(&desired).await.unwrap().served.len(), 2);
    assert!(echoes(&mut stream).await);
    assert_eq!(proxy.status().await.draining.len(), 1);

    drop(stream);
    let exited = async {
        while !proxy.status().await.draining.is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(TIMEOUT, exited).await.unwrap();
    assert_eq!(exchange(upstream, b"").await.unwrap(), "db1");
}

#[tokio::test]
async fn only_exposed_paths_reach_the_task() {
    let mut lab = Lab::new();
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let (local, refusing) = (listener.local_addr().unwrap(), lab.port());
    lab.tasks.spawn("task", async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.push(stream.read_u8().await.unwrap());
            }
            stream.write_all(&[&b"HTTP/1.0 200 OK\r\n\r\n"[..], &head].concat()).await.unwrap();
        }
    });
    let exposed = |path: &str, local| Exposed { path: path.to_owned(), local, is_http2: false };
    let paths = vec![exposed("/health", local), exposed("/down", refusing)];
    let address = lab.add("db1", "db", Role::Expose(paths));
    lab.apply(&[]).await;
    for (path, expected) in [
        ("/health?full=1", "GET /health?full=1 HTTP/1.1"),
        ("/health/../admin", "404 Not Found"),
        ("/healthy", "404 Not Found"),
        ("/", "404 Not Found"),
        ("/down", "503 Service Unavailable"),
    ] {
        let request = format!("GET {path} HTTP/1.0\r\n\r\n");
        let response = exchange(address, request.as_bytes()).await.unwrap();
        assert!(response.contains(expected), "{path}: {response}");
    }
}

#[tokio::test]
async fn an_exposed_path_may_use_http2() {
    let mut lab = Lab::new();
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let local = listener.local_addr().unwrap();
    lab.tasks.spawn("task", async move {
        let service = service_fn(|request: Request<Incoming>| async move {
            Response::builder().body(format!("{:?} {}", request.version(), request.uri().path()))
        });
        while let Ok((stream, _)) = listener.accept().await {
            let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
            drop(server.serve_connection(TokioIo::new(stream), service).await);
        }
    });
    let exposed = Exposed { path: "/check".to_owned(), local, is_http2: true };
    let address = lab.add("db1", "db", Role::Expose(vec![exposed]));
    lab.apply(&[]).await;
    let response = exchange(address, b"GET /check HTTP/1.0\r\n\r\n").await.unwrap();
    assert!(response.ends_with("HTTP/2.0 /check"), "{response}");

    let stream = TokioIo::new(TcpStream::connect(address).await.unwrap());
    let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), stream);
    let (mut sender, connection) = handshake.await.unwrap();
    lab.tasks.spawn("client", async move { drop(connection.await) });
    let request = Request::post(format!("http://{address}/check")).body(String::new()).unwrap();
    let response = timeout(TIMEOUT, sender.send_request(request)).await.unwrap().unwrap();
    assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), "HTTP/2.0 /check");
}
