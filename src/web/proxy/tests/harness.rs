//! A proxy on loopback, and scripted instances.

use std::fs::File;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use stead_routes::extensions::ExtendedTable;
use stead_routes::rule::Rule;
use stead_routes::table::{Backend, EntryPoint, HttpRoute, Service, Table};
use stead_sys::clock;
use stead_sys::daemon::{build_id, open_socket_file};

use crate::limits::Limits;
use crate::server::{self, Options, worker};
use crate::{Proxy, Status};

const TIMEOUT: Duration = Duration::from_secs(20);
const PROGRAM: &str = "/proc/self/exe";

pub(super) struct Harness {
    runtime: tokio::runtime::Runtime,
    proxy: Proxy,
    pub(super) table: ExtendedTable,
    pub(super) address: SocketAddr,
    _dir: tempfile::TempDir,
}

impl Harness {
    pub(super) fn new(http: Vec<HttpRoute>) -> Self {
        Self::with_limits(http, Limits::default())
    }

    pub(super) fn with_limits(http: Vec<HttpRoute>, limits: Limits) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let options = Options {
            control: stead_sys::fs::listen_in(File::open(dir.path()).unwrap(), "a.sock").unwrap(),
            socket_file: open_socket_file(&dir.path().join("a.sock")).unwrap(),
            build: build_id(Path::new(PROGRAM)).unwrap(),
            log_dir: dir.path().to_owned(),
            limits,
        };
        std::thread::spawn(|| {
            worker::runtime().unwrap().block_on(server::run(options, std::future::pending::<()>()))
        });
        let address = ([127, 0, 0, 1], 0).into();
        let web =
            EntryPoint { name: "web".into(), address, private: false, trusted_proxies: vec![] };
        let mut harness = Self {
            runtime: tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap(),
            proxy: Proxy::new(dir.path(), PROGRAM),
            table: Table { entry_points: vec![web], http, ..Table::default() }.into(),
            address,
            _dir: dir,
        };
        harness.apply();
        harness
    }

    pub(super) fn apply(&mut self) {
        let ports = self.runtime.block_on(self.proxy.apply_extended(&self.table)).unwrap();
        self.address = ports.first().map_or(self.address, |port| port.address);
    }

    pub(super) fn status(&self) -> Status {
        self.runtime.block_on(self.proxy.status())
    }

    /// Connects, and sends `text`.
    pub(super) fn send(&self, text: impl AsRef<[u8]>) -> TcpStream {
        let mut stream = TcpStream::connect(self.address).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream.write_all(text.as_ref()).unwrap();
        stream
    }

    /// Returns the response to a request for the host `a.test`. Each header ends with CRLF.
    pub(super) fn call(&self, line: &str, headers: &str) -> String {
        message(&mut self.send(format!("{line} HTTP/1.1\r\nHost: a.test\r\n{headers}\r\n")))
    }
}

impl Drop for Harness {
    fn drop(&mut self) {
        self.runtime.block_on(self.proxy.stop());
    }
}

pub(super) fn route(name: &str, rule: Rule, backends: &[&Backend]) -> HttpRoute {
    let backends = backends.iter().copied().cloned().collect();
    HttpRoute {
        name: name.into(),
        entry_points: vec!["web".into()],
        tls: false,
        rule,
        middlewares: Vec::new(),
        service: Service { backends, ..Service::default() },
    }
}

/// Reads up to `end`, or until the connection closes.
pub(super) fn until(stream: &mut impl Read, end: &str) -> String {
    let (mut bytes, mut byte) = (Vec::new(), [0]);
    while !bytes.ends_with(end.as_bytes()) && stream.read(&mut byte).is_ok_and(|read| read == 1) {
        bytes.push(byte[0]);
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Reads one request or response. It is empty if the connection closes.
pub(super) fn message(stream: &mut impl Read) -> String {
    let mut text = until(stream, "\r\n\r\n");
    let head = text.to_lowercase();
    if let Some(length) = head.lines().find_map(|line| line.strip_prefix("content-length: ")) {
        drop(stream.take(length.parse().unwrap()).read_to_string(&mut text));
    } else if head.contains("transfer-encoding: chunked") {
        text += &until(stream, "0\r\n\r\n");
    }
    text
}

pub(super) fn code(response: &str) -> &str {
    response.get(9..12).unwrap_or(response)
}

pub(super) fn is_closed(stream: &mut TcpStream) -> bool {
    match stream.read_to_end(&mut Vec::new()) {
        Ok(_) => true,
        Err(error) => error.kind() == std::io::ErrorKind::ConnectionReset,
    }
}

pub(super) fn respond(stream: &mut impl Write, body: &str) {
    let response = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    drop(stream.write_all(response.as_bytes()));
}

/// Runs `serve` on a thread for each connection. Also returns the number of open connections.
pub(super) fn instance(
    alloc: &str,
    serve: impl Fn(&mut TcpStream) + Send + Sync + 'static,
) -> (Backend, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let backend = Backend { address: listener.local_addr().unwrap(), alloc: alloc.into() };
    let (serve, open) = (Arc::new(serve), Arc::new(AtomicUsize::new(0)));
    let count = Arc::clone(&open);
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let (serve, count) = (Arc::clone(&serve), Arc::clone(&count));
            count.fetch_add(1, Ordering::SeqCst);
            std::thread::spawn(move || {
                serve(&mut stream);
                count.fetch_sub(1, Ordering::SeqCst);
            });
        }
    });
    (backend, open)
}

/// An instance that responds with the request, and then its own name.
pub(super) fn echo(name: &'static str) -> (Backend, Arc<AtomicUsize>) {
    instance(name, move |stream| {
        while let Some(request) = Some(message(stream)).filter(|request| !request.is_empty()) {
            respond(stream, &(request + name));
        }
    })
}

pub(super) fn eventually(condition: &str, mut holds: impl FnMut() -> bool) {
    let started = clock::monotonic();
    while !holds() {
        assert!(started.elapsed() < TIMEOUT, "timed out waiting until {condition}");
        std::thread::park_timeout(Duration::from_millis(5));
    }
}
