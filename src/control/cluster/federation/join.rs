//! Federates two regions. Each stores the other's CA and servers.
//!
//! ```text
//! joining server                                   other server
//!   verifies the certificate ◀──region name─────────
//!   ──join token, own description──────────────────▶ verifies both, connects back, stores
//!   stores ◀──description───────────────────────────
//! ```
//!
//! The join token names the other region's CA, and proves the operator's consent to that region.
//! Regions with the same external CA need none. An interrupted join can be repeated.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use stead_gossip::directory::{Region, is_region_name};
use stead_model::Timestamp;
use stead_model::acl::Secret;
use stead_sys::clock;
use stead_sys::error::{self, ErrorKind};

use super::Federation;
use super::listener::{JOIN_PATH, LEADER_STORE_PATH, NAME_PATH};
use super::transport::CALL_TIMEOUT;
use crate::RpcError;
use crate::pki::ca::token_ca_hash;
use crate::pki::region_trust::{KeyPossession, PeerChain};
use crate::pki::tls::Role;
use crate::rpc::connection::{DIAL_TIMEOUT, RemoteEnd, RpcConnection, connect, with_timeout};
use crate::rpc::node_endpoint::encode;

/// Size limit of a response from a server that is not trusted yet.
const MAX_RESPONSE_BYTES: usize = 96 * 1024;
/// Time that the other server has to connect back and to store the record.
const JOIN_TIMEOUT: Duration = Duration::from_secs(25);
/// Time to wait for the first gossip from the new region.
const GOSSIP_TIMEOUT: Duration = Duration::from_secs(3);
const TOKEN_HINT: &str = "hint: to federate with another region, run `stead operator join-token` \
    there, and pass the token with -join-token";

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct JoinRequest {
    token: Option<Secret>,
    /// The joining region, with the calling server first.
    region: Region,
}

fn invalid(text: impl Into<String>) -> RpcError {
    RpcError::new(ErrorKind::Invalid, text)
}

fn denied(text: impl Into<String>) -> RpcError {
    RpcError::new(ErrorKind::Denied, text)
}

impl Federation {
    /// Federates with the region of the server at `address`.
    pub(super) async fn join_region(
        &self,
        address: &str,
        token: Option<&str>,
    ) -> Result<(), RpcError> {
        let own = self.own_region();
        let malformed = || invalid("the join token is malformed");
        let hash = token.map(|token| token_ca_hash(token).ok_or_else(malformed)).transpose()?;
        if token.is_none() && self.home.authority.is_some() {
            return Err(invalid(format!("this cluster has a CA of its own; {TOKEN_HINT}")));
        }
        own.validate()
            .map_err(|cause| invalid(format!("failed to describe this region: {cause}")))?;
        if !self.home.server.raft().is_led() {
            return Err(RpcError::unavailable(self.home.server.raft().quorum()));
        }
        let (conn, peer) = self.dial_unverified(address).await?;
        let name: String = conn.call(NAME_PATH, &(), CALL_TIMEOUT).await?;
        let authorities = match hash {
            Some(hash) => peer.authority_with_hash(hash).into_iter().collect(),
            None => own.authorities.clone(),
        };
        if !is_region_name(&name) || !peer.is_server_of(&name, &authorities) {
            return Err(denied(match token {
                Some(_) => format!(
                    "the server at {address} does not belong to the cluster that issued the join \
                     token; hint: create the token on that server"
                ),
                None => format!(
                    "the server at {address} has no certificate from this cluster's CA; \
                     {TOKEN_HINT}"
                ),
            }));
        }
        self.check_name(&name, &peer)?;
        let request =
            JoinRequest { token: token.map(|it| it.to_owned().into()), region: own.clone() };
        let described: Region = conn.call(JOIN_PATH, &request, JOIN_TIMEOUT).await?;
        let record = Region { name, authorities, ..described }.into_record(&own);
        record.validate().map_err(|cause| invalid(format!("server at {address}: {cause}")))?;
        self.call_leader(LEADER_STORE_PATH, encode(&record)?, CALL_TIMEOUT).await?;
        let mut alive = self.alive.subscribe();
        let met = async {
            alive.wait_for(|all| all.iter().any(|it| it.region == record.name)).await.is_ok()
        };
        // The regions are federated either way.
        tokio::time::timeout(GOSSIP_TIMEOUT, met).await.unwrap_or_default();
        Ok(())
    }

