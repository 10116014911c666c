//! Serves `GET /v1/mesh/status`: queries the nodes, and compares their reports with the records.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use http::Method;
use stead_feature::calls::read_json;
use stead_feature::fail;
use stead_http::Body;
use stead_http::node_api::NodeApiResult;
use stead_model::Node;
use stead_sys::error::ErrorKind;
use stead_sys::sort::Order as _;
use stead_view::{MeshNode, MeshStatus};

use crate::feature::node::{announcer, report};
use crate::feature::{Mesh, leader};
use crate::plan::{Directory, Entry, Problem, Roster};

/// Time that a node has to respond.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) async fn collect(mesh: &Mesh) -> NodeApiResult<MeshStatus> {
    let store = mesh.cx.store()?;
    let directory = leader::directory(mesh, &store)?;
    let is_alone = directory.nodes.len() < 2 || !leader::accepts_other_hosts(mesh);
    // Without a second node, nothing is announced, and the leader's default counts.
    let enabled = directory.is_enabled().unwrap_or(is_alone);
    if !enabled || is_alone {
        let explanation = match directory.settings.enabled {
            _ if enabled => "The mesh starts when a node on a second host joins",
            Some(_) => "The mesh is off; hint: run `stead mesh enable`",
            None => {
                "The mesh is off, because not all agents were installed with it; hint: upgrade \
                 them, and run `stead mesh enable`"
            }
        };
        return Ok(MeshStatus { enabled, explanation: explanation.to_owned(), nodes: Vec::new() });
    }
    let (state, roster) = (store.0.state(), directory.roster());
    let mut queries = Vec::new();
    for entry in &directory.nodes {
        if let Some(node) = state.node(&entry.id) {
            queries.push(describe(mesh, &directory, &roster, entry, Arc::clone(node)));
        }
    }
    let mut nodes = join_all(queries).await;
    nodes.order_by(|a, b| a.node_name.cmp(&b.node_name));
    Ok(MeshStatus { enabled, explanation: String::new(), nodes })
}

async fn fetch(mesh: &Mesh, node: &Arc<Node>) -> NodeApiResult<MeshNode> {
    let path = format!("client/mesh?node_id={}", node.id);
    let query = async {
        read_json(mesh.cx.call_node(node, Method::GET, &path, Body::empty()).await?).await
    };
    let late = |_| fail(ErrorKind::Unavailable, "the request timed out");
    tokio::time::timeout(REPORT_TIMEOUT, query).await.map_err(late)?
}

async fn describe(
    mesh: &Mesh,
    directory: &Directory,
    roster: &Roster,
    entry: &Entry,
    node: Arc<Node>,
) -> MeshNode {
    let with = |status: &str, problems: Vec<Problem>| MeshNode {
        status: status.to_owned(),
        problems: problems.into_iter().map(report::problem).collect(),
        ..report::outside(&node)
    };
    let outside = |reason: &str, hint: &str| {
        let message = format!("its traffic is not encrypted, because {reason}");
        with(MeshNode::OUTSIDE, vec![Problem::new(message, hint)])
    };
    let member = roster.members.iter().find(|member| member.id == entry.id);
    if entry.is_down {
        let addresses = member.map_or_else(Vec::new, report::owned);
        let public_key = member.map(|it| it.public_key.to_string()).unwrap_or_default();
        return MeshNode { public_key, addresses, ..with(MeshNode::DOWN, Vec::new()) };
    }
    if let Some(Err(reason)) = entry.record.as_ref().map(|record| &record.announcement.offer) {
        if reason.as_str() == announcer::ON_TAILSCALE {
            let message = format!("other nodes reach only its published ports, because {reason}");
            let hint = "to use the mesh instead, advertise them on another interface";
            return with(MeshNode::OUTSIDE, vec![Problem::new(message, hint)]);
        }
        return outside(reason, "change that, unless a VPN connects the nodes");
    }
    if entry.offer().is_some() && member.is_none() {
        return with(
            MeshNode::OUTSIDE,
            roster.problems.get(&entry.id).cloned().unwrap_or_default(),
        );
    }
    match fetch(mesh, &node).await {
        Ok(mut report) => {
            (report.node_id, report.node_name) = (node.id.to_string(), node.name.clone());
            let generation = entry.offer().map(|offer| offer.generation);
            if generation != Some(directory.settings.generation) || is_behind(&report, roster) {
                MeshNode::PENDING.clone_into(&mut report.status);
            }
            report
        }
        Err(error) if error.kind == ErrorKind::NotFound && member.is_none() => {
            outside("it runs a release without the mesh", "upgrade its agent")
        }
        Err(error) => {
            let message = format!("failed to query the node: {}", error.text);
            with(MeshNode::PENDING, vec![Problem::new(message, "check that its agent runs")])
        }
    }
}

/// Returns whether a node's tunnel has other keys than the members have.
fn is_behind(report: &MeshNode, roster: &Roster) -> bool {
    let peers = report.peers.iter().map(|peer| peer.public_key.clone());
    let known: BTreeSet<String> = peers.chain([report.public_key.clone()]).collect();
    let has_failed = report.status == MeshNode::DEGRADED && report.backend.is_empty();
    !has_failed
        && roster.members.len() > 1
        && known != roster.members.iter().map(|it| it.public_key.to_string()).collect()
}
