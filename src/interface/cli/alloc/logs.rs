//! The `alloc logs` and `logs` commands.

use super::lines::{Lines, Piece, Times, stamp};
use super::tail::TailOffset;
use super::{named, select_alloc, select_task};
use crate::compose::logs::{self, View};
use crate::connection::Connection;
use crate::exit::Outcome;
use crate::output;

/// Print a task's stdout and stderr
///
/// By default the task's stdout goes to stdout and its stderr to stderr, in the order in which they
/// were written. With -stdout or -stderr, only that log is printed, to stdout.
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
    #[arg(short, long)]
    follow: bool,
    /// Start near the end instead of at the beginning
    #[arg(long)]
    tail: bool,
    /// Number of lines to print from the end; implies -tail [default: 10]
    #[arg(short = 'n', value_name = "LINES")]
    lines: Option<usize>,
    /// Number of bytes to print from the end; implies -tail
    #[arg(short = 'c', value_name = "BYTES", conflicts_with_all = ["timestamps", "since", "until"])]
    bytes: Option<u64>,
    #[command(flatten)]
    times: Times,
    /// Show full IDs
    #[arg(long)]
    verbose: bool,
}

/// Print the output of a job, a project or an allocation
///
/// For a project with several services, each line starts with the name of its container. For a job,
/// prints its newest allocation, preferring a running one.
#[derive(Debug, clap::Args)]
#[command(
    mut_arg("alloc", |arg| arg.value_name("name").help("Job, project or allocation ID")),
    mut_arg("task", |arg| arg.help("Task or service")),
    mut_arg("group", |arg| arg.help("Task group")),
    mut_arg("job", |arg| arg.help("Treat the name as a job, and choose one of its allocations"))
)]
pub(crate) struct NamedArgs {
    #[command(flatten)]
    args: Args,
}

pub(crate) async fn run_named(NamedArgs { args }: NamedArgs, connection: &Connection) -> Outcome {
    let is_count = |word: &str| word.parse::<u16>().is_ok();
    let has_count =
        args.tail && (is_count(&args.alloc) || args.task.as_deref().is_some_and(is_count));
    let printed = print_named(args, connection).await;
    printed.map_err(|failure| if has_count { failure.hint(crate::hints::TAIL) } else { failure })
}

async fn print_named(mut args: Args, connection: &Connection) -> Outcome {
    let client = connection.client();
    if !args.job
        && let Some(found) =
            named::find(&client, &args.alloc, args.group.as_deref(), "logs", "").await?
    {
        let name = args.task_flag.as_deref().or(args.task.as_deref());
        let has_lines = args.stdout == args.stderr && args.bytes.is_none();
        if found.is_project && found.tasks.len() > 1 && name.is_none() && has_lines {
            let view = View {
                services: found.tasks.into_iter().map(|task| task.name).collect(),
                tail: args.lines.or_else(|| args.tail.then_some(10)),
                since: args.times.since,
                until: args.times.until,
                has_timestamps: args.times.timestamps,
                has_colors: connection.colors(),
                ..View::default()
            };
            return logs::print(&client, &found.job, &view, args.follow).await;
        }
        let task = found.task(name, "logs")?;
        (args.job, args.group, args.task_flag) = (true, Some(task.group), Some(task.name));
    }
    run(args, connection).await
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let client = connection.client();
    let alloc = select_alloc(&client, &args.alloc, args.job, args.group.as_deref()).await?;
    let task = select_task(&alloc, args.task_flag.as_deref().or(args.task.as_deref()))?;
    let both = args.stdout == args.stderr;
    let streams = if both { vec![false, true] } else { vec![args.stderr] };
    let mut is_continued = [false; 2];
    let print = |Piece { is_stderr, time, data }: Piece<'_>| {
        if !streams.contains(&is_stderr) {
            return;
        }
        // A log that is requested alone goes to stdout, even if it is the task's stderr.
        let write = if is_stderr && both { output::raw_error } else { output::raw };
        let is_continued = &mut is_continued[usize::from(is_stderr)];
        if !std::mem::replace(is_continued, !data.ends_with(b"\n")) && args.times.timestamps {
            write(stamp(time).as_bytes());
        }
        write(data);
    };
    let has_tail = args.tail || args.lines.is_some() || args.bytes.is_some();
    let tail = has_tail.then(|| TailOffset::from_flags(args.lines, args.bytes));
    let lines = Lines {
        alloc: &alloc.id,
        task: &task,
        tail: if let Some(TailOffset::Lines(count)) = tail { Some(count) } else { None },
        is_tail_per_stream: true,
        times: args.times,
        follow: args.follow,
    };
    if args.bytes.is_none() && (both || args.times != Times::default()) {
        lines.read(&client, print).await?;
    } else {
        lines.read_apart(&client, &streams, tail, print).await?;
    }
    Ok(0)
}
