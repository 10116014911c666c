//! `server join` within one cluster: greets the given addresses, and names each member that is
//! still unreachable, because no other server can find its new address.

use futures::future::join_all;
use stead_sys::error::ErrorKind;

use super::bootstrap_expect::{BootstrapState, PeerHello};
use super::connectivity::unreached;
use super::local_server::LocalServer;
use super::protocol::{IDENTIFY_PATH, RPC_TIMEOUT};
use crate::RpcError;

/// Returns the number of other servers that responded at `addresses`, and the problems.
pub(super) async fn reconnect(local: &LocalServer, addresses: &[String]) -> (usize, Vec<String>) {
    let (mut joined, mut problems) = (0, Vec::new());
    let mut missing = local.member_addresses();
    for reply in join_all(addresses.iter().map(|address| greet(local, address))).await {
        match reply {
            Ok(id) if id == local.raft.id() => {}
            Ok(id) => {
                joined += 1;
                missing.remove(&id);
            }
            Err(error) => problems.push(error.reason),
        }
    }
    let missing = unreached(local, &missing).await;
    for server in local.raft.members().iter().filter(|it| missing.contains(&it.id)) {
        problems.push(format!(
            "server `{}` does not respond at {}; hint: if it has a new address, pass that to \
             `stead server join` too",
            server.member.name, server.member.address
        ));
    }
    if joined == 0 && problems.is_empty() {
        problems.push("the address is this server's own; hint: pass that of another".to_owned());
    }
    (joined, problems)
}

/// Exchanges hellos unless the server at `address` has another cluster. Returns its ID.
async fn greet(local: &LocalServer, address: &str) -> Result<u64, RpcError> {
    let conn = local.peers.conn(address).await?;
    let other: PeerHello = conn.call(IDENTIFY_PATH, &(), RPC_TIMEOUT).await?;
    let members = local.member_addresses();
    let is_foreign = match other.state {
        BootstrapState::Member => {
            !members.is_empty() && members.keys().all(|id| !other.known.contains_key(id))
        }
        BootstrapState::Ephemeral => true,
        BootstrapState::Expecting { .. } | BootstrapState::Joining => false,
    };
    if is_foreign {
        let text = format!("the server at {address} belongs to another cluster");
        return Err(RpcError::new(ErrorKind::Conflict, text));
    }
    Ok(local.meet(address).await?.id)
}
