//! The `operator root keyring` commands: `list`, `remove` and `rotate`.

use stead_api::duration;
use stead_api_client::v1;
use stead_sys::clock;
use stead_view::RootKey;

use crate::client::Client;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::format::{self, time};
use crate::output::{self, row, table};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Root {
    /// Manage the keys that encrypt variables and sign workload identities
    #[command(subcommand)]
    Keyring(Command),
}

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// List the root keys
    List {
        /// Show full IDs
        #[arg(long)]
        verbose: bool,
    },
    /// Remove a root key that is no longer in use
    Remove {
        /// Key ID or ID prefix
        #[arg(value_name = "key-id")]
        id: String,
    },
    Rotate(RotateArgs),
}

/// Generate a new root key
///
/// One of -now, -full or -prepublish is required.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(crate) struct RotateArgs {
    /// Activate the key now and re-encrypt all variables with it
    #[arg(long, conflicts_with = "prepublish")]
    full: bool,
    /// Activate the key now
    #[arg(long, conflicts_with = "prepublish")]
    now: bool,
    /// Publish the key now and activate it after this delay, such as 24h
    #[arg(long, value_name = "DURATION")]
    prepublish: Option<String>,
    /// Show full IDs
    #[arg(long)]
    verbose: bool,
}

pub(crate) async fn run(Root::Keyring(command): Root, connection: &Connection) -> Outcome {
    let client = connection.client();
    match command {
        Command::List { verbose } => output::line(keys_table(&keys(&client).await?, verbose)),
        Command::Remove { id } => {
            let id = resolve(&keys(&client).await?, id)?;
            client.call(v1::delete_root_key(&id), "error").await?;
            output::line(format!("Root encryption key {id} removed"));
        }
        Command::Rotate(args) => {
            let key = rotate(&client, &args).await?;
            output::line(keys_table(&[key], args.verbose));
        }
    }
    Ok(0)
}

async fn keys(client: &Client) -> Result<Vec<RootKey>, Failure> {
    client.call(v1::root_keys(), "error").await
}

/// Resolves a key ID prefix. An unknown prefix is returned unchanged, for the server to reject.
fn resolve(keys: &[RootKey], prefix: String) -> Result<String, Failure> {
    let ids = keys.iter().map(|key| key.key_id.as_str());
    let found: Vec<&str> = ids.filter(|id| id.starts_with(&prefix)).collect();
    match found.as_slice() {
        [] => Ok(prefix),
        [one] => Ok((*one).to_owned()),
        several => {
            let text = format!("Prefix `{prefix}` matched multiple keys: {}", several.join(", "));
            Err(Failure::new(text))
        }
    }
}

async fn rotate(client: &Client, args: &RotateArgs) -> Result<RootKey, Failure> {
    let publish_time = match &args.prepublish {
        Some(text) => {
            let wait = duration::parse(text)
                .map_err(|error| Failure::with_context("Invalid value for -prepublish", &error))?;
            Some(clock::unix_nanos().saturating_add(wait.0).to_string())
        }
        None if args.now || args.full => None,
        None => {
            return Err(Failure::new(
                "\nOne of \"-now\" or \"-prepublish\" must be used.\n\n\
                 If a key has been leaked use \"-now\" to force immediate rotation.\n\n\
                 Otherwise please use \"-prepublish <duration>\" to ensure the new key is not used\n\
                 to sign workload identities before JWKS endpoints are updated.\n",
            ));
        }
    };
    let mut query: Vec<(&str, &str)> =
        publish_time.iter().map(|time| ("publish_time", time.as_str())).collect();
    if args.full {
        query.push(("full", "true"));
    }
    let rotated = client.call(v1::rotate_root_key().query(&query), "error").await?;
    Ok(rotated.key)
}

fn keys_table(keys: &[RootKey], verbose: bool) -> String {
    let mut rows = vec![row(["Key", "State", "Create Time", "Publish Time"])];
    rows.extend(keys.iter().map(|key| {
        let published = match key.publish_time {
            0 => "<none>".to_owned(),
            at => time(at),
        };
        let id = format::id(&key.key_id, verbose);
        row([&id, &key.state, &time(key.create_time), &published])
    }));
    table(&rows)
}
