//! The `operator debug` command, which captures the cluster's state and logs without secrets.

mod bundle;
mod capture;
mod redact;
mod targets;

use std::cell::RefCell;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::future::try_join_all;
use serde_json::{Value, json};
use stead_api_client::{Call, v1};
use stead_sys::clock;
use stead_sys::tasks::CancellationToken;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep_until};

use self::bundle::Bundle;
use self::capture::Capture;
use self::redact::Redactor;
use self::targets::Target;
use crate::client::{Client, ClientError};
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::output;
use crate::request::{decode, failed};

const MAX_DURATION: Duration = Duration::from_hours(365 * 24);

/// Build an archive of the cluster's state and logs, for a bug report
///
/// Leaves out tokens, variables, job specifications, metadata and environment values. Ctrl-C ends
/// the capture early. Needs read access to agents, nodes, jobs and the operator API.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "command-line switches")]
pub(crate) struct Args {
    /// Duration of the capture
    #[arg(long, default_value = "5m", value_parser = parse_duration)]
    duration: Duration,
    /// Time between two snapshots of the state
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_duration)]
    interval: Duration,
    /// Minimum level of the captured logs
    #[arg(long, value_name = "LEVEL", default_value = "trace", ignore_case = true)]
    #[arg(value_parser = ["trace", "debug", "info", "warn", "error"])]
    log_level: String,
    /// Include each agent's log file
    #[arg(long, conflicts_with = "log_lookback")]
    log_file_export: bool,
    /// Include this much of each agent's past log from journald
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    log_lookback: Option<Duration>,
    /// Events to capture as TOPIC or TOPIC:KEY, comma-separated; `all` or `none`
    #[arg(long, value_name = "TOPICS", default_value = "none")]
    event_topic: String,
    /// Index of the first captured event
    #[arg(long, value_name = "INDEX", default_value_t = 0)]
    event_index: u64,
    /// IDs or ID prefixes of the client nodes to capture, comma-separated, or `all`
    #[arg(long, value_name = "IDS", default_value = "all")]
    node_id: String,
    /// Capture only the nodes of this class
    #[arg(long, value_name = "CLASS")]
    node_class: Option<String>,
    /// Highest number of nodes to capture; 0 for no limit
    #[arg(long, value_name = "COUNT", default_value_t = 10)]
    max_nodes: usize,
    /// Names of the servers to capture, comma-separated; `leader` or `all`
    #[arg(long, value_name = "NAMES", default_value = "all")]
    server_id: String,
    /// Read the state from any server, not only the leader
    #[arg(long)]
    stale: bool,
    /// Write a directory into DIR instead of an archive into the current directory
    #[arg(long, value_name = "DIR")]
    output: Option<PathBuf>,
    /// Print the name of each file
    #[arg(long)]
    verbose: bool,
}

fn parse_duration(text: &str) -> Result<Duration, String> {
    let duration = stead_api::duration::parse(text).ok().filter(|duration| duration.0 > 0);
    let duration = duration.map(stead_model::Nanos::to_std).filter(|it| *it <= MAX_DURATION);
    duration.ok_or_else(|| "expected a positive duration such as 30s or 5m".to_owned())
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let client = &connection.client();
    let targets = select(client, &args).await?;
    let time = jiff::Timestamp::now().strftime("%Y-%m-%d-%H%M%SZ");
    let parent = args.output.as_deref().unwrap_or_else(|| Path::new("."));
    let write_failed = |error: io::Error| {
        Failure::with_context(&format!("failed to write to {}", parent.display()), &error)
    };
    let redactor = Redactor::new(client.config().token.clone())
        .map_err(|error| Failure::with_context("failed to prepare the redaction", &error))?;
    let bundle = Bundle::create(parent, format!("stead-debug-{time}")).map_err(write_failed)?;
    let namespace = connection.namespace().unwrap_or_else(|| "*".to_owned());
    let mut query = vec![("namespace", namespace.as_str())];
    query.extend(args.stale.then_some(("stale", "true")));
    let (verbose, failures) = (args.verbose, RefCell::default());
    let capture = Capture { client, bundle: &bundle, redactor, query, verbose, failures };
    let dirs: Vec<&str> = targets.iter().map(|target| target.dir.as_str()).collect();
    output::line(format!("Capturing {} for {:?}...", dirs.join(", "), args.duration));
    Box::pin(collect(&capture, &targets, &args)).await.map_err(write_failed)?;
    for failure in capture.failures.into_inner() {
        output::note(format!("warning: failed to capture {failure}"));
    }
    bundle.write_index().map_err(write_failed)?;
    output::line(match args.output {
        Some(_) => format!("Created debug directory: {}", bundle.dir.display()),
        None => format!("Created debug archive: {}", bundle.archive().map_err(write_failed)?),
    });
    Ok(0)
}

