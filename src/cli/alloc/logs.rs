//! ◇ `alloc logs`: show what tasks wrote.

use super::tail::{Begin, Tail};
use super::{named, task_of};
use crate::cli::client::{Client, escape};
use crate::cli::connection::{Connection, failed};
use crate::cli::exit::{Failure, Outcome};
use crate::cli::format::text;
use crate::cli::output;

/// Show what a task wrote to stdout and stderr
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one for each flag that Nomad has")]
pub(in crate::cli) struct Args {
    /// The allocation: its id or the beginning of it; with -job a job
    #[arg(value_name = "allocation")]
    alloc: String,
    /// The task; may be left out when there is only one
    task: Option<String>,
    /// The task, as a flag
    #[arg(long = "task", value_name = "TASK")]
    task_flag: Option<String>,
    /// Only this group's allocations, with -job
    #[arg(long)]
    group: Option<String>,
    /// Take the newest allocation of a job, a running one if there is one
    #[arg(long)]
    job: bool,
    /// Only stdout
    #[arg(long)]
    stdout: bool,
    /// Only stderr
    #[arg(long)]
    stderr: bool,
    /// Go on as more is written
    #[arg(short)]
    follow: bool,
    /// Begin near the end
    #[arg(long)]
    tail: bool,
    /// With -tail, begin this many lines before the end [default: 10]
    #[arg(short = 'n', value_name = "LINES")]
    lines: Option<usize>,
    /// With -tail, begin this many bytes before the end
    #[arg(short = 'c', value_name = "BYTES")]
    bytes: Option<u64>,
    /// Show whole ids
    #[arg(long)]
    verbose: bool,
}

pub(in crate::cli) async fn run(args: Args, connection: &Connection) -> Outcome {
    let client = connection.client();
    let alloc = named(&client, &args.alloc, args.job, args.group.as_deref()).await?;
    let task = task_of(&alloc, args.task_flag.as_deref().or(args.task.as_deref()))?;
    let id = text(&alloc, "ID");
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
    let what = "Error reading logs";
    // What alone was asked for is the data, whichever it is.
    let is_aside = kind == "stderr" && args.stdout == args.stderr;
    let print = if is_aside { output::raw_error } else { output::raw };
    let query = [("task", task), ("type", kind)];
    if args.tail || args.lines.is_some() || args.bytes.is_some() {
        let tail = Tail { begin: Begin::of(args.lines, args.bytes), follow: args.follow };
        return tail.show(client, &path, &query, print).await.map_err(failed(what));
    }
    let follow = if args.follow { "true" } else { "false" };
    let query = [query.as_slice(), &[("plain", "true"), ("follow", follow)]].concat();
    let mut pieces = client.stream(&path, &query).await.map_err(failed(what))?;
    while let Some(piece) = pieces.next().await.map_err(failed(what))? {
        print(&piece);
    }
    Ok(())
}
