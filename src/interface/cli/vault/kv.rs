//! The `vault kv` commands: `put`, `get`, `list` and `delete`.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};
use stead_api_client::v1;
use stead_model::vault::text_items;
use stead_sys::error::ErrorKind;

use super::{at, note_data_segment};
use crate::client::{Client, ClientError};
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::output::{self, row, table};
use crate::output_format::OutputFormat;
use crate::request::failed;
use crate::{input, var};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Delete a secret
    Delete(PathArgs),
    Get(GetArgs),
    List(ListArgs),
    Put(PutArgs),
}

/// Selects one secret
#[derive(Debug, clap::Args)]
pub(crate) struct PathArgs {
    /// Mount and path of the secret, such as `kv/app`, without the `data/` of KV v2
    path: String,
    /// Mount that the path is relative to
    #[arg(long)]
    mount: Option<String>,
}

impl PathArgs {
    fn full(&self) -> String {
        let mount = self.mount.as_deref().unwrap_or_default().trim_matches('/');
        format!("{mount}/{}", self.path.trim_matches('/')).trim_matches('/').to_owned()
    }
}

/// Print a secret
#[derive(Debug, clap::Args)]
pub(crate) struct GetArgs {
    #[command(flatten)]
    secret: PathArgs,
    /// Key whose value to print, without a trailing newline
    #[arg(long, value_name = "KEY")]
    field: Option<String>,
    #[command(flatten)]
    format: OutputFormat,
}

/// List the secrets and folders in a folder
#[derive(Debug, clap::Args)]
pub(crate) struct ListArgs {
    /// Mount or folder [default: list the mounts that have secrets]
    path: Option<String>,
    #[command(flatten)]
    format: OutputFormat,
}

/// Create a secret, or replace all of its values
///
/// Arguments are visible to other users of the host and are saved in the shell history. Pass
/// secrets from a file (key=@FILE) or from stdin (key=-).
#[derive(Debug, clap::Args)]
pub(crate) struct PutArgs {
    #[command(flatten)]
    secret: PathArgs,
    /// Values as key=value, key=@FILE or key=-, or a JSON object as @FILE or `-` for stdin
    #[arg(value_name = "key=value", required = true)]
    items: Vec<String>,
}

pub(super) async fn run(command: Command, connection: &Connection) -> Outcome {
    let client = connection.client();
    match command {
        Command::Delete(args) => delete(&client, &args.full()).await,
        Command::Get(args) => get(&client, args).await,
        Command::List(args) => list(&client, args).await,
        Command::Put(args) => put(&client, args).await,
    }
}

/// Reads a secret. The keys of its values are the user's, so it is not decoded with Go's rules.
async fn read(client: &Client, path: &str) -> Result<Value, Failure> {
    at(v1::secret, path)?.send(client).await.map_err(|error: ClientError| {
        if error.kind() != ErrorKind::NotFound {
            return failed("Error reading secret")(error);
        }
        note_data_segment(path);
        Failure::new(format!("No secret found at {path:?}"))
    })
}

async fn get(client: &Client, args: GetArgs) -> Outcome {
    let secret = read(client, &args.secret.full()).await?;
    let items = secret["Data"].as_object().map(text_items).unwrap_or_default().0;
    if let Some(name) = args.field {
        let missing = || Failure::new(format!("The secret has no key {name:?}"));
        output::raw(items.get(&name).ok_or_else(missing)?.as_bytes());
    } else if let Some(text) = args.format.render(&secret)? {
        output::line(text);
    } else {
        let mut rows = vec![row(["Key", "Value"])];
        rows.extend(items.into_iter().map(|(name, value)| vec![name, value]));
        output::line(table(&rows));
    }
    Ok(0)
}

async fn list(client: &Client, args: ListArgs) -> Outcome {
    let folder = args.path.as_deref().unwrap_or_default().trim_matches('/');
    let prefix = if folder.is_empty() { String::new() } else { format!("{folder}/") };
    let query = [("prefix", prefix.as_str())];
    let paths = client.call(v1::secrets().query(&query), "Error listing secrets").await?;
    let names = paths.iter().filter_map(|it| it.strip_prefix(&prefix)?.split_inclusive('/').next());
    args.format.print(json!(names.collect::<BTreeSet<_>>()), |names: Vec<String>| {
        if names.is_empty() { "No secrets found".to_owned() } else { names.join("\n") }
    })
}

async fn put(client: &Client, args: PutArgs) -> Outcome {
    let (path, mut data) = (args.secret.full(), Map::new());
    for (number, item) in (1..).zip(&args.items) {
        if item == "-" || item.starts_with('@') {
            data.extend(json_object(item)?);
            continue;
        }
        // The argument is not quoted, because it may be a secret.
        let invalid = || Failure::new(format!("invalid value number {number}: expected key=value"));
        let pair = item.split_once('=').filter(|(name, _)| !name.is_empty());
        let (name, value) = pair.ok_or_else(invalid)?;
        data.insert(name.to_owned(), var::value_of(value)?.into());
    }
    let call = at(v1::put_secret, &path)?.body(&json!({ "Data": data }));
    let written = client.call(call, "Error writing secret").await?;
    output::line(format!("Wrote version {} of secret {path:?}", written.version));
    note_data_segment(&path);
    Ok(0)
}

/// Reads a JSON object from `@FILE`, or from stdin for `-`.
fn json_object(argument: &str) -> Result<Map<String, Value>, Failure> {
    stead_sys::json::from_str(&input::value(argument)?).map_err(|error| {
        let (line, column) = (error.line(), error.column());
        Failure::new(format!(
            "invalid {argument}: expected a JSON object (line {line}, column {column})"
        ))
        .hint("to store a file as one value, use key=@FILE")
    })
}

async fn delete(client: &Client, path: &str) -> Outcome {
    let is_missing = client.lacks(at(v1::secret, path)?).await;
    client.call(at(v1::delete_secret, path)?, "Error deleting secret").await?;
    output::line(format!("Deleted secret {path:?}"));
    if is_missing {
        output::note("The secret did not exist");
        output::note("hint: `stead vault kv list` lists the paths");
    }
    Ok(0)
}
