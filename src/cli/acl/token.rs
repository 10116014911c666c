//! ◇ `acl token …`: create, delete, info, list, self, update.

use http::Method;
use serde_json::{Value, json};
use stead_model::Timestamp;
use stead_sys::clock;

use crate::cli::client::{Client, escape};
use crate::cli::connection::{Connection, failed, put};
use crate::cli::exit::{Failure, Outcome};
use crate::cli::format::{is_true, list, number, text};
use crate::cli::output::{self, pairs, row, table};
use crate::cli::output_format::Form;

#[derive(Debug, clap::Subcommand)]
pub(in crate::cli) enum Command {
    /// Make a token
    Create(CreateArgs),
    /// Remove a token
    Delete(AccessorArgs),
    /// Show a token with its secret
    Info(AccessorArgs),
    /// Show all tokens, without their secrets
    List(ListArgs),
    /// Show the token that is used
    #[command(name = "self")]
    Own(ListArgs),
    /// Change a token
    Update(UpdateArgs),
}

/// What a token is good for
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Rights {
    /// What it is for
    #[arg(long)]
    name: Option<String>,
    /// `client`, which may do what its policies and roles say, or `management`, which may do everything
    #[arg(long = "type", value_name = "TYPE")]
    kind: Option<String>,
    /// A policy that it has; may be given several times
    #[arg(long, value_name = "NAME")]
    policy: Vec<String>,
    /// A role that it has, by its id; may be given several times
    #[arg(long, value_name = "ID")]
    role_id: Vec<String>,
    /// A role that it has, by its name; may be given several times
    #[arg(long, value_name = "NAME")]
    role_name: Vec<String>,
    /// Other regions know it
    #[arg(long)]
    global: bool,
    #[command(flatten)]
    form: Form,
}

/// Make a token
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct CreateArgs {
    #[command(flatten)]
    rights: Rights,
    /// How long it lives, such as 8h
    #[arg(long, value_name = "DURATION")]
    ttl: Option<String>,
    /// The accessor that it is to have, a UUID
    #[arg(long, value_name = "ID")]
    accessor: Option<String>,
}

/// Change a token
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct UpdateArgs {
    #[command(flatten)]
    rights: Rights,
    /// Its accessor
    #[arg(value_name = "token_accessor_id")]
    accessor: String,
}

/// A token
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct AccessorArgs {
    /// Its accessor
    #[arg(value_name = "token_accessor_id")]
    accessor: String,
    #[command(flatten)]
    form: Form,
}

/// Show tokens
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct ListArgs {
    #[command(flatten)]
    form: Form,
}

fn path(accessor: &str) -> String {
    format!("/v1/acl/token/{}", escape(accessor))
}

/// Names policies of a token that nobody has written yet. Nomad: they may come later.
async fn tell_of_missing(client: &Client, token: &Value) {
    let known: Value = client.get_json("/v1/acl/policies", &[]).await.unwrap_or_default();
    let Some(known) = known.as_array() else { return };
    let wanted = token["Policies"].as_array().into_iter().flatten();
    for name in wanted.filter(|name| known.iter().all(|one| one["Name"] != **name)) {
        output::note(format!(
            "warning: there is no policy {name} yet: `stead acl policy apply` makes it"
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
            let what = "Error creating token";
            let made = put(&client, "/v1/acl/token", &[], &token, what).await?;
            tell_of_missing(&client, &made).await;
            output::line(shown(&made, &form)?);
        }
        Command::Update(args) => {
            let path = path(&args.accessor);
            let found = client.get_json(&path, &[]).await;
            let mut token: Value = found.map_err(failed("Error fetching token"))?;
            let form = apply(args.rights, &mut token);
            let updated = put(&client, &path, &[], &token, "Error updating token").await?;
            tell_of_missing(&client, &updated).await;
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
            output::line(args.form.of(&found)?.unwrap_or_else(|| listed(&found)));
        }
    }
    Ok(0)
}

/// What is not said stays as it is. Returns how the answer is wanted.
fn apply(rights: Rights, token: &mut Value) -> Form {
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

/// As Go prints a time.
fn time(token: &Value, field: &str) -> String {
    match text(token, field) {
        "" => "<none>".to_owned(),
        time => format!("{} +0000 UTC", time.trim_end_matches('Z').replace('T', " ")),
    }
}

/// A token with its secret.
pub(in crate::cli) fn shown(token: &Value, form: &Form) -> Result<String, Failure> {
    Ok(form.of(token)?.unwrap_or_else(|| detail(token)))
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
        let is_over = end.is_some_and(|end| end <= now);
        row([
            text(token, "Name"),
            text(token, "Type"),
            &is_true(token, "Global").to_string(),
            text(token, "AccessorID"),
            &is_over.to_string(),
        ])
    }));
    table(&rows)
}
