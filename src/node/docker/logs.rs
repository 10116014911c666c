//! The parameters and the stream format of logs. Pure: no I/O, clock or randomness.

use std::io::Write as _;

use crate::error::ApiError;
use crate::query::Query;
use crate::types::{LogLine, LogQuery};

const HEADER_BYTES: usize = 8;

pub(crate) fn parse(query: &Query) -> Result<LogQuery, ApiError> {
    let (stdout, stderr) = (query.is_set("stdout"), query.is_set("stderr"));
    if !stdout && !stderr {
        return Err(ApiError::Invalid("you must choose at least one stream".to_owned()));
    }
    Ok(LogQuery {
        stdout,
        stderr,
        follow: query.is_set("follow"),
        // As in Docker, anything but a count means all lines.
        tail: query.text("tail").parse().ok(),
        since: query.time("since")?,
        until: query.time("until")?,
    })
}

/// Encodes one frame per line: the stream's number, three zero bytes, the big-endian length and the
/// data. Timestamps have a fixed width, on which clients rely.
pub(crate) fn frames(lines: &[LogLine], has_timestamps: bool) -> Vec<u8> {
    let mut bytes = Vec::new();
    for line in lines {
        let start = bytes.len();
        bytes.extend([1 + u8::from(line.is_stderr), 0, 0, 0, 0, 0, 0, 0]);
        if has_timestamps {
            let time = jiff::Timestamp::from_nanosecond(line.time.0.into()).unwrap_or_default();
            write!(bytes, "{time:.9} ").unwrap_or_default();
        }
        bytes.extend(&line.data);
        let length = u32::try_from(bytes.len() - start - HEADER_BYTES).unwrap_or(u32::MAX);
        bytes[start + 4..start + HEADER_BYTES].copy_from_slice(&length.to_be_bytes());
    }
    bytes
}
