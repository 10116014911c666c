//! The hidden `server adopt` command: the step of `server move` that runs as root on the new host.
//!
//! Unlike a drain, it also moves the jobs without data. They then get their built or loaded images,
//! their constraints follow them, and the ingress holds their requests.

use std::fs;
use std::time::Duration;

use serde_json::json;
use stead_api_client::v1;
use stead_sys::clock;
use stead_view::server_move::{ServerImage, ServerMove};
use stead_view::{JobReport, Move, MoveRequest};

use crate::client::{Client, ClientError};
use crate::exit::{Failure, Outcome};
use crate::remote::inventory::Choices;
use crate::request::failed;
use crate::{mesh, moves, output};

const CONTEXT: &str = "Error moving the jobs";
/// Time for the node to become ready, and for deployments to complete.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Move all jobs and volumes of another node to this one
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// ID of the other node
    node: String,
    /// Move the content of static volumes and host paths on this node to the trash first
    #[arg(long)]
    overwrite: bool,
    #[command(flatten)]
    choices: Choices,
}

/// Whether the job may run again, and not on every node.
pub(crate) fn is_movable(job: &JobReport) -> bool {
    job.parent_id.is_empty()
        && (job.kind == "service" || (job.kind == "batch" && job.status != "dead"))
}

pub(super) async fn run(args: Args, client: &Client) -> Outcome {
    let agent = client.call(v1::agent(), CONTEXT).await?;
    let to = agent.node_id().ok_or_else(|| Failure::new("this agent is not a client"))?.to_owned();
    let whole = args.choices.request(&args.node, Some(&to));
    let all =
        MoveRequest { from: args.node, to, overwrite: args.overwrite, ..MoveRequest::default() };
    for earlier in client.call(v1::moves(), CONTEXT).await? {
        let ended = moves::wait(client, &earlier.id).await?;
        if ended.status == Move::UNHEALTHY {
            output::note(format!("warning: after move {}, {}", ended.id, ended.error));
        }
    }
    let started = clock::monotonic();
    let requests = loop {
        match prepare(client, &all, &whole).await {
            Err(_) if started.elapsed() < READY_TIMEOUT => tokio::time::sleep(POLL_INTERVAL).await,
            result => break result?,
        }
    };
    // The old host's ingress reaches the moved jobs through the mesh.
    mesh::settle(client).await?;
    for request in requests {
        if is_pending(client, &request).await? {
            moves::complete(client, &request).await?;
        }
    }
    while moves::complete(client, &all).await? {}
    copy_images(client, &all).await.map(|()| 0)
}

/// Returns whether the job is still on the other node. Fails if it cannot move.
async fn is_pending(client: &Client, request: &MoveRequest) -> Result<bool, Failure> {
    let request = MoveRequest { dry_run: true, ..request.clone() };
    match client.respond(&v1::start_move().body(&request)).await {
        Err(ClientError::Status { status: 404, .. }) => Ok(false),
        result => result.map(|_| true).map_err(failed(CONTEXT)),
    }
}

/// Returns a request for each job, if all of them can move.
async fn prepare(
    client: &Client,
    all: &MoveRequest,
    whole: &ServerMove,
) -> Result<Vec<MoveRequest>, Failure> {
    // An earlier move in the other direction has drained this node.
    let body = json!({ "NodeID": all.to, "Eligibility": "eligible" });
    client.call(v1::set_eligibility(&all.to).body(&body), CONTEXT).await?;
    for volume in client.call(v1::host_volumes().namespace("*"), CONTEXT).await? {
        if volume.plugin_id.is_empty() && volume.node_id.as_str() == all.from {
            let call = v1::host_volume(&volume.id).namespace(&volume.namespace);
            let path = client.call(call, CONTEXT).await?.host_path;
            // The move reports a directory that is still missing.
            drop(fs::create_dir_all(path));
        }
    }
    client.call(v1::begin_server_move().body(whole), CONTEXT).await?;
    let (mut requests, mut problems) = (Vec::new(), Vec::new());
    for job in
        client.call(v1::job_reports().namespace("*"), CONTEXT).await?.into_iter().filter(is_movable)
    {
        let request = MoveRequest { namespace: job.namespace, job: job.id, ..all.clone() };
        if let Err(Failure { text, hint, .. }) = is_pending(client, &request).await {
            problems.push(text);
            problems.extend(hint.map(|hint| format!("hint: {hint}")));
        }
        requests.push(request);
    }
    if problems.is_empty() { Ok(requests) } else { Err(Failure::new(problems.join("\n"))) }
}

/// Copies the built and loaded images that no job has taken along, such as those of an app that is down.
async fn copy_images(client: &Client, all: &MoveRequest) -> Result<(), Failure> {
    let here = client.call(v1::images(), CONTEXT).await?;
    let mut left = Vec::new();
    for image in client.call(v1::images().with("node_id", &all.from), CONTEXT).await? {
        for reference in image
            .references
            .into_iter()
            .filter(|name| here.iter().all(|it| !it.references.contains(name)))
        {
            let (from, to, id) = (all.from.clone(), all.to.clone(), image.id.clone());
            let request = ServerImage { from, to, id, reference };
            let call = v1::copy_server_image().body(&request);
            if !client.call(call, CONTEXT).await? && here.iter().all(|it| it.id != image.id) {
                left.push(request.reference);
            }
        }
    }
    if !left.is_empty() {
        output::note(format!(
            "note: these images were not copied: {}\n\
             hint: if a job needs one that no registry has, run `stead image load` on the new host",
            left.join(", ")
        ));
    }
    Ok(())
}
