//! The `acl token` commands: `create`, `delete`, `info`, `list`, `self` and `update`.

use http::Method;
use serde_json::{Value, json};
use stead_model::Timestamp;
use stead_sys::clock;

use crate::cli::client::{Client, escape};
use crate::cli::connection::{Connection, failed, put};
use crate::cli::exit::{Failure, Outcome};
use crate::cli::format::{is_true, list, number, text};
use crate::cli::output::{self, pairs, row, table};
use crate::cli::output_format::OutputFormat;

#[derive(Debug, clap::Subcommand)]
pub(in crate::cli) enum Command {
    /// Create an ACL token
    Create(CreateArgs),
    /// Delete an ACL token
    Delete(AccessorArgs),
    /// Show an ACL token, including its secret
    Info(AccessorArgs),
    /// List ACL tokens, without their secrets
    List(ListArgs),
    /// Show the current token
    #[command(name = "self")]
    Own(ListArgs),
    /// Update an ACL token
    Update(UpdateArgs),
}

/// Token fields shared by `create` and `update`
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct TokenArgs {
    /// Human-readable token name
    #[arg(long)]
    name: Option<String>,
    /// Token type: `client` (limited to its policies and roles) or `management` (unrestricted)
    /// [default for new tokens: client]
    #[arg(long = "type", value_name = "TYPE")]
    kind: Option<String>,
    /// Policy to attach; repeatable
    #[arg(long, value_name = "NAME")]
    policy: Vec<String>,
    /// ID of a role to attach; repeatable
    #[arg(long, value_name = "ID")]
    role_id: Vec<String>,
    /// Name of a role to attach; repeatable
    #[arg(long, value_name = "NAME")]
    role_name: Vec<String>,
    /// Mark the token as global (valid in all regions)
    #[arg(long)]
    global: bool,
    #[command(flatten)]
    form: OutputFormat,
}

/// Create an ACL token
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct CreateArgs {
    #[command(flatten)]
    rights: TokenArgs,
    /// Time until the token expires, such as 8h [default: never]
    #[arg(long, value_name = "DURATION")]
    ttl: Option<String>,
    /// UUID to use as the accessor ID [default: a random ID]
    #[arg(long, value_name = "ID")]
    accessor: Option<String>,
}

/// Update an ACL token
///
/// Fields without a flag keep their values.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct UpdateArgs {
    #[command(flatten)]
    rights: TokenArgs,
    /// Accessor ID of the token
    #[arg(value_name = "token_accessor_id")]
    accessor: String,
}

/// Selects one token
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct AccessorArgs {
    /// Accessor ID of the token
    #[arg(value_name = "token_accessor_id")]
    accessor: String,
    #[command(flatten)]
    form: OutputFormat,
}

/// Output flags of `list` and `self`
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct ListArgs {
    #[command(flatten)]
    form: OutputFormat,
}

fn path(accessor: &str) -> String {
    format!("/v1/acl/token/{}", escape(accessor))
}

/// Warns about each policy of the token that does not exist. As in Nomad, this is not an error,
/// because the policy may be created later.
async fn warn_about_missing_policies(client: &Client, token: &Value) {
    let known: Value = client.get_json("/v1/acl/policies", &[]).await.unwrap_or_default();
    let Some(known) = known.as_array() else { return };
    let wanted = token["Policies"].as_array().into_iter().flatten();
    for name in wanted.filter(|name| known.iter().all(|one| one["Name"] != **name)) {
        output::note(format!(
            "warning: policy {name} does not exist yet; create it with `stead acl policy apply`"
        ));
    }
}

