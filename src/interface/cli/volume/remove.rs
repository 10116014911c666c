//! The `volume delete`, `volume deregister` and `volume detach` commands.

use std::collections::BTreeSet;
use std::io::IsTerminal as _;

use serde_json::Value;
use stead_api_client::v1;
use stead_model::csi::Volume;
use stead_model::reason::Symptom;
use stead_sys::error::split_hint;

use super::resolve::{self, Prefix, VolumeRef};
use super::{Kind, client_with_secrets};
use crate::client::{Client, ClientError};
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::output;
use crate::request::failed;

const DELETE_CONTEXT: &str = "Error deleting volume";

/// Delete a volume and its data
///
/// The data of a host volume goes to the trash for 7 days, after a confirmation. A CSI volume has no
/// trash, and its content is unknown, so the command always asks on a terminal, and never in a
/// script. The directory of a host volume that was registered without a plugin is kept.
///
/// A volume that a stopped job mounts needs -force, unless version 0.2.0 or earlier created the
/// installation.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(crate) struct DeleteArgs {
    /// Volume ID or name, or the short ID of a host volume
    volume: String,
    /// Type of the volume [default: either]
    #[arg(long = "type", value_name = "TYPE")]
    kind: Option<Kind>,
    /// Delete the volume even if a stopped job mounts it, or if the node of a host volume is gone
    #[arg(long)]
    force: bool,
    /// Delete the data at once instead of moving it to the trash
    #[arg(long)]
    no_trash: bool,
    /// Secret for the CSI plugin; repeatable
    #[arg(long, value_name = "KEY=VALUE")]
    secret: Vec<String>,
    /// Delete the data without a confirmation
    #[arg(short, long)]
    yes: bool,
}

/// Remove a CSI volume from the cluster, and keep its data at the provider
#[derive(Debug, clap::Args)]
pub(crate) struct DeregisterArgs {
    /// Volume ID or name
    volume: String,
    /// Drop the claims of stopped allocations without detaching the volume
    #[arg(long)]
    force: bool,
    /// Do not ask for a confirmation of -force
    #[arg(short, long)]
    yes: bool,
}

/// Detach a CSI volume from a node whose allocations no longer use it
#[derive(Debug, clap::Args)]
pub(crate) struct DetachArgs {
    /// Volume ID, ID prefix or name
    volume: String,
    /// Node ID or ID prefix
    node: String,
}

fn flag(is_set: bool) -> &'static str {
    if is_set { "true" } else { "false" }
}

pub(super) async fn delete(args: DeleteArgs, connection: &Connection) -> Outcome {
    let client = client_with_secrets(connection, &args.secret)?;
    let found = resolve::volume(&client, args.kind, &args.volume, Prefix::ShortId).await;
    let volume = match found {
        // A token may be authorized to delete host volumes, but not to list them.
        Err(_) if args.kind == Some(Kind::Host) && uuid::Uuid::try_parse(&args.volume).is_ok() => {
            VolumeRef {
                kind: Kind::Host,
                namespace: connection.namespace().unwrap_or_else(|| "default".to_owned()),
                id: args.volume.clone(),
                name: args.volume.clone(),
                node_id: String::new(),
            }
        }
        found => found?,
    };
    let deleted = match volume.kind {
        Kind::Host => delete_host(&client, &volume, &args).await?,
        Kind::Csi => delete_csi(&client, &volume, &args).await?.then_some(Value::Null),
    };
    let response = deleted.ok_or_else(|| Failure::new("The volume was not deleted"))?;
    output::line(format!("Successfully deleted volume \"{}\"!", volume.id));
    crate::trash::print_notice(&response);
    if volume.kind == Kind::Csi {
        output::note("The provider has deleted its data permanently. A CSI volume has no trash.");
    }
    Ok(0)
}

