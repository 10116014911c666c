//! Clients that continuously write and read on one host each, and record every response.

use std::collections::HashMap;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use serde_json::{Value as Json, json};

use super::history::{Nanos, Operation, Outcome, Request, Value, Version};
use super::rng::Rng;

/// Request timeout. The outcome of a request that times out is unknown.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause between a client's requests, which leaves CPU time for the servers.
const REQUEST_PAUSE: Duration = Duration::from_millis(8);
/// Keys that all clients write to.
const SHARED_KEYS: [&str; 6] = ["var/a", "var/b", "var/c", "var/d", "job/a", "job/b"];

/// State shared by all clients.
pub(super) struct Recorder {
    start: Instant,
    last_value: AtomicU64,
    is_over: AtomicBool,
    history: Mutex<Vec<Operation>>,
}

impl Recorder {
    pub(super) fn new() -> Self {
        let (last_value, is_over) = (AtomicU64::new(0), AtomicBool::new(false));
        Self { start: Instant::now(), last_value, is_over, history: Mutex::default() }
    }

    fn now(&self) -> Nanos {
        self.start.elapsed().as_nanos().try_into().unwrap()
    }

    /// Stops each client after its current request.
    pub(super) fn close(&self) {
        self.is_over.store(true, Ordering::Relaxed);
    }

    pub(super) fn history(&self) -> Vec<Operation> {
        self.history.lock().unwrap().clone()
    }
}

/// A client. It talks to the agent in its thread's network namespace.
pub(super) struct Client<'a> {
    pub number: usize,
    pub recorder: &'a Recorder,
}

impl Client<'_> {
    /// Sends random requests until the recorder is closed.
    pub(super) fn work(&self, mut rng: Rng) {
        let mut seen: HashMap<&str, u64> = HashMap::new();
        while !self.recorder.is_over.load(Ordering::Relaxed) {
            let value = self.recorder.last_value.fetch_add(1, Ordering::Relaxed) + 1;
            let key = rng.one_of(&SHARED_KEYS);
            let last = seen.get(key).copied().unwrap_or_default();
            let outcome = match rng.below(10) {
                0..3 => self.request(key, Request::Put(value)),
                3..5 => self.request(key, Request::Swap(last, value)),
                5..8 => self.request(key, Request::Get),
                8 => self.request(key, Request::GetStale),
                // No other write goes to this key, so a lost write cannot be masked.
                _ => self.request(&format!("var/once/{value}"), Request::Put(value)),
            };
            match outcome {
                Outcome::Written(index) | Outcome::Found(Some((_, index))) => {
                    seen.insert(key, index);
                }
                Outcome::Found(None) | Outcome::Unknown => {}
            }
            std::thread::park_timeout(REQUEST_PAUSE);
        }
    }

    /// Sends a request and records its outcome.
    pub(super) fn request(&self, key: &str, act: Request) -> Outcome {
        let began = self.recorder.now();
        let outcome = perform(key, act).unwrap_or(Outcome::Unknown);
        let ended = self.recorder.now();
        let (client, key) = (self.number, key.to_owned());
        let operation = Operation { client, key, request: act, outcome, began, ended };
        self.recorder.history.lock().unwrap().push(operation);
        outcome
    }
}

/// Performs an operation on the local agent. Returns `None` if the outcome is unknown.
fn perform(key: &str, act: Request) -> Option<Outcome> {
    let (kind, name) = key.split_once('/').unwrap();
    if kind == "var" { variable_operation(name, act) } else { job_operation(name, act) }
}

fn variable_operation(name: &str, act: Request) -> Option<Outcome> {
    let path = format!("/v1/var/{name}");
    let put = |value: Value, query: &str| {
        let body = json!({ "Items": { "value": value.to_string() } });
        request("PUT", &format!("{path}{query}"), &body.to_string())
    };
    let (status, body) = match act {
        Request::Get => request("GET", &path, ""),
        Request::GetStale => request("GET", &format!("{path}?stale"), ""),
        Request::Put(value) => put(value, ""),
        Request::Swap(index, value) => put(value, &format!("?cas={index}")),
    }?;
    let version = || version(&body["Items"]["value"], &body["ModifyIndex"]);
    match (act, status) {
        (Request::Put(_) | Request::Swap(..), 200) => Some(Outcome::Written(version()?.1)),
        (Request::Swap(..), 409) if body["ModifyIndex"] == 0 => Some(Outcome::Found(None)),
        (Request::Get | Request::GetStale, 200) | (Request::Swap(..), 409) => {
            Some(Outcome::Found(Some(version()?)))
        }
        (Request::Get | Request::GetStale, 404) => Some(Outcome::Found(None)),
        _ => None,
    }
}

/// Uses a job with no instances, which stores the value in its metadata.
fn job_operation(name: &str, act: Request) -> Option<Outcome> {
    let put = |value: Value, index: Option<u64>| {
        let task = json!({ "Name": "t", "Driver": "raw_exec", "Config": { "command": "true" } });
        let job = json!({
            "ID": name,
            "Datacenters": ["dc1"],
            "Meta": { "value": value.to_string() },
            "TaskGroups": [{ "Name": "g", "Count": 0, "Tasks": [task] }],
        });
        let (is_swap, index) = (index.is_some(), index.unwrap_or_default());
        let body = json!({ "Job": job, "EnforceIndex": is_swap, "JobModifyIndex": index });
        request("PUT", "/v1/jobs", &body.to_string())
    };
    let path = format!("/v1/job/{name}");
    let (status, body) = match act {
        Request::Get => request("GET", &path, ""),
        Request::GetStale => request("GET", &format!("{path}?stale"), ""),
        Request::Put(value) => put(value, None),
        Request::Swap(index, value) => put(value, Some(index)),
    }?;
    match (act, status) {
        (Request::Put(_) | Request::Swap(..), 200) => {
            Some(Outcome::Written(body["JobModifyIndex"].as_u64()?))
        }
        (Request::Get | Request::GetStale, 200) => {
            Some(Outcome::Found(Some(version(&body["Meta"]["value"], &body["JobModifyIndex"])?)))
        }
        (Request::Get | Request::GetStale, 404) => Some(Outcome::Found(None)),
        // A failed job swap does not report the current value.
        _ => None,
    }
}

fn version(value: &Json, index: &Json) -> Option<Version> {
    Some((value.as_str()?.parse().ok()?, index.as_u64()?))
}

/// Sends one request on a new connection. Returns the status and the JSON body, if any.
pub(super) fn request(method: &str, target: &str, body: &str) -> Option<(u16, Json)> {
    let deadline = Instant::now() + REQUEST_TIMEOUT;
    let address = (Ipv4Addr::LOCALHOST, 4646).into();
    let mut stream = TcpStream::connect_timeout(&address, REQUEST_TIMEOUT).ok()?;
    let length = body.len();
    let head = format!("{method} {target} HTTP/1.0\r\nContent-Length: {length}\r\n\r\n");
    stream.write_all(format!("{head}{body}").as_bytes()).ok()?;
    let mut received = Vec::new();
    let mut chunk = [0; 4096];
    loop {
        let left =
            deadline.checked_duration_since(Instant::now()).filter(|left| !left.is_zero())?;
        stream.set_read_timeout(Some(left)).ok()?;
        match stream.read(&mut chunk).ok()? {
            0 => break,
            length => received.extend_from_slice(&chunk[..length]),
        }
    }
    let received = String::from_utf8(received).ok()?;
    let (head, body) = received.split_once("\r\n\r\n")?;
    let status = head.split(' ').nth(1)?.parse().ok()?;
    Some((status, serde_json::from_str(body).unwrap_or_default()))
}
