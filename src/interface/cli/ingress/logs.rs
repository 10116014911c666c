//! `ingress logs`: the access log of one node.

use stead_api_client::v1;
use stead_routes::access_log::Entry;
use stead_sys::text::escape_controls;

use crate::connection::Connection;
use crate::exit::Outcome;
use crate::request::failed;
use crate::{output, resolve};

/// Print the access log of a node's proxy
///
/// The node needs `ingress { access_log = true }`. A line has the time, client, user, route, status,
/// request, response size and duration, and then the instance or the reason for a refusal.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Print only the requests for this route or host
    #[arg(value_name = "name")]
    name: Option<String>,
    /// Number of past lines, at most 10000
    #[arg(short = 'n', value_name = "LINES", default_value = "100")]
    lines: u32,
    /// Keep printing new lines
    #[arg(short = 'f')]
    follow: bool,
    /// Print each line as a JSON object, with all fields
    #[arg(long)]
    json: bool,
    /// ID or ID prefix of the node [default: the local agent]
    #[arg(long, value_name = "ID")]
    node_id: Option<String>,
}

pub(super) async fn run(args: Args, connection: &Connection) -> Outcome {
    let client = &connection.client();
    let node = match &args.node_id {
        Some(prefix) => Some(resolve::node(client, prefix).await?.id),
        None => None,
    };
    let lines = args.lines.to_string();
    let mut query = vec![("lines", lines.as_str())];
    query.extend(args.follow.then_some(("follow", "true")));
    query.extend(args.name.as_deref().map(|name| ("name", name)));
    query.extend(node.as_deref().map(|id| ("node_id", id)));
    let context = "Error reading the access log";
    let mut chunks = client.open(v1::access_log().query(&query)).await.map_err(failed(context))?;
    let mut pending = Vec::new();
    while let Some(chunk) = chunks.next().await.map_err(failed(context))? {
        pending.extend_from_slice(&chunk);
        let end = pending.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
        let mut text = String::new();
        for line in String::from_utf8_lossy(&pending[..end]).lines() {
            let entry = stead_sys::json::from_str(line).ok().filter(|_| !args.json);
            let line = entry.as_ref().map_or_else(|| line.to_owned(), describe);
            text.extend([&*escape_controls(&line, &[]), "\n"]);
        }
        output::raw(text.as_bytes());
        pending.drain(..end);
    }
    Ok(0)
}

fn describe(entry: &Entry) -> String {
    let Entry { time, client, status, method, host, path, sent_bytes, .. } = entry;
    let user = if entry.user.is_empty() { "-".to_owned() } else { format!("{:?}", entry.user) };
    let route = if entry.route.is_empty() { "-" } else { &entry.route };
    let request = match (method.is_empty(), entry.tls) {
        (true, _) => format!("- TCP {host}"),
        (false, true) => format!("{status} {method} https://{host}{path}"),
        (false, false) => format!("{status} {method} http://{host}{path}"),
    };
    let duration = format!("{}.{}ms", entry.duration_us / 1_000, entry.duration_us / 100 % 10);
    let mut line = format!("{time} {client} {user} {route} {request} {sent_bytes}B {duration}");
    if !entry.backend.is_empty() {
        line.extend([" ", &entry.backend]);
    }
    if !entry.error.is_empty() {
        line.extend([" (", &entry.error, ")"]);
    }
    line
}
