//! Copies API responses and streams into a bundle. Everything passes through the redactor.

use std::cell::RefCell;
use std::io::{self, Write as _};
use std::time::Duration;

use serde_json::{Value, json};
use stead_api_client::{Call, v1};
use stead_sys::error;
use stead_sys::tasks::CancellationToken;

use super::bundle::Bundle;
use super::redact::Redactor;
use crate::client::Client;
use crate::output;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// A stream is cut after this many bytes.
const MAX_STREAM_BYTES: usize = 256 << 20;

type Endpoint = (&'static str, fn() -> Call);

/// Endpoints that are read once, by file name.
const CLUSTER: [Endpoint; 6] = [
    ("agent-self", || v1::agent().json()),
    ("leader", || v1::leader().json()),
    ("members", || v1::members().json()),
    ("namespaces", || v1::namespaces().json()),
    ("nodes", || v1::nodes().json()),
    ("regions", || v1::regions().json()),
];

/// Endpoints that are read at every interval. The lists contain summaries, not specifications.
const STATE: [Endpoint; 11] = [
    ("allocations", || v1::allocs().json()),
    ("csi-plugins", || v1::plugins().json()),
    ("csi-volumes", || v1::volumes().json()),
    ("deployments", || v1::deployments().json()),
    ("evaluations", || v1::evals().json()),
    ("jobs", || v1::jobs().json()),
    ("metrics", || v1::metrics().json()),
    ("nodes", || v1::nodes().json()),
    ("operator-autopilot-health", || v1::cluster_health().json()),
    ("operator-raft", || v1::raft().json()),
    ("operator-scheduler", || v1::scheduler().json()),
];

/// A running capture. A failed request is recorded in its file, and the capture continues.
#[derive(Debug)]
pub(super) struct Capture<'a> {
    pub client: &'a Client,
    pub bundle: &'a Bundle,
    pub redactor: Redactor,
    /// Parameters of every request for the state.
    pub query: Vec<(&'a str, &'a str)>,
    pub verbose: bool,
    /// Descriptions of the failed requests.
    pub failures: RefCell<Vec<String>>,
}

impl Capture<'_> {
    pub(super) async fn cluster(&self) -> io::Result<()> {
        for (name, call) in CLUSTER {
            self.json(&format!("cluster/{name}.json"), call().query(&self.query)).await?;
        }
        Ok(())
    }

    pub(super) async fn state(&self, number: u32) -> io::Result<()> {
        let requests = STATE.map(|(name, call)| async move {
            let mut query = self.query.clone();
            query.extend(name.starts_with("csi-").then_some(("type", "csi")));
            self.json(&format!("interval/{number:04}/{name}.json"), call().query(&query)).await
        });
        futures::future::try_join_all(requests).await.map(drop)
    }

    /// Returns the unredacted response, or a description of the failure.
    async fn get(&self, call: Call) -> Result<Value, String> {
        match tokio::time::timeout(REQUEST_TIMEOUT, call.send(self.client)).await {
            Ok(response) => response.map_err(|error| error::chain(&error)),
            Err(_) => Err("the request timed out".to_owned()),
        }
    }

    pub(super) async fn json(&self, file: &str, call: Call) -> io::Result<()> {
        let value = self.get(call).await.unwrap_or_else(|error| self.failure(file, &error));
        self.write_json(file, value)
    }

    pub(super) fn write_json(&self, file: &str, mut value: Value) -> io::Result<()> {
        if self.verbose {
            output::note(format!("writing {file}"));
        }
        self.redactor.json(&mut value);
        self.bundle.file(file)?.write_all(format!("{value:#}\n").as_bytes())
    }

    fn failure(&self, file: &str, error: &str) -> Value {
        let error = self.redactor.text(error);
        self.failures.borrow_mut().push(format!("{file}: {error}"));
        json!({ "Error": error })
    }

    /// Copies lines until the stream ends or `stop` is cancelled. The lines of a `.json` file are
    /// JSON objects.
    pub(super) async fn stream(
        &self,
        file: &str,
        call: Call,
        stop: &CancellationToken,
    ) -> io::Result<()> {
        let mut out = self.bundle.file(file)?;
        let is_json = stead_sys::text::has_extension(file, &["json"]);
        let copy = async {
            let mut chunks = self.client.open(call).await.map_err(|e| error::chain(&e))?;
            let (mut pending, mut total) = (Vec::new(), 0);
            while let Some(chunk) = chunks.next().await.map_err(|e| error::chain(&e))? {
                total += chunk.len();
                if total > MAX_STREAM_BYTES {
                    return Err(format!("cut after {} MiB", MAX_STREAM_BYTES >> 20));
                }
                pending.extend_from_slice(&chunk);
                // Only whole lines are written, because half of a secret would not be recognized.
                let end = pending.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
                let lines: Vec<u8> = pending.drain(..end).collect();
                let lines = self.redact_lines(&String::from_utf8_lossy(&lines), is_json);
                out.write_all(lines.as_bytes()).map_err(|error| error.to_string())?;
            }
            Ok(())
        };
        let result = stop.run_until_cancelled(copy).await;
        match result {
            Some(Err(error)) => writeln!(out, "{}", self.failure(file, &error)),
            Some(Ok(())) | None => Ok(()),
        }
    }

    fn redact_lines(&self, lines: &str, is_json: bool) -> String {
        if !is_json {
            return self.redactor.text(lines);
        }
        let values = lines.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        // An empty object is a heartbeat.
        let events = values.filter(|value| value.get("Events").is_some()).map(|mut value| {
            self.redactor.json(&mut value);
            value.to_string() + "\n"
        });
        events.collect()
    }
}
