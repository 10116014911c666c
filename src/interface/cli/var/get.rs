//! The `var get` command.

use stead_api::variable::Variable;
use stead_api_client::v1;
use stead_model::variable::trim_path;
use stead_sys::error::ErrorKind;

use super::show;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::output;
use crate::request::failed;

/// Print a variable
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Variable path
    path: String,
    /// Item whose value to print, without a trailing newline
    #[arg(long, value_name = "KEY")]
    item: Option<String>,
    /// Output format [default: table on a terminal, otherwise json]
    #[arg(long, value_parser = ["go-template", "hcl", "json", "table"])]
    out: Option<String>,
    /// Go template for `-out go-template`, such as '{{.Items.user}}'
    #[arg(long)]
    template: Option<String>,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let found = v1::variable(trim_path(&args.path)).send(&connection.client()).await;
    let variable: Variable = found.map_err(|error| match error.kind() {
        ErrorKind::NotFound => Failure::new("Variable not found"),
        _ => failed("Error retrieving variable")(error),
    })?;
    if let Some(name) = args.item {
        let value = variable.items.as_ref().and_then(|items| items.0.get(&name));
        let missing = || Failure::new(format!("Variable does not contain \"{name}\" item"));
        output::raw(value.ok_or_else(missing)?.as_bytes());
        return Ok(0);
    }
    let default_format = if output::is_terminal() { "table" } else { "json" };
    let format = args.out.as_deref().unwrap_or(default_format);
    output::line(show::text(&variable, format, args.template.as_deref())?);
    Ok(0)
}
