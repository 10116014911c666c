//! Reads a task's stdout and stderr in the order in which they were written.

use std::cell::RefCell;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use stead_api_client::v1;
use stead_sys::clock;
use stead_view::FrameDecoder;

use super::tail::{Tail, TailOffset};
use crate::client::{Client, ClientError};
use crate::exit::Failure;
use crate::request::failed;

const CONTEXT: &str = "Error reading logs";

// The flags that need the times of lines.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::Args)]
pub(crate) struct Times {
    /// Start each line with its time
    #[arg(long, short)]
    pub timestamps: bool,
    /// Time of the first line, such as `2026-01-02T13:23:37Z`, or `42m` for 42 minutes ago
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub since: Option<i64>,
    /// Time of the last line, in the same forms
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub until: Option<i64>,
}

/// Parses a time in one of Docker's forms, and returns Unix nanoseconds.
pub(crate) fn parse_time(text: &str) -> Result<i64, String> {
    let parse = || {
        if text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') {
            let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
            return format!("{seconds}{fraction:0<9.9}").parse().ok();
        }
        if let Ok(age) = stead_model::duration::parse(text) {
            return clock::unix_nanos().checked_sub(age.0);
        }
        let local = || {
            let time: jiff::civil::DateTime = text.parse().ok()?;
            Some(time.to_zoned(jiff::tz::TimeZone::system()).ok()?.timestamp())
        };
        let nanos = text.parse::<Timestamp>().ok().or_else(local)?.as_nanosecond();
        nanos.clamp(0, i64::MAX.into()).try_into().ok()
    };
    parse().ok_or_else(|| {
        "expected a time such as `2026-01-02T13:23:37Z`, Unix seconds, or an age such as `42m`"
            .into()
    })
}

/// Formats Unix nanoseconds as Docker does, with a trailing space.
pub(crate) fn stamp(time: i64) -> String {
    format!("{:.9} ", Timestamp::from_nanosecond(time.into()).unwrap_or_default())
}

/// A line, or a part of a long or unfinished one.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Piece<'a> {
    pub is_stderr: bool,
    /// In Unix nanoseconds. 0 if the node reports none.
    pub time: i64,
    pub data: &'a [u8],
}

/// A request for the lines of a task.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Lines<'a> {
    pub alloc: &'a str,
    pub task: &'a str,
    /// Number of existing lines, counted from the end.
    pub tail: Option<usize>,
    pub is_tail_per_stream: bool,
    pub times: Times,
    /// Whether to wait for more lines until the task is dead.
    pub follow: bool,
}

impl Lines<'_> {
    /// Passes the output to `print`.
    pub(crate) async fn read(
        self,
        client: &Client,
        mut print: impl FnMut(Piece<'_>),
    ) -> Result<(), Failure> {
        let options = [
            ("tail", self.tail.map(|it| it.to_string())),
            ("since", self.times.since.map(|it| it.to_string())),
            ("until", self.times.until.map(|it| it.to_string())),
            ("per_stream", Some(self.is_tail_per_stream.to_string())),
            ("follow", Some(self.follow.to_string())),
        ];
        let mut query = vec![("task", self.task), ("type", "merged")];
        query.extend(options.iter().filter_map(|(key, value)| Some((*key, value.as_deref()?))));
        let mut chunks = match client.open(v1::logs(self.alloc).query(&query)).await {
            // Nomad and stead 0.2.0 reject the type. Any other cause recurs.
            Err(ClientError::Status { status: 400, .. }) if self.times == Times::default() => {
                let tail = self.tail.map(TailOffset::Lines);
                return Box::pin(self.read_apart(client, &[false, true], tail, print)).await;
            }
            Err(error @ ClientError::Status { status: 400, .. }) => {
                let hint = "the times of lines need a node with a newer version than 0.2.0";
                return Err(failed(CONTEXT)(error).hint(hint));
            }
            chunks => chunks.map_err(failed(CONTEXT))?,
        };
        let mut decoder = FrameDecoder::default();
        while let Some(chunk) = chunks.next().await.map_err(failed(CONTEXT))? {
            for line in decoder.push_timed(&chunk) {
                if let Some(Ok(data)) = line.frame.data.map(|data| STANDARD.decode(data)) {
                    let time = line.times.first().copied().unwrap_or(0);
                    print(Piece { is_stderr: line.stream == "stderr", time, data: &data });
                }
            }
        }
        Ok(())
    }

    /// Reads each of the `streams`, in which `true` is stderr, through Nomad's API. A piece may then
    /// have several lines.
    pub(crate) async fn read_apart(
        self,
        client: &Client,
        streams: &[bool],
        tail: Option<TailOffset>,
        print: impl FnMut(Piece<'_>),
    ) -> Result<(), Failure> {
        let print = &RefCell::new(print);
        let readers = streams.iter().map(|&is_stderr| async move {
            let print = |data: &[u8]| print.borrow_mut()(Piece { is_stderr, time: 0, data });
            let stream = if is_stderr { "stderr" } else { "stdout" };
            let call = v1::logs(self.alloc).with("task", self.task).with("type", stream);
            if let Some(begin) = tail {
                return Tail { begin, follow: self.follow }.show(client, &call, print).await;
            }
            let call = call.with("plain", "true").with("follow", &self.follow.to_string());
            let mut chunks = client.open(call).await?;
            while let Some(chunk) = chunks.next().await? {
                print(&chunk);
            }
            Ok(())
        });
        if self.follow {
            return futures::future::try_join_all(readers).await.map(drop).map_err(failed(CONTEXT));
        }
        for reader in readers {
            reader.await.map_err(failed(CONTEXT))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_have_dockers_forms() {
        for text in ["90.5", "1970-01-01T00:01:30.5Z", "1970-01-01T01:01:30.5+01:00"] {
            assert_eq!(stamp(parse_time(text).unwrap()), "1970-01-01T00:01:30.500000000Z ");
        }
        assert!(parse_time("2020-01-02").unwrap() < parse_time("2020-01-02T00:01").unwrap());
        assert!(parse_time("1h30m").unwrap() < parse_time("1h").unwrap());
        for text in ["soon", "1.2.3", "99999999999999", "2020-13-01"] {
            assert!(parse_time(text).is_err(), "{text}");
        }
    }
}
