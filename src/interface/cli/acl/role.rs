//! The `acl role` commands: `create`, `delete`, `info`, `list` and `update`.

use serde_json::{Value, json};
use stead_api_client::v1;
use stead_model::acl::AclRole;

use super::policy::links;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::format::or_none;
use crate::output::{self, pairs, row, table};
use crate::output_format::OutputFormat;
use crate::request::failed;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    Create(CreateArgs),
    Delete(IdArgs),
    Info(InfoArgs),
    List(ListArgs),
    Update(UpdateArgs),
}

/// Create an ACL role
#[derive(Debug, clap::Args)]
pub(crate) struct CreateArgs {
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
    format: OutputFormat,
}

/// Update an ACL role
#[derive(Debug, clap::Args)]
pub(crate) struct UpdateArgs {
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
pub(crate) struct IdArgs {
    /// Role ID
    #[arg(value_name = "acl_role_id")]
    id: String,
}

/// Show an ACL role
#[derive(Debug, clap::Args)]
pub(crate) struct InfoArgs {
    /// Role ID, or role name with -by-name
    #[arg(value_name = "acl_role_id")]
    id: String,
    /// Look up the role by name instead of ID
    #[arg(long)]
    by_name: bool,
    #[command(flatten)]
    format: OutputFormat,
}

/// List ACL roles
#[derive(Debug, clap::Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    format: OutputFormat,
}

pub(crate) async fn run(command: Command, connection: &Connection) -> Outcome {
    let client = connection.client();
    match command {
        Command::Create(args) => {
            let name = args.name.ok_or_else(|| {
                Failure::new("ACL role name must be specified using the -name flag")
            })?;
            let policies = links(&args.policy)?;
            let description = args.description.unwrap_or_default();
            let role = json!({ "Name": name, "Description": description, "Policies": policies });
            let call = v1::create_role().body(&role).json();
            let created = client.call(call, "Error creating ACL role").await?;
            args.format.print(created, detail)
        }
        Command::Update(args) => update(args, connection).await,
        Command::Delete(IdArgs { id }) => {
            client.call(v1::delete_role(&id), "Error deleting ACL role").await?;
            output::line(format!("ACL role {id} successfully deleted"));
            Ok(0)
        }
        Command::Info(args) => {
            let route = if args.by_name { v1::role_by_name } else { v1::role };
            args.format
                .print(client.call(route(&args.id).json(), "Error reading ACL role").await?, detail)
        }
        Command::List(args) => {
            let roles = client.call(v1::roles().json(), "Error listing ACL roles").await?;
            args.format.print(roles, |roles: Vec<AclRole>| list_table(&roles))
        }
    }
}

async fn update(args: UpdateArgs, connection: &Connection) -> Outcome {
    let client = connection.client();
    let context = "Error updating ACL role";
    let mut role: Value = client.newest(v1::role(&args.id)).await.map_err(failed(context))?;
    let CreateArgs { name, description, policy, format } = args.to;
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
    let updated = client.call(v1::put_role(&args.id).body(&role).json(), context).await?;
    format.print(updated, detail)
}

fn policies(role: &AclRole) -> String {
    role.policies.iter().map(|link| link.name.as_str()).collect::<Vec<_>>().join(",")
}

fn detail(role: AclRole) -> String {
    let policies = policies(&role);
    pairs(&[
        ("ID", role.id),
        ("Name", role.name),
        ("Description", or_none(&role.description)),
        ("Policies", policies),
        ("Create Index", role.create_index.to_string()),
        ("Modify Index", role.modify_index.to_string()),
    ])
}

fn list_table(roles: &[AclRole]) -> String {
    if roles.is_empty() {
        return "No ACL roles found".to_owned();
    }
    let mut rows = vec![row(["ID", "Name", "Description", "Policies"])];
    rows.extend(
        roles
            .iter()
            .map(|role| row([&role.id, &role.name, &or_none(&role.description), &policies(role)])),
    );
    table(&rows)
}