/// Returns the response, or `None` if the user declines. The checks are part of the deletion, so a
/// file that is written in between is not deleted without a confirmation.
async fn delete_host(
    client: &Client,
    volume: &VolumeRef,
    args: &DeleteArgs,
) -> Result<Option<Value>, Failure> {
    let options = [("force", flag(args.force)), ("no_trash", flag(args.no_trash))];
    let checks = [("if_unused", "true"), ("if_empty", flag(!args.yes))];
    let call = volume.at(v1::delete_host_volume).query(&options);
    let mut result = call.clone().query(&checks).send(client).await;
    if let Some(problem) = result.as_ref().err().and_then(objection) {
        let question = if args.no_trash { "Delete it permanently" } else { "Move it to the trash" };
        let name = &volume.name;
        if args.yes {
            output::note(format!("warning: volume \"{name}\" {problem}"));
        } else if !output::confirm(&format!("Volume \"{name}\" {problem}. {question}? [y/N]"))? {
            return Ok(None);
        }
        result = call.send(client).await;
    }
    result.map(Some).map_err(failed(DELETE_CONTEXT)).map_err(super::errors::explain)
}

/// Returns the reason why a deletion needs a confirmation.
fn objection(error: &ClientError) -> Option<String> {
    let ClientError::Status { status: 409, body, .. } = error else { return None };
    let (text, _) = split_hint(body);
    if let Some(jobs) = Symptom::VolumeMounted.details(text) {
        return Some(format!("is in use by{jobs}, whose next start will lack its data"));
    }
    Some(format!("holds data{}", Symptom::VolumeHoldsData.details(text)?))
}

/// Returns false if the user declines.
async fn delete_csi(
    client: &Client,
    volume: &VolumeRef,
    args: &DeleteArgs,
) -> Result<bool, Failure> {
    let id = &volume.id;
    let prompt = format!("Delete volume \"{id}\" and its data at the provider permanently? [y/N]");
    if !args.yes && std::io::stdin().is_terminal() && !output::confirm(&prompt)? {
        return Ok(false);
    }
    let mut result =
        volume.at(v1::delete_csi_volume).query(&[("if_unused", "true")]).send(client).await;
    if let Some(problem) = result.as_ref().err().and_then(objection) {
        output::note(format!("warning: volume \"{id}\" {problem}"));
        let query = args.force.then_some(("if_unused", "false"));
        result = volume.at(v1::delete_csi_volume).query(query.as_slice()).send(client).await;
    }
    result.map(|_| true).map_err(failed(DELETE_CONTEXT))
}

pub(super) async fn deregister(args: DeregisterArgs, client: &Client) -> Outcome {
    let volume = resolve::volume(client, Some(Kind::Csi), &args.volume, Prefix::ShortId).await?;
    let id = &volume.id;
    let prompt = format!("Are you sure you want to force deregister volume \"{id}\"? [y/N]");
    if args.force && !args.yes && !output::confirm(&prompt)? {
        output::line("Cancelling volume deregister");
        return Ok(0);
    }
    let sent = volume
        .at(v1::deregister_csi_volume)
        .query(&[("force", flag(args.force))])
        .send(client)
        .await;
    sent.map_err(failed("Error deregistering volume"))?;
    output::line(format!("Successfully deregistered volume \"{id}\"!"));
    Ok(0)
}

pub(super) async fn detach(args: DetachArgs, client: &Client) -> Outcome {
    const CONTEXT: &str = "Error detaching volume";
    let volume = resolve::volume(client, Some(Kind::Csi), &args.volume, Prefix::Any).await?;
    // The volume's own records also name nodes that have been garbage-collected.
    let Volume { claims, attachments, .. } =
        client.call(volume.at(v1::csi_volume), CONTEXT).await?;
    let nodes = claims.values().map(|claim| &claim.node_id).chain(attachments.keys());
    let matching: BTreeSet<_> = nodes.filter(|id| id.as_str().starts_with(&args.node)).collect();
    let node = match matching.first() {
        Some(only) if matching.len() == 1 && !args.node.is_empty() => only.to_string(),
        _ if uuid::Uuid::try_parse(&args.node).is_ok() => args.node,
        _ => crate::resolve::node(client, &args.node).await?.id,
    };
    let sent =
        volume.at(v1::detach_csi_volume).query(&[("node", node.as_str())]).send(client).await;
    sent.map_err(failed(CONTEXT))?;
    Ok(0)
}
