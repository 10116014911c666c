//! The `consul kv` commands. Their arguments and the export format follow Consul's CLI.

use bytes::Bytes;
use serde_json::{Value, json};
use stead_api_client::v1;
use stead_model::consul::{KvPair, MAX_VALUE_BYTES, check_key};

use crate::client::{Client, ClientError, buffered};
use crate::exit::{Failure, Outcome};
use crate::request::failed;
use crate::{format, input, output};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Print the value of a key
    Get {
        /// Key, or with -recurse a prefix
        key: String,
        /// Print `key:value` for every key with the prefix
        #[arg(long)]
        recurse: bool,
        /// Also print the flags and indexes
        #[arg(long)]
        detailed: bool,
    },
    /// List keys
    List {
        /// Prefix of the keys [default: all keys]
        prefix: Option<String>,
    },
    /// Create or update a key
    Put {
        /// Key
        key: String,
        /// Value, @FILE, or `-` for stdin [default: an empty value]
        value: Option<String>,
        /// Number that is stored with the value
        #[arg(long, default_value_t = 0)]
        flags: u64,
        /// Write only if the key's modify index equals this value; 0 only creates
        #[arg(long, value_name = "INDEX")]
        check_index: Option<u64>,
    },
    /// Delete a key
    Delete {
        /// Key, or with -recurse a prefix
        key: String,
        /// Delete every key with the prefix
        #[arg(long, conflicts_with = "check_index")]
        recurse: bool,
        /// Delete only if the key's modify index equals this value
        #[arg(long, value_name = "INDEX")]
        check_index: Option<u64>,
    },
    /// Print keys and values in the JSON format of `consul kv export`
    Export {
        /// Prefix of the keys [default: all keys]
        prefix: Option<String>,
    },
    /// Write the keys of an export
    Import {
        /// File, or `-` for stdin
        file: String,
    },
}

pub(super) async fn run(command: Command, client: &Client) -> Outcome {
    match command {
        Command::Get { key, recurse: true, detailed } => {
            for pair in tree(client, &key, "true").await? {
                let value = String::from_utf8_lossy(&pair.value);
                output::line(if detailed {
                    details(&pair)
                } else {
                    format!("{}:{value}", pair.key)
                });
            }
        }
        Command::Get { key, recurse: false, detailed } => {
            let missing = || Failure::new(format!("No key exists at: {key}"));
            let pair = read(client, &key).await?.ok_or_else(missing)?;
            if detailed {
                output::line(details(&pair));
            } else if output::is_terminal() {
                output::line(String::from_utf8_lossy(&pair.value));
            } else {
                output::raw(&pair.value);
            }
        }
        Command::List { prefix } => {
            for pair in tree(client, &prefix.unwrap_or_default(), "false").await? {
                output::line(pair.key);
            }
        }
        Command::Put { key, value, flags, check_index } => {
            let pair = KvPair { key, flags, value: argument(value)?, ..KvPair::default() };
            write(client, &pair, check_index).await?;
            output::line(format!("Wrote key \"{}\"", pair.key));
        }
        Command::Delete { key, recurse: true, .. } => {
            let call = v1::delete_consul_tree(key.trim_start_matches('/'));
            let done = client.call(call, "Error deleting keys").await?;
            output::line(format!("Deleted {} keys with prefix \"{key}\"", done.deleted));
        }
        Command::Delete { key, recurse: false, check_index } => {
            let cas = check_index.map(|index| index.to_string()).unwrap_or_default();
            let call = v1::delete_consul_key(key.trim_start_matches('/')).with("cas", &cas);
            client.call(call, "Error deleting key").await?;
            output::line(format!("Deleted key \"{key}\""));
        }
        Command::Export { prefix } => export(client, &prefix.unwrap_or_default()).await?,
        Command::Import { file } => import(client, &file).await?,
    }
    Ok(0)
}

async fn read(client: &Client, key: &str) -> Result<Option<KvPair>, Failure> {
    match v1::consul_key(key.trim_start_matches('/')).send(client).await {
        Err(ClientError::Status { status: 404, .. }) => Ok(None),
        result => result.map(Some).map_err(failed("Error reading key")),
    }
}

async fn tree(client: &Client, prefix: &str, values: &str) -> Result<Vec<KvPair>, Failure> {
    let call = v1::consul_tree(prefix.trim_start_matches('/')).with("values", values);
    client.call(call, "Error listing keys").await
}

async fn write(client: &Client, pair: &KvPair, check_index: Option<u64>) -> Result<(), Failure> {
    let cas = check_index.map(|index| index.to_string()).unwrap_or_default();
    let call = v1::put_consul_key(pair.key.trim_start_matches('/'));
    let call = call.with("flags", &pair.flags.to_string()).with("cas", &cas);
    let written = client.upload(&call, buffered(Bytes::copy_from_slice(&pair.value))).await;
    written.map(drop).map_err(failed("Error writing key"))
}

/// Returns the bytes that a value argument stands for.
fn argument(value: Option<String>) -> Result<Vec<u8>, Failure> {
    let value = value.unwrap_or_default();
    let path = if value == "-" { Some("-") } else { value.strip_prefix('@') };
    let Some(path) = path else { return Ok(value.into_bytes()) };
    input::bytes(path)
        .map_err(|error| Failure::with_context(&format!("Error reading {path}"), &error))
}

fn details(pair: &KvPair) -> String {
    let fields = output::pairs(&[
        ("Key", pair.key.clone()),
        ("Flags", pair.flags.to_string()),
        ("Create Index", pair.create_index.to_string()),
        ("Modify Index", pair.modify_index.to_string()),
        ("Value", String::from_utf8_lossy(&pair.value).into_owned()),
    ]);
    format!("{fields}\n")
}

/// Reads the keys one by one, because their total size has no limit.
async fn export(client: &Client, prefix: &str) -> Result<(), Failure> {
    let mut entries = Vec::new();
    for listed in tree(client, prefix, "false").await? {
        let Some(pair) = read(client, &listed.key).await? else { continue };
        let value = json!(pair)["Value"].as_str().unwrap_or_default().to_owned();
        entries.push(json!({ "key": pair.key, "flags": pair.flags, "value": value }));
    }
    output::line(format::json(&Value::Array(entries)));
    Ok(())
}

/// Validates every entry before it writes the first.
async fn import(client: &Client, file: &str) -> Result<(), Failure> {
    let file = file.strip_prefix('@').unwrap_or(file);
    let context = format!("Error parsing {file}");
    let pairs: Vec<KvPair> =
        stead_api::decode::from_slice(input::text(file)?.as_bytes()).map_err(|error| {
            Failure::with_context(&context, &error).hint("pass the output of `consul kv export`")
        })?;
    for (number, pair) in (1..).zip(&pairs) {
        let invalid = |reason: String| Failure::new(format!("{context}: entry {number}: {reason}"));
        check_key(&pair.key).map_err(invalid)?;
        if pair.value.len() > MAX_VALUE_BYTES {
            return Err(invalid(format!("value exceeds {MAX_VALUE_BYTES} bytes")));
        }
    }
    for pair in &pairs {
        write(client, pair, None).await?;
        output::line(format!("Imported: {}", pair.key));
    }
    Ok(())
}
