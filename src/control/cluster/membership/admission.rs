//! Handles the hello of another server. The leader adds a new server as a learner and records a
//! member's new address. Clones, duplicate names and removed servers are rejected, and so is a new
//! server whose release lacks a feature in use. A downgraded member stays, since it may be a voter.

use stead_raft::{Member, MemberChange, MemberStatus};
use stead_server::gate::check_member;
use stead_sys::error::{Error, ErrorKind};

use super::bootstrap_expect::{BootstrapState, PeerHello};
use super::keys::ClusterKeys;
use super::local_server::LocalServer;
use super::protocol::LIVENESS_TIMEOUT;
use crate::RpcError;

/// Processes the hello of `other` and returns this server's own.
pub(super) async fn handle_hello(
    local: &LocalServer,
    keys: &ClusterKeys,
    other: &PeerHello,
) -> Result<PeerHello, RpcError> {
    reject_clone(local, other).await?;
    local.record_address(other);
    admit(local, keys, other).await?;
    local.discovered().merge(other);
    Ok(local.hello())
}

/// On the leader, adds a server that has no cluster as a learner, or updates the record of a
/// member.
async fn admit(local: &LocalServer, keys: &ClusterKeys, other: &PeerHello) -> Result<(), RpcError> {
    let leads = local.raft.leadership().borrow().is_leader();
    let (true, Some(member)) = (leads, other.known.get(&other.id)) else { return Ok(()) };
    if local.hello().state != BootstrapState::Member {
        return Ok(());
    }
    let known = local.raft.members().into_iter().find(|known| known.id == other.id);
    let done = match (known, other.state) {
        (Some(known), _) if known.member == *member => return Ok(()),
        (Some(_), _) => {
            if let Err(reason) = check_member(&local.raft.state(), member) {
                tracing::error!(%reason, "server was downgraded");
            }
            local.raft.change_members(MemberChange::Update(other.id, member.clone())).await
        }
        (None, BootstrapState::Expecting { .. } | BootstrapState::Joining) => {
            check_name(local, member)?;
            check_member(&local.raft.state(), member)
                .map_err(|text| RpcError::new(ErrorKind::Conflict, text))?;
            keys.share_with(local, &member.address).await?;
            tracing::info!(server = %member.name, address = %member.address, "adding server as a learner");
            local.raft.change_members(MemberChange::TakeIn(other.id, member.clone())).await
        }
        (None, BootstrapState::Member) if is_former_member(local, other) => {
            let text = "this server was removed from the cluster";
            let hint = "to rejoin as a new member, stop the agent, move `server` out of its data \
                        directory and start it again";
            return Err(Error::conflict(text).hint(hint).into());
        }
        (None, BootstrapState::Member | BootstrapState::Ephemeral) => return Ok(()),
    };
    done.map_err(|error| RpcError::new(error.kind(), error.to_string()))
}

/// Rejects a new server that has the name of a live member, which would make the name
/// ambiguous.
fn check_name(local: &LocalServer, new: &Member) -> Result<(), RpcError> {
    let progress = local.raft.progress();
    let is_alive = |known: &MemberStatus| {
        let silence = progress.get(&known.id).and_then(|progress| progress.silence);
        known.is_leader
            || silence.is_some_and(|silence| silence < local.raft.scaled(LIVENESS_TIMEOUT))
    };
    let has_same_name = |known: &&MemberStatus| {
        known.member.name == new.name && known.member.address != new.address && is_alive(known)
    };
    let Some(known) = local.raft.members().iter().find(has_same_name).cloned() else {
        return Ok(());
    };
    let text = format!("the server at {} is also named `{}`", known.member.address, new.name);
    Err(Error::conflict(text).hint("give this server a unique `name` in its configuration").into())
}

/// Rejects a server while another process with the same ID responds at the member's known
/// address. One of the two machines is then a clone.
async fn reject_clone(local: &LocalServer, other: &PeerHello) -> Result<(), RpcError> {
    let Some(at) = find_clone(local, other).await else { return Ok(()) };
    let text = format!(
        "a running server at {at} has the same ID as this server, so one machine is a clone of \
         the other"
    );
    let hint = "on the clone, stop the agent, move its data directory aside and join with a new \
                token";
    Err(Error::conflict(text).hint(hint).into())
}

/// Returns the address of another process with the same server ID as `other`. A server can have
/// several addresses, so only the process ID identifies a clone.
async fn find_clone(local: &LocalServer, other: &PeerHello) -> Option<String> {
    // Older servers send no process ID.
    let is_another = |process: &str| {
        !process.is_empty() && !other.process.is_empty() && process != other.process
    };
    if other.id == local.raft.id() {
        return is_another(&local.process).then(|| local.member.address.clone());
    }
    let known = local.raft.members().into_iter().find(|known| known.id == other.id)?;
    let at = known.member.address;
    let found = local.identify(&at).await?;
    (found.id == other.id && is_another(&found.process)).then_some(at)
}

/// Returns whether `other` lists a member of this cluster as its peer.
fn is_former_member(local: &LocalServer, other: &PeerHello) -> bool {
    local.raft.members().iter().any(|member| other.known.contains_key(&member.id))
}
