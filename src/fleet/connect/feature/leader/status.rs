//! Serves `GET /v1/connect/status`: the services, the state of their upstreams, and the proxies.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use http::Method;
use stead_feature::Context;
use stead_feature::calls::read_json;
use stead_http::Body;
use stead_http::feature_api::FeatureRequest;
use stead_http::node_api::NodeApiResult;
use stead_model::Node;
use stead_model::acl::{Level, Permission};
use stead_sys::sort::Order as _;
use stead_view::{ConnectNode, ConnectService, ConnectStatus, ConnectUpstream};

use super::AUTHORITY_PATH;
use super::scan::{self, Service};
use crate::identity::{Authority, ServiceId};
use crate::intentions::{self, Intention};

const NODE_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) async fn read(
    cx: &Context,
    request: &FeatureRequest<'_>,
) -> NodeApiResult<ConnectStatus> {
    let store = cx.store()?;
    let (state, rules) = (store.0.state(), super::intentions::stored(&store)?);
    let mut status = ConnectStatus::default();
    if let Some(ca) = store.get::<Authority>(AUTHORITY_PATH)? {
        (status.trust_domain, status.root_certificate) = (ca.trust_domain, ca.certificate);
    }
    let all = scan::services(&state);
    for (id, service) in all.iter().filter(|(id, _)| request.includes_namespace(&id.namespace)) {
        let upstreams = service.upstreams.iter().map(|it| upstream(&all, &rules, id, it));
        status.services.push(ConnectService {
            namespace: id.namespace.clone(),
            name: id.name.clone(),
            job_id: service.job.clone(),
            kind: service.kind().to_owned(),
            instances: service.instances.len(),
            healthy: healthy(service),
            upstreams: upstreams.collect(),
        });
    }
    if request.allows(Permission::Node(Level::Read)) {
        let has_proxy =
            |node: &&Arc<Node>| state.allocs_by_node(&node.id).any(|it| scan::is_proxied(it));
        let nodes: Vec<Arc<Node>> = state.nodes().filter(has_proxy).cloned().collect();
        status.nodes = join_all(nodes.iter().map(|node| proxy(cx, node))).await;
        status.nodes.order_by(|a, b| a.node_name.cmp(&b.node_name));
    }
    Ok(status)
}

fn healthy(service: &Service) -> usize {
    service.instances.values().filter(|instance| instance.is_healthy).count()
}

fn upstream(
    all: &BTreeMap<ServiceId, Service>,
    rules: &[Intention],
    source: &ServiceId,
    written: &(String, String),
) -> ConnectUpstream {
    let Some((id, service)) = scan::resolve(all, source, written) else {
        let namespace = if written.0.is_empty() { &source.namespace } else { &written.0 };
        return ConnectUpstream {
            destination: format!("{namespace}/{}", written.1),
            status: "missing".to_owned(),
            explanation: "no job has this service with a `sidecar_service` or `native`".to_owned(),
        };
    };
    let (status, explanation) = match intentions::decide(rules, source, id) {
        Some(rule) if !rule.allow => {
            let (from, to) =
                (intentions::format(&rule.source), intentions::format(&rule.destination));
            ("denied", format!("the intention {from} => {to} denies it"))
        }
        _ if service.instances.is_empty() => ("unavailable", "no instance is running".to_owned()),
        _ if healthy(service) == 0 => {
            ("unavailable", "no instance is healthy; hint: run `stead alloc checks`".to_owned())
        }
        _ => ("ready", String::new()),
    };
    ConnectUpstream { destination: id.to_string(), status: status.to_owned(), explanation }
}

async fn proxy(cx: &Context, node: &Arc<Node>) -> ConnectNode {
    let call = async {
        let path = format!("client/connect?node_id={}", node.id);
        read_json::<ConnectNode>(cx.call_node(node, Method::GET, &path, Body::empty()).await?).await
    };
    let unknown = |problem: String| ConnectNode {
        status: "unknown".to_owned(),
        problems: vec![problem],
        ..ConnectNode::default()
    };
    let found = match tokio::time::timeout(NODE_TIMEOUT, call).await {
        Ok(result) => result.unwrap_or_else(|error| unknown(error.text)),
        Err(_) => unknown("the node did not respond".to_owned()),
    };
    ConnectNode { node_id: node.id.to_string(), node_name: node.name.clone(), ..found }
}
