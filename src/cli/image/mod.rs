//! The `image` commands, which manage the image store of the agent's node.
//!
//! Nomad has no equivalent, because it leaves images to the container daemon.

mod gc;
mod list;
mod load;
mod login;
mod progress;
mod pull;
mod remove;

use progress::Display;
use serde_json::Value;

use super::connection::{self, Connection};
use super::exit::{Failure, Outcome};
use super::format::{self, text};
use super::output;
use crate::cli::client::{BodyStream, ClientError};

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Pull an image from a registry, OCI layout or archive
    Pull(pull::Args),
    /// List the node's images
    List(list::Args),
    /// Import images from an archive or OCI layout directory
    Load(load::Args),
    /// Remove images or image names
    Remove(remove::Args),
    /// Remove all unused images
    Gc,
}

pub(super) async fn run(command: Command, connection: &Connection) -> Outcome {
    match command {
        Command::Pull(args) => pull::run(args, connection).await,
        Command::List(args) => list::run(args, connection).await,
        Command::Load(args) => load::run(args, connection).await,
        Command::Remove(args) => remove::run(args, connection).await,
        Command::Gc => gc::run(connection).await,
    }
}

/// Like `connection::failed`, but prints the node's error message without the status code.
fn failed(context: &str) -> impl Fn(ClientError) -> Failure + '_ {
    move |error| match error {
        ClientError::Status { body, .. } if !body.is_empty() => {
            Failure::new(format!("{context}: {body}"))
        }
        error => connection::failed(context)(error),
    }
}

/// Shortens an image or layer digest to twelve hex digits.
fn short(id: &str) -> &str {
    let hex = id.strip_prefix("sha256:").unwrap_or(id);
    hex.get(..12).unwrap_or(hex)
}

/// Displays the progress events of a pull or load, and returns the stored images.
async fn follow(
    mut chunks: BodyStream,
    context: &str,
    display: &mut Display,
) -> Result<Vec<Value>, Failure> {
    let mut rest = Vec::new();
    while let Some(chunk) = chunks.next().await.map_err(failed(context))? {
        rest.extend_from_slice(&chunk);
        while let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = rest.drain(..=end).collect();
            let Ok(event) = serde_json::from_slice::<Value>(&line) else {
                return Err(Failure::new(format!(
                    "{context}: the agent sent an invalid progress event"
                )));
            };
            if let Some(error) = event["Error"].as_str() {
                display.clear();
                return Err(Failure::new(format!("{context}: {error}")));
            }
            if let Some(images) = event["Images"].as_array() {
                display.clear();
                return Ok(images.clone());
            }
            display.show(&event);
        }
    }
    display.clear();
    Err(Failure::new(format!("{context}: the agent closed the connection before finishing")))
}

/// Prints one line per image, or only the IDs if `quiet`.
fn print_images(images: &[Value], quiet: bool) {
    for image in images {
        let id = text(image, "ID");
        if quiet {
            output::line(id);
            continue;
        }
        let names = format::list(image, "References");
        let names: Vec<&str> = names.iter().filter_map(Value::as_str).collect();
        let named = if names.is_empty() { "<none>".to_owned() } else { names.join(", ") };
        let layers = format::number(image, "Layers");
        let layers = if layers == 1 { "1 layer".to_owned() } else { format!("{layers} layers") };
        let size = format::bytes(image["Size"].as_u64().unwrap_or(0));
        output::line(format!("{}  {named}  ({size} in {layers})", short(id)));
    }
}
