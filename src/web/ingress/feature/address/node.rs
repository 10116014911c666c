//! A node's part: it reports its health, and accepts traffic for the floating IPs.
//!
//! Every node with an ingress has all of them, so a move needs nothing from the old node. A file
//! lists them, so that they are back after a reboot without a leader.

use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use serde::{Deserialize, Serialize};
use stead_feature::fail;
use stead_http::node_api::NodeApiResult;
use stead_model::Index;
use stead_network::floating;
use stead_routes::settings::{WEB, WEBSECURE};
use stead_sys::error::ErrorKind;
use stead_sys::tasks::blocking;
use stead_sys::{fs, text_file};

use super::api::MAX_ADDRESSES;
use crate::feature::Ingress;

const FILE: &str = "floating-ips.json";

/// Held while the file and the interface change.
static CHANGING: Mutex<()> = Mutex::new(());

/// The response to a probe.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Report {
    /// The reason why the node must get no traffic.
    pub problem: Option<String>,
    /// The node's own addresses.
    pub addresses: Vec<IpAddr>,
    /// Those of `addresses` on which the proxy does not listen.
    pub closed: Vec<IpAddr>,
    /// The floating IPs on which the proxy accepts connections.
    pub floating: Vec<IpAddr>,
}

fn file(ingress: &Ingress) -> PathBuf {
    ingress.config.data_dir.join(FILE)
}

/// Gives the host the `wanted` floating IPs, or with `None` those in the file.
fn hold(file: &Path, wanted: Option<&[IpAddr]>) -> io::Result<()> {
    let _turn = CHANGING.lock().unwrap_or_else(PoisonError::into_inner);
    let text = text_file::read(file).unwrap_or_default();
    let earlier: Vec<IpAddr> = stead_sys::json::from_str(&text).unwrap_or_default();
    let wanted = wanted.unwrap_or(&earlier);
    if wanted != earlier {
        // The file lists every address that the host has, also after a crash.
        let kept: Vec<IpAddr> = earlier.iter().copied().filter(|it| wanted.contains(it)).collect();
        floating::hold(&kept, &earlier)?;
        if wanted.is_empty() {
            return std::fs::remove_file(file);
        }
        fs::write_atomic(file, &serde_json::to_vec(wanted)?, 0o600)?;
    }
    if wanted.is_empty() { Ok(()) } else { floating::hold(wanted, &[]) }
}

/// Adds the floating IPs that the host had before its reboot.
pub(crate) fn restore(ingress: &Ingress) {
    let file = file(ingress);
    if ingress.node.is_some() && file.exists() {
        ingress.spawn("floating IPs", async move {
            if let Err(error) = blocking(move || hold(&file, None)).await {
                tracing::warn!(%error, "failed to add the floating IPs");
            }
        });
    }
}

pub(crate) async fn release(ingress: &Ingress) {
    let file = file(ingress);
    if let Err(error) = blocking(move || hold(&file, Some(&[]))).await {
        tracing::warn!(%error, "failed to remove the floating IPs");
    }
}

/// Responds to the leader's probe, which lists the floating IPs.
pub(crate) async fn report(ingress: &Ingress, mut wanted: Vec<IpAddr>) -> NodeApiResult<Report> {
    if wanted.len() > MAX_ADDRESSES {
        return Err(fail(
            ErrorKind::Invalid,
            format!("expected at most {MAX_ADDRESSES} addresses"),
        ));
    }
    if !ingress.settings().enabled {
        wanted.clear();
    }
    if ingress.stop.is_cancelled() {
        return Err(fail(ErrorKind::Unavailable, "it is shutting down"));
    }
    let bound = bound_addresses(ingress).await;
    let (file, held) = (file(ingress), wanted.clone());
    let addresses = blocking(move || {
        hold(&file, Some(&held))?;
        floating::stable_addresses()
    });
    let mut addresses = addresses.await.map_err(|error| {
        fail(ErrorKind::Internal, format!("failed to configure its addresses: {error}"))
    })?;
    addresses.retain(|address| !wanted.contains(address));
    let is_open = |ip: &IpAddr| bound.iter().flatten().all(|at| at.is_unspecified() || at == ip);
    let closed = addresses.iter().copied().filter(|ip| !is_open(ip)).collect();
    wanted.retain(is_open);
    Ok(Report { problem: bound.err(), addresses, closed, floating: wanted })
}

/// Returns the addresses of the entry points for HTTP and HTTPS, or the reason why they do not work.
/// A node without routes is healthy, so that the restart of the only job moves nothing.
async fn bound_addresses(ingress: &Ingress) -> Result<Vec<IpAddr>, String> {
    let is_running = ingress.proxy.status().await.pid.is_some();
    let applied = ingress.applied.borrow();
    if let Some(error) = &applied.error {
        return Err(error.clone());
    }
    match applied.index {
        0 => return Err("it has not received the routes".to_owned()),
        Index::MAX => return Err("its ingress is disabled".to_owned()),
        _ => {}
    }
    let web = || applied.listeners.iter().filter(|it| it.name == WEB || it.name == WEBSECURE);
    if let Some(problem) = web().find_map(|listener| listener.problem(|_| false)) {
        return Err(problem);
    }
    if !is_running && !applied.listeners.is_empty() {
        return Err("its proxy does not run".to_owned());
    }
    Ok(web().map(|listener| listener.address.ip()).collect())
}
