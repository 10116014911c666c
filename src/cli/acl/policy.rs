//! The `acl policy` commands: `apply`, `delete`, `info`, `list` and `self`.

use http::Method;
use serde_json::{Value, json};

use crate::cli::client::escape;
use crate::cli::connection::{Connection, failed, put};
use crate::cli::exit::{Failure, Outcome};
use crate::cli::format::{number, text};
use crate::cli::output::{self, pairs, row, table};
use crate::cli::output_format::OutputFormat;
use crate::cli::spec;

#[derive(Debug, clap::Subcommand)]
pub(in crate::cli) enum Command {
    /// Create or update an ACL policy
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
pub(in crate::cli) struct ApplyArgs {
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
pub(in crate::cli) struct NameArgs {
    /// Policy name
    #[arg(value_name = "name")]
    name: String,
}

/// Output flags of the list commands
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct ListArgs {
    #[command(flatten)]
    form: OutputFormat,
}

fn path(name: &str) -> String {
    format!("/v1/acl/policy/{}", escape(name))
}

pub(in crate::cli) async fn run(command: Command, connection: &Connection) -> Outcome {
    let client = connection.client();
    match command {
        Command::Apply(args) => apply(args, connection).await,
        Command::Delete(NameArgs { name }) => {
            let deleted = client.send(Method::DELETE, &path(&name), &[], None).await;
            deleted.map_err(failed("Error deleting ACL policy"))?;
            output::line(format!("Successfully deleted {name} policy!"));
            Ok(0)
        }
        Command::Info(NameArgs { name }) => {
            let found = client.get_json(&path(&name), &[]).await;
            output::line(detail(&found.map_err(failed("Error fetching info on ACL policy"))?));
            Ok(0)
        }
        Command::List(args) => {
            let found = client.get_json("/v1/acl/policies", &[]).await;
            let found: Value = found.map_err(failed("Error listing ACL policies"))?;
            let rows = || listed(&found).unwrap_or_else(|| "No policies found".to_owned());
            output::line(args.form.render(&found)?.unwrap_or_else(rows));
            Ok(0)
        }
        Command::Own(args) => {
            let found = client.get_json("/v1/acl/policy/self", &[]).await;
            let found: Value = found.map_err(failed("Error fetching WI policies"))?;
            let none = || "No policies found for this identity.".to_owned();
            output::line(
                args.form.render(&found)?.unwrap_or_else(|| own(&found).unwrap_or_else(none)),
            );
            Ok(0)
        }
    }
}

async fn apply(args: ApplyArgs, connection: &Connection) -> Outcome {
    let rules = spec::text(&args.file)?;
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
    put(&connection.client(), &path(&args.name), &[], &policy, context).await?;
    output::line(format!("Successfully wrote \"{}\" ACL policy!", args.name));
    Ok(0)
}

fn detail(policy: &Value) -> String {
    let index = |field| number(policy, field).to_string();
    let mut rows = vec![
        ("Name", text(policy, "Name").to_owned()),
        ("Description", text(policy, "Description").to_owned()),
        ("CreateIndex", index("CreateIndex")),
        ("ModifyIndex", index("ModifyIndex")),
    ];
    let tasks = &policy["JobACL"];
    for (name, field) in
        [("Namespace", "Namespace"), ("JobID", "JobID"), ("Group", "Group"), ("Task", "Task")]
    {
        if !text(tasks, field).is_empty() {
            rows.push((name, text(tasks, field).to_owned()));
        }
    }
    format!("{}\n\nRules\n\n{}", pairs(&rows), text(policy, "Rules"))
}

fn rows(found: &Value, head: Vec<String>, row: fn(&Value) -> Vec<String>) -> Option<String> {
    let found = found.as_array().filter(|list| !list.is_empty())?;
    let rows: Vec<_> = std::iter::once(head).chain(found.iter().map(row)).collect();
    Some(table(&rows))
}

fn listed(found: &Value) -> Option<String> {
    rows(found, row(["Name", "Description"]), |policy| {
        row([text(policy, "Name"), text(policy, "Description")])
    })
}

fn own(found: &Value) -> Option<String> {
    rows(found, row(["Name", "Job ID", "Group Name", "Task Name"]), |policy| {
        let of = |field| match text(&policy["JobACL"], field) {
            "" => "<unavailable>",
            name => name,
        };
        row([text(policy, "Name"), of("JobID"), of("Group"), of("Task")])
    })
}

/// Converts policy names to the API's policy links. Fails if there are none.
pub(in crate::cli) fn links(names: &[String]) -> Result<Vec<Value>, Failure> {
    if names.is_empty() {
        return Err(Failure::new(
            "At least one policy name must be specified using the -policy flag",
        ));
    }
    Ok(names.iter().map(|name| json!({ "Name": name })).collect())
}
