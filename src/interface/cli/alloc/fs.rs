//! The `alloc fs` command.

use stead_api_client::v1;
use stead_view::FileInfo;

use super::select_alloc;
use super::tail::{Tail, TailOffset};
use crate::connection::Connection;
use crate::exit::Outcome;
use crate::format;
use crate::output::{self, row, table};
use crate::request::failed;

/// List or print files in an allocation's directory
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(crate) struct Args {
    /// Allocation ID or ID prefix, or a job ID with -job
    alloc: String,
    /// Path relative to the allocation directory
    #[arg(default_value = "/")]
    path: String,
    /// Treat the first argument as a job and use its newest allocation, preferring a running one
    #[arg(long)]
    job: bool,
    /// With -job, task group to select the allocation from
    #[arg(long)]
    group: Option<String>,
    /// Print sizes in bytes instead of human-readable units
    #[arg(short = 'H')]
    machine: bool,
    /// Print the file's mode, size and modification time instead of its content
    #[arg(long)]
    stat: bool,
    /// Keep streaming as more output is written
    #[arg(short)]
    follow: bool,
    /// Start near the end instead of at the beginning
    #[arg(long)]
    tail: bool,
    /// With -tail, number of lines to print [default: 10]
    #[arg(short = 'n', value_name = "LINES")]
    lines: Option<usize>,
    /// With -tail, number of bytes to print
    #[arg(short = 'c', value_name = "BYTES")]
    bytes: Option<u64>,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let client = connection.client();
    let alloc = select_alloc(&client, &args.alloc, args.job, args.group.as_deref()).await?;
    let id = &alloc.id;
    let query = [("path", args.path.as_str())];
    let context = "Error reading file";
    let info = client.call(v1::stat_file(id).query(&query), context).await?;
    if args.stat {
        let mut rows = vec![row(["Mode", "Size", "Modified Time", "Content Type", "Name"])];
        let mut cells = cells(&info, args.machine);
        cells.insert(3, info.content_type);
        rows.push(cells);
        output::line(table(&rows));
        return Ok(0);
    }
    if info.is_dir {
        let entries = client.call(v1::list_files(id).query(&query), context).await?;
        let mut rows = vec![row(["Mode", "Size", "Modified Time", "Name"])];
        rows.extend(entries.iter().map(|info| cells(info, args.machine)));
        output::line(table(&rows));
        return Ok(0);
    }
    if args.follow || args.tail {
        let tail =
            Tail { begin: TailOffset::from_flags(args.lines, args.bytes), follow: args.follow };
        let call = v1::follow_file(id).query(&query);
        tail.show(&client, &call, output::raw).await.map_err(failed(context))?;
        return Ok(0);
    }
    let mut chunks = client.open(v1::read_file(id).query(&query)).await.map_err(failed(context))?;
    while let Some(chunk) = chunks.next().await.map_err(failed(context))? {
        output::raw(&chunk);
    }
    Ok(0)
}

fn cells(info: &FileInfo, in_bytes: bool) -> Vec<String> {
    let slash = if info.is_dir { "/" } else { "" };
    vec![
        info.file_mode.clone(),
        if in_bytes { info.size.to_string() } else { format::bytes(info.size) },
        format::time_text(&info.mod_time),
        format!("{}{slash}", info.name),
    ]
}
