//! Paths and timeouts of the membership RPCs, and the calls that several modules share.
//!
//! Servers of different versions exchange these RPCs, so the paths must not change.

use std::time::Duration;

use super::bootstrap_expect::PeerHello;
use crate::RpcError;
use crate::rpc::connection::RpcConnection;
use crate::rpc::peers::PeerPool;

/// Path prefix of the membership RPCs.
pub(crate) const MEMBERSHIP_PREFIX: &str = "/founding/";
/// Exchanges a `PeerHello`. A leader also admits the caller.
pub(super) const HELLO_PATH: &str = "/founding/meet";
/// Returns the recipient's `PeerHello`, without side effects.
pub(super) const IDENTIFY_PATH: &str = "/founding/who";
/// Delivers the cluster's key-encryption key to a server that is about to join.
pub(super) const SHARE_KEY_PATH: &str = "/founding/share-key";
/// Returns the recipient's `HealthReport`.
pub(super) const HEALTH_PATH: &str = "/founding/look";
/// Delivers the offset of the recipient's clock from the leader's, in nanoseconds.
pub(super) const CLOCK_PATH: &str = "/founding/clock";
/// Returns the recipient's ID, and which of the given servers it cannot connect to.
pub(super) const LINKS_PATH: &str = "/founding/links";
/// Delivers a `RecoveryNotice`. The only one of these RPCs that a client may send.
pub(crate) const RECOVERED_PATH: &str = "/founding/recovered";

/// Timeout of one membership RPC.
pub(super) const RPC_TIMEOUT: Duration = Duration::from_secs(2);
/// Time within which a live server responds at its known address.
pub(super) const LIVENESS_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the address that the server at the other end of `conn` advertises.
pub(crate) async fn advertised_address(conn: &RpcConnection) -> Result<String, RpcError> {
    let hello: PeerHello = conn.call(IDENTIFY_PATH, &(), RPC_TIMEOUT).await?;
    let address = hello.known.get(&hello.id).map(|member| member.address.clone());
    address.ok_or_else(|| RpcError::unavailable("the server sent no address"))
}

/// Returns the hello of the server at `address`, or `None` if no live server is there.
pub(super) async fn identify(
    peers: &PeerPool,
    address: &str,
    timeout: Duration,
) -> Option<PeerHello> {
    let call = async {
        let conn = peers.conn(address).await?;
        conn.call(IDENTIFY_PATH, &(), timeout).await
    };
    tokio::time::timeout(timeout, call).await.ok()?.ok()
}
