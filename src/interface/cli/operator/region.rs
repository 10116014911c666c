//! The `operator region` commands.

use serde::Deserialize;
use stead_api_client::v1;

use crate::connection::Connection;
use crate::exit::Outcome;
use crate::output::{self, pairs, row, table};
use crate::output_format::OutputFormat;
use crate::request::decode;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// End the federation with another region
    ///
    /// This region stops trusting the other one and closes its connections. Copies of its ACL
    /// objects stay, and become local objects. Run the command in each remaining region.
    Remove {
        /// Name of the other region
        name: String,
    },
    /// Show the federated regions and the state of ACL replication
    Status {
        #[command(flatten)]
        format: OutputFormat,
    },
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Status {
    region: String,
    authoritative_region: String,
    regions: Vec<OtherRegion>,
    replication: Option<Replication>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct OtherRegion {
    name: String,
    servers: u64,
    alive_servers: u64,
    #[serde(rename = "SharesCA")]
    shares_ca: bool,
    error: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Replication {
    index: u64,
    error: String,
    copies: u64,
    local: Vec<String>,
    conflicts: Vec<String>,
}

pub(crate) async fn run(command: Command, connection: &Connection) -> Outcome {
    let client = connection.client();
    match command {
        Command::Remove { name } => {
            client.call(v1::remove_region(&name), "Error removing region").await?;
            output::line(format!("Removed region \"{name}\""));
        }
        Command::Status { format } => {
            let json = client.call(v1::region_status(), "Error querying regions").await?;
            match format.render(&json)? {
                Some(text) => output::line(text),
                None => print(&decode(json)?),
            }
        }
    }
    Ok(0)
}

fn print(status: &Status) {
    let authority = Some(status.authoritative_region.as_str()).filter(|name| !name.is_empty());
    let replication = match &status.replication {
        None if authority.is_some() => "other regions copy from this one".to_owned(),
        None => "off".to_owned(),
        Some(it) if !it.error.is_empty() => format!("failing: {}", it.error),
        Some(it) if it.index == 0 => "starting".to_owned(),
        Some(it) => format!("up to date, with {} copies", it.copies),
    };
    output::line(pairs(&[
        ("Region", status.region.clone()),
        ("Authoritative Region", authority.unwrap_or("<none>").to_owned()),
        ("Replication", replication),
    ]));
    let mut rows = vec![row(["Name", "Servers Alive", "CA", "Error"])];
    for region in &status.regions {
        let servers = format!("{} of {}", region.alive_servers, region.servers);
        let ca = if region.shares_ca { "shared" } else { "own" };
        rows.push(row([&region.name, &servers, ca, &region.error]));
    }
    output::line("\nFederated Regions");
    output::line(if status.regions.is_empty() {
        "No other regions".to_owned()
    } else {
        table(&rows)
    });
    let Some(Replication { local, conflicts, .. }) = &status.replication else { return };
    for (heading, lines) in [("Local Objects", local), ("Conflicts", conflicts)] {
        if !lines.is_empty() {
            output::line(format!("\n{heading}\n{}", lines.join("\n")));
        }
    }
}
