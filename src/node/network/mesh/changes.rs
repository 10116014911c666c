//! Reports changes of the host's network that concern the mesh.

use std::io;

use tokio::io::unix::AsyncFd;

use super::{LINK, TABLE};
use crate::nfnetlink::{Notifications, wire};
use crate::nftables::ExternalChange;
use crate::watcher::readable;

const BUFFER_BYTES: usize = 16 * 1024;
/// Size of `struct ifinfomsg`.
const LINK_HEADER_BYTES: usize = 16;

/// The part that changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// Another program changed the nftables table.
    Table,
    /// Any program changed the link, or an address, a route or a rule.
    Routing,
}

/// Netlink subscriptions.
#[derive(Debug)]
pub struct Changes {
    nftables: AsyncFd<Notifications>,
    routing: AsyncFd<Notifications>,
    own_port: u32,
}

impl Changes {
    pub(super) fn open(own_port: u32) -> io::Result<Self> {
        let nftables = readable(Notifications::nftables()?)?;
        Ok(Self { nftables, routing: readable(Notifications::routing()?)?, own_port })
    }

    /// Waits for a change. Cancel-safe.
    pub async fn next(&self) -> Change {
        let is_table = |datagram: &[u8]| ExternalChange::read(datagram, self.own_port, TABLE).ours;
        tokio::select! {
            () = wait(&self.nftables, is_table) => Change::Table,
            () = wait(&self.routing, concerns_routing) => Change::Routing,
        }
    }
}

/// Ignores sysctls. Also ignores other links, because each allocation creates one.
fn concerns_routing(datagram: &[u8]) -> bool {
    wire::replies(datagram).any(|reply| {
        let is_own = |(kind, name)| kind == libc::IFLA_IFNAME && wire::text(name) == LINK;
        match reply.kind {
            libc::RTM_NEWLINK | libc::RTM_DELLINK => {
                reply.attributes(LINK_HEADER_BYTES).any(is_own)
            }
            kind => kind < libc::RTM_NEWNETCONF,
        }
    })
}

async fn wait(socket: &AsyncFd<Notifications>, is_relevant: impl Fn(&[u8]) -> bool) {
    while let Ok(mut ready) = socket.readable().await {
        let (mut buffer, mut found) = (vec![0; BUFFER_BYTES], false);
        loop {
            match socket.get_ref().next(&mut buffer) {
                Ok(Some(datagram)) => found |= is_relevant(datagram),
                Err(error) if error.raw_os_error() == Some(libc::ENOBUFS) => found = true,
                Ok(None) | Err(_) => break,
            }
        }
        ready.clear_ready();
        if found {
            return;
        }
    }
    // The runtime is shutting down.
    std::future::pending::<()>().await;
}
