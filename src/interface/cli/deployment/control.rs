//! The `deployment promote`, `fail`, `pause`, `resume` and `unblock` commands.

use serde_json::json;
use stead_api_client::v1;
use stead_view::Deployment;
use stead_view::status::DeploymentStatus;

use crate::client::Client;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::monitor::MonitorArgs;
use crate::request::decode;
use crate::{output, resolve};

/// Remedy for a promotion without canaries.
pub(crate) const CANARY_HINT: &str =
    "canaries are placed when `stead job run` changes a job that sets `update { canary = … }`";

/// Selects one deployment
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Deployment ID or ID prefix
    deployment: String,
    #[command(flatten)]
    monitor: MonitorArgs,
}

/// Promote a deployment's canaries
#[derive(Debug, clap::Args)]
pub(crate) struct PromoteArgs {
    #[command(flatten)]
    common: Args,
    /// Task group to promote; repeatable [default: all groups]
    #[arg(long)]
    group: Vec<String>,
}

pub(crate) async fn promote(args: PromoteArgs, connection: &Connection) -> Outcome {
    let client = connection.client();
    let found = resolve::deployment(&client, &args.common.deployment).await?;
    promote_one(&client, &found, &args.group, args.common.monitor).await
}

/// Promotes the canaries of `groups`, or of all groups if it is empty.
pub(crate) async fn promote_one(
    client: &Client,
    deployment: &Deployment,
    groups: &[String],
    monitor: MonitorArgs,
) -> Outcome {
    if deployment.task_groups.values().all(|group| group.placed_canaries.is_empty()) {
        return Err(
            Failure::new("Error promoting deployment: no canaries to promote").hint(CANARY_HINT)
        );
    }
    let id = &deployment.id;
    let selected = deployment.task_groups.iter();
    let mut selected =
        selected.filter(|(name, _)| groups.is_empty() || groups.contains(*name)).peekable();
    let is_done = selected.peek().is_some()
        && selected.all(|(_, group)| group.promoted || group.desired_canaries == 0);
    if is_done
        && matches!(deployment.status(), DeploymentStatus::Running | DeploymentStatus::Paused)
    {
        output::note("The canaries are already promoted");
        output::note(format!("hint: follow the rest with `stead deployment status -monitor {id}`"));
    }
    let body = if groups.is_empty() {
        json!({ "DeploymentID": id, "All": true })
    } else {
        json!({ "DeploymentID": id, "Groups": groups })
    };
    let call = v1::promote_deployment(id).body(&body).json();
    let response = client.call(call, "Error promoting deployment").await?;
    monitor.follow(client, &decode(response)?).await
}

/// A change of a deployment's status.
#[derive(Debug, Clone, Copy)]
pub(crate) enum DeploymentAction {
    Fail,
    Pause,
    Resume,
    Unblock,
}

pub(crate) async fn run(action: DeploymentAction, args: Args, connection: &Connection) -> Outcome {
    let client = connection.client();
    let deployment = resolve::deployment(&client, &args.deployment).await?;
    let (id, status) = (&deployment.id, deployment.status());
    match (action, status) {
        (DeploymentAction::Pause, DeploymentStatus::Paused) => {
            output::note("The deployment is already paused");
            output::note(format!("hint: continue it with `stead deployment resume {id}`"));
        }
        (DeploymentAction::Resume, DeploymentStatus::Running) => {
            output::note("The deployment is not paused");
            output::note(format!("hint: `stead deployment status {id}` shows what it waits for"));
        }
        _ => {}
    }
    let (call, done, context) = match action {
        DeploymentAction::Fail => (v1::fail_deployment(id), "failed", "Error failing deployment"),
        DeploymentAction::Pause => (v1::pause_deployment(id), "paused", "Error pausing deployment"),
        DeploymentAction::Resume => {
            (v1::pause_deployment(id), "resumed", "Error resuming deployment")
        }
        DeploymentAction::Unblock => {
            (v1::unblock_deployment(id), "unblocked", "Error unblocking deployment")
        }
    };

    let body = json!({ "DeploymentID": id, "Pause": matches!(action, DeploymentAction::Pause) });
    let response =
        client.call(call.body(&body).json(), context).await.map_err(|failure| {
            match (action, status) {
                (DeploymentAction::Resume, DeploymentStatus::Failed) => {
                    failure.hint("try it again by running the same file with `stead job run`")
                }
                _ => failure,
            }
        })?;
    output::line(format!("Deployment \"{id}\" {done}"));
    args.monitor.follow(&client, &decode(response)?).await
}
