//! ◇ `acl rotate`: replace the management token that the servers keep in a file.

use serde_json::json;

use crate::cli::connection::{Connection, put};
use crate::cli::exit::Outcome;
use crate::cli::output;

pub(in crate::cli) async fn run(connection: &Connection) -> Outcome {
    let what = "Error replacing the management token";
    put(&connection.client(), "/v1/acl/rotate", &[], &json!({}), what).await?;
    output::line(
        "Each server has a new token in `server/management.token` of its data directory. Tokens that were made with the old one \
         stay: see `stead acl token list`",
    );
    Ok(0)
}
