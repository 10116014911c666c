//! An HTTP server that records webhook requests.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::thread::{self, JoinHandle};

use serde_json::Value;
use stead_testkit::lab::{WAIT_TIMEOUT, isolate};

/// A recorded request.
#[derive(Debug, Clone)]
pub(crate) struct Received {
    /// The method and the target, as in `POST /hook`.
    pub request: String,
    /// The headers, with names in lower case.
    pub headers: BTreeMap<String, String>,
    pub body: String,
    /// The status of the response.
    pub status: u16,
}

#[derive(Debug, Default)]
struct Shared {
    requests: Mutex<Vec<Received>>,
    arrived: Condvar,
    status: AtomicU16,
    /// Further header lines, and the body.
    content: Mutex<(&'static str, &'static str)>,
    is_stopped: AtomicBool,
}

/// The server. It stops when dropped.
#[derive(Debug)]
pub(crate) struct Receiver {
    listener: Arc<TcpListener>,
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

impl Receiver {
    /// Listens on a free port of the loopback interface.
    pub(crate) fn start() -> Self {
        isolate();
        Self::on(TcpListener::bind("127.0.0.1:0").unwrap())
    }

    /// Serves a listener, which may be in another network namespace.
    pub(crate) fn on(listener: TcpListener) -> Self {
        let listener = Arc::new(listener);
        let shared = Arc::new(Shared { status: AtomicU16::new(200), ..Shared::default() });
        let (socket, state) = (Arc::clone(&listener), Arc::clone(&shared));
        let thread = thread::spawn(move || {
            while !state.is_stopped.load(Ordering::SeqCst) {
                // A sender that is killed leaves an incomplete request.
                drop(socket.accept().and_then(|(stream, _)| serve(&stream, &state)));
            }
        });
        Self { listener, shared, thread: Some(thread) }
    }

    /// Returns the URL for `stead alert add webhook <url>`.
    pub(crate) fn url(&self) -> String {
        format!("http://{}/hook", self.listener.local_addr().unwrap())
    }

    /// Sets the status of the following responses.
    pub(crate) fn respond_with(&self, status: u16) {
        self.shared.status.store(status, Ordering::SeqCst);
    }

    /// Sets the following responses. Each line of `headers` ends with CRLF.
    pub(crate) fn respond_fully(&self, status: u16, headers: &'static str, body: &'static str) {
        *self.shared.content.lock().unwrap() = (headers, body);
        self.respond_with(status);
    }

    /// Returns all requests, oldest first.
    pub(crate) fn requests(&self) -> Vec<Received> {
        self.shared.requests.lock().unwrap().clone()
    }

    /// Returns the alerts in the accepted requests with the default body, except those of
    /// `stead alert test` and those about disks, which other tests fill. Each has `Event`, `State`,
    /// `Subject`, `Title` and `Detail`.
    pub(crate) fn alerts(&self) -> Vec<Value> {
        let mut alerts = alerts_in(&self.requests());
        alerts.retain(|alert| alert["Event"] != "disk-filling");
        alerts
    }

    /// Returns the first alert of an event in a state: `firing`, `resolved` or `notice`.
    pub(crate) fn wait_for(&self, event: &str, state: &str) -> Value {
        self.wait_until(&format!("{event} ({state})"), |requests| {
            alerts_in(requests).into_iter().find(|it| it["Event"] == event && it["State"] == state)
        })
    }

    /// Waits until `find` returns a value for the requests.
    pub(crate) fn wait_until<T>(&self, what: &str, find: impl Fn(&[Received]) -> Option<T>) -> T {
        let requests = self.shared.requests.lock().unwrap();
        let waited =
            self.shared.arrived.wait_timeout_while(requests, WAIT_TIMEOUT, |it| find(it).is_none());
        let requests = waited.unwrap().0.clone();
        find(&requests).unwrap_or_else(|| panic!("timed out waiting for {what}: {requests:#?}"))
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        use std::os::fd::AsRawFd as _;

        self.shared.is_stopped.store(true, Ordering::SeqCst);
        // Interrupts `accept`.
        let how = nix::sys::socket::Shutdown::Both;
        if nix::sys::socket::shutdown(self.listener.as_raw_fd(), how).is_ok() {
            drop(self.thread.take().map(JoinHandle::join));
        }
    }
}

/// Returns the alerts in the accepted requests, except those of `stead alert test`.
pub(crate) fn alerts_in(requests: &[Received]) -> Vec<Value> {
    let accepted = requests.iter().filter(|request| request.status == 200);
    let bodies = accepted.filter_map(|request| serde_json::from_str::<Value>(&request.body).ok());
    let alerts = bodies.flat_map(|body| body["Alerts"].as_array().cloned().unwrap_or_default());
    alerts.filter(|alert| alert["Event"] != "test").collect()
}

fn serve(mut stream: &TcpStream, shared: &Shared) -> io::Result<()> {
    stream.set_read_timeout(Some(WAIT_TIMEOUT))?;
    let mut reader = BufReader::new(stream);
    let mut lines = reader.by_ref().lines().map_while(Result::ok).take_while(|it| !it.is_empty());
    let first = lines.next().ok_or(io::ErrorKind::UnexpectedEof)?;
    let header = |line: String| {
        line.split_once(':').map(|(name, value)| (name.to_lowercase(), value.trim().to_owned()))
    };
    let headers: BTreeMap<String, String> = lines.filter_map(header).collect();
    let mut body = vec![0; headers.get("content-length").map_or(0, |it| it.parse().unwrap())];
    reader.read_exact(&mut body)?;
    let status = shared.status.load(Ordering::SeqCst);
    let (extra, content) = *shared.content.lock().unwrap();
    let request = first.trim_end_matches(" HTTP/1.1").to_owned();
    let body = String::from_utf8(body).unwrap();
    shared.requests.lock().unwrap().push(Received { request, headers, body, status });
    shared.arrived.notify_all();
    let headers = format!("{extra}content-length: {}\r\nconnection: close\r\n", content.len());
    write!(stream, "HTTP/1.1 {status} Status\r\n{headers}\r\n{content}")
}