pub(in crate::cli) async fn run(command: Command, connection: &Connection) -> Outcome {
    let client = connection.client();
    match command {
        Command::Create(args) => {
            let mut token = json!({ "Type": "client" });
            let form = apply(args.rights, &mut token);
            token["ExpirationTTL"] = args.ttl.unwrap_or_default().into();
            token["AccessorID"] = args.accessor.unwrap_or_default().into();
            let context = "Error creating token";
            let created = put(&client, "/v1/acl/token", &[], &token, context).await?;
            warn_about_missing_policies(&client, &created).await;
            output::line(shown(&created, &form)?);
        }
        Command::Update(args) => {
            let path = path(&args.accessor);
            let found = client.get_json(&path, &[]).await;
            let mut token: Value = found.map_err(failed("Error fetching token"))?;
            let form = apply(args.rights, &mut token);
            let updated = put(&client, &path, &[], &token, "Error updating token").await?;
            warn_about_missing_policies(&client, &updated).await;
            output::line(shown(&updated, &form)?);
        }
        Command::Delete(args) => {
            let deleted = client.send(Method::DELETE, &path(&args.accessor), &[], None).await;
            deleted.map_err(failed("Error deleting token"))?;
            output::line(format!("Token {} successfully deleted", args.accessor));
        }
        Command::Info(args) => {
            let found = client.get_json(&path(&args.accessor), &[]).await;
            output::line(shown(&found.map_err(failed("Error fetching token"))?, &args.form)?);
        }
        Command::Own(args) => {
            let found = client.get_json("/v1/acl/token/self", &[]).await;
            output::line(shown(&found.map_err(failed("Error fetching self token"))?, &args.form)?);
        }
        Command::List(args) => {
            let found = client.get_json("/v1/acl/tokens", &[]).await;
            let found: Value = found.map_err(failed("Error listing ACL tokens"))?;
            output::line(args.form.render(&found)?.unwrap_or_else(|| listed(&found)));
        }
    }
    Ok(0)
}

/// Sets the fields of `token` for which a flag was given, and returns the output format.
fn apply(rights: TokenArgs, token: &mut Value) -> OutputFormat {
    if let Some(name) = rights.name {
        token["Name"] = name.into();
    }
    if let Some(kind) = rights.kind {
        token["Type"] = kind.into();
    }
    if !rights.policy.is_empty() {
        token["Policies"] = rights.policy.into();
    }
    let by_id = rights.role_id.iter().map(|id| json!({ "ID": id }));
    let roles: Vec<Value> =
        by_id.chain(rights.role_name.iter().map(|name| json!({ "Name": name }))).collect();
    if !roles.is_empty() {
        token["Roles"] = roles.into();
    }
    if rights.global {
        token["Global"] = true.into();
    }
    rights.form
}

/// Formats a time as Go's `Time.String` does.
fn time(token: &Value, field: &str) -> String {
    match text(token, field) {
        "" => "<none>".to_owned(),
        time => format!("{} +0000 UTC", time.trim_end_matches('Z').replace('T', " ")),
    }
}

/// Formats a token, including its secret.
pub(in crate::cli) fn shown(token: &Value, form: &OutputFormat) -> Result<String, Failure> {
    Ok(form.render(token)?.unwrap_or_else(|| detail(token)))
}

fn detail(token: &Value) -> String {
    let policies = list(token, "Policies").iter().filter_map(Value::as_str);
    let policies = policies.collect::<Vec<_>>().join(" ");
    let is_management = text(token, "Type") == "management";
    let mut rows = vec![
        ("Accessor ID", text(token, "AccessorID").to_owned()),
        ("Secret ID", text(token, "SecretID").to_owned()),
        ("Name", text(token, "Name").to_owned()),
        ("Type", text(token, "Type").to_owned()),
        ("Global", is_true(token, "Global").to_string()),
        ("Create Time", time(token, "CreateTime")),
        ("Expiry Time", time(token, "ExpirationTime")),
        ("Create Index", number(token, "CreateIndex").to_string()),
        ("Modify Index", number(token, "ModifyIndex").to_string()),
        ("Policies", if is_management { "n/a".to_owned() } else { format!("[{policies}]") }),
    ];
    if is_management {
        rows.push(("Roles", "n/a".to_owned()));
        return pairs(&rows);
    }
    let roles = list(token, "Roles");
    if roles.is_empty() {
        return format!("{}\n\nRoles\n<none>", pairs(&rows));
    }
    let roles = roles.iter().map(|role| row([text(role, "ID"), text(role, "Name")]));
    let roles: Vec<_> = std::iter::once(row(["ID", "Name"])).chain(roles).collect();
    format!("{}\n\nRoles\n{}", pairs(&rows), table(&roles))
}

fn listed(found: &Value) -> String {
    let now = Timestamp(clock::unix_nanos());
    let Some(found) = found.as_array().filter(|list| !list.is_empty()) else {
        return "No tokens found".to_owned();
    };
    let mut rows = vec![row(["Name", "Type", "Global", "Accessor ID", "Expired"])];
    rows.extend(found.iter().map(|token| {
        let end = Timestamp::parse_rfc3339(text(token, "ExpirationTime"));
        let is_expired = end.is_some_and(|end| end <= now);
        row([
            text(token, "Name"),
            text(token, "Type"),
            &is_true(token, "Global").to_string(),
            text(token, "AccessorID"),
            &is_expired.to_string(),
        ])
    }));
    table(&rows)
}
