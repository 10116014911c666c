//! Ingress gateways. The built-in ingress serves their listeners, and sends each request to an
//! upstream of the gateway's allocation. The Connect proxy continues from there with the gateway's
//! identity, so intentions apply.
//!
//! ```text
//! client ──▶ listener (ingress proxy) ──▶ upstream (Connect proxy) ──mutual TLS──▶ sidecar
//! ```
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::block::{GatewayListener, GatewayService, HeaderModifiers};
use super::{Upstream, port, text_or};
use crate::group::TaskGroup;
use crate::service::Service;

/// The first port that a gateway's upstreams use in its allocation. It is below the dynamic ports.
const FIRST_UPSTREAM_PORT: u16 = 19_100;

/// An `ingress` block of a gateway.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Gateway {
    /// The `listener` blocks.
    pub listeners: Vec<Listener>,
}

/// A `listener` block.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Listener {
    /// The port in the allocation's network.
    pub port: u16,
    /// `tcp`, `http`, `http2` or `grpc`.
    pub protocol: String,
    /// Whether clients use TLS.
    pub tls: bool,
    /// The services behind it, except for a wildcard.
    pub services: Vec<Target>,
}

/// A listener's `service` block.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Target {
    /// Name of the service.
    pub name: String,
    /// The host names. Without any, the names that start with `NAME.ingress.` match.
    pub hosts: Vec<String>,
    /// Request headers to set. An empty value removes the header.
    pub request_headers: Vec<(String, String)>,
    /// Response headers, likewise.
    pub response_headers: Vec<(String, String)>,
    /// The port in the allocation's network on which the service answers.
    pub upstream_port: u16,
}

/// Returns the `ingress` block of a service that is an ingress gateway.
pub fn block(service: &Service) -> Option<&Value> {
    service.connect.as_ref()?.pointer("/Gateway/Ingress").filter(|block| !block.is_null())
}

impl Gateway {
    /// Returns the gateway that a group's service defines, if any.
    pub fn of(group: &TaskGroup, service: &Service) -> Option<Self> {
        block(service)?;
        // The gateways of a group share its network.
        let blocks = group.services.iter().filter_map(|it| it.gateway()?.ingress);
        let listeners = blocks.filter_map(|block| block.listeners).flatten();
        let taken: BTreeSet<u16> = listeners.map(|listener| port(listener.port)).collect();
        let mut free = (FIRST_UPSTREAM_PORT..=u16::MAX).filter(|port| !taken.contains(port));
        for other in &group.services {
            let Some(block) = other.gateway().and_then(|it| it.ingress) else { continue };
            let tls = block.tls.is_some_and(|tls| tls.enabled);
            let blocks = block.listeners.into_iter().flatten();
            let listeners = blocks.map(|it| listener(it, tls, &mut free)).collect();
            if other == service {
                return Some(Self { listeners });
            }
        }
        None
    }

    /// Returns the upstreams that the ingress dials. It reaches them on the allocation's address.
    pub fn upstreams(&self) -> Vec<Upstream> {
        let upstream = |target: &Target| Upstream {
            destination_name: target.name.clone(),
            local_bind_address: "0.0.0.0".to_owned(),
            local_bind_port: target.upstream_port,
            ..Upstream::default()
        };
        self.listeners.iter().flat_map(|listener| &listener.services).map(upstream).collect()
    }
}

fn listener(block: GatewayListener, tls: bool, free: &mut impl Iterator<Item = u16>) -> Listener {
    let services = block.services.unwrap_or_default();
    let target = |(service, upstream_port): (GatewayService, u16)| Target {
        name: service.name,
        hosts: service.hosts.unwrap_or_default(),
        request_headers: headers(service.request_headers),
        response_headers: headers(service.response_headers),
        upstream_port,
    };
    Listener {
        port: port(block.port),
        protocol: text_or(block.protocol, "tcp").to_ascii_lowercase(),
        tls: tls || services.iter().any(|it| it.tls.as_ref().is_some_and(|tls| tls.enabled)),
        services: services.into_iter().filter(|it| it.name != "*").zip(free).map(target).collect(),
    }
}

fn headers(block: Option<HeaderModifiers>) -> Vec<(String, String)> {
    let HeaderModifiers { add, set, remove } = block.unwrap_or_default();
    let removed = remove.into_iter().flatten().map(|name| (name, String::new()));
    let changes = add.into_iter().chain(set).flatten().chain(removed);
    changes.map(|(name, value)| (name.to_ascii_lowercase(), value)).collect()
}
