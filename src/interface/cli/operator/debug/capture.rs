//! Copies API responses and streams into a bundle. Everything passes through the redactor.

use std::cell::RefCell;
use std::io::{self, Write as _};
use std::time::Duration;

use serde_json::{Value, json};
use stead_sys::error;
use stead_sys::tasks::CancellationToken;

use super::bundle::Bundle;
use super::redact::Redactor;
use crate::client::{Client, Query};
use crate::output;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// A stream is cut after this many bytes.
const MAX_STREAM_BYTES: usize = 256 << 20;

/// Endpoints that are read once, by file name.
const CLUSTER: [(&str, &str); 6] = [
    ("agent-self", "/v1/agent/self"),
    ("leader", "/v1/status/leader"),
    ("members", "/v1/agent/members"),
    ("namespaces", "/v1/namespaces"),
    ("nodes", "/v1/nodes"),
    ("regions", "/v1/regions"),
];

/// Endpoints that are read at every interval. The lists contain summaries, not specifications.
const STATE: [(&str, &str); 11] = [
    ("allocations", "/v1/allocations"),
    ("csi-plugins", "/v1/plugins"),
    ("csi-volumes", "/v1/volumes"),
    ("deployments", "/v1/deployments"),
    ("evaluations", "/v1/evaluations"),
    ("jobs", "/v1/jobs"),
    ("metrics", "/v1/metrics"),
    ("nodes", "/v1/nodes"),
    ("operator-autopilot-health", "/v1/operator/autopilot/health"),
    ("operator-raft", "/v1/operator/raft/configuration"),
    ("operator-scheduler", "/v1/operator/scheduler/configuration"),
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
        for (name, path) in CLUSTER {
            self.json(&format!("cluster/{name}.json"), path, &self.query).await?;
        }
        Ok(())
    }

    pub(super) async fn state(&self, number: u32) -> io::Result<()> {
        let requests = STATE.map(|(name, path)| async move {
            let mut query = self.query.clone();
            query.extend(name.starts_with("csi-").then_some(("type", "csi")));
            self.json(&format!("interval/{number:04}/{name}.json"), path, &query).await
        });
        futures::future::try_join_all(requests).await.map(drop)
    }

    /// Returns the unredacted response, or a description of the failure.
    async fn get(&self, path: &str, query: &Query<'_>) -> Result<Value, String> {
        match tokio::time::timeout(REQUEST_TIMEOUT, self.client.get_json(path, query)).await {
            Ok(response) => response.map_err(|error| error::chain(&error)),
            Err(_) => Err("the request timed out".to_owned()),
        }
    }

    pub(super) async fn json(&self, file: &str, path: &str, query: &Query<'_>) -> io::Result<()> {
        let value = self.get(path, query).await.unwrap_or_else(|error| self.failure(file, &error));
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
        path: &str,
        query: &Query<'_>,
        stop: &CancellationToken,
    ) -> io::Result<()> {
        let mut out = self.bundle.file(file)?;
        let is_json = stead_sys::text::has_extension(file, &["json"]);
        let copy = async {
            let mut chunks = self.client.stream(path, query).await.map_err(|e| error::chain(&e))?;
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
