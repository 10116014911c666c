//! The access log and the metrics of routes.
//!
//! Each worker has its own counters for a route, so a request costs a few uncontended additions.
//! A log line has no query and no header but `User-Agent`, because those often contain secrets.

mod counters;
mod log;

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::time::Instant;

use http::header::USER_AGENT;
use http::{HeaderValue, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Body as _;
use stead_routes::access_log::Entry;
pub use stead_routes::statistics::Statistics;
use stead_routes::table::Table;
use stead_routes::udp::UdpRoute;
use stead_sys::clock;
use stead_sys::text::escape_controls;

use self::counters::Counters;
pub use self::log::LOG_FILES;
use self::log::{Log, Writer};
use crate::body::{Body, Request, Response};
use crate::context::Context;
use crate::front::UNKNOWN;

/// More workers than this share counters.
const SHARDS: usize = 4;
/// Longer fields of a log line are cut.
const MAX_PATH_BYTES: usize = 1_024;
const MAX_FIELD_BYTES: usize = 256;
/// The status that nginx and Traefik record if the client disconnects before the response.
const CLIENT_CLOSED: u16 = 499;

static NEXT_SHARD: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static SHARD: usize = NEXT_SHARD.fetch_add(1, Relaxed) % SHARDS;
}

/// Extension of a response with the name of the user whom a middleware authenticated.
#[derive(Debug, Clone)]
pub(crate) struct UserName(pub(crate) HeaderValue);

/// Owner of the log and all counters. It belongs to the main thread, and is dropped before exit.
#[derive(Debug)]
pub struct Observer {
    log_dir: PathBuf,
    log: Arc<Log>,
    /// `None` until the log is first enabled.
    writer: Option<Writer>,
    routes: HashMap<String, Recorder>,
}

impl Observer {
    /// `log_dir` is the only directory that the process can write.
    pub fn new(log_dir: &Path) -> Self {
        let (log, routes) = (Arc::default(), HashMap::new());
        Self { log_dir: log_dir.to_owned(), log, writer: None, routes }
    }

    /// Applies a new table. Calls of [`Self::route`] for its routes follow.
    pub fn configure(&mut self, table: &Table) {
        self.configure_with(table, &[]);
    }

    pub(crate) fn configure_with(&mut self, table: &Table, udp: &[UdpRoute]) {
        let udp = udp.iter().map(|route| route.name.as_str());
        let http = table.http.iter().map(|route| route.name.as_str());
        let names: HashSet<&str> =
            http.chain(udp).chain(table.tcp.iter().map(|it| it.name.as_str())).collect();
        self.routes.retain(|name, _| name.is_empty() || names.contains(name.as_str()));
        if table.access_log.is_some() && self.writer.is_none() {
            // Without a thread, the lines are counted as dropped.
            self.writer = Writer::start(&self.log, self.log_dir.clone()).ok();
        }
        self.log.max_file_bytes.store(table.access_log.map_or(0, |log| log.max_bytes), Relaxed);
    }

    /// Returns the recorder of an HTTP or TCP route. The empty name stands for no route.
    pub fn route(&mut self, name: &str) -> Recorder {
        let new = || Recorder {
            name: name.to_owned(),
            log: Arc::clone(&self.log),
            shards: std::array::from_fn(|_| Arc::default()),
        };
        self.routes.entry(name.to_owned()).or_insert_with(new).clone()
    }

    /// Returns the current counters.
    pub fn statistics(&self) -> Statistics {
        let dropped_log_lines = self.log.dropped_lines.load(Relaxed);
        let mut statistics = Statistics { dropped_log_lines, ..Statistics::default() };
        for (name, recorder) in &self.routes {
            let total = statistics.routes.entry(name.clone()).or_default();
            for shard in &recorder.shards {
                total.add(&shard.read());
            }
        }
        statistics
    }
}

/// Records the traffic of one route. All workers share it.
#[derive(Debug, Clone)]
pub struct Recorder {
    name: String,
    log: Arc<Log>,
    shards: [Arc<Counters>; SHARDS],
}

fn field(bytes: &[u8], max_bytes: usize) -> String {
    let text = String::from_utf8_lossy(&bytes[..bytes.len().min(max_bytes)]);
    escape_controls(&text, &[]).into_owned()
}

impl Recorder {
    /// Starts the record of a request, before the middlewares.
    pub fn request(&self, request: &Request, context: &Context<'_>) -> Exchange {
        let mut exchange = self.start(context);
        exchange.is_unanswered = true;
        if let Some(Line { entry, .. }) = exchange.line.as_deref_mut() {
            entry.protocol = format!("{:?}", request.version());
            entry.method = field(request.method().as_str().as_bytes(), MAX_FIELD_BYTES);
            entry.path = field(request.uri().path().as_bytes(), MAX_PATH_BYTES);
            let agent = request.headers().get(USER_AGENT).map(HeaderValue::as_bytes);
            entry.user_agent = field(agent.unwrap_or_default(), MAX_FIELD_BYTES);
            entry.status = CLIENT_CLOSED;
        }
        exchange
    }

    /// Starts the record of a connection to a TCP route.
    pub fn connection(&self, context: &Context<'_>) -> Exchange {
        self.start_transport("TCP", context)
    }

