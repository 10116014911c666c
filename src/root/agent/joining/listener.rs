//! Opens the RPC port: adds one file to the configuration directory, and restarts the agent in place.
//!
//! The file is written only if the whole configuration then resolves to the selected address, and
//! the port is free, because the operator may have no shell to repair an agent that does not start.

use std::net::{IpAddr, SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde::Deserialize;
use stead_client::fingerprint;
use stead_feature::fail;
use stead_http::node_api::NodeApiResult;
use stead_model::exposure::is_private;
use stead_sys::error::ErrorKind;
use stead_sys::fs::write_atomic;
use stead_sys::tasks::blocking;
use stead_view::{JoinAddress, JoinListener};

use super::Joining;
use crate::agent::reload::Reloader;
use crate::agent::{build, run};

/// Sorts before the operator's own files, which therefore override it.
const FILE: &str = "00-accept-nodes.hcl";
/// Time for the response to reach the caller.
const RESTART_DELAY: Duration = Duration::from_millis(500);
/// Names of the interfaces that only containers reach.
const INTERNAL_INTERFACES: [&str; 7] = ["stead", "nomad", "docker", "podman", "br-", "veth", "cni"];

#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Request {
    address: IpAddr,
    /// Confirms an address that the internet reaches.
    #[serde(default)]
    allow_public: bool,
}

/// Returns the host's addresses with their interfaces: private ones first, and IPv4 before IPv6.
fn candidates(joining: &Joining) -> Vec<(IpAddr, String)> {
    let network = joining.cx.config.client.as_ref().and_then(|client| client.network.as_ref());
    let mut all = fingerprint::addresses();
    all.retain(|it| {
        let is_link_local = match it.address {
            IpAddr::V4(address) => address.is_link_local(),
            IpAddr::V6(address) => address.is_unicast_link_local(),
        };
        let is_internal = INTERNAL_INTERFACES.iter().any(|name| it.interface.starts_with(name))
            || network.is_some_and(|network| network.bridge == it.interface);
        it.flags.contains(&"up")
            && !it.flags.contains(&"loopback")
            && !is_link_local
            && (it.is_default || !is_internal)
    });
    all.sort_by_key(|it| (!is_private(it.address), it.address.is_ipv6()));
    all.into_iter().map(|it| (it.address, it.interface)).collect()
}

pub(super) fn status(joining: &Joining) -> JoinListener {
    let describe = |(address, interface): (IpAddr, String)| JoinAddress {
        address: address.to_string(),
        interface,
        is_public: !is_private(address),
    };
    JoinListener {
        address: joining.address.clone().unwrap_or_default(),
        port: joining.port,
        candidates: candidates(joining).into_iter().map(describe).collect(),
    }
}

pub(super) async fn open(joining: &Joining, request: Request) -> NodeApiResult<()> {
    let Request { address, allow_public } = request;
    if let Some(own) = &joining.address {
        return Err(fail(
            ErrorKind::Conflict,
            format!("the server already accepts hosts at {own}"),
        ));
    }
    if candidates(joining).iter().all(|(own, _)| *own != address) {
        let text = format!(
            "invalid address {address}: expected one at which other hosts reach this server"
        );
        return Err(fail(ErrorKind::Invalid, text));
    }
    if !is_private(address) && !allow_public {
        let text = format!("{address} is a public address; hint: confirm it with `AllowPublic`");
        return Err(fail(ErrorKind::Invalid, text));
    }
    let reloader = Arc::clone(&joining.reloader);
    let written = blocking(move || Ok(configure(&reloader, address))).await;
    let written = written.unwrap_or_else(|error| Err(error.into()));
    written.map_err(|error| fail(ErrorKind::Conflict, format!("{error:#}")))?;
    let reloader = Arc::clone(&joining.reloader);
    joining.cx.spawn("restart", async move {
        tokio::time::sleep(RESTART_DELAY).await;
        reloader.restart.notify_one();
    });
    Ok(())
}

fn configure(reloader: &Reloader, address: IpAddr) -> anyhow::Result<()> {
    let hint = format!(
        "hint: set `addresses {{ rpc = \"{address}\" }}` and `tls {{ rpc = true }}` in the agent's \
         configuration, and restart it"
    );
    let (options, data_dir, mut files) = reloader.restartable(FILE)?;
    let dir = options.config.first().filter(|path| path.is_dir());
    let path = dir.with_context(|| format!("the agent has no configuration directory; {hint}"))?;
    let path = path.join(FILE);
    let text = format!(
        "# Written for the first node that was added. Other hosts connect here, over mutual TLS.\n\
         addresses {{ rpc = \"{address}\" }}\ntls {{ rpc = true }}\n"
    );
    files.insert(0, (path.display().to_string(), text.clone()));
    let config = run::resolve_config_in(&files, &options, data_dir)?;
    ensure!(!config.ephemeral, "a development agent would lose its jobs in the restart; {hint}");
    let is_local = config.rpc_advertise.parse().is_ok_and(|it: SocketAddr| it.ip().is_loopback());
    ensure!(
        build::rpc_address(&config) == Some(address) && !is_local,
        "the configuration has its own `addresses.rpc`, `advertise.rpc` or `tls.rpc`; {hint}"
    );
    let obstacles = run::check_config(&config)?.obstacles;
    ensure!(obstacles.is_empty(), "the agent would not start: {}", obstacles.join("; "));
    let socket = SocketAddr::new(address, config.rpc_port);
    drop(TcpListener::bind(socket).with_context(|| format!("failed to listen on {socket}"))?);
    write_atomic(&path, text.as_bytes(), 0o644)
        .map_err(|error| anyhow::anyhow!("failed to write {}: {error}; {hint}", path.display()))
}
