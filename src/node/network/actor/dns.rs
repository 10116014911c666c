//! Redirects tasks' DNS queries to this agent, after verifying that they arrive.
//!
//! A host firewall such as ufw may drop incoming packets, so the agent first queries itself from
//! inside a task's namespace.

use std::net::{Ipv4Addr, UdpSocket};
use std::sync::Weak;
use std::sync::mpsc::{SyncSender, TrySendError};
use std::time::Duration;

use stead_sys::{clock, error};

use super::{Actor, Request, log};
use crate::error::NetworkError;
use crate::{dns, netns};

/// A DNS header with no question. Any DNS server responds to it with an error.
const EMPTY_QUERY: [u8; 12] = [0; 12];
/// Timeout of each attempt. The first one usually succeeds.
const PROBE_TIMEOUTS_MS: [u64; 4] = [20, 100, 400, 1500];
/// Retry interval when the actor's mailbox is full.
const MAILBOX_RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Whether tasks can reach the agent's DNS server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum DnsReachability {
    /// Not probed yet.
    #[default]
    Unknown,
    /// Queries go to the agent.
    Reachable,
    /// A firewall drops the queries, so they go to a host resolver.
    Blocked,
}

/// State of the DNS probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum ProbeState {
    #[default]
    None,
    Running,
    /// The ruleset changed during the probe, so its result may be stale.
    Stale,
}

impl Actor {
    /// Starts a DNS probe. The result arrives as [`Request::DnsProbed`].
    pub(super) fn probe_dns(&mut self) {
        if self.dns_probe != ProbeState::None {
            self.dns_probe = ProbeState::Stale;
            return;
        }
        let mut names = self.allocs.values().filter(|alloc| alloc.plan.address().is_some());
        let name = names.next().and_then(|alloc| alloc.plan.netns()).map(str::to_owned);
        let (Some(port), Some(name)) = (self.config.dns_port, name) else { return };
        if self.dns == DnsReachability::Unknown
            && let Err(error) = self.redirect_dns(&[port])
        {
            // Socket-owned tables need Linux 5.12. A persistent table would keep redirecting after
            // the agent exits.
            let error = error::chain(&error);
            tracing::warn!(%error, "failed to redirect task DNS to the agent; service names will not resolve");
            self.config.dns_port = None;
            return;
        }
        let gateway = self.config.settings.subnet_v4.gateway();
        let socket = netns::open(&self.netns_path(&name)).and_then(|namespace| {
            netns::inside(namespace, move || {
                let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
                socket.connect((gateway, port))?;
                socket.set_nonblocking(true)?;
                Ok(socket)
            })
        });
        let socket = socket.and_then(tokio::net::UdpSocket::from_std);
        let (Ok(socket), Some(tasks)) = (socket, &self.watching) else { return };
        self.dns_probe = ProbeState::Running;
        let (mailbox, stop) = (Weak::clone(&self.mailbox), tasks.stop_token());
        tasks.spawn("dns probe", async move {
            let probe = async {
                let is_answered = is_answered(&socket).await;
                while is_full(&mailbox, Request::DnsProbed(is_answered)) {
                    tokio::time::sleep(MAILBOX_RETRY_INTERVAL).await;
                }
            };
            // Cancel-safe: the next agent runs its own probe.
            stop.run_until_cancelled(probe).await.unwrap_or_default();
        });
    }

    /// Redirects tasks' queries according to the probe's result.
    pub(super) fn on_dns_probed(&mut self, is_answered: bool) {
        if std::mem::take(&mut self.dns_probe) == ProbeState::Stale && !is_answered {
            self.probe_dns();
            return;
        }
        let reachability =
            if is_answered { DnsReachability::Reachable } else { DnsReachability::Blocked };
        let Some(port) = self.config.dns_port.filter(|_| self.dns != reachability) else { return };
        self.dns = reachability;
        let redirected = match reachability {
            DnsReachability::Reachable => self.redirect_dns(&[port, dns::PORT]),
            DnsReachability::Blocked | DnsReachability::Unknown => {
                tracing::warn!("network: {}", dns::advice(&self.config.bridge, port));
                self.redirect_dns(&[port])
            }
        };
        redirected.unwrap_or_else(|error| log(&error));
        // A client that reuses its source port would otherwise stay pinned to the previous
        // resolver.
        self.changed_ports.schedule(std::iter::once(dns::PORT), clock::monotonic());
    }

    /// Redirects these gateway ports to the agent's DNS server for as long as the agent runs.
    fn redirect_dns(&mut self, ports: &[u16]) -> Result<(), NetworkError> {
        let Some(agent_port) = self.config.dns_port else { return Ok(()) };
        let gateway = self.config.settings.subnet_v4.gateway();
        let redirect =
            |port: &u16| dns::redirect((gateway, *port), (Ipv4Addr::LOCALHOST, agent_port));
        let elements: Vec<_> = ports.iter().flat_map(redirect).collect();
        let name = dns::own_table_name(&self.config.bridge);
        let table = dns::own_table(&self.config.bridge);
        let replaced = self.nftables.replace_owned(&name, &table, &elements);
        replaced.map_err(|source| NetworkError::Rules { table: name, action: "replace", source })
    }
}

/// Sends `request` to the actor if it is still running. Returns `true` if its mailbox is full.
fn is_full(mailbox: &Weak<SyncSender<Request>>, request: Request) -> bool {
    let sent = mailbox.upgrade().map(|mailbox| mailbox.try_send(request));
    matches!(sent, Some(Err(TrySendError::Full(_))))
}

/// Returns whether the DNS server that `socket` is connected to responds.
pub(crate) async fn is_answered(socket: &tokio::net::UdpSocket) -> bool {
    for wait in PROBE_TIMEOUTS_MS {
        let query = async {
            socket.send(&EMPTY_QUERY).await?;
            socket.recv(&mut [0; 64]).await
        };
        if let Ok(Ok(_)) = tokio::time::timeout(Duration::from_millis(wait), query).await {
            return true;
        }
    }
    false
}