/// Returns the selected agents. A cluster without a leader is captured as far as possible.
async fn select(client: &Client, args: &Args) -> Result<Vec<Target>, Failure> {
    let list = async |call: Call| match call.with("stale", "true").send(client).await {
        Err(ClientError::Status { status: 500.., .. }) => Ok(Value::Null),
        listed => listed.map_err(failed("Error querying the cluster")),
    };
    let members = decode(list(v1::members().with("local", "true").json()).await?)?;
    let nodes: Vec<_> = decode(list(v1::nodes().json()).await?)?;
    let mut selected = targets::servers(&members, &args.server_id).map_err(|name| {
        Failure::new(format!("no server is named `{name}`")).hint("see `stead server members`")
    })?;
    let mut nodes =
        targets::nodes(&nodes, &args.node_id, args.node_class.as_deref()).map_err(|id| {
            Failure::new(format!("no node ID starts with `{id}`")).hint("see `stead node status`")
        })?;
    if (1..nodes.len()).contains(&args.max_nodes) {
        output::note(format!(
            "warning: -max-nodes leaves out {} nodes",
            nodes.len() - args.max_nodes
        ));
        nodes.truncate(args.max_nodes);
    }
    selected.extend(nodes);
    if selected.is_empty() {
        // An empty node ID selects the agent that receives the request.
        selected.push(Target {
            dir: "client/local".to_owned(),
            parameter: "node_id",
            id: String::new(),
        });
    }
    Ok(selected)
}

async fn collect(capture: &Capture<'_>, targets: &[Target], args: &Args) -> io::Result<()> {
    let flags = json!({
        "duration": format!("{:?}", args.duration),
        "interval": format!("{:?}", args.interval),
        "log-level": args.log_level,
        "event-topic": args.event_topic,
        "node-id": args.node_id,
        "server-id": args.server_id,
        "stale": args.stale,
        "version": env!("CARGO_PKG_VERSION"),
    });
    capture.write_json("cluster/cli-flags.json", flags)?;
    let (mut interrupt, mut terminate) =
        (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    // Exports of past logs may outlast the duration, so only a signal cuts them short.
    let abort = CancellationToken::new();
    let stop = abort.child_token();
    let agents = try_join_all(targets.iter().map(|it| agent(capture, it, args, &stop, &abort)));
    let work = async {
        let (states, events) = (snapshots(capture, args, &stop), events(capture, args, &stop));
        tokio::try_join!(capture.cluster(), states, events, agents).map(drop)
    };
    let mut work = Box::pin(work);
    tokio::select! {
        result = &mut work => return result,
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
    abort.cancel();
    work.await
}

/// Captures the state at every interval, and cancels `stop` after the duration.
async fn snapshots(capture: &Capture<'_>, args: &Args, stop: &CancellationToken) -> io::Result<()> {
    let mut next = Instant::from_std(clock::monotonic());
    let end = next + args.duration;
    for number in 0..10_000 {
        capture.state(number).await?;
        next = Instant::now().max(next + args.interval);
        if next >= end || stop.run_until_cancelled(sleep_until(next)).await.is_none() {
            break;
        }
    }
    stop.run_until_cancelled(sleep_until(end)).await;
    stop.cancel();
    Ok(())
}

async fn events(capture: &Capture<'_>, args: &Args, stop: &CancellationToken) -> io::Result<()> {
    let topics = match args.event_topic.as_str() {
        "none" | "" => return Ok(()),
        "all" => "*",
        topics => topics,
    };
    let index = args.event_index.to_string();
    let mut query = capture.query.clone();
    query.push(("index", &index));
    query.extend(topics.split(',').map(|topic| ("topic", topic.trim())));
    capture.stream("cluster/eventstream.json", v1::events().query(&query), stop).await
}

async fn agent(
    capture: &Capture<'_>,
    target: &Target,
    args: &Args,
    stop: &CancellationToken,
    abort: &CancellationToken,
) -> io::Result<()> {
    let (dir, selector) = (&target.dir, (target.parameter, target.id.as_str()));
    let monitor = async {
        let query = [selector, ("plain", "true"), ("log_level", args.log_level.as_str())];
        capture
            .stream(&format!("{dir}/monitor.log"), v1::monitor().query(&query).json(), stop)
            .await
    };
    let once = async {
        capture
            .json(&format!("{dir}/agent-host.json"), v1::agent_host().query(&[selector]))
            .await?;
        let since = args.log_lookback.map(|since| format!("{}s", since.as_secs()));
        let mut query = vec![selector, ("plain", "true")];
        match &since {
            Some(since) => {
                query.extend([("service_name", "stead"), ("logs_since", since.as_str())]);
            }
            None if args.log_file_export => query.push(("on_disk", "true")),
            None => return Ok(()),
        }
        let file = format!("{dir}/monitor_export.log");
        capture.stream(&file, v1::export_log().query(&query).json(), abort).await
    };
    tokio::try_join!(monitor, once).map(drop)
}