    /// Starts the record of a session of a UDP route.
    pub(crate) fn session(&self, context: &Context<'_>) -> Exchange {
        self.start_transport("UDP", context)
    }

    fn start_transport(&self, protocol: &str, context: &Context<'_>) -> Exchange {
        let mut exchange = self.start(context);
        exchange.counters.connections.fetch_add(1, Relaxed);
        if let Some(Line { entry, .. }) = exchange.line.as_deref_mut() {
            protocol.clone_into(&mut entry.protocol);
        }
        exchange.describe(context);
        exchange
    }

    fn start(&self, context: &Context<'_>) -> Exchange {
        let counters = Arc::clone(&self.shards[SHARD.with(|shard| *shard)]);
        counters.open.fetch_add(1, Relaxed);
        let line = (self.log.max_file_bytes.load(Relaxed) > 0).then(|| {
            let entry = Entry {
                route: self.name.clone(),
                client: match context.client {
                    UNKNOWN => format!("unknown@{}", context.peer.ip()),
                    client => client.to_string(),
                },
                tls: context.tls,
                host: field(context.host.as_bytes(), MAX_FIELD_BYTES),
                ..Entry::default()
            };
            Box::new(Line { entry, log: Arc::clone(&self.log), body_bytes: None })
        });
        Exchange { counters, started: clock::monotonic(), is_unanswered: false, line }
    }
}

/// The record of one request or TCP connection. It is dropped when the response body or the tunnel
/// ends, or without a call of [`Self::respond`] if the client disconnects.
#[derive(Debug)]
pub struct Exchange {
    counters: Arc<Counters>,
    started: Instant,
    is_unanswered: bool,
    line: Option<Box<Line>>,
}

#[derive(Debug)]
struct Line {
    entry: Entry,
    log: Arc<Log>,
    /// Bytes of the request's body so far.
    body_bytes: Option<Arc<AtomicU64>>,
}

impl Exchange {
    /// Counts the body of `request` while it is read.
    pub fn count_body(&mut self, request: &mut Request) {
        if request.body().is_end_stream() {
            return;
        }
        let counters = Arc::clone(&self.counters);
        let own = self.line.as_mut().map(|it| Arc::clone(it.body_bytes.get_or_insert_default()));
        let body = std::mem::take(request.body_mut()).inspect_frame(move |frame| {
            let bytes = frame.data_ref().map_or(0, |data| data.len() as u64);
            for counter in [&counters.received_bytes].into_iter().chain(own.as_deref()) {
                counter.fetch_add(bytes, Relaxed);
            }
        });
        *request.body_mut() = Body::boxed(body);
    }

    /// Records the head of the response, after the middlewares.
    pub fn respond(&mut self, response: &Response, context: &Context<'_>) {
        self.is_unanswered = false;
        self.counters.respond(response.status(), clock::monotonic() - self.started);
        if let Some(Line { entry, .. }) = self.line.as_deref_mut() {
            entry.status = response.status().as_u16();
            let user = response.extensions().get::<UserName>().map(|name| name.0.as_bytes());
            entry.user = field(user.unwrap_or_default(), MAX_FIELD_BYTES);
        }
        self.describe(context);
    }

    /// Records the instance and the failure that `context` has now.
    pub fn describe(&mut self, context: &Context<'_>) {
        if let Some(Line { entry, .. }) = self.line.as_deref_mut() {
            entry.backend = context.backend.get().map(|it| it.to_string()).unwrap_or_default();
            context.failure.get().unwrap_or_default().clone_into(&mut entry.error);
        }
    }

    /// Records the cause that ends a session.
    pub(crate) fn fail(&mut self, cause: &str) {
        if let Some(line) = &mut self.line {
            cause.clone_into(&mut line.entry.error);
        }
    }

    /// Counts bytes for the client.
    pub fn sent(&mut self, bytes: u64) {
        self.counters.sent_bytes.fetch_add(bytes, Relaxed);
        if let Some(line) = &mut self.line {
            line.entry.sent_bytes += bytes;
        }
    }

    /// Counts bytes from the client of a tunnel.
    pub fn received(&mut self, bytes: u64) {
        self.counters.received_bytes.fetch_add(bytes, Relaxed);
        if let Some(line) = &mut self.line {
            line.entry.received_bytes += bytes;
        }
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        self.counters.open.fetch_sub(1, Relaxed);
        if self.is_unanswered {
            let status = StatusCode::from_u16(CLIENT_CLOSED).unwrap_or_default();
            self.counters.respond(status, clock::monotonic() - self.started);
        }
        let Some(line) = self.line.take() else { return };
        let Line { mut entry, log, body_bytes } = *line;
        let now = jiff::Timestamp::from_nanosecond(clock::unix_nanos().into()).unwrap_or_default();
        entry.time = format!("{now:.3}");
        let duration = clock::monotonic() - self.started;
        entry.duration_us = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        entry.received_bytes += body_bytes.map_or(0, |bytes| bytes.load(Relaxed));
        let mut json = Vec::with_capacity(512);
        if serde_json::to_writer(&mut json, &entry).is_ok() {
            json.push(b'\n');
            log.push(&json);
        }
    }
}
