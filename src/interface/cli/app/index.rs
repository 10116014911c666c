//! `stead app index`.

use serde_json::Value;
use stead_compose::calls;
use stead_compose::catalog::{IndexSource, IndexStatus};

use crate::backup::NANOS_PER_SEC;
use crate::client::Client;
use crate::exit::Outcome;
use crate::format;
use crate::output::{self, row, table};
use crate::output_format::OutputFormat;
use crate::request::decode;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Add an index in the format of stead or of Dokploy
    Add {
        /// Name of the index, which prefixes the IDs of its apps
        name: String,
        /// URL of a directory on a web server, or of a git repository
        url: String,
        /// Read a git repository even if the URL does not end in `.git`
        #[arg(long)]
        git: bool,
        /// Branch of the repository [default: its default branch]
        #[arg(long, value_name = "name")]
        branch: Option<String>,
    },
    /// List the added indexes
    List {
        #[command(flatten)]
        format: OutputFormat,
    },
    /// Download an index again
    Refresh {
        /// Name of the index
        name: String,
    },
    /// Remove an index; its installed apps keep running
    Remove {
        /// Name of the index
        name: String,
    },
}

pub(super) async fn run(command: Command, client: &Client) -> Outcome {
    match command {
        Command::Add { name, url, git, branch } => {
            let source = IndexSource { url, is_git: git, branch: branch.unwrap_or_default() };
            let call = calls::add_index(&name).body(&source);
            report(client.call(call.json(), "Error adding the index").await?)
        }
        Command::List { format } => {
            let all = client.call(calls::indexes().json(), "Error listing the indexes").await?;
            format.print(all, |all: Vec<IndexStatus>| describe(&all))
        }
        Command::Refresh { name } => report(
            client.call(calls::refresh_index(&name).json(), "Error refreshing the index").await?,
        ),
        Command::Remove { name } => {
            client.call(calls::remove_index(&name), "Error removing the index").await?;
            output::line(format!("Removed the index {name}"));
            Ok(0)
        }
    }
}

fn report(response: Value) -> Outcome {
    let index: IndexStatus = decode(response)?;
    for error in &index.skipped {
        output::note(format!("warning: skipped {error}"));
    }
    let noun = if index.apps == 1 { "app" } else { "apps" };
    output::line(format!("The index {} has {} {noun}", index.name, index.apps));
    Ok(0)
}

fn describe(all: &[IndexStatus]) -> String {
    if all.is_empty() {
        return "No index was added".to_owned();
    }
    let mut rows = vec![row(["Name", "URL", "Apps", "Downloaded", "Error"])];
    for it in all {
        let time = format::time(it.fetched.saturating_mul(NANOS_PER_SEC));
        rows.push(row([&it.name, &it.source.url, &it.apps.to_string(), &time, &it.error]));
    }
    table(&rows)
}
