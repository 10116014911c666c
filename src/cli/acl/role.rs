//! The `acl role` commands: `create`, `delete`, `info`, `list` and `update`.

use http::Method;
use serde_json::{Value, json};

use super::policy::links;
use crate::cli::client::escape;
use crate::cli::connection::{Connection, failed, put};
use crate::cli::exit::{Failure, Outcome};
use crate::cli::format::{self, list, number, text};
use crate::cli::output::{self, pairs, row, table};
use crate::cli::output_format::OutputFormat;

#[derive(Debug, clap::Subcommand)]
pub(in crate::cli) enum Command {
    /// Create an ACL role
    Create(CreateArgs),
    /// Delete an ACL role
    Delete(IdArgs),
    /// Show an ACL role
    Info(InfoArgs),
    /// List ACL roles
    List(ListArgs),
    /// Update an ACL role
    Update(UpdateArgs),
}

/// Create an ACL role
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct CreateArgs {
    /// Role name; required to create a role
    #[arg(long)]
    name: Option<String>,
    /// Description of the role
    #[arg(long)]
    description: Option<String>,
    /// Policy to attach; repeatable, and at least one is required to create a role
    #[arg(long, value_name = "NAME")]
    policy: Vec<String>,
    #[command(flatten)]
    form: OutputFormat,
}

/// Update an ACL role
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct UpdateArgs {
    #[command(flatten)]
    to: CreateArgs,
    /// Replace the role instead of merging: fields without a flag are cleared
    #[arg(long)]
    no_merge: bool,
    /// Role ID
    #[arg(value_name = "acl_role_id")]
    id: String,
}

/// Delete an ACL role
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct IdArgs {
    /// Role ID
    #[arg(value_name = "acl_role_id")]
    id: String,
}

/// Show an ACL role
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct InfoArgs {
    /// Role ID, or role name with -by-name
    #[arg(value_name = "acl_role_id")]
    id: String,
    /// Look up the role by name instead of ID
    #[arg(long)]
    by_name: bool,
    #[command(flatten)]
    form: OutputFormat,
}

/// List ACL roles
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct ListArgs {
    #[command(flatten)]
    form: OutputFormat,
}

fn path(id: &str) -> String {
    format!("/v1/acl/role/{}", escape(id))
}

pub(in crate::cli) async fn run(command: Command, connection: &Connection) -> Outcome {
    let client = connection.client();
    match command {
        Command::Create(args) => {
            let name = args.name.ok_or_else(|| {
                Failure::new("ACL role name must be specified using the -name flag")
            })?;
            let policies = links(&args.policy)?;
            let role = json!({
                "Name": name,
                "Description": args.description.unwrap_or_default(),
                "Policies": policies,
            });
            let created =
                put(&client, "/v1/acl/role", &[], &role, "Error creating ACL role").await?;
            output::line(shown(&created, &args.form)?);
        }
        Command::Update(args) => return update(args, connection).await,
        Command::Delete(IdArgs { id }) => {
            let deleted = client.send(Method::DELETE, &path(&id), &[], None).await;
            deleted.map_err(failed("Error deleting ACL role"))?;
            output::line(format!("ACL role {id} successfully deleted"));
        }
        Command::Info(args) => {
            let named = format!("/v1/acl/role/name/{}", escape(&args.id));
            let path = if args.by_name { named } else { path(&args.id) };
            let found = client.get_json(&path, &[]).await.map_err(failed("Error reading ACL role"));
            output::line(shown(&found?, &args.form)?);
        }
        Command::List(args) => {
            let found = client.get_json("/v1/acl/roles", &[]).await;
            let found: Value = found.map_err(failed("Error listing ACL roles"))?;
            output::line(args.form.render(&found)?.unwrap_or_else(|| listed(&found)));
        }
    }
    Ok(0)
}

async fn update(args: UpdateArgs, connection: &Connection) -> Outcome {
    let client = connection.client();
    let context = "Error updating ACL role";
    let mut role: Value = client.newest_json(&path(&args.id)).await.map_err(failed(context))?;
    let CreateArgs { name, description, policy, form } = args.to;
    if args.no_merge {
        role = json!({ "ID": args.id });
    }
    if let Some(name) = name {
        role["Name"] = name.into();
    }
    if let Some(description) = description {
        role["Description"] = description.into();
    }
    if !policy.is_empty() {
        role["Policies"] = links(&policy)?.into();
    }
    let updated = put(&client, &path(&args.id), &[], &role, context).await?;
    output::line(shown(&updated, &form)?);
    Ok(0)
}

fn policies(role: &Value) -> String {
    let names = list(role, "Policies").iter().map(|link| text(link, "Name"));
    names.collect::<Vec<_>>().join(",")
}

fn shown(role: &Value, form: &OutputFormat) -> Result<String, Failure> {
    Ok(form.render(role)?.unwrap_or_else(|| detail(role)))
}

fn detail(role: &Value) -> String {
    pairs(&[
        ("ID", text(role, "ID").to_owned()),
        ("Name", text(role, "Name").to_owned()),
        ("Description", format::or_none(text(role, "Description"))),
        ("Policies", policies(role)),
        ("Create Index", number(role, "CreateIndex").to_string()),
        ("Modify Index", number(role, "ModifyIndex").to_string()),
    ])
}

fn listed(found: &Value) -> String {
    let Some(found) = found.as_array().filter(|list| !list.is_empty()) else {
        return "No ACL roles found".to_owned();
    };
    let mut rows = vec![row(["ID", "Name", "Description", "Policies"])];
    rows.extend(found.iter().map(|role| {
        let description = format::or_none(text(role, "Description"));
        row([text(role, "ID"), text(role, "Name"), &description, &policies(role)])
    }));
    table(&rows)
}
