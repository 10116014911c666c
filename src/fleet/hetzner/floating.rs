//! Floating IPs, which the ingress moves between servers.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};

use reqwest::Method;
use serde::Deserialize;
use serde_json::json;

use super::api::view;
use super::{Api, ApiError};

/// A floating IP of the project.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct FloatingIp {
    id: u64,
    name: String,
    /// An IPv4 address, or an IPv6 network of 64 bits.
    ip: String,
    /// ID of the server that gets its traffic.
    pub server: Option<u64>,
    /// Whether Hetzner drops its traffic.
    pub blocked: bool,
}

stead_api_client::views! { "snake_case"
    struct Host { id: Option<u64>, public_net: PublicNet }
    struct PublicNet { ipv4: PrimaryIp, ipv6: PrimaryIp }
    struct PrimaryIp { ip: String }
}

/// Parses an IPv4 address, or an IPv6 network as its first address, which Hetzner's images use.
fn first_address(text: &str) -> Option<IpAddr> {
    text.split('/').next()?.parse().ok().map(first_of_network)
}

fn first_of_network(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(_) => address,
        IpAddr::V6(v6) => Ipv6Addr::from_bits((v6.to_bits() & (u128::MAX << 64)) | 1).into(),
    }
}

impl Api {
    /// Returns the floating IP that is or contains `address`.
    pub async fn floating_ip(&self, address: IpAddr) -> Result<FloatingIp, ApiError> {
        let all = self.list::<FloatingIp>("floating_ips", &[]).await?;
        let wanted = Some(first_of_network(address));
        all.into_iter().find(|it| first_address(&it.ip) == wanted).ok_or_else(|| {
            ApiError::Rejected(format!(
                "the token's project has no floating IP {address}; hint: create one in the project \
                 of the servers, because a primary IP cannot move while its server runs"
            ))
        })
    }

    /// Returns one primary address of each server that can take the floating IP `address`, by ID.
    /// Such a server has a primary IP of the same family.
    pub async fn hosts_for(&self, address: IpAddr) -> Result<BTreeMap<u64, IpAddr>, ApiError> {
        let host = |Host { id, public_net }| {
            let [v4, v6] = [public_net.ipv4, public_net.ipv6].map(|it| first_address(&it.ip));
            let same = if address.is_ipv4() { v4 } else { v6 }?;
            Some((id?, v4.unwrap_or(same)))
        };
        let hosts: Vec<Host> = view(serde_json::Value::Array(self.list("servers", &[]).await?))?;
        Ok(hosts.into_iter().filter_map(host).collect())
    }

    /// Routes a floating IP to a server. If it is there already, only checks that the token can write.
    pub async fn assign(&self, ip: &FloatingIp, server: u64) -> Result<(), ApiError> {
        let path = format!("floating_ips/{}", ip.id);
        if ip.server == Some(server) {
            let body = Some(json!({"name": ip.name}));
            return self
                .call("update the floating IP", Method::PUT, &path, &[], body)
                .await
                .map(drop);
        }
        let (path, body) = (format!("{path}/actions/assign"), json!({"server": server}));
        self.perform("assign the floating IP", Method::POST, &path, Some(body)).await
    }
}
