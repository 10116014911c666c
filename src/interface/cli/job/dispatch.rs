//! The `job dispatch` command.

use std::collections::BTreeMap;

use base64::Engine as _;
use serde_json::json;
use stead_api_client::v1;
use stead_view::status::{ClientStatus, JobStatus};
use stead_view::{Allocation, WriteResult};

use crate::client::Client;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::monitor::{self, MonitorArgs};
use crate::output::{self, pairs};
use crate::request::decode;
use crate::resolve::{self, JobKind, JobRef};
use crate::{format, input};

/// Dispatch an instance of a parameterized job
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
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
    /// Also open or print the page in the web UI
    #[arg(long)]
    ui: bool,
    #[command(flatten)]
    monitor: MonitorArgs,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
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
        Some(path) => input::bytes(path).map_err(|error| {
            Failure::with_context(&format!("Error reading input data: {path}"), &error)
        })?,
    };
    let job = resolve::job_of_kind(&client, &args.job, JobKind::Parameterized).await?;
    let mut query = job.query().to_vec();
    query.extend(args.idempotency_token.as_deref().map(|token| ("idempotency_token", token)));
    let body = json!({
        "JobID": job.id,
        "Meta": meta,
        "Payload": base64::engine::general_purpose::STANDARD.encode(payload),
        "IdPrefixTemplate": args.id_prefix_template.unwrap_or_default(),
        "Priority": args.priority.unwrap_or_default(),
    });
    let call = v1::dispatch_job(&job.id).query(&query).body(&body).json();
    let response = client.call(call, "Failed to dispatch job").await?;
    let WriteResult { eval_id, dispatched_job_id, .. } = decode(response)?;
    let mut rows = vec![("Dispatched Job ID", dispatched_job_id.clone())];
    if !eval_id.is_empty() {
        rows.push(("Evaluation ID", format::id(&eval_id, args.monitor.verbose)));
    }
    output::line(pairs(&rows));
    let dispatched = JobRef { id: dispatched_job_id, ..job };
    if eval_id.is_empty() {
        return without_evaluation(&client, &dispatched, args.wait).await;
    }
    if args.ui {
        crate::ui::flag::show_job(&client, &dispatched.namespace, &dispatched.id).await;
    }
    if args.monitor.detach {
        return Ok(0);
    }
    output::line("");
    let code = monitor::evaluation(&client, &eval_id, args.monitor.verbose).await?;
    if !args.wait {
        return Ok(code);
    }
    // Wait even if the placement failed: the job runs once there is capacity.
    wait_until_dead(&client, &dispatched).await
}

/// Handles a dispatch that created no evaluation: the job is periodic, or already existed.
async fn without_evaluation(client: &Client, job: &JobRef, wait: bool) -> Outcome {
    if !client.call(job.at(v1::job), "").await.is_ok_and(|job| job.periodic.is_none()) {
        return Ok(0);
    }
    output::note("Nothing was dispatched: this job has the same idempotency token");
    output::note("hint: pass another -idempotency-token to run a new instance");
    if wait { wait_until_dead(client, job).await } else { Ok(0) }
}

/// Waits until the job is dead. Returns 2 if any allocation failed or was lost.
async fn wait_until_dead(client: &Client, job: &JobRef) -> Outcome {
    let mut index = 0;
    loop {
        let current = client.watch(job.at(v1::job), &mut index, "Error reading job").await?;
        if current.status() == JobStatus::Dead {
            break;
        }
    }
    let allocs = client.call(job.at(v1::job_allocs), "Error reading allocations").await?;
    let has_failed = |alloc: &&Allocation| {
        matches!(alloc.client_status(), ClientStatus::Failed | ClientStatus::Lost)
    };
    let (id, count) = (&job.id, allocs.iter().filter(has_failed).count());
    output::line(match count {
        0 => format!("Job \"{id}\" finished"),
        _ => format!("Job \"{id}\" finished; {count} of its allocations failed"),
    });
    Ok(if count == 0 { 0 } else { 2 })
}
