//! The `job dispatch` and `job periodic force` commands.

use std::collections::BTreeMap;
use std::io::Read as _;

use base64::Engine as _;
use serde_json::{Value, json};

use crate::cli::client::{Client, escape};
use crate::cli::connection::{Connection, failed, put};
use crate::cli::exit::{Failure, Outcome};
use crate::cli::format::{self, text};
use crate::cli::monitor::{self, MonitorArgs};
use crate::cli::output::{self, pairs};
use crate::cli::resolve;

/// Dispatch an instance of a parameterized job
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct DispatchArgs {
    /// ID or ID prefix of the parameterized job
    #[arg(value_name = "parameterized job")]
    job: String,
    /// File to send as the payload (`-` for stdin)
    #[arg(value_name = "input source")]
    payload: Option<String>,
    /// Metadata for the dispatched job; repeatable
    #[arg(long, value_name = "KEY=VALUE")]
    meta: Vec<String>,
    /// Idempotency token; dispatching again with the same token returns the existing job
    #[arg(long, value_name = "TOKEN")]
    idempotency_token: Option<String>,
    /// Text to include in the dispatched job's ID
    #[arg(long, value_name = "TEXT")]
    id_prefix_template: Option<String>,
    /// Priority of the dispatched job [default: that of the parameterized job]
    #[arg(long, value_name = "1-100")]
    priority: Option<u64>,
    /// Wait for the job to finish, and exit with 2 if any allocation failed
    #[arg(long, conflicts_with = "detach")]
    wait: bool,
    #[command(flatten)]
    follow: MonitorArgs,
}

pub(in crate::cli) async fn dispatch(args: DispatchArgs, connection: &Connection) -> Outcome {
    let client = connection.client();
    let mut meta = BTreeMap::new();
    for pair in &args.meta {
        let (key, value) = pair.split_once('=').ok_or_else(|| {
            Failure::new(format!(
                "Error parsing meta value: \"{pair}\" is not of the form key=value"
            ))
        })?;
        meta.insert(key, value);
    }
    let payload = match &args.payload {
        None => Vec::new(),
        Some(path) => read(path).map_err(|error| {
            Failure::with_context(&format!("Error reading input data: {path}"), &error)
        })?,
    };
    let (namespace, id) = resolve::job_of(&client, &args.job, "parameterized").await?;
    let mut query = vec![("namespace", namespace.as_str())];
    query.extend(args.idempotency_token.iter().map(|t| ("idempotency_token", t.as_str())));
    let body = json!({
        "JobID": id,
        "Meta": meta,
        "Payload": base64::engine::general_purpose::STANDARD.encode(payload),
        "IdPrefixTemplate": args.id_prefix_template.unwrap_or_default(),
        "Priority": args.priority.unwrap_or_default(),
    });
    let path = format!("/v1/job/{}/dispatch", escape(&id));
    let response = put(&client, &path, &query, &body, "Failed to dispatch job").await?;
    let mut rows = vec![("Dispatched Job ID", text(&response, "DispatchedJobID").to_owned())];
    let eval = text(&response, "EvalID");
    if !eval.is_empty() {
        rows.push(("Evaluation ID", format::id(eval, args.follow.verbose)));
    }
    output::line(pairs(&rows));
    if eval.is_empty() || args.follow.detach {
        return Ok(0);
    }
    output::line("");
    let code = monitor::evaluation(&client, eval, args.follow.verbose).await?;
    if !args.wait {
        return Ok(code);
    }
    // Wait even if the placement failed: the job runs once there is capacity.
    wait_until_dead(&client, &namespace, text(&response, "DispatchedJobID")).await
}

/// Waits until the job is dead. Returns 2 if any allocation failed or was lost.
async fn wait_until_dead(client: &Client, namespace: &str, id: &str) -> Outcome {
    let (path, mut index) = (format!("/v1/job/{}", escape(id)), 0);
    loop {
        let seen = index.to_string();
        let query = [("namespace", namespace), ("index", seen.as_str())];
        let response = client.get(&path, &query).await.map_err(failed("Error reading job"))?;
        index = response.index;
        let job: Value = response.json().map_err(failed("Error reading job"))?;
        if text(&job, "Status") == "dead" {
            break;
        }
    }
    let allocs: Value = client
        .get_json(&format!("{path}/allocations"), &[("namespace", namespace)])
        .await
        .map_err(failed("Error reading allocations"))?;
    let has_failed = |alloc: &Value| matches!(text(alloc, "ClientStatus"), "failed" | "lost");
    let failures = allocs.as_array().into_iter().flatten().filter(|alloc| has_failed(alloc));
    let count = failures.count();
    output::line(match count {
        0 => format!("Job \"{id}\" finished"),
        _ => format!("Job \"{id}\" finished; {count} of its allocations failed"),
    });
    Ok(if count == 0 { 0 } else { 2 })
}

fn read(path: &str) -> std::io::Result<Vec<u8>> {
    if path != "-" {
        return std::fs::read(path);
    }
    let mut bytes = Vec::new();
    std::io::stdin().read_to_end(&mut bytes).map(|_| bytes)
}

#[derive(Debug, clap::Subcommand)]
pub(in crate::cli) enum Periodic {
    /// Launch a periodic job now, outside its schedule
    Force(ForceArgs),
}

/// Launch a periodic job now, outside its schedule
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct ForceArgs {
    /// ID or ID prefix of the periodic job
    #[arg(value_name = "job id")]
    job: String,
    #[command(flatten)]
    follow: MonitorArgs,
}

pub(in crate::cli) async fn force(args: ForceArgs, connection: &Connection) -> Outcome {
    let client = connection.client();
    let (namespace, id) = resolve::job_of(&client, &args.job, "periodic").await?;
    let path = format!("/v1/job/{}/periodic/force", escape(&id));
    let query = [("namespace", namespace.as_str())];
    let context = format!("Error forcing periodic job \"{id}\"");
    let response = put(&client, &path, &query, &Value::Null, &context).await?;
    if args.follow.detach {
        output::line("Force periodic successful");
    }
    args.follow.monitor_response(&client, &response).await
}
