//! The `image gc` command.

use http::Method;
use stead_view::RemovedImages;

use super::counted;
use crate::connection::Connection;
use crate::exit::Outcome;
use crate::request::send;
use crate::{format, output};

pub(crate) async fn run(connection: &Connection) -> Outcome {
    let (client, context) = (connection.client(), "Error removing unused images");
    let removed: RemovedImages =
        send(&client, Method::PUT, "/v1/client/images/gc", &[], context).await?;
    let (images, layers) =
        (counted(removed.images.len() as u64, "image"), counted(removed.layers, "layer"));
    output::line(format!("Removed {images} and {layers}: {} freed", format::bytes(removed.bytes)));
    Ok(0)
}
