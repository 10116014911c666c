//! ◇ `operator metrics`: what an agent counts.

use http::Method;
use serde_json::Value;

use crate::cli::connection::{Connection, failed};
use crate::cli::exit::{Failure, Outcome};
use crate::cli::output;
use crate::cli::output_format::Form;

/// See what an agent counts
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Args {
    /// Print JSON for people
    #[arg(long)]
    pretty: bool,
    /// `json`, or `prometheus` for the text that Prometheus reads
    #[arg(long, default_value = "json")]
    format: String,
    #[command(flatten)]
    form: Form,
}

pub(in crate::cli) async fn run(args: Args, connection: &Connection) -> Outcome {
    let mut query = Vec::new();
    match args.format.as_str() {
        "json" => {}
        "prometheus" => query.push(("format", "prometheus")),
        other => {
            let text = format!("no format `{other}`: it is json or prometheus");
            return Err(Failure::new(text));
        }
    }
    if args.pretty {
        query.push(("pretty", ""));
    }
    let answer = connection.client().send(Method::GET, "/v1/metrics", &query, None).await;
    let answer = answer.map_err(failed("Error getting metrics"))?;
    let told = serde_json::from_slice::<Value>(&answer.body).ok();
    match told.and_then(|told| args.form.of(&told).transpose()).transpose()? {
        Some(text) => output::line(text),
        None => output::raw(&answer.body),
    }
    Ok(0)
}
