//! The `operator metrics` command.

use serde_json::Value;
use stead_api_client::v1;

use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::output;
use crate::output_format::OutputFormat;
use crate::request::failed;

/// Print an agent's metrics
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Indent the JSON output
    #[arg(long)]
    pretty: bool,
    /// Output format: `json` or `prometheus`
    #[arg(long, default_value = "json")]
    format: String,
    #[command(flatten)]
    output: OutputFormat,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let mut query = Vec::new();
    match args.format.as_str() {
        "json" => {}
        "prometheus" => query.push(("format", "prometheus")),
        other => {
            let text = format!("invalid -format `{other}`: expected `json` or `prometheus`");
            return Err(Failure::new(text));
        }
    }
    if args.pretty {
        query.push(("pretty", ""));
    }
    let response = connection.client().respond(&v1::metrics().query(&query)).await;
    let response = response.map_err(failed("Error getting metrics"))?;
    let metrics = serde_json::from_slice::<Value>(&response.body).ok();
    match metrics.and_then(|metrics| args.output.render(&metrics).transpose()).transpose()? {
        Some(text) => output::line(text),
        None => output::raw(&response.body),
    }
    Ok(0)
}
