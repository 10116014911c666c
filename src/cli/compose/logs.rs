//! The `compose logs` command.

use std::collections::BTreeSet;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use stead_view::Allocation;
use stead_view::status::TaskStatus;

use super::deployed::{self, instance_name};
use super::project::ProjectArgs;
use crate::alloc::tail::{Tail, TailOffset};
use crate::client::{Client, ClientError, escape};
use crate::connection::Connection;
use crate::exit::Outcome;
use crate::output;
use crate::request::{failed, watch};

/// Length at which a line without a line break is printed anyway.
const MAX_LINE_BYTES: usize = 64 * 1024;
const STREAMS: [&str; 2] = ["stdout", "stderr"];

/// Print the output of the project's services
///
/// Each line starts with the name of its instance. Without -f, an instance's stdout comes before
/// its stderr.
#[derive(Debug, clap::Args)]
#[command(mut_arg("file", |file| file.short(None)))]
pub(crate) struct Args {
    /// Services [default: all]
    #[arg(value_name = "service")]
    services: Vec<String>,
    /// Keep streaming, also from instances that start later
    #[arg(long, short)]
    follow: bool,
    /// Number of lines to print from the end of each log, or `all`
    #[arg(long, short = 'n', value_name = "LINES", default_value = "all", value_parser = parse_tail)]
    tail: Lines,
    /// Leave out the instance names
    #[arg(long)]
    no_log_prefix: bool,
    #[command(flatten)]
    project: ProjectArgs,
}

/// A number of lines. `None` is all of them.
#[derive(Debug, Clone, Copy)]
struct Lines(Option<usize>);

fn parse_tail(text: &str) -> Result<Lines, &'static str> {
    match text {
        "all" => Ok(Lines(None)),
        _ => text.parse().map(|count| Lines(Some(count))).or(Err("expected a number or `all`")),
    }
}

/// One output stream of one task.
struct Log {
    alloc: String,
    task: String,
    stream: &'static str,
    prefix: String,
}

pub(super) async fn run(args: Args, outer: ProjectArgs, connection: &Connection) -> Outcome {
    let client = connection.client();
    let job = args.project.clone().after(outer).job(connection)?;
    let stored = deployed::require(&client, &job, &args.services).await?;
    let is_selected = |name: &String| args.services.is_empty() || args.services.contains(name);
    let names = deployed::services(&stored).filter(|name| is_selected(name));
    let width = names.map(|name| name.len() + 2).max().unwrap_or(0).min(64);
    let (path, query) = (job.path("/allocations"), job.query());
    let (mut index, mut seen, mut readers) = (0, BTreeSet::new(), FuturesUnordered::new());
    let mut lines = args.tail.0;
    loop {
        let allocs: Vec<Allocation> = tokio::select! {
            allocs = watch(&client, &path, &query, &mut index, "Error reading allocations") => allocs?,
            Some(()) = readers.next() => continue,
        };
        let allocs = deployed::current(allocs);
        let logs = allocs.iter().flat_map(|alloc| logs_of(alloc, width));
        for mut log in logs.filter(|log| is_selected(&log.task)) {
            if args.no_log_prefix {
                log.prefix.clear();
            }
            if !args.follow {
                print(&client, &log, lines, false).await.map_err(failed("Error reading logs"))?;
            } else if seen.insert((log.alloc.clone(), log.task.clone(), log.stream)) {
                readers.push(follow(&client, log, lines));
            }
        }
        if !args.follow {
            return Ok(0);
        }
        // Everything that a later instance writes is new.
        lines = None;
    }
}

/// Returns the logs of the tasks that have started.
fn logs_of(alloc: &Allocation, width: usize) -> Vec<Log> {
    let mut logs = Vec::new();
    for (task, state) in &alloc.task_states {
        if state.state() == TaskStatus::Running
            || state.events.iter().any(|event| event.kind == "Started")
        {
            let name = instance_name(alloc, task);
            logs.extend(STREAMS.map(|stream| Log {
                alloc: alloc.id.clone(),
                task: task.clone(),
                stream,
                prefix: format!("{:width$} | ", stead_sys::text::escape_controls(&name, &[])),
            }));
        }
    }
    logs
}

async fn follow(client: &Client, log: Log, lines: Option<usize>) {
    if let Err(error) = print(client, &log, lines, true).await {
        output::note(format!("{}{}", log.prefix, failed("Error reading logs")(error).text));
    }
}

async fn print(
    client: &Client,
    log: &Log,
    lines: Option<usize>,
    follow: bool,
) -> Result<(), ClientError> {
    let mut splitter = Prefixer { prefix: &log.prefix, partial: Vec::new() };
    let mut write = |chunk: &[u8]| output::raw(&splitter.push(chunk));
    let path = format!("/v1/client/fs/logs/{}", escape(&log.alloc));
    let query = [("task", log.task.as_str()), ("type", log.stream)];
    if let Some(lines) = lines {
        Tail { begin: TailOffset::Lines(lines), follow }.show(client, &path, &query, write).await?;
    } else {
        let options = [("plain", "true"), ("follow", if follow { "true" } else { "false" })];
        let mut chunks = client.stream(&path, &[query, options].concat()).await?;
        while let Some(chunk) = chunks.next().await? {
            write(&chunk);
        }
    }
    if !splitter.partial.is_empty() {
        output::raw(&splitter.push(b"\n"));
    }
    Ok(())
}

/// Returns up to `count` lines from the end of each stream of a task. A failed request gives none.
pub(super) async fn last_lines(
    client: &Client,
    alloc: &str,
    task: &str,
    count: usize,
) -> Vec<String> {
    let path = format!("/v1/client/fs/logs/{}", escape(alloc));
    let mut lines = Vec::new();
    for stream in STREAMS {
        let (mut text, query) = (Vec::new(), [("task", task), ("type", stream)]);
        let tail = Tail { begin: TailOffset::Bytes(4096), follow: false };
        if tail.show(client, &path, &query, |chunk| text.extend_from_slice(chunk)).await.is_ok() {
            let text = String::from_utf8_lossy(&text);
            let skipped = text.lines().count().saturating_sub(count);
            lines.extend(text.lines().skip(skipped).map(str::to_owned));
        }
    }
    lines
}

/// Puts a prefix before each line. It returns only whole lines, so that logs do not mix in a line.
struct Prefixer<'a> {
    prefix: &'a str,
    partial: Vec<u8>,
}

impl Prefixer<'_> {
    fn push(&mut self, chunk: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        for piece in chunk.split_inclusive(|byte| *byte == b'\n') {
            self.partial.extend_from_slice(piece);
            let is_whole = piece.ends_with(b"\n");
            if is_whole || self.partial.len() >= MAX_LINE_BYTES {
                out.extend_from_slice(self.prefix.as_bytes());
                out.append(&mut self.partial);
                out.extend((!is_whole).then_some(b'\n'));
            }
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_whole_and_bounded() {
        let mut prefixer = Prefixer { prefix: "web-1 | ", partial: Vec::new() };
        assert_eq!(prefixer.push(b"a\n\nb"), b"web-1 | a\nweb-1 | \n");
        assert_eq!(prefixer.push(b"c\n"), b"web-1 | bc\n");
        assert!(prefixer.push(&vec![b'x'; MAX_LINE_BYTES]).ends_with(b"x\n"));
        assert!(prefixer.partial.is_empty());
    }
}
