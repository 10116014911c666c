//! The `var list` command.

use serde_json::Value;
use stead_api_client::v1;
use stead_view::VariableStub;

use crate::connection::Connection;
use crate::exit::Outcome;
use crate::output::{self, row, table};
use crate::request::{decode, failed};
use crate::{format, output_format};

/// List variables
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Path prefix to filter by
    #[arg(default_value = "")]
    prefix: String,
    /// Output format [default: table on a terminal, otherwise json]
    #[arg(long, value_parser = ["go-template", "json", "table", "terse"])]
    out: Option<String>,
    /// Go template for `-out go-template`, such as '{{range .}}{{.Path}} {{end}}'
    #[arg(long)]
    template: Option<String>,
    /// Maximum number of results per page [default: no limit]
    #[arg(long)]
    per_page: Option<u32>,
    /// Pagination token printed by the previous page
    #[arg(long, value_name = "TOKEN")]
    page_token: Option<String>,
    /// Filter expression that results must match
    #[arg(long)]
    filter: Option<String>,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let per_page = args.per_page.map(|count| count.to_string());
    let given = [
        ("prefix", Some(args.prefix).filter(|prefix| !prefix.is_empty())),
        ("per_page", per_page),
        ("next_token", args.page_token),
        ("filter", args.filter),
    ];
    let query: Vec<(&str, &str)> =
        given.iter().filter_map(|(name, value)| Some((*name, value.as_deref()?))).collect();
    let context = "Error retrieving vars";
    let response = connection
        .client()
        .respond(&v1::variables().query(&query))
        .await
        .map_err(failed(context))?;
    let json: Value = response.json().map_err(failed(context))?;
    let default_format = if output::is_terminal() { "table" } else { "json" };
    output::line(match args.out.as_deref().unwrap_or(default_format) {
        "go-template" => output_format::render_template(args.template.as_deref(), &json)?,
        "json" => format::json(&json),
        format => list_text(decode(json)?, format == "terse"),
    });
    if !response.next_token.is_empty() {
        output::note(format!("Next page token: {}", response.next_token));
    }
    Ok(0)
}

/// Formats variables as a table, or only their paths if `terse`.
fn list_text(variables: Vec<VariableStub>, terse: bool) -> String {
    if variables.is_empty() {
        return "No matching variables found".to_owned();
    }
    if terse {
        return variables.into_iter().map(|variable| variable.path).collect::<Vec<_>>().join("\n");
    }
    let mut rows = vec![row(["Namespace", "Path", "Last Updated"])];
    rows.extend(variables.into_iter().map(|variable| {
        vec![variable.namespace, variable.path, format::time(variable.modify_time)]
    }));
    table(&rows)
}
