//! ◇ `node eligibility|drain`.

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

/// Which node
#[derive(Debug, clap::Args)]
struct Target {
    /// The node: its id or the beginning of it
    node: Option<String>,
    /// The node of the agent that is asked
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

/// Allow or forbid new allocations on a node
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct EligibilityArgs {
    #[command(flatten)]
    target: Target,
    /// Allow
    #[arg(long)]
    enable: bool,
    /// Forbid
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
    let answer = client.send(Method::PUT, &path, &[], Some(Bytes::from(body))).await;
    answer.map_err(failed("Error updating scheduling eligibility"))?;
    let what = if args.enable { "eligible" } else { "ineligible" };
    output::line(format!("Node \"{id}\" scheduling eligibility set: {what} for scheduling"));
    Ok(0)
}

/// Move allocations off a node, or stop moving them
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one for each flag that Nomad has")]
pub(in crate::cli) struct DrainArgs {
    #[command(flatten)]
    target: Target,
    /// Begin
    #[arg(long)]
    enable: bool,
    /// Stop
    #[arg(long)]
    disable: bool,
    /// How long it may take, in seconds with a unit: 1h, 30m [default: 1h]
    #[arg(long)]
    deadline: Option<String>,
    /// It may take for ever
    #[arg(long)]
    no_deadline: bool,
    /// At once
    #[arg(long)]
    force: bool,
    /// Leave system jobs
    #[arg(long)]
    ignore_system: bool,
    /// Leave the node ineligible when the drain is stopped
    #[arg(long)]
    keep_ineligible: bool,
    /// Return at once
    #[arg(long)]
    detach: bool,
    /// Only follow a drain that goes on
    #[arg(long)]
    monitor: bool,
    /// Do not ask
    #[arg(long, short = 'y')]
    yes: bool,
    /// Why
    #[arg(short = 'm', value_name = "MESSAGE")]
    message: Option<String>,
    /// Facts to keep with the drain; may be given several times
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
    let meta = facts(&args)?;
    let body = json!({
        "NodeID": id,
        "DrainSpec": spec,
        "MarkEligible": args.disable && !args.keep_ineligible,
        "Meta": meta,
    });
    let path = format!("/v1/node/{}/drain", escape(id));
    let answer = client.send(Method::PUT, &path, &[], Some(Bytes::from(body.to_string()))).await;
    answer.map_err(failed("Error updating drain specification"))?;
    if args.disable || args.detach {
        let what = if args.enable { "drain strategy set" } else { "drain strategy unset" };
        output::line(format!("Node \"{id}\" {what}"));
        return Ok(0);
    }
    tell("Ctrl-C to stop monitoring: will not cancel the node drain");
    tell(&format!("Node \"{id}\" drain strategy set"));
    follow(&client, id).await
}

/// What is kept with a drain.
fn facts(args: &DrainArgs) -> Result<BTreeMap<&str, &str>, Failure> {
    let message = args.message.as_deref().map(|message| Ok(("message", message)));
    let pairs = args.meta.iter().map(|pair| {
        let text = || format!("Error parsing meta value: \"{pair}\" is not of the form key=value");
        pair.split_once('=').ok_or_else(|| Failure::new(text()))
    });
    message.into_iter().chain(pairs).collect()
}

fn tell(what: &str) {
    output::line(format!("{}: {what}", format::time(clock::unix_nanos())));
}

/// Tells what becomes of a node's allocations until its drain is over.
async fn follow(client: &Client, id: &str) -> Outcome {
    let what = "Error monitoring node drain";
    let (node, allocs) =
        (format!("/v1/node/{}", escape(id)), format!("/v1/node/{}/allocations", escape(id)));
    let mut seen: BTreeMap<String, String> = BTreeMap::new();
    let mut index = 0;
    loop {
        // The node is looked at again though no allocation changed: system jobs may stay.
        let after = index.to_string();
        let query = [("index", after.as_str()), ("wait", "1s")];
        let answer = client.get(&allocs, &query).await.map_err(failed(what))?;
        index = answer.index;
        let current: Vec<Value> = answer.json().map_err(failed(what))?;
        for alloc in &current {
            let (id, status) = (text(alloc, "ID"), text(alloc, "ClientStatus"));
            let before = seen.insert(id.to_owned(), status.to_owned());
            if let Some(before) = before.filter(|before| before != status) {
                tell(&format!("Alloc \"{id}\" status {before} -> {status}"));
            }
        }
        let node: Value = client.get_json(&node, &[]).await.map_err(failed(what))?;
        if node["DrainStrategy"].is_null() {
            let runs = |status: &String| matches!(status.as_str(), "running" | "pending");
            if !seen.values().any(runs) {
                tell(&format!("All allocations on node \"{id}\" have stopped"));
            }
            tell(&format!("Drain complete for node {id}"));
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
                .map_err(|error| Failure::of(&format!("Failed to parse deadline {text}"), &error))?
                .0
        }
    };
    Ok(json!({ "Deadline": deadline, "IgnoreSystemJobs": args.ignore_system }))
}
