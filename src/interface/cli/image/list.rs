//! The `image list` command.

use stead_api_client::v1;
use stead_view::Image;

use super::short;
use crate::connection::Connection;
use crate::exit::Outcome;
use crate::format;
use crate::output::{self, row, table};
use crate::request::decode;

/// List the node's images
///
/// Sizes are disk usage. A layer shared by several images is counted in each.
///
/// Examples:
///
///   stead image list
///
///   stead image list -json
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Args {
    /// Print the API response as JSON
    #[arg(long)]
    json: bool,
    /// Show full IDs
    #[arg(long)]
    verbose: bool,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let json = connection.client().call(v1::images().json(), "Error listing images").await?;
    if args.json {
        output::line(format::json(&json));
        return Ok(0);
    }
    let images: Vec<Image> = decode(json)?;
    if images.is_empty() {
        output::line("No images");
        return Ok(0);
    }
    let mut rows: Vec<Vec<String>> =
        images.iter().flat_map(|image| rows(image, args.verbose)).collect();
    rows.sort();
    rows.insert(0, row(["Reference", "ID", "Size", "Layers", "Used By"]));
    output::line(table(&rows));
    Ok(0)
}

/// Returns one table row per name of the image.
fn rows(image: &Image, verbose: bool) -> Vec<Vec<String>> {
    let id = if verbose { &image.id } else { short(&image.id) };
    let mut users: Vec<String> =
        image.users.iter().map(|user| format::id(&user.alloc_id, verbose)).collect();
    users.dedup();
    let users = match users.as_slice() {
        [] if image.in_use => "pull in progress".to_owned(),
        [] => "-".to_owned(),
        users => users.join(", "),
    };
    let (size, layers) = (format::bytes(image.size), image.layers.to_string());
    let cells = |name: &str| row([name, id, &size, &layers, &users]);
    if image.references.is_empty() {
        return vec![cells("<none>")];
    }
    image.references.iter().map(|name| cells(name)).collect()
}
