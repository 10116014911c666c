//! The `audit` command. Nomad has no equivalent.

use serde_json::json;
use stead_api_client::v1;
use stead_model::audit::Entry;
use stead_sys::clock;

use super::backup::NANOS_PER_SEC;
use super::client::Client;
use super::exit::{Failure, Outcome};
use super::format;
use super::output::{self, row, table};
use super::output_format::OutputFormat;

/// Show who changed what, newest first
///
/// Lists changes, logins, shells, revealed secrets and downloads. Requires a management token.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Text that an entry must contain, such as the name of a job
    #[arg(value_name = "text")]
    search: Option<String>,
    /// Name of a user or token
    #[arg(long, value_name = "name")]
    user: Option<String>,
    /// Result of the request
    #[arg(long, value_name = "result", value_parser = ["accepted", "refused", "failed", "unknown"])]
    result: Option<String>,
    /// Maximum age, such as 30m or 48h
    #[arg(long, value_name = "duration")]
    since: Option<String>,
    /// Number of entries
    #[arg(long, value_name = "count", default_value_t = 50)]
    per_page: u32,
    /// Pagination token printed by the previous page
    #[arg(long, value_name = "token")]
    page_token: Option<String>,
    #[command(flatten)]
    format: OutputFormat,
}

pub(super) async fn run(args: Args, client: &Client) -> Outcome {
    let since = args.since.as_deref().map(start_time).transpose()?.unwrap_or_default();
    let per_page = args.per_page.to_string();
    let query = [
        ("search", args.search.as_deref().unwrap_or_default()),
        ("user", args.user.as_deref().unwrap_or_default()),
        ("result", args.result.as_deref().unwrap_or_default()),
        ("next_token", args.page_token.as_deref().unwrap_or_default()),
        ("since", since.as_str()),
        ("per_page", per_page.as_str()),
    ];
    let listing = client.call(v1::audit_log().query(&query), "Error reading the audit log").await?;
    let status = args.format.print(json!(listing.entries), |all: Vec<Entry>| describe(&all))?;
    if !listing.next_token.is_empty() {
        output::note(format!("For older entries, add -page-token {}", listing.next_token));
    }
    Ok(status)
}

/// Converts an age to Unix seconds.
fn start_time(age: &str) -> Result<String, Failure> {
    let nanos =
        stead_api::duration::parse(age).ok().filter(|nanos| nanos.0 > 0).ok_or_else(|| {
            Failure::new(format!("invalid -since {age:?}: expected a duration, such as 30m or 48h"))
        })?;
    Ok((clock::unix_nanos().saturating_sub(nanos.0) / NANOS_PER_SEC).to_string())
}

fn describe(entries: &[Entry]) -> String {
    if entries.is_empty() {
        return "No entries".to_owned();
    }
    let mut rows = vec![row(["Time", "User", "Action", "Result", "From"])];
    for entry in entries {
        let (time, event) = (format::time(entry.time), &entry.event);
        rows.push(row([&time, event.who(), &entry.what(), event.result.as_str(), &entry.source()]));
    }
    table(&rows)
}
