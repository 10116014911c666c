//! The `image` commands, which manage the image store of the agent's node.
//!
//! Nomad has no equivalent, because it leaves images to the container daemon.

mod gc;
mod list;
mod load;
mod login;
pub(super) mod progress;
mod pull;
mod remove;

use super::client::BodyStream;
use super::connection::Connection;
use super::exit::{Failure, Outcome};
use super::request::failed;
use super::{format, output};
use progress::Display;
use stead_view::{Image, ImageEvent};

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    Pull(pull::Args),
    List(list::Args),
    Load(load::Args),
    Login(login::Args),
    /// Remove the cluster's login for a registry
    Logout {
        /// Host name of the registry
        registry: String,
    },
    Remove(remove::Args),
    /// Remove all unused images that can be pulled again
    Gc,
}

pub(super) async fn run(command: Command, connection: &Connection) -> Outcome {
    match command {
        Command::Pull(args) => pull::run(args, connection).await,
        Command::List(args) => list::run(args, connection).await,
        Command::Load(args) => load::run(args, connection).await,
        Command::Remove(args) => remove::run(args, connection).await,
        Command::Login(args) => login::run(args, connection).await,
        Command::Logout { registry } => login::remove(&registry, connection).await,
        Command::Gc => gc::run(connection).await,
    }
}

/// Shortens an image or layer digest to twelve hex digits.
fn short(id: &str) -> &str {
    let hex = id.strip_prefix("sha256:").unwrap_or(id);
    hex.get(..12).unwrap_or(hex)
}

/// Displays the progress events of a pull or load, and returns the stored images.
pub(super) async fn follow(
    mut chunks: BodyStream,
    context: &str,
    display: &mut Display,
) -> Result<Vec<Image>, Failure> {
    let mut rest = Vec::new();
    while let Some(chunk) = chunks.next().await.map_err(failed(context))? {
        rest.extend_from_slice(&chunk);
        while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = rest.drain(..=end).collect();
            let Ok(event) = stead_api::decode::from_slice::<ImageEvent>(&line) else {
                return Err(Failure::new(format!(
                    "{context}: the agent sent an invalid progress event"
                )));
            };
            if let Some(error) = &event.error {
                display.clear();
                return Err(Failure::new(format!("{context}: {error}")));
            }
            if let Some(images) = event.images {
                display.clear();
                return Ok(images);
            }
            display.show(&event);
        }
    }
    display.clear();
    Err(Failure::new(format!("{context}: the agent closed the connection before finishing")))
}

/// Prints one line per image, or only the IDs if `quiet`.
fn print_images(images: &[Image], quiet: bool) {
    for image in images {
        if quiet {
            output::line(&image.id);
            continue;
        }
        let names = format::or_none(&image.references.join(", "));
        let (size, layers) = (format::bytes(image.size), counted(image.layers, "layer"));
        output::line(format!("{}  {names}  ({size} in {layers})", short(&image.id)));
    }
}

/// Formats a count with its noun, as in `1 layer` or `2 layers`.
fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
