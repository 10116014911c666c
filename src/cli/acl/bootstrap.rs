//! ◇ `acl bootstrap`: make the first management token.

use serde_json::json;

use super::token;
use crate::cli::connection::{Connection, put};
use crate::cli::exit::Outcome;
use crate::cli::output_format::Form;
use crate::cli::{output, spec};

/// Make the first management token
///
/// It can be done once. As root on a server it is not needed: there every command may do everything.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Args {
    /// A file with the secret that the token is to have, a UUID; - for standard input
    #[arg(value_name = "path")]
    file: Option<String>,
    #[command(flatten)]
    form: Form,
}

pub(in crate::cli) async fn run(args: Args, connection: &Connection) -> Outcome {
    let what = "Error bootstrapping";
    let request = match &args.file {
        Some(file) => json!({ "BootstrapSecret": spec::text(file)?.trim() }),
        None => json!({}),
    };
    let made = put(&connection.client(), "/v1/acl/bootstrap", &[], &request, what).await?;
    output::line(token::shown(&made, &args.form)?);
    Ok(0)
}
