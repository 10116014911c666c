//! Serves Consul's names on a port of their own, to this host, its tasks and private networks.
//!
//! Each address is bound by itself, so that a UDP response comes from the queried address. Tasks
//! use the node's advertised address even if that is public, so a socket filter drops the packets
//! of public peers.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use stead_model::exposure::{is_private, is_public};
use stead_network::cni::AddressWatch;
use stead_network::private_filter;
use stead_sys::tasks::TaskSet;

use super::{Domain, Listener, Scope, ServiceLookup};
use crate::fingerprint;

/// Delay between attempts while the previous agent or its interim process has the port.
const TAKEOVER_INTERVAL: Duration = Duration::from_millis(100);
/// Number of such attempts.
const TAKEOVER_ATTEMPTS: u32 = 60;
/// Delay between attempts while another program has the port.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Serves `port` until `tasks` is stopped, and follows the changes of the host's addresses.
pub(crate) fn serve(port: u16, lookup: Arc<dyn ServiceLookup>, tasks: &TaskSet) {
    let (stop, owner) = (tasks.stop_token(), tasks.clone());
    tasks.spawn("consul dns", async move {
        // Cancel safe: the listeners have the same stop token.
        stop.run_until_cancelled(follow_addresses(port, &lookup, &owner)).await;
    });
}

async fn bind(address: IpAddr, port: u16) -> io::Result<Listener> {
    let listener = Listener::bind_at((address, port).into()).await?;
    private_filter::attach(&listener.udp, None)?;
    private_filter::attach(&listener.tcp, None)?;
    Ok(listener)
}

#[expect(clippy::infinite_loop, reason = "the caller cancels it")]
async fn follow_addresses(port: u16, lookup: &Arc<dyn ServiceLookup>, tasks: &TaskSet) {
    let watch = AddressWatch::new().ok();
    let (mut bound, mut failures) = (BTreeMap::new(), 0_u32);
    loop {
        let found = fingerprint::addresses().into_iter().map(|found| found.address);
        let mut wanted: BTreeSet<IpAddr> =
            found.filter(|ip| is_private(*ip) || is_public(*ip)).collect();
        wanted.insert(Ipv4Addr::LOCALHOST.into());
        bound.retain(|address, _| wanted.remove(address));
        let mut failure = None;
        for address in wanted {
            match bind(address, port).await {
                Ok(listener) => {
                    let own = TaskSet::new("consul dns", &tasks.stop_token());
                    listener.serve_in(
                        Scope::ConsulOnly,
                        Domain::consul(),
                        Arc::clone(lookup),
                        &own,
                    );
                    bound.insert(address, own.stop_token().drop_guard());
                }
                Err(error) => failure = Some((address, error)),
            }
        }
        failures = if failure.is_some() { failures.saturating_add(1) } else { 0 };
        if let Some((address, error)) = failure.filter(|_| failures == TAKEOVER_ATTEMPTS) {
            tracing::warn!(
                %error, %address, port,
                "dns: failed to bind the port for Consul's names; retrying; hint: stop the program \
                 that has it, or set `consul {{ builtin_dns {{ port = … }} }}`"
            );
        }
        let changed = async {
            let is_watched = match &watch {
                Some(watch) => watch.changed().await.is_ok(),
                None => false,
            };
            if !is_watched {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        };
        match failures {
            0 => changed.await,
            1..TAKEOVER_ATTEMPTS => tokio::time::sleep(TAKEOVER_INTERVAL).await,
            _ => tokio::time::timeout(RETRY_INTERVAL, changed).await.unwrap_or_default(),
        }
    }
}
