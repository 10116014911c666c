//! The `acl binding-rule` commands: `create`, `delete`, `info`, `list` and `update`.

use serde_json::{Map, Value};
use stead_api_client::v1;
use stead_view::BindingRule;

use super::token::time;
use crate::client::Client;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::format::or_none;
use crate::output::{self, pairs, row, table};
use crate::output_format::OutputFormat;
use crate::request::failed;

const NO_BIND_TYPE: &str = "ACL binding rule bind type must be specified using the -bind-type flag";

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    Create(CreateArgs),
    /// Delete a binding rule
    Delete {
        /// ID of the binding rule
        #[arg(value_name = "acl_binding_rule_id")]
        id: String,
    },
    /// Show a binding rule
    Info {
        /// ID of the binding rule
        #[arg(value_name = "acl_binding_rule_id")]
        id: String,
        #[command(flatten)]
        format: OutputFormat,
    },
    /// List binding rules
    List {
        #[command(flatten)]
        format: OutputFormat,
    },
    Update(UpdateArgs),
}

/// Binding rule fields shared by `create` and `update`
#[derive(Debug, clap::Args)]
pub(crate) struct Fields {
    /// Description of the rule
    #[arg(long)]
    description: Option<String>,
    /// Condition on the mapped claims, such as 'admins in list.groups'; empty matches every login
    #[arg(long, value_name = "EXPRESSION")]
    selector: Option<String>,
    /// Kind of access that a matching login gets
    #[arg(long, value_name = "TYPE", value_parser = ["role", "policy", "management"])]
    bind_type: Option<String>,
    /// Name of the role or policy, which may use claims, as in 'team-${value.team}'
    #[arg(long, value_name = "NAME")]
    bind_name: Option<String>,
}

/// Create a binding rule, which grants access to the logins of an auth method
#[derive(Debug, clap::Args)]
pub(crate) struct CreateArgs {
    /// Name of the auth method; required
    #[arg(long, value_name = "NAME")]
    auth_method: Option<String>,
    #[command(flatten)]
    fields: Fields,
    #[command(flatten)]
    format: OutputFormat,
}

/// Update a binding rule
#[derive(Debug, clap::Args)]
pub(crate) struct UpdateArgs {
    #[command(flatten)]
    fields: Fields,
    /// Replace the rule instead of merging: fields without a flag are cleared
    #[arg(long)]
    no_merge: bool,
    #[command(flatten)]
    format: OutputFormat,
    /// ID of the binding rule
    #[arg(value_name = "acl_binding_rule_id")]
    id: String,
}

impl Fields {
    /// Returns the API's fields for the flags that have a value. As in Nomad, an empty value is
    /// ignored, so an unset shell variable cannot clear a selector and admit every login.
    fn into_json(self) -> Map<String, Value> {
        let fields = [
            ("Description", self.description),
            ("Selector", self.selector),
            ("BindType", self.bind_type),
            ("BindName", self.bind_name),
        ];
        let given = fields.into_iter().filter_map(|(key, value)| {
            Some((key.to_owned(), value.filter(|value| !value.is_empty())?.into()))
        });
        given.collect()
    }
}

pub(crate) async fn run(command: Command, connection: &Connection) -> Outcome {
    let client = connection.client();
    match command {
        Command::Create(args) => create(args, &client).await,
        Command::Update(args) => update(args, &client).await,
        Command::Delete { id } => {
            client.call(v1::delete_binding_rule(&id), "Error deleting ACL binding rule").await?;
            output::line(format!("ACL binding rule {id} successfully deleted"));
            Ok(0)
        }
        Command::Info { id, format } => {
            let rule =
                client.call(v1::binding_rule(&id).json(), "Error reading ACL binding rule").await?;
            format.print(rule, detail)
        }
        Command::List { format } => {
            let context = "Error listing ACL binding rules";
            format.print(client.call(v1::binding_rules().json(), context).await?, list_table)
        }
    }
}

async fn create(args: CreateArgs, client: &Client) -> Outcome {
    let method = args.auth_method.ok_or_else(|| {
        Failure::new("ACL binding rule auth method must be specified using the -auth-method flag")
    })?;
    if args.fields.bind_type.is_none() {
        return Err(Failure::new(NO_BIND_TYPE));
    }
    let mut rule = args.fields.into_json();
    rule.insert("AuthMethod".to_owned(), method.into());
    let context = "Error creating ACL binding rule";
    let created = client.call(v1::create_binding_rule().body(&rule).json(), context).await?;
    args.format.print(created, detail)
}

async fn update(args: UpdateArgs, client: &Client) -> Outcome {
    let is_management = args.fields.bind_type.as_deref() == Some("management");
    if args.no_merge && args.fields.bind_type.is_none() {
        return Err(Failure::new(NO_BIND_TYPE));
    }
    let changes = args.fields.into_json();
    if changes.is_empty() {
        return Err(Failure::new("Please provide at least one update for the ACL binding rule")
            .hint("to clear a field, pass -no-merge with the fields to keep"));
    }
    let read = client.newest(v1::binding_rule(&args.id)).await;
    let mut rule: Map<String, Value> =
        read.map_err(failed("Error when retrieving ACL binding rule"))?;
    if args.no_merge {
        rule.retain(|key, _| matches!(key.as_str(), "ID" | "AuthMethod"));
    } else if is_management {
        rule.remove("BindName");
    }
    rule.extend(changes);
    let context = "Error updating ACL binding rule";
    args.format.print(
        client.call(v1::put_binding_rule(&args.id).body(&rule).json(), context).await?,
        detail,
    )
}

fn detail(rule: BindingRule) -> String {
    pairs(&[
        ("ID", rule.id),
        ("Description", or_none(&rule.description)),
        ("Auth Method", rule.auth_method),
        ("Selector", Value::from(rule.selector).to_string()),
        ("Bind Type", rule.bind_type),
        ("Bind Name", or_none(&rule.bind_name)),
        ("Create Time", time(&rule.create_time)),
        ("Modify Time", time(&rule.modify_time)),
        ("Create Index", rule.create_index.to_string()),
        ("Modify Index", rule.modify_index.to_string()),
    ])
}

fn list_table(rules: Vec<BindingRule>) -> String {
    if rules.is_empty() {
        return "No ACL binding rules found".to_owned();
    }
    let mut rows = vec![row(["ID", "Description", "Auth Method"])];
    rows.extend(rules.into_iter().map(|it| vec![it.id, or_none(&it.description), it.auth_method]));
    table(&rows)
}
