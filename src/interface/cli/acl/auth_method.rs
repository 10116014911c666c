//! The `acl auth-method` commands: `create`, `delete`, `info`, `list` and `update`.

use serde_json::{Map, Value, json};
use stead_api::duration;
use stead_api_client::v1;
use stead_model::Nanos;
use stead_view::AuthMethod;

use super::auth_config;
use crate::client::Client;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::format::or_none;
use crate::input;
use crate::output::{self, pairs, row, table};
use crate::output_format::OutputFormat;
use crate::request::failed;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    Create(CreateArgs),
    /// Delete an auth method and its binding rules
    Delete {
        /// Name of the auth method
        #[arg(value_name = "acl_method_name")]
        name: String,
    },
    /// Show an auth method
    Info {
        /// Name of the auth method
        #[arg(value_name = "acl_method_name")]
        name: String,
        #[command(flatten)]
        format: OutputFormat,
    },
    /// List auth methods
    List {
        #[command(flatten)]
        format: OutputFormat,
    },
    Update(UpdateArgs),
}

/// Auth method fields shared by `create` and `update`
#[derive(Debug, clap::Args)]
pub(crate) struct Fields {
    /// Type of the auth method
    #[arg(long = "type", value_name = "TYPE", value_parser = ["OIDC", "JWT"], ignore_case = true)]
    kind: Option<String>,
    /// Lifetime of the tokens that a login creates, such as 8h
    #[arg(long, value_name = "DURATION", value_parser = parse_ttl)]
    max_token_ttl: Option<Nanos>,
    /// Whether the tokens are valid in one region or all [default for new methods: local]
    #[arg(long, value_name = "LOCALITY", value_parser = ["local", "global"])]
    token_locality: Option<String>,
    /// Template for the tokens' names, such as '${value.email}'
    #[arg(long, value_name = "TEMPLATE")]
    token_name_format: Option<String>,
    /// Use this method when `stead login` names none
    #[arg(long, value_name = "BOOL", require_equals = true, num_args = 0..=1, default_missing_value = "true")]
    default: Option<bool>,
    /// Provider settings as JSON; `@FILE` reads them from a file, and `-` from stdin
    #[arg(long, value_name = "JSON")]
    config: Option<String>,
}

/// Create an auth method, with which users log in
///
/// -name, -type, -max-token-ttl and -config are required. A login also needs a matching binding
/// rule.
#[derive(Debug, clap::Args)]
pub(crate) struct CreateArgs {
    /// Name of the auth method, which the login page shows
    #[arg(long)]
    name: Option<String>,
    #[command(flatten)]
    fields: Fields,
    #[command(flatten)]
    format: OutputFormat,
}

/// Update an auth method
///
/// Fields without a flag keep their values. -config replaces all provider settings.
#[derive(Debug, clap::Args)]
pub(crate) struct UpdateArgs {
    #[command(flatten)]
    fields: Fields,
    #[command(flatten)]
    format: OutputFormat,
    /// Name of the auth method
    #[arg(value_name = "acl_auth_method_name")]
    name: String,
}

pub(crate) fn parse_ttl(text: &str) -> Result<Nanos, &'static str> {
    let ttl = duration::parse(text).ok().filter(|ttl| *ttl > Nanos::ZERO);
    ttl.ok_or("expected a positive duration such as 30m or 8h")
}

impl Fields {
    /// Returns the API's fields for the flags that were given.
    fn into_json(self) -> Result<Map<String, Value>, Failure> {
        let fields = [
            ("Type", self.kind.map(|kind| kind.to_uppercase().into())),
            ("MaxTokenTTL", self.max_token_ttl.map(|ttl| duration::format(ttl).into())),
            ("TokenLocality", self.token_locality.map(Value::from)),
            ("TokenNameFormat", self.token_name_format.map(Value::from)),
            ("Default", self.default.map(Value::from)),
            ("Config", self.config.as_deref().map(read_config).transpose()?),
        ];
        Ok(fields.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect())
    }
}

fn read_config(source: &str) -> Result<Value, Failure> {
    let name = source.strip_prefix('@').unwrap_or(if source == "-" { "stdin" } else { "-config" });
    let (config, warnings) = auth_config::parse(name, &input::value(source)?)?;
    for warning in warnings {
        output::note(format!("warning: {warning}"));
    }
    Ok(config)
}

pub(crate) async fn run(command: Command, connection: &Connection) -> Outcome {
    let client = connection.client();
    match command {
        Command::Create(args) => create(args, &client).await,
        Command::Update(args) => update(args, &client).await,
        Command::Delete { name } => {
            client.call(v1::delete_auth_method(&name), "Error deleting ACL auth method").await?;
            output::line(format!("ACL auth method {name} successfully deleted"));
            Ok(0)
        }
        Command::Info { name, format } => {
            let method =
                client.call(v1::auth_method(&name).json(), "Error reading ACL auth method").await?;
            format.print(method, detail)
        }
        Command::List { format } => {
            let context = "Error listing ACL auth methods";
            format.print(client.call(v1::auth_methods().json(), context).await?, list_table)
        }
    }
}

async fn create(args: CreateArgs, client: &Client) -> Outcome {
    let required = [
        ("-name", args.name.is_some()),
        ("-type", args.fields.kind.is_some()),
        ("-max-token-ttl", args.fields.max_token_ttl.is_some()),
        ("-config", args.fields.config.is_some()),
    ];
    let missing: Vec<_> =
        required.iter().filter(|(_, is_given)| !is_given).map(|it| it.0).collect();
    if !missing.is_empty() {
        return Err(Failure::new(format!("an ACL auth method needs {}", missing.join(", ")))
            .hint("for example: -name sso -type OIDC -max-token-ttl 8h -config @sso.json"));
    }
    let mut method = json!({ "Name": args.name, "TokenLocality": "local" });
    for (key, value) in args.fields.into_json()? {
        method[key] = value;
    }
    let context = "Error creating ACL auth method";
    args.format
        .print(client.call(v1::create_auth_method().body(&method).json(), context).await?, detail)
}

async fn update(args: UpdateArgs, client: &Client) -> Outcome {
    let changes = args.fields.into_json()?;
    if changes.is_empty() {
        return Err(Failure::new("Please provide at least one flag to update the ACL auth method"));
    }
    let read = client.newest(v1::auth_method(&args.name)).await;
    let mut method: Map<String, Value> =
        read.map_err(failed("Error when retrieving ACL auth method"))?;
    method.extend(changes);
    let context = "Error updating ACL auth method";
    args.format.print(
        client.call(v1::put_auth_method(&args.name).body(&method).json(), context).await?,
        detail,
    )
}

fn detail(method: AuthMethod) -> String {
    let general = pairs(&[
        ("Name", method.name),
        ("Type", method.kind),
        ("Locality", method.token_locality),
        ("Max Token TTL", method.max_token_ttl),
        ("Token Name Format", or_none(&method.token_name_format)),
        ("Default", method.default.to_string()),
        ("Create Index", method.create_index.to_string()),
        ("Modify Index", method.modify_index.to_string()),
    ]);
    format!("{general}\n\nAuth Method Config\n\n{}", auth_config::detail(method.config))
}

fn list_table(methods: Vec<AuthMethod>) -> String {
    if methods.is_empty() {
        return "No ACL auth methods found".to_owned();
    }
    let mut rows = vec![row(["Name", "Type", "Default"])];
    rows.extend(methods.into_iter().map(|it| vec![it.name, it.kind, it.default.to_string()]));
    table(&rows)
}
