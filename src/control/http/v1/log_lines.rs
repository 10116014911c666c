//! `/v1/client/fs/logs/<id>?type=merged`: a task's stdout and stderr as lines with times. Nomad has
//! no equivalent.

use axum::body::Bytes;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::stream::BoxStream;
use serde_json::json;

use crate::error::HttpError;
use crate::node_api::NodeApiResult;
use crate::query::Query;

/// Selects lines of a task. Times are in Unix nanoseconds, and apply after `tail`.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct LinesRequest {
    /// Name of the task.
    pub task: String,
    /// Number of existing lines, counted from the end.
    pub tail: Option<usize>,
    /// Whether `tail` counts for each stream.
    pub is_tail_per_stream: bool,
    /// Time of the first line.
    pub since: Option<i64>,
    /// Time of the last line.
    pub until: Option<i64>,
    /// Whether to wait for more lines until the task is dead.
    pub follow: bool,
}

/// A line, or a part of a long or unfinished one.
#[derive(Debug, Clone)]
pub struct LogLine {
    /// `stdout` or `stderr`.
    pub stream: &'static str,
    /// In Unix nanoseconds.
    pub time: i64,
    /// Includes the line break.
    pub data: Vec<u8>,
}

/// Batches of lines, oldest first.
pub type LogLines = BoxStream<'static, NodeApiResult<Vec<LogLine>>>;

fn number<T: std::str::FromStr>(query: &Query, key: &str) -> Result<Option<T>, HttpError> {
    let parsed = query.non_empty(key).map(str::parse).transpose();
    parsed.map_err(|_| HttpError::bad_request(format!("invalid {key}: expected a whole number")))
}

pub(super) fn request(query: &Query, task: &str) -> Result<LinesRequest, HttpError> {
    Ok(LinesRequest {
        task: task.to_owned(),
        tail: number(query, "tail")?,
        is_tail_per_stream: query.flag("per_stream", false)?,
        since: number(query, "since")?,
        until: number(query, "until")?,
        follow: query.flag("follow", false)?,
    })
}

/// Returns one frame for each line.
pub(super) fn encode(lines: &[LogLine]) -> Bytes {
    let frame = |line: &LogLine| {
        let data = STANDARD.encode(&line.data);
        json!({ "Stream": line.stream, "Times": [line.time], "Data": data }).to_string()
    };
    lines.iter().map(frame).collect::<String>().into()
}
