//! The `acl rotate` command, which replaces the management token that servers write to disk.

use serde_json::json;
use stead_api_client::v1;

use crate::connection::Connection;
use crate::exit::Outcome;
use crate::output;

pub(crate) async fn run(connection: &Connection) -> Outcome {
    let context = "Error rotating the management token";
    connection.client().call(v1::rotate_management_token().body(&json!({})), context).await?;
    output::line(
        "Management token rotated. Each server has the new token in `server/management.token` in \
         its data directory.\n\
         Tokens created with the old one remain valid; review them with `stead acl token list`.",
    );
    Ok(0)
}
