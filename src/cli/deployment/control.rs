//! ◇ `deployment promote|fail|pause|resume|unblock`.

use serde_json::{Value, json};

use super::status;
use crate::cli::client::{Client, escape};
use crate::cli::connection::{Connection, put};
use crate::cli::exit::{Failure, Outcome};
use crate::cli::format::text;
use crate::cli::monitor::Follow;
use crate::cli::{output, resolve};

/// A deployment
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Args {
    /// The deployment: its id or the beginning of it
    deployment: String,
    #[command(flatten)]
    follow: Follow,
}

/// Promote canaries
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct PromoteArgs {
    #[command(flatten)]
    common: Args,
    /// Only this group's; may be given several times
    #[arg(long)]
    group: Vec<String>,
}

pub(in crate::cli) async fn promote(args: PromoteArgs, connection: &Connection) -> Outcome {
    let client = connection.client();
    let found = resolve::deployment(&client, &args.common.deployment).await?;
    promote_one(&client, &found, &args.group, args.common.follow).await
}

/// Promotes the canaries of a deployment: of some groups, or of all.
pub(in crate::cli) async fn promote_one(
    client: &Client,
    deployment: &Value,
    groups: &[String],
    follow: Follow,
) -> Outcome {
    if status::canaries(deployment) == 0 {
        return Err(Failure::new("Error promoting deployment: no canaries to promote"));
    }
    let id = text(deployment, "ID");
    let body = if groups.is_empty() {
        json!({ "DeploymentID": id, "All": true })
    } else {
        json!({ "DeploymentID": id, "Groups": groups })
    };
    let path = format!("/v1/deployment/promote/{}", escape(id));
    let answer = put(client, &path, &[], &body, "Error promoting deployment").await?;
    follow.changed(client, &answer).await
}

/// What is done to a deployment, and how it is told.
#[derive(Debug, Clone, Copy)]
pub(in crate::cli) enum Act {
    Fail,
    Pause,
    Resume,
    Unblock,
}

pub(in crate::cli) async fn act(act: Act, args: Args, connection: &Connection) -> Outcome {
    let client = connection.client();
    let found = resolve::deployment(&client, &args.deployment).await?;
    let id = text(&found, "ID");
    let (verb, done, what) = match act {
        Act::Fail => ("fail", "failed", "Error failing deployment"),
        Act::Pause => ("pause", "paused", "Error pausing deployment"),
        Act::Resume => ("pause", "resumed", "Error resuming deployment"),
        Act::Unblock => ("unblock", "unblocked", "Error unblocking deployment"),
    };
    let path = format!("/v1/deployment/{verb}/{}", escape(id));
    let body = json!({ "DeploymentID": id, "Pause": matches!(act, Act::Pause) });
    let answer = put(&client, &path, &[], &body, what).await?;
    output::line(format!("Deployment \"{id}\" {done}"));
    args.follow.changed(&client, &answer).await
}
