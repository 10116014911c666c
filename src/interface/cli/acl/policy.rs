//! The `acl policy` commands: `apply`, `delete`, `info`, `list` and `self`.

use serde_json::{Value, json};
use stead_api_client::v1;
use stead_model::acl::JobAcl;
use stead_view::{AclPolicy, Described};

use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::input;
use crate::output::{self, pairs, row, table};
use crate::output_format::OutputFormat;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    Apply(ApplyArgs),
    /// Delete an ACL policy
    Delete(NameArgs),
    /// Show an ACL policy and its rules
    Info(NameArgs),
    /// List ACL policies
    List(ListArgs),
    /// List the policies of the current token
    #[command(name = "self")]
    Own(ListArgs),
}

/// Create or update an ACL policy
#[derive(Debug, clap::Args)]
pub(crate) struct ApplyArgs {
    /// Policy name
    #[arg(value_name = "name")]
    name: String,
    /// File containing the rules, in HCL or JSON (`-` for stdin)
    #[arg(value_name = "path")]
    file: String,
    /// Description of the policy
    #[arg(long, default_value = "")]
    description: String,
    /// Job whose workload identities receive the policy
    #[arg(long, value_name = "ID")]
    job: Option<String>,
    /// With -job, task group to restrict the policy to
    #[arg(long, value_name = "NAME", requires = "job")]
    group: Option<String>,
    /// With -group, task to restrict the policy to
    #[arg(long, value_name = "NAME", requires = "group")]
    task: Option<String>,
}

/// Selects one policy
#[derive(Debug, clap::Args)]
pub(crate) struct NameArgs {
    /// Policy name
    #[arg(value_name = "name")]
    name: String,
}

/// Output flags of the list commands
#[derive(Debug, clap::Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    format: OutputFormat,
}

pub(crate) async fn run(command: Command, connection: &Connection) -> Outcome {
    let client = connection.client();
    match command {
        Command::Apply(args) => apply(args, connection).await,
        Command::Delete(NameArgs { name }) => {
            let is_missing = client.lacks(v1::policy(&name)).await;
            client.call(v1::delete_policy(&name), "Error deleting ACL policy").await?;
            output::line(format!("Successfully deleted {name} policy!"));
            if is_missing {
                output::note("The policy did not exist");
                output::note("hint: `stead acl policy list` lists the names");
            }
            Ok(0)
        }
        Command::Info(NameArgs { name }) => {
            let policy =
                client.call(v1::policy(&name), "Error fetching info on ACL policy").await?;
            output::line(detail(policy));
            Ok(0)
        }
        Command::List(args) => {
            let policies = client.call(v1::policies().json(), "Error listing ACL policies").await?;
            args.format.print(policies, list_table)
        }
        Command::Own(args) => {
            let policies =
                client.call(v1::own_policies().json(), "Error fetching WI policies").await?;
            args.format.print(policies, workload_table)
        }
    }
}

async fn apply(args: ApplyArgs, connection: &Connection) -> Outcome {
    let rules = input::text(&args.file)?;
    if rules.trim().is_empty() {
        output::note(format!("warning: {} is empty, so the policy grants nothing", args.file));
    }
    let namespace = connection.namespace().unwrap_or_else(|| "default".to_owned());
    let tasks = args.job.map(|job| {
        json!({ "Namespace": namespace, "JobID": job, "Group": args.group, "Task": args.task })
    });
    let policy = json!({
        "Name": args.name,
        "Description": args.description,
        "Rules": rules,
        "JobACL": tasks,
    });
    let context = "Error writing ACL policy";
    connection.client().call(v1::put_policy(&args.name).body(&policy), context).await?;
    output::line(format!("Successfully wrote \"{}\" ACL policy!", args.name));
    Ok(0)
}

fn detail(policy: AclPolicy) -> String {
    let mut rows = vec![
        ("Name", policy.name),
        ("Description", policy.description),
        ("CreateIndex", policy.create_index.to_string()),
        ("ModifyIndex", policy.modify_index.to_string()),
    ];
    let JobAcl { namespace, job_id, group, task } = policy.job_acl;
    let scope = [("Namespace", namespace), ("JobID", job_id), ("Group", group), ("Task", task)];
    rows.extend(scope.into_iter().filter(|(_, value)| !value.is_empty()));
    format!("{}\n\nRules\n\n{}", pairs(&rows), policy.rules)
}

fn list_table(policies: Vec<Described>) -> String {
    if policies.is_empty() {
        return "No policies found".to_owned();
    }
    let mut rows = vec![row(["Name", "Description"])];
    rows.extend(policies.into_iter().map(|policy| vec![policy.name, policy.description]));
    table(&rows)
}

/// Formats policies with the workload that each applies to.
fn workload_table(policies: Vec<AclPolicy>) -> String {
    if policies.is_empty() {
        return "No policies found for this identity.".to_owned();
    }
    let or_unavailable =
        |name: String| if name.is_empty() { "<unavailable>".to_owned() } else { name };
    let mut rows = vec![row(["Name", "Job ID", "Group Name", "Task Name"])];
    rows.extend(policies.into_iter().map(|policy| {
        let JobAcl { job_id, group, task, .. } = policy.job_acl;
        vec![policy.name, or_unavailable(job_id), or_unavailable(group), or_unavailable(task)]
    }));
    table(&rows)
}

/// Converts policy names to the API's policy links. Fails if there are none.
pub(crate) fn links(names: &[String]) -> Result<Vec<Value>, Failure> {
    if names.is_empty() {
        return Err(Failure::new(
            "At least one policy name must be specified using the -policy flag",
        ));
    }
    Ok(names.iter().map(|name| json!({ "Name": name })).collect())
}
