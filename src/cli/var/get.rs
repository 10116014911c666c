//! ◇ `var get`: show a variable.

use stead_api::variable::Variable;
use stead_sys::error::Kind;

use super::{route, show};
use crate::cli::connection::{Connection, failed};
use crate::cli::exit::{Failure, Outcome};
use crate::cli::output;

/// Show a variable
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Args {
    /// Its path
    path: String,
    /// Only the value of this item, without a line's end
    #[arg(long, value_name = "KEY")]
    item: Option<String>,
    /// How it is shown [default: table on a terminal, json elsewhere]
    #[arg(long, value_parser = ["go-template", "hcl", "json", "table"])]
    out: Option<String>,
    /// What `-out go-template` makes of it, such as '{{.Items.user}}'
    #[arg(long)]
    template: Option<String>,
}

pub(in crate::cli) async fn run(args: Args, connection: &Connection) -> Outcome {
    let found = connection.client().get_json(&route(&args.path), &[]).await;
    let variable: Variable = found.map_err(|error| match error.kind() {
        Kind::NotFound => Failure::new("Variable not found"),
        _ => failed("Error retrieving variable")(error),
    })?;
    if let Some(name) = args.item {
        let value = variable.items.as_ref().and_then(|items| items.0.get(&name));
        let missing = || Failure::new(format!("Variable does not contain \"{name}\" item"));
        output::raw(value.ok_or_else(missing)?.as_bytes());
        return Ok(0);
    }
    let usual = if output::is_terminal() { "table" } else { "json" };
    let form = args.out.as_deref().unwrap_or(usual);
    output::line(show::text(&variable, form, args.template.as_deref())?);
    Ok(0)
}
