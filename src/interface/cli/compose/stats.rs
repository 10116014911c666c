//! The `compose stats` and `compose top` commands.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::json;
use stead_api_client::v1::{self, ContainerUsage as Usage};
use stead_driver::Operation;
use stead_model::container::{Container, State};
use stead_model::reason::Symptom;

use super::control::Services;
use super::exec;
use super::project::ProjectArgs;
use super::render::{self, Row, binary_size, decimal_size};
use super::stack::{self, Stack};
use crate::alloc::session;
use crate::client::ClientError;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::output;
use crate::request::failed;

const INTERVAL: Duration = Duration::from_secs(1);
const COLUMNS: [(&str, &str); 8] = [
    ("ID", "CONTAINER ID"),
    ("Name", "NAME"),
    ("CPUPerc", "CPU %"),
    ("MemUsage", "MEM USAGE / LIMIT"),
    ("MemPerc", "MEM %"),
    ("NetIO", "NET I/O"),
    ("BlockIO", "BLOCK I/O"),
    ("PIDs", "PIDS"),
];

/// Show the resource usage of containers every second
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(crate) struct Args {
    /// Also list the containers that do not run
    #[arg(long, short)]
    all: bool,
    /// `table`, `json`, a Go template, or `table TEMPLATE`
    #[arg(long, default_value = "table")]
    format: String,
    /// Print one measurement and exit
    #[arg(long)]
    no_stream: bool,
    /// Do not shorten IDs
    #[arg(long)]
    no_trunc: bool,
    #[command(flatten)]
    services: Services,
}

fn has_processes(container: &Container) -> bool {
    matches!(container.state, State::Running | State::Paused)
}

/// Reads the counters, by container ID.
async fn measure(stack: &Stack) -> Result<BTreeMap<String, Usage>, Failure> {
    let mut found = BTreeMap::new();
    for it in stack.listed().filter(|it| has_processes(it)) {
        let call = v1::container_usage(&it.alloc_id).with("task", &it.service);
        let usage = match call.send(&stack.client).await {
            Err(ClientError::Status { body, .. }) if Symptom::NotRunning.is_in(&body) => continue,
            usage => usage.map_err(failed("Error reading the resource usage"))?,
        };
        found.insert(it.id.clone(), usage);
    }
    Ok(found)
}

pub(super) async fn run(args: Args, outer: ProjectArgs, connection: &Connection) -> Outcome {
    let mut stack = args.services.open(outer, connection).await?;
    stack.add_one_offs().await?;
    let mut before = measure(&stack).await?;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let now = measure(&stack).await?;
        let shown = stack.listed().filter(|it| args.all || now.contains_key(&it.id));
        let rows = shown.map(|it| {
            let now = now.get(&it.id).copied().unwrap_or_default();
            row(it, before.get(&it.id).unwrap_or(&now), &now, args.no_trunc)
        });
        let lines = render::list(&args.format, &COLUMNS, &rows.collect::<Vec<_>>())?;
        if !args.no_stream && stack.files.colors(connection) {
            output::raw(b"\x1b[2J\x1b[H");
        }
        lines.iter().for_each(output::line);
        if args.no_stream || stack.stored.is_none() || output::is_closed() {
            return Ok(0);
        }
        before = now;
        stack.containers = stack::containers(&stack.client, &stack.job, &mut 0).await?;
        stack.containers.retain(|it| it.state != State::Removed);
        stack.add_one_offs().await?;
    }
}

fn row(container: &Container, before: &Usage, now: &Usage, is_full: bool) -> Row {
    let percent = |part: f64, all: f64| format!("{:.2}%", 100.0 * part.max(0.0) / all.max(1.0));
    let traffic = |bytes: [f64; 2]| bytes.map(decimal_size).join(" / ");
    let memory = [now.memory_bytes, now.memory_limit_bytes].map(binary_size).join(" / ");
    Row::from(json!({
        "BlockIO": traffic([now.read_bytes, now.written_bytes]),
        "CPUPerc": percent(now.cpu_nanos - before.cpu_nanos, now.time - before.time),
        "Container": container.id,
        "ID": if is_full { container.id.clone() } else { format!("{:.12}", container.id) },
        "MemPerc": percent(now.memory_bytes, now.memory_limit_bytes),
        "MemUsage": memory,
        "Name": container.name,
        "NetIO": traffic([now.received_bytes, now.sent_bytes]),
        "PIDs": now.threads.to_string(),
    }))
}

pub(super) async fn top(
    services: Services,
    outer: ProjectArgs,
    connection: &Connection,
) -> Outcome {
    let mut stack = services.open(outer, connection).await?;
    stack.add_one_offs().await?;
    let mut lines = vec!["SERVICE\t#\tUID\tPID\tPPID\tC\tSTIME\tTTY\tTIME\tCMD".to_owned()];
    for it in stack.listed().filter(|it| has_processes(it)) {
        let (socket, mut json) =
            (exec::open(&stack.client, it, &Operation::Processes).await?, Vec::new());
        session::transfer(socket, std::io::empty(), &mut json).await?;
        let rows: Vec<Vec<String>> = stead_sys::json::from_slice(&json)
            .map_err(|error| Failure::with_context("Error listing the processes", &error))?;
        for row in rows {
            let cells: Vec<_> = row.iter().map(|cell| cell.replace(['\t', '\n'], " ")).collect();
            lines.push(format!("{}\t{}\t{}", it.service, it.replica, cells.join("\t")));
        }
    }
    if lines.len() > 1 {
        output::line(render::align(&lines, 4, 2).join("\n"));
    }
    Ok(0)
}
