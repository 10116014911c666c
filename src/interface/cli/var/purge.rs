//! The `var purge` command.

use stead_api_client::v1;
use stead_model::variable::trim_path;

use super::write_failed;
use crate::connection::Connection;
use crate::exit::Outcome;
use crate::output;

/// Delete a variable
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Variable path
    path: String,
    /// Delete only if the variable's modify index equals this value
    #[arg(long, value_name = "INDEX")]
    check_index: Option<u64>,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let index = args.check_index.map(|index| index.to_string());
    let query: Vec<(&str, &str)> = index.iter().map(|index| ("cas", index.as_str())).collect();
    let client = connection.client();
    let is_missing = client.lacks(v1::variable(trim_path(&args.path))).await;
    let purged = client.respond(&v1::delete_variable(trim_path(&args.path)).query(&query)).await;
    purged.map_err(write_failed("Error purging variable", args.check_index))?;
    output::line(format!("Successfully purged variable \"{}\"!", args.path));
    if is_missing {
        output::note("The variable did not exist");
        output::note("hint: `stead var list` lists the paths");
    }
    Ok(0)
}
