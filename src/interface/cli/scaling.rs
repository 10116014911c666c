//! The `scaling policy` commands: `list` and `info`.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;
use stead_api_client::v1;

use super::client::Client;
use super::exit::{Failure, Outcome};
use super::output::{pairs, row, table};
use super::output_format::OutputFormat;
use super::{format, scaling_status};

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Inspect the scaling policies of jobs
    #[command(subcommand)]
    Policy(PolicyCommand),
    Status(scaling_status::Args),
}

#[derive(Debug, clap::Subcommand)]
pub(super) enum PolicyCommand {
    Info(InfoArgs),
    List(ListArgs),
}

/// Show a scaling policy
#[derive(Debug, clap::Args)]
pub(super) struct InfoArgs {
    /// Policy ID or ID prefix
    policy: String,
    #[command(flatten)]
    format: OutputFormat,
    /// Show the full ID
    #[arg(long)]
    verbose: bool,
}

/// List scaling policies
#[derive(Debug, clap::Args)]
pub(super) struct ListArgs {
    /// List only the policies of this job
    #[arg(long)]
    job: Option<String>,
    /// List only the policies of this type, such as `horizontal`
    #[arg(long = "type", value_name = "TYPE")]
    kind: Option<String>,
    #[command(flatten)]
    format: OutputFormat,
    /// Show full IDs
    #[arg(long)]
    verbose: bool,
}

/// A policy, either in full or as a list stub.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Policy {
    #[serde(rename = "ID")]
    id: String,
    enabled: bool,
    #[serde(rename = "Type")]
    kind: String,
    target: BTreeMap<String, String>,
    min: i64,
    max: i64,
    #[serde(rename = "Policy")]
    document: Value,
}

impl Policy {
    /// Formats the target from its widest part to its narrowest.
    fn target(&self) -> String {
        let keys = ["Namespace", "Job", "Group", "Task"].into_iter();
        let parts = keys.filter_map(|key| Some(format!("{key}:{}", self.target.get(key)?)));
        parts.collect::<Vec<_>>().join(",")
    }
}

pub(super) async fn run(command: Command, client: &Client) -> Outcome {
    let args = match command {
        Command::Status(args) => return scaling_status::run(&args, client).await,
        Command::Policy(PolicyCommand::Info(args)) => return info(&args, client).await,
        Command::Policy(PolicyCommand::List(args)) => args,
    };
    let filters = [("job", &args.job), ("type", &args.kind)].into_iter();
    let query: Vec<_> = filters.filter_map(|(key, value)| Some((key, value.as_deref()?))).collect();
    let policies =
        client.call(v1::scaling_policies().query(&query), "Error listing scaling policies").await?;
    args.format.print(policies, |policies: Vec<Policy>| list_table(&policies, args.verbose))
}

fn list_table(policies: &[Policy], verbose: bool) -> String {
    if policies.is_empty() {
        return "No policies found".to_owned();
    }
    let mut rows = vec![row(["ID", "Enabled", "Type", "Target"])];
    rows.extend(policies.iter().map(|policy| {
        let id = format::id(&policy.id, verbose);
        vec![id, policy.enabled.to_string(), policy.kind.clone(), policy.target()]
    }));
    table(&rows)
}

async fn info(args: &InfoArgs, client: &Client) -> Outcome {
    const CONTEXT: &str = "Error querying scaling policy";
    let prefix = &args.policy;
    let mut policies: Vec<Policy> = client.call(v1::scaling_policies().read_as(), CONTEXT).await?;
    policies.retain(|policy| policy.id.starts_with(prefix));
    let call = match policies.as_slice() {
        [only] => v1::scaling_policy(&only.id),
        [] => {
            let text = format!("no scaling policies with prefix or ID \"{prefix}\" found");
            return Err(Failure::new(format!("{CONTEXT}: {text}")));
        }
        several => {
            let policies = list_table(several, args.verbose);
            return Err(Failure::new(format!("Prefix matched multiple policies\n\n{policies}")));
        }
    };
    args.format.print(client.call(call, CONTEXT).await?, |policy: Policy| {
        let summary = pairs(&[
            ("ID", format::id(&policy.id, args.verbose)),
            ("Enabled", policy.enabled.to_string()),
            ("Target", policy.target()),
            ("Min", policy.min.to_string()),
            ("Max", policy.max.to_string()),
        ]);
        format!("{summary}\n\nPolicy:\n{}", format::json(&policy.document))
    })
}
