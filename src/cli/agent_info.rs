//! The `agent-info` command.

use serde_json::Value;

use super::connection::{Connection, failed};
use super::exit::Outcome;
use super::output;
use super::output_format::OutputFormat;

/// Show status information about an agent
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    #[command(flatten)]
    form: OutputFormat,
}

pub(super) async fn run(args: Args, connection: &Connection) -> Outcome {
    let context = "Error querying agent info";
    let agent: Value =
        connection.client().get_json("/v1/agent/self", &[]).await.map_err(failed(context))?;
    if let Some(text) = args.form.render(&agent)? {
        output::line(text);
        return Ok(0);
    }
    let mut parts: Vec<(&String, &Value)> =
        agent["stats"].as_object().into_iter().flatten().collect();
    parts.sort_by_key(|(name, _)| *name);
    for (name, part) in parts {
        output::line(name);
        let mut facts: Vec<(&String, &Value)> = part.as_object().into_iter().flatten().collect();
        facts.sort_by_key(|(name, _)| *name);
        for (name, value) in facts {
            let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            output::line(format!("  {name} = {text}"));
        }
    }
    Ok(0)
}
