//! The `image gc` command.

use http::Method;
use stead_view::RemovedImages;

use super::counted;
use crate::cli::connection::Connection;
use crate::cli::exit::Outcome;
use crate::cli::request::send;
use crate::cli::{format, output};

pub(in crate::cli) async fn run(connection: &Connection) -> Outcome {
    let (client, context) = (connection.client(), "Error removing unused images");
    let removed: RemovedImages =
        send(&client, Method::PUT, "/v1/client/images/gc", &[], context).await?;
    let (images, layers) =
        (counted(removed.images.len() as u64, "image"), counted(removed.layers, "layer"));
    output::line(format!("Removed {images} and {layers}: {} freed", format::bytes(removed.bytes)));
    Ok(0)
}
