//! The `node drain` and `node eligibility` commands.

use std::collections::BTreeMap;

use bytes::Bytes;
use http::Method;
use serde_json::{Value, json};
use stead_sys::clock;

use crate::cli::client::{Client, escape};
use crate::cli::connection::{Connection, failed};
use crate::cli::exit::{Failure, Outcome};
use crate::cli::format::{self, text};
use crate::cli::{output, resolve};

/// Selects one node
#[derive(Debug, clap::Args)]
struct Target {
    /// Node ID or ID prefix; required unless -self is given
    node: Option<String>,
    /// Select the local agent's node
    #[arg(long = "self")]
    own: bool,
}

impl Target {
    async fn find(&self, client: &Client) -> Result<Value, Failure> {
        match (&self.node, self.own) {
            (Some(prefix), false) => resolve::node(client, prefix).await,
            (None, true) => super::status::own_node(client).await,
            _ => Err(Failure::new("Node ID must be specified if -self isn't being used")),
        }
    }
}

/// Enable or disable scheduling on a node
///
/// Existing allocations keep running. Use `node drain` to move them.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct EligibilityArgs {
    #[command(flatten)]
    target: Target,
    /// Mark the node as eligible for new allocations
    #[arg(long)]
    enable: bool,
    /// Mark the node as ineligible for new allocations
    #[arg(long)]
    disable: bool,
}

pub(in crate::cli) async fn eligibility(args: EligibilityArgs, connection: &Connection) -> Outcome {
    if args.enable == args.disable {
        return Err(Failure::new("Either the '-enable' or '-disable' flag must be set"));
    }
    let client = connection.client();
    let node = args.target.find(&client).await?;
    let id = text(&node, "ID");
    let eligibility = if args.enable { "eligible" } else { "ineligible" };
    let path = format!("/v1/node/{}/eligibility", escape(id));
    let body = json!({ "NodeID": id, "Eligibility": eligibility }).to_string();
    let response = client.send(Method::PUT, &path, &[], Some(Bytes::from(body))).await;
    response.map_err(failed("Error updating scheduling eligibility"))?;
    let context = if args.enable { "eligible" } else { "ineligible" };
    output::line(format!("Node \"{id}\" scheduling eligibility set: {context} for scheduling"));
    Ok(0)
}

/// Start or cancel migrating all allocations off a node
///
/// A draining node is ineligible for new allocations. The command monitors the drain unless -detach
/// is given; interrupting it does not cancel the drain.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(in crate::cli) struct DrainArgs {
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

pub(in crate::cli) async fn drain(args: DrainArgs, connection: &Connection) -> Outcome {
    if args.monitor {
        let client = connection.client();
        let node = args.target.find(&client).await?;
        return follow(&client, text(&node, "ID")).await;
    }
    if args.enable == args.disable {
        return Err(Failure::new(
            "Either the '-enable' or '-disable' flag must be set, unless using '-monitor'",
        ));
    }
    let client = connection.client();
    let node = args.target.find(&client).await?;
    let id = text(&node, "ID");
    let spec = if args.disable { Value::Null } else { spec(&args)? };
    let meta = drain_meta(&args)?;
    let body = json!({
        "NodeID": id,
        "DrainSpec": spec,
        "MarkEligible": args.disable && !args.keep_ineligible,
        "Meta": meta,
    });
    let path = format!("/v1/node/{}/drain", escape(id));
    let response = client.send(Method::PUT, &path, &[], Some(Bytes::from(body.to_string()))).await;
    response.map_err(failed("Error updating drain specification"))?;
    if args.disable || args.detach {
        let context = if args.enable { "drain strategy set" } else { "drain strategy unset" };
        output::line(format!("Node \"{id}\" {context}"));
        return Ok(0);
    }
    print_event("Ctrl-C to stop monitoring: will not cancel the node drain");
    print_event(&format!("Node \"{id}\" drain strategy set"));
    follow(&client, id).await
}

/// Collects the drain's metadata from `-m` and `-meta`.
fn drain_meta(args: &DrainArgs) -> Result<BTreeMap<&str, &str>, Failure> {
    let message = args.message.as_deref().map(|message| Ok(("message", message)));
    let pairs = args.meta.iter().map(|pair| {
        let text = || format!("Error parsing meta value: \"{pair}\" is not of the form key=value");
        pair.split_once('=').ok_or_else(|| Failure::new(text()))
    });
    message.into_iter().chain(pairs).collect()
}

fn print_event(context: &str) {
    output::line(format!("{}: {context}", format::time(clock::unix_nanos())));
}

/// Prints allocation status changes until the node's drain completes.
async fn follow(client: &Client, id: &str) -> Outcome {
    let context = "Error monitoring node drain";
    let (node, allocs) =
        (format!("/v1/node/{}", escape(id)), format!("/v1/node/{}/allocations", escape(id)));
    let mut seen: BTreeMap<String, String> = BTreeMap::new();
    let mut index = 0;
    loop {
        // The wait is short because the drain can complete without an allocation change, when
        // system jobs remain.
        let after = index.to_string();
        let query = [("index", after.as_str()), ("wait", "1s")];
        let response = client.get(&allocs, &query).await.map_err(failed(context))?;
        index = response.index;
        let current: Vec<Value> = response.json().map_err(failed(context))?;
        for alloc in &current {
            let (id, status) = (text(alloc, "ID"), text(alloc, "ClientStatus"));
            let before = seen.insert(id.to_owned(), status.to_owned());
            if let Some(before) = before.filter(|before| before != status) {
                print_event(&format!("Alloc \"{id}\" status {before} -> {status}"));
            }
        }
        let node: Value = client.get_json(&node, &[]).await.map_err(failed(context))?;
        if node["DrainStrategy"].is_null() {
            let runs = |status: &String| matches!(status.as_str(), "running" | "pending");
            if !seen.values().any(runs) {
                print_event(&format!("All allocations on node \"{id}\" have stopped"));
            }
            print_event(&format!("Drain complete for node {id}"));
            return Ok(0);
        }
    }
}

fn spec(args: &DrainArgs) -> Result<Value, Failure> {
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
