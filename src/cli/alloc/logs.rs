//! The `alloc logs` command.

use super::tail::{Tail, TailOffset};
use super::{select_alloc, select_task};
use crate::client::{Client, escape};
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::output;
use crate::request::failed;

/// Print a task's stdout and stderr
///
/// By default the task's stdout goes to stdout and its stderr to stderr. With -stdout or -stderr,
/// only that log is printed, to stdout.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(crate) struct Args {
    /// Allocation ID or ID prefix, or a job ID with -job
    #[arg(value_name = "allocation")]
    alloc: String,
    /// Task name; required if the allocation has several tasks
    task: Option<String>,
    /// Task name, as an alternative to the positional argument
    #[arg(long = "task", value_name = "TASK")]
    task_flag: Option<String>,
    /// With -job, task group to select the allocation from
    #[arg(long)]
    group: Option<String>,
    /// Treat the first argument as a job and use its newest allocation, preferring a running one
    #[arg(long)]
    job: bool,
    /// Print only the task's stdout
    #[arg(long)]
    stdout: bool,
    /// Print only the task's stderr
    #[arg(long)]
    stderr: bool,
    /// Keep streaming as more output is written
    #[arg(short)]
    follow: bool,
    /// Start near the end instead of at the beginning
    #[arg(long)]
    tail: bool,
    /// Number of lines to print from the end; implies -tail [default: 10]
    #[arg(short = 'n', value_name = "LINES")]
    lines: Option<usize>,
    /// Number of bytes to print from the end; implies -tail
    #[arg(short = 'c', value_name = "BYTES")]
    bytes: Option<u64>,
    /// Show full IDs
    #[arg(long)]
    verbose: bool,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let client = connection.client();
    let alloc = select_alloc(&client, &args.alloc, args.job, args.group.as_deref()).await?;
    let task = select_task(&alloc, args.task_flag.as_deref().or(args.task.as_deref()))?;
    let id = &alloc.id;
    let both = args.stdout == args.stderr;
    if both && args.follow {
        let out = show(&client, &args, id, &task, "stdout");
        let err = show(&client, &args, id, &task, "stderr");
        let (out, err) = futures::future::join(out, err).await;
        out?;
        err?;
        return Ok(0);
    }
    if both || args.stdout {
        show(&client, &args, id, &task, "stdout").await?;
    }
    if both || args.stderr {
        show(&client, &args, id, &task, "stderr").await?;
    }
    Ok(0)
}

async fn show(
    client: &Client,
    args: &Args,
    id: &str,
    task: &str,
    kind: &str,
) -> Result<(), Failure> {
    let path = format!("/v1/client/fs/logs/{}", escape(id));
    let context = "Error reading logs";
    // A log that is requested alone goes to stdout, even if it is the task's stderr.
    let to_stderr = kind == "stderr" && args.stdout == args.stderr;
    let print = if to_stderr { output::raw_error } else { output::raw };
    let query = [("task", task), ("type", kind)];
    if args.tail || args.lines.is_some() || args.bytes.is_some() {
        let tail =
            Tail { begin: TailOffset::from_flags(args.lines, args.bytes), follow: args.follow };
        return tail.show(client, &path, &query, print).await.map_err(failed(context));
    }
    let follow = if args.follow { "true" } else { "false" };
    let query = [query.as_slice(), &[("plain", "true"), ("follow", follow)]].concat();
    let mut chunks = client.stream(&path, &query).await.map_err(failed(context))?;
    while let Some(chunk) = chunks.next().await.map_err(failed(context))? {
        print(&chunk);
    }
    Ok(())
}
