//! The `server members` command.

use std::collections::BTreeMap;

use serde_json::Value;
use stead_api_client::v1;
use stead_view::status::MemberStatus;
use stead_view::{Member, Members};

use crate::connection::Connection;
use crate::exit::Outcome;
use crate::output::{self, row, table};
use crate::output_format::OutputFormat;
use crate::request::decode;

/// List the servers and their status
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Also show each server's protocol version and tags
    #[arg(long, alias = "detailed")]
    verbose: bool,
    #[command(flatten)]
    format: OutputFormat,
}

/// Returns the leader's address in each region that has a live server.
async fn leaders(members: &[Member], connection: &Connection) -> BTreeMap<String, String> {
    let mut leaders = BTreeMap::new();
    for member in members.iter().filter(|member| member.status() == MemberStatus::Alive) {
        let region = member.tags.get("region").and_then(|tag| tag.as_str()).unwrap_or_default();
        if !leaders.contains_key(region) {
            // The route needs no token, and another region may not know the caller's.
            let client = connection.in_region(region).with_token(String::new()).client();
            let leader = client.find(v1::leader()).await;
            leaders.insert(region.to_owned(), leader.unwrap_or_default());
        }
    }
    leaders
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let client = connection.client();
    let Members::<Value> { members } =
        client.call(v1::members().read_as(), "Error querying servers").await?;
    if let Some(text) = args.format.render(&members)? {
        output::line(text);
        return Ok(0);
    }
    let members: Vec<Member> = decode(members)?;
    let leaders = leaders(&members, connection).await;
    let mut header = row(["Name", "Address", "Port", "Status", "Leader"]);
    if args.verbose {
        header.extend(row(["Protocol"]));
    }
    header.extend(row(["Raft Version", "Build", "Datacenter", "Region"]));
    if args.verbose {
        header.extend(row(["Tags"]));
    }
    let mut rows = vec![header];
    for member in members {
        let tag = |name: &str| {
            member.tags.get(name).and_then(|tag| tag.as_str()).unwrap_or_default().to_owned()
        };
        let is_leader =
            leaders.get(&tag("region")) == Some(&format!("{}:{}", tag("rpc_addr"), tag("port")));
        let mut cells = vec![
            member.name,
            member.addr,
            member.port.to_string(),
            member.status,
            is_leader.to_string(),
        ];
        if args.verbose {
            cells.push(member.protocol_cur.to_string());
        }
        // stead reports the emulated Nomad version as `build`, and its own as `revision`. Nomad's
        // revision is a commit hash.
        let build = if tag("revision").contains('.') { "revision" } else { "build" };
        cells.extend(["raft_vsn", build, "dc", "region"].map(tag));
        if args.verbose {
            let tags: Vec<String> =
                member.tags.keys().map(|key| format!("{key}={}", tag(key))).collect();
            cells.push(tags.join(","));
        }
        rows.push(cells);
    }
    output::line(table(&rows));
    Ok(0)
}
