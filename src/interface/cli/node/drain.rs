//! The `node drain` command.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use stead_api_client::v1;
use stead_sys::clock;
use stead_view::Allocation;
use stead_view::status::{ClientStatus, Eligibility};

use super::Target;
use crate::client::Client;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::{format, moves, output};

/// Start or cancel migrating all allocations off a node
///
/// A draining node is ineligible for new allocations. The command monitors the drain unless -detach
/// is given; interrupting it does not cancel the drain.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(crate) struct Args {
    #[command(flatten)]
    target: Target,
    /// Start draining the node
    #[arg(long)]
    enable: bool,
    /// Cancel the drain
    #[arg(long)]
    disable: bool,
    /// Time after which remaining allocations are stopped, such as 30m [default: 1h]
    #[arg(long)]
    deadline: Option<String>,
    /// Wait for migrations without a deadline
    #[arg(long)]
    no_deadline: bool,
    /// Stop all allocations now, without waiting for migration
    #[arg(long)]
    force: bool,
    /// Leave the allocations of system jobs running
    #[arg(long)]
    ignore_system: bool,
    /// First move the node's volumes and host paths to other nodes, with their jobs
    #[arg(long, requires = "enable", conflicts_with_all = ["detach", "force", "monitor"])]
    move_volumes: bool,
    /// With -move-volumes, name or ID prefix of the destination [default: any node that fits]
    #[arg(long, value_name = "NODE", requires = "move_volumes")]
    to: Option<String>,
    /// With -disable, keep the node ineligible for scheduling
    #[arg(long)]
    keep_ineligible: bool,
    /// Exit without monitoring the drain
    #[arg(long)]
    detach: bool,
    /// Monitor a drain in progress without changing it
    #[arg(long)]
    monitor: bool,
    /// Accepted for Nomad compatibility; this command never prompts
    #[arg(long, short = 'y')]
    yes: bool,
    /// Message to record with the drain
    #[arg(short = 'm', value_name = "MESSAGE")]
    message: Option<String>,
    /// Metadata to record with the drain; repeatable
    #[arg(long, value_name = "KEY=VALUE")]
    meta: Vec<String>,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    if !args.monitor && args.enable == args.disable {
        return Err(Failure::new(
            "Either the '-enable' or '-disable' flag must be set, unless using '-monitor'",
        ));
    }
    let client = connection.client();
    let node = args.target.node(&client).await?;
    let (id, short_id) = (node.id.clone(), format::id(&node.id, false));
    let makes_eligible = args.disable
        && !args.keep_ineligible
        && node.scheduling_eligibility() != Eligibility::Eligible;
    if node.drain_strategy.is_none() && (args.monitor || (args.disable && !makes_eligible)) {
        output::note("The node is not draining");
        output::note(format!("hint: start a drain with `stead node drain -enable {short_id}`"));
    }
    if args.monitor {
        return follow(&client, &id).await;
    }
    let spec = if args.disable { Value::Null } else { spec(&args)? };
    let body = json!({
        "NodeID": id,
        "DrainSpec": spec,
        "MarkEligible": args.disable && !args.keep_ineligible,
        "Meta": drain_meta(&args)?,
    });
    // The node stays eligible meanwhile, so that the jobs of a failed move can return to it.
    if args.move_volumes {
        let moved = moves::evacuate(&client, &id, args.to.as_deref().unwrap_or_default()).await;
        moved.inspect_err(|_| output::note("The drain has not started"))?;
    }
    if args.enable {
        crate::job::standby::warn_about_drain(&client, &node.name).await;
    }
    client.call(v1::drain_node(&id).body(&body), "Error updating drain specification").await?;
    if args.enable && super::is_last_eligible(&client, &id).await {
        output::note(format!(
            "warning: no other node is eligible, so the jobs that the drain stops stay down until \
             `stead node drain -disable {short_id}`"
        ));
    }
    if args.disable || args.detach {
        let change = if args.enable { "set" } else { "unset" };
        output::line(format!("Node \"{id}\" drain strategy {change}"));
        return Ok(0);
    }
    print_event("Ctrl-C to stop monitoring: will not cancel the node drain");
    print_event(&format!("Node \"{id}\" drain strategy set"));
    follow(&client, &id).await
}

fn spec(args: &Args) -> Result<Value, Failure> {
    let deadline = match (args.force, args.no_deadline, &args.deadline) {
        (true, _, _) => -1,
        (false, true, _) => 0,
        (false, false, None) => 3_600_000_000_000,
        (false, false, Some(text)) => {
            stead_api::duration::parse(text)
                .map_err(|error| {
                    Failure::with_context(&format!("Failed to parse deadline {text}"), &error)
                })?
                .0
        }
    };
    Ok(json!({ "Deadline": deadline, "IgnoreSystemJobs": args.ignore_system }))
}

/// Collects the drain's metadata from `-m` and `-meta`.
fn drain_meta(args: &Args) -> Result<BTreeMap<&str, &str>, Failure> {
    let message = args.message.as_deref().map(|message| Ok(("message", message)));
    let pairs = args.meta.iter().map(|pair| {
        let text = || format!("Error parsing meta value: \"{pair}\" is not of the form key=value");
        pair.split_once('=').ok_or_else(|| Failure::new(text()))
    });
    message.into_iter().chain(pairs).collect()
}

fn print_event(message: &str) {
    output::line(format!("{}: {message}", format::time(clock::unix_nanos())));
}

/// Prints allocation status changes until the node's drain completes.
async fn follow(client: &Client, id: &str) -> Outcome {
    let context = "Error monitoring node drain";
    let call = v1::node_allocs(id).with("wait", "1s").with("own_group", "true");
    let mut statuses: BTreeMap<String, String> = BTreeMap::new();
    let (mut index, mut jobs) = (0, BTreeSet::new());
    loop {
        // The wait is short because the drain can complete without an allocation change, when
        // system jobs remain.
        let allocs = client.watch(call.clone(), &mut index, context).await?;
        for Allocation { id, job_id, client_status: status, .. } in allocs {
            jobs.insert(job_id);
            let before = statuses.insert(id.clone(), status.clone());
            if let Some(before) = before.filter(|before| *before != status) {
                print_event(&format!("Alloc \"{id}\" status {before} -> {status}"));
            }
        }
        let node = client.call(v1::node(id), context).await?;
        if node.drain_strategy.is_none() {
            let is_active = |status: &String| {
                matches!(ClientStatus::of(status), ClientStatus::Running | ClientStatus::Pending)
            };
            if !statuses.values().any(is_active) {
                print_event(&format!("All allocations on node \"{id}\" have stopped"));
            }
            print_event(&format!("Drain complete for node {id}"));
            report_unplaced(client, id, &jobs).await;
            return Ok(0);
        }
    }
}

/// Names those of the drained `jobs` that found no other node.
async fn report_unplaced(client: &Client, node: &str, jobs: &BTreeSet<String>) {
    let mut all = client.find(v1::jobs().namespace("*")).await.unwrap_or_default();
    all.retain(|job| {
        let is_queued = job.job_summary.summary.values().any(|group| group.queued > 0);
        is_queued && !job.stop && jobs.contains(&job.id)
    });
    if !all.is_empty() {
        let names: Vec<&str> = all.iter().map(|job| job.id.as_str()).collect();
        output::note(format!("warning: these jobs wait for placement: {}", names.join(", ")));
        output::note(format!(
            "hint: `stead job status JOB` shows why; the node stays ineligible until `stead node \
             drain -disable {}`",
            format::id(node, false)
        ));
    }
}
