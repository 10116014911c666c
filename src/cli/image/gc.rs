//! The `image gc` command.

use http::Method;
use serde_json::Value;

use super::failed;
use crate::cli::connection::Connection;
use crate::cli::exit::Outcome;
use crate::cli::format::{bytes, list, number};
use crate::cli::output;

pub(in crate::cli) async fn run(connection: &Connection) -> Outcome {
    let response = connection.client().send(Method::PUT, "/v1/client/images/gc", &[], None).await;
    let response: Value = response
        .and_then(|response| response.json())
        .map_err(failed("Error removing unused images"))?;
    let images = list(&response, "Images").len();
    let size = bytes(response["Bytes"].as_u64().unwrap_or(0));
    output::line(format!(
        "Removed {images} image{} and {} layer{}: {size} freed",
        plural(images as u64),
        number(&response, "Layers"),
        plural(response["Layers"].as_u64().unwrap_or(0)),
    ));
    Ok(0)
}

fn plural(count: u64) -> &'static str {
    if count == 1 { "" } else { "s" }
}
