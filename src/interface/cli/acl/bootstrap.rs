//! The `acl bootstrap` command.

use serde_json::json;
use stead_api_client::v1;

use super::token;
use crate::connection::Connection;
use crate::exit::Outcome;
use crate::input;
use crate::output_format::OutputFormat;

/// Create the initial management token
///
/// Bootstrapping succeeds only once per cluster. Root on a server does not need it: the agent's
/// Unix socket grants full access without a token.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// File containing the UUID to use as the token's secret (`-` for stdin) [default: a random
    /// secret]
    #[arg(value_name = "path")]
    file: Option<String>,
    #[command(flatten)]
    format: OutputFormat,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let context = "Error bootstrapping";
    let request = match &args.file {
        Some(file) => json!({ "BootstrapSecret": input::text(file)?.trim() }),
        None => json!({}),
    };
    let created =
        connection.client().call(v1::bootstrap_acl().body(&request).json(), context).await?;
    args.format.print(created, token::detail)
}
