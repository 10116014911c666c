//! The `acl token` commands: `create`, `delete`, `info`, `list`, `self` and `update`.

use serde_json::{Value, json};
use stead_api_client::v1;
use stead_model::Timestamp;
use stead_sys::clock;
use stead_view::AclToken;

use crate::client::Client;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::output::{self, pairs, row, table};
use crate::output_format::OutputFormat;
use crate::request::decode;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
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
    Update(UpdateArgs),
}

/// Token fields shared by `create` and `update`
#[derive(Debug, clap::Args)]
pub(crate) struct TokenArgs {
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
    format: OutputFormat,
}

/// Create an ACL token
#[derive(Debug, clap::Args)]
pub(crate) struct CreateArgs {
    #[command(flatten)]
    fields: TokenArgs,
    /// Time until the token expires, such as 8h [default: never]
    #[arg(long, value_name = "DURATION")]
    ttl: Option<String>,
    /// UUID to use as the accessor ID [default: a random ID]
    #[arg(long, value_name = "ID")]
    accessor: Option<String>,
    /// File with a UUID to use as the secret ID, or `-` for stdin [default: a random ID]
    #[arg(value_name = "path", requires = "accessor")]
    secret_file: Option<String>,
}

/// Update an ACL token
///
/// Fields without a flag keep their values.
#[derive(Debug, clap::Args)]
pub(crate) struct UpdateArgs {
    #[command(flatten)]
    fields: TokenArgs,
    /// Accessor ID of the token
    #[arg(value_name = "token_accessor_id")]
    accessor: String,
}

/// Selects one token
#[derive(Debug, clap::Args)]
pub(crate) struct AccessorArgs {
    /// Accessor ID of the token
    #[arg(value_name = "token_accessor_id")]
    accessor: String,
    #[command(flatten)]
    format: OutputFormat,
}

/// Output flags of `list` and `self`
#[derive(Debug, clap::Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    format: OutputFormat,
}

/// Warns about each policy of the token that does not exist. As in Nomad, this is not an error,
/// because the policy may be created later.
async fn warn_about_missing_policies(client: &Client, token: &Value) -> Result<(), Failure> {
    let token: AclToken = decode(token.clone())?;
    let Some(existing) = client.find(v1::policies()).await else {
        return Ok(());
    };
    for name in &token.policies {
        if existing.iter().all(|policy| policy.name != *name) {
            output::note(format!(
                "warning: policy \"{name}\" does not exist yet; create it with `stead acl policy \
                 apply`"
            ));
        }
    }
    Ok(())
}

pub(crate) async fn run(command: Command, connection: &Connection) -> Outcome {
    let client = connection.client();
    match command {
        Command::Create(args) => {
            let mut token = json!({ "Type": "client" });
            let format = apply(args.fields, &mut token);
            token["ExpirationTTL"] = args.ttl.unwrap_or_default().into();
            let accessor = args.accessor.unwrap_or_default();
            token["AccessorID"] = accessor.as_str().into();
            let mut call = v1::create_token();
            if let Some(file) = &args.secret_file {
                token["SecretID"] = crate::input::text(file)?.trim().into();
                call = v1::put_token(&accessor);
                if client.find(v1::token(&accessor)).await.is_some() {
                    let text = "Error creating token: a token with that accessor ID already exists";
                    return Err(Failure::new(text));
                }
            }
            let created = client.call(call.body(&token).json(), "Error creating token").await?;
            warn_about_missing_policies(&client, &created).await?;
            format.print(created, detail)
        }
        Command::Update(args) => {
            let mut token =
                client.call(v1::token(&args.accessor).json(), "Error fetching token").await?;
            let format = apply(args.fields, &mut token);
            let call = v1::put_token(&args.accessor).body(&token).json();
            let updated = client.call(call, "Error updating token").await?;
            warn_about_missing_policies(&client, &updated).await?;
            format.print(updated, detail)
        }
        Command::Delete(args) => {
            client.call(v1::delete_token(&args.accessor), "Error deleting token").await?;
            output::line(format!("Token {} successfully deleted", args.accessor));
            Ok(0)
        }
        Command::Info(args) => {
            let token =
                client.call(v1::token(&args.accessor).json(), "Error fetching token").await?;
            args.format.print(token, detail)
        }
        Command::Own(args) => {
            let token = client.call(v1::own_token().json(), "Error fetching self token").await?;
            args.format.print(token, detail)
        }
        Command::List(args) => {
            let tokens = client.call(v1::tokens().json(), "Error listing ACL tokens").await?;
            args.format.print(tokens, list_table)
        }
    }
}

/// Sets the fields of `token` for which a flag was given, and returns the output format.
fn apply(fields: TokenArgs, token: &mut Value) -> OutputFormat {
    if let Some(name) = fields.name {
        token["Name"] = name.into();
    }
    if let Some(kind) = fields.kind {
        token["Type"] = kind.into();
    }
    if !fields.policy.is_empty() {
        token["Policies"] = fields.policy.into();
    }
    let by_id = fields.role_id.iter().map(|id| json!({ "ID": id }));
    let roles: Vec<Value> =
        by_id.chain(fields.role_name.iter().map(|name| json!({ "Name": name }))).collect();
    if !roles.is_empty() {
        token["Roles"] = roles.into();
    }
    if fields.global {
        token["Global"] = true.into();
    }
    fields.format
}

/// Formats a time as Go's `Time.String` does.
pub(super) fn time(rfc3339: &str) -> String {
    match rfc3339 {
        "" => "<none>".to_owned(),
        time => format!("{} +0000 UTC", time.trim_end_matches('Z').replace('T', " ")),
    }
}

/// Formats a token, including its secret.
pub(crate) fn detail(token: AclToken) -> String {
    let is_management = token.kind == "management";
    let policies =
        if is_management { "n/a".to_owned() } else { format!("[{}]", token.policies.join(" ")) };
    let mut rows = vec![
        ("Accessor ID", token.accessor_id),
        ("Secret ID", token.secret_id),
        ("Name", token.name),
        ("Type", token.kind),
        ("Global", token.global.to_string()),
        ("Create Time", time(&token.create_time)),
        ("Expiry Time", time(&token.expiration_time)),
        ("Create Index", token.create_index.to_string()),
        ("Modify Index", token.modify_index.to_string()),
        ("Policies", policies),
    ];
    if is_management {
        rows.push(("Roles", "n/a".to_owned()));
        return pairs(&rows);
    }
    if token.roles.is_empty() {
        return format!("{}\n\nRoles\n<none>", pairs(&rows));
    }
    let mut roles = vec![row(["ID", "Name"])];
    roles.extend(token.roles.into_iter().map(|role| vec![role.id, role.name]));
    format!("{}\n\nRoles\n{}", pairs(&rows), table(&roles))
}

fn list_table(tokens: Vec<AclToken>) -> String {
    if tokens.is_empty() {
        return "No tokens found".to_owned();
    }
    let now = Timestamp(clock::unix_nanos());
    let mut rows = vec![row(["Name", "Type", "Global", "Accessor ID", "Expired"])];
    rows.extend(tokens.into_iter().map(|token| {
        let is_expired =
            Timestamp::parse_rfc3339(&token.expiration_time).is_some_and(|expiry| expiry <= now);
        vec![
            token.name,
            token.kind,
            token.global.to_string(),
            token.accessor_id,
            is_expired.to_string(),
        ]
    }));
    table(&rows)
}
