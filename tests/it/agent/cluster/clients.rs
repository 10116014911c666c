//! Clients that continuously write and read on one host each, and record every response.

use std::collections::HashMap;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use serde_json::{Value as Json, json};

use super::history::{Act, Moment, Operation, Told, Value, Version};
use super::rng::Dice;

/// Request timeout. The outcome of a request that times out is unknown.
const PATIENCE: Duration = Duration::from_secs(3);
/// Pause between a client's requests, which leaves CPU time for the servers.
const BREATH: Duration = Duration::from_millis(8);
/// Keys that all clients write to.
const SHARED: [&str; 6] = ["var/a", "var/b", "var/c", "var/d", "job/a", "job/b"];

/// State shared by all clients.
pub(super) struct Notebook {
    start: Instant,
    last_value: AtomicU64,
    is_over: AtomicBool,
    history: Mutex<Vec<Operation>>,
}

impl Notebook {
    pub(super) fn new() -> Self {
        let (last_value, is_over) = (AtomicU64::new(0), AtomicBool::new(false));
        Self { start: Instant::now(), last_value, is_over, history: Mutex::default() }
    }

    fn now(&self) -> Moment {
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
    pub notebook: &'a Notebook,
}

impl Client<'_> {
    /// Sends random requests until the recorder is closed.
    pub(super) fn work(&self, mut dice: Dice) {
        let mut seen: HashMap<&str, u64> = HashMap::new();
        while !self.notebook.is_over.load(Ordering::Relaxed) {
            let value = self.notebook.last_value.fetch_add(1, Ordering::Relaxed) + 1;
            let key = dice.one_of(&SHARED);
            let last = seen.get(key).copied().unwrap_or_default();
            let told = match dice.below(10) {
                0..3 => self.ask(key, Act::Put(value)),
                3..5 => self.ask(key, Act::Swap(last, value)),
                5..8 => self.ask(key, Act::Get),
                8 => self.ask(key, Act::GetStale),
                // No other write goes to this key, so a lost write cannot be masked.
                _ => self.ask(&format!("var/once/{value}"), Act::Put(value)),
            };
            match told {
                Told::Written(index) | Told::Found(Some((_, index))) => {
                    seen.insert(key, index);
                }
                Told::Found(None) | Told::Nothing => {}
            }
            std::thread::park_timeout(BREATH);
        }
    }

    /// Sends a request and records its outcome.
    pub(super) fn ask(&self, key: &str, act: Act) -> Told {
        let began = self.notebook.now();
        let told = answer(key, act).unwrap_or(Told::Nothing);
        let ended = self.notebook.now();
        let (client, key) = (self.number, key.to_owned());
        let operation = Operation { client, key, act, told, began, ended };
        self.notebook.history.lock().unwrap().push(operation);
        told
    }
}

/// Performs an operation on the local agent. Returns `None` if the outcome is unknown.
fn answer(key: &str, act: Act) -> Option<Told> {
    let (kind, name) = key.split_once('/').unwrap();
    if kind == "var" { ask_variable(name, act) } else { ask_job(name, act) }
}

fn ask_variable(name: &str, act: Act) -> Option<Told> {
    let path = format!("/v1/var/{name}");
    let put = |value: Value, query: &str| {
        let body = json!({ "Items": { "value": value.to_string() } });
        ask("PUT", &format!("{path}{query}"), &body.to_string())
    };
    let (status, body) = match act {
        Act::Get => ask("GET", &path, ""),
        Act::GetStale => ask("GET", &format!("{path}?stale"), ""),
        Act::Put(value) => put(value, ""),
        Act::Swap(index, value) => put(value, &format!("?cas={index}")),
    }?;
    let version = || version(&body["Items"]["value"], &body["ModifyIndex"]);
    match (act, status) {
        (Act::Put(_) | Act::Swap(..), 200) => Some(Told::Written(version()?.1)),
        (Act::Swap(..), 409) if body["ModifyIndex"] == 0 => Some(Told::Found(None)),
        (Act::Get | Act::GetStale, 200) | (Act::Swap(..), 409) => {
            Some(Told::Found(Some(version()?)))
        }
        (Act::Get | Act::GetStale, 404) => Some(Told::Found(None)),
        _ => None,
    }
}

/// Uses a job with no instances, which stores the value in its metadata.
fn ask_job(name: &str, act: Act) -> Option<Told> {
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
        ask("PUT", "/v1/jobs", &body.to_string())
    };
    let path = format!("/v1/job/{name}");
    let (status, body) = match act {
        Act::Get => ask("GET", &path, ""),
        Act::GetStale => ask("GET", &format!("{path}?stale"), ""),
        Act::Put(value) => put(value, None),
        Act::Swap(index, value) => put(value, Some(index)),
    }?;
    match (act, status) {
        (Act::Put(_) | Act::Swap(..), 200) => Some(Told::Written(body["JobModifyIndex"].as_u64()?)),
        (Act::Get | Act::GetStale, 200) => {
            Some(Told::Found(Some(version(&body["Meta"]["value"], &body["JobModifyIndex"])?)))
        }
        (Act::Get | Act::GetStale, 404) => Some(Told::Found(None)),
        // A failed job swap does not report the current value.
        _ => None,
    }
}

fn version(value: &Json, index: &Json) -> Option<Version> {
    Some((value.as_str()?.parse().ok()?, index.as_u64()?))
}

/// Sends one request on a new connection. Returns the status and the JSON body, if any.
pub(super) fn ask(method: &str, target: &str, body: &str) -> Option<(u16, Json)> {
    let deadline = Instant::now() + PATIENCE;
    let address = (Ipv4Addr::LOCALHOST, 4646).into();
    let mut stream = TcpStream::connect_timeout(&address, PATIENCE).ok()?;
    let length = body.len();
    let head = format!("{method} {target} HTTP/1.0\r\nContent-Length: {length}\r\n\r\n");
    stream.write_all(format!("{head}{body}").as_bytes()).ok()?;
    let mut heard = Vec::new();
    let mut piece = [0; 4096];
    loop {
        let left =
            deadline.checked_duration_since(Instant::now()).filter(|left| !left.is_zero())?;
        stream.set_read_timeout(Some(left)).ok()?;
        match stream.read(&mut piece).ok()? {
            0 => break,
            length => heard.extend_from_slice(&piece[..length]),
        }
    }
    let heard = String::from_utf8(heard).ok()?;
    let (head, body) = heard.split_once("\r\n\r\n")?;
    let status = head.split(' ').nth(1)?.parse().ok()?;
    Some((status, serde_json::from_str(body).unwrap_or_default()))
}