    /// Connects to a server whose certificate the caller must verify.
    async fn dial_unverified(&self, address: &str) -> Result<(RpcConnection, PeerChain), RpcError> {
        let name = format!("server at {address}");
        let tls = self.home.tls.for_region(&self.home.region, Some(Arc::new(KeyPossession::new())));
        let tls = tls.map_err(|cause| invalid(error::chain(&cause)))?;
        let stream = connect(address).await?;
        let stream = tls.forward().connect(tls.server_name(), stream);
        let stream = with_timeout(&name, DIAL_TIMEOUT, stream).await?;
        let stream = stream.map_err(|cause| tls.handshake_error(&name, &cause))?;
        let peer = PeerChain::of(stream.get_ref().1);
        let remote = RemoteEnd { name, max_bytes: MAX_RESPONSE_BYTES };
        Ok((RpcConnection::from_stream(stream, remote, &tls, &self.home.tasks).await?, peer))
    }

    /// Fails if the name of the peer's region belongs to another cluster.
    fn check_name(&self, name: &str, peer: &PeerChain) -> Result<(), RpcError> {
        let own = &self.home.region;
        let is_taken = |known: &Region| {
            known.is_named(name) && (known.name != name || !self.certifies(known, peer))
        };
        let text = if own.eq_ignore_ascii_case(name) {
            format!(
                "both servers are in a region named `{own}`; hint: to federate two clusters, give \
                 one of them another `region`, as described in docs/guides/regions.md"
            )
        } else if let Some(known) = self.regions().into_iter().find(is_taken) {
            format!(
                "region {own} is federated with another cluster named `{0}`; hint: rename the new \
                 region, or run `stead operator region remove {0}` in region {own}",
                known.name
            )
        } else {
            return Ok(());
        };
        Err(RpcError::new(ErrorKind::Conflict, text))
    }

    /// Handles the request of a joining server, and returns this region's description.
    pub(super) async fn admit(
        &self,
        request: JoinRequest,
        peer: &PeerChain,
    ) -> Result<Region, RpcError> {
        let (JoinRequest { token, mut region }, own) = (request, self.own_region());
        match (token, &self.home.authority) {
            (Some(token), Some(authority)) => {
                let role = authority.check(token.reveal(), Timestamp(clock::unix_nanos()));
                if role.map_err(|cause| denied(error::chain(&cause)))? != Role::Server {
                    let text = "the join token is for clients only; hint: create one with `stead \
                        operator join-token`, without -client";
                    return Err(denied(text));
                }
            }
            (None, Some(_)) => {
                return Err(denied(format!("a join token is required; {TOKEN_HINT}")));
            }
            (_, None) => region.authorities.clone_from(&own.authorities),
        }
        region.validate().map_err(|cause| invalid(cause.to_string()))?;
        let record = region.into_record(&own);
        if !self.certifies(&record, peer) {
            let name = &record.name;
            return Err(denied(format!(
                "the caller has no trusted certificate for `server.{name}.nomad`"
            )));
        }
        self.check_name(&record.name, peer)?;
        let caller = record.servers.first().ok_or_else(|| invalid("the region has no server"))?;
        self.new_pool(&record)?.conn(&caller.address).await.map_err(|cause| {
            RpcError::unavailable(format!(
                "failed to connect back: {cause}; hint: regions must reach each other's RPC port; \
                 check `bind_addr`, `advertise.rpc` and the firewall in region {}",
                record.name
            ))
        })?;
        self.call_leader(LEADER_STORE_PATH, encode(&record)?, CALL_TIMEOUT).await?;
        Ok(own)
    }

    /// Stores the record of a region that has joined. Leader only.
    pub(super) async fn store_joined(&self, mut record: Region) -> Result<(), RpcError> {
        record.servers.sort();
        self.put_region(&self.records(), &record).await?;
        tracing::info!(region = record.name, "federated with another region");
        Ok(())
    }
}
