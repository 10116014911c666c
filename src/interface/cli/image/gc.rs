//! The `image gc` command.

use stead_api_client::v1;

use super::counted;
use crate::connection::Connection;
use crate::exit::Outcome;
use crate::{format, output};

pub(crate) async fn run(connection: &Connection) -> Outcome {
    let (client, context) = (connection.client(), "Error removing unused images");
    let removed = client.call(v1::prune_images(), context).await?;
    let (images, layers) =
        (counted(removed.images.len() as u64, "image"), counted(removed.layers, "layer"));
    output::line(format!("Removed {images} and {layers}: {} freed", format::bytes(removed.bytes)));
    Ok(0)
}
