//! The `image remove` command.

use stead_api_client::v1;
use stead_view::RemovedImages;

use super::short;
use crate::client::{Client, ClientError};
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::request::{decode, failed};
use crate::{format, output};

/// Remove images or image names
///
/// Given a name, removes that name, and the image if it has no other name. Given an ID or ID
/// prefix, removes the image with all its names. An image that an allocation uses cannot be
/// removed.
///
/// Examples:
///
///   stead image remove nginx:1.27
///
///   stead image remove 3f2a91c8d0aa
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Args {
    /// Image names, IDs or ID prefixes, as shown by `image list`
    #[arg(required = true)]
    images: Vec<String>,
    /// Platform that the image was pulled for [default: the node's platform]
    #[arg(long)]
    platform: Option<String>,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let client = connection.client();
    let mut code = 0;
    let mut images = args.images.iter().peekable();
    while let Some(image) = images.next() {
        match remove(&client, image, args.platform.as_deref()).await {
            Ok(()) => {}
            // The caller prints the last failure. Earlier ones are printed here.
            Err(failure) if images.peek().is_none() => return Err(failure),
            Err(failure) => {
                output::note(failure.text);
                code = failure.code;
            }
        }
    }
    Ok(code)
}

async fn remove(client: &Client, image: &str, platform: Option<&str>) -> Result<(), Failure> {
    let mut query = vec![("image", image)];
    query.extend(platform.map(|platform| ("platform", platform)));
    let response = client.respond(&v1::remove_image().query(&query)).await;
    let json = response.and_then(|response| response.json()).map_err(|error| {
        let in_use = matches!(error, ClientError::Status { status: 409, .. });
        let failure = failed("Error removing image")(error);
        if in_use { failure.hint("stop the jobs that use the image first") } else { failure }
    })?;
    let removed: RemovedImages = decode(json)?;
    match removed.images.first() {
        Some(id) => {
            let size = format::bytes(removed.bytes);
            output::line(format!("Removed {image} ({}): {size} freed", short(id)));
        }
        None => output::line(format!("Removed the name {image}; the image still has other names")),
    }
    Ok(())
}
