//! Serves the connections from other regions. A peer without a trusted certificate can only query
//! this region's name and send a join request.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use stead_gossip::swim::MAX_PACKET_BYTES;
use stead_http::audit::{Channel, Origin};
use stead_http::{Hop, Router};
use stead_model::reason::UnknownRpc;
use stead_sys::error::{Error, ErrorKind};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

use super::gossip::Received;
use super::source::POLL_TIMEOUT;
use super::transport::{ACL_HEADER, CALL_TIMEOUT};
use super::{Federation, decode};
use crate::pki::region_trust::PeerChain;
use crate::rpc::connection::{collect, with_timeout};
use crate::rpc::node_endpoint::encode;
use crate::rpc::server::{API_PREFIX, JOIN_TOKEN_PATH, error_response, http2_builder};
use crate::{Body, RpcError, full_body, rpc_response};

// Regions of different versions exchange these calls, so the paths must not change.
/// Returns the name of the recipient's region.
pub(super) const NAME_PATH: &str = "/region/name";
/// Exchanges the descriptions of two regions.
pub(super) const JOIN_PATH: &str = "/region/join";
/// Delivers a gossip packet.
pub(super) const GOSSIP_PATH: &str = "/region/gossip";
/// Returns the recipient's `Directory`.
pub(super) const DIRECTORY_PATH: &str = "/region/directory";
/// Returns the replicated objects when they have changed.
pub(super) const OBJECTS_PATH: &str = "/region/objects";

/// Path prefix of the calls from a server to its own leader.
pub(crate) const LEADER_PREFIX: &str = "/federation/";
/// Stores the record of a region that has joined.
pub(super) const LEADER_STORE_PATH: &str = "/federation/store";
/// Serves [`OBJECTS_PATH`].
const LEADER_OBJECTS_PATH: &str = "/federation/objects";

/// Size limit of a call. The largest describes a region.
const MAX_REQUEST_BYTES: usize = 96 * 1024;
/// Time after which the connection of an untrusted peer is closed.
const UNTRUSTED_TIMEOUT: Duration = Duration::from_secs(30);
/// Concurrent requests per connection.
const MAX_STREAMS: u32 = 1024;

impl Federation {
    /// Serves a connection until it closes, or until the peer's region is removed.
    pub(crate) async fn serve(
        self: &Arc<Self>,
        stream: TlsStream<TcpStream>,
        routes: &Router,
    ) -> Result<(), RpcError> {
        let peer = Arc::new(PeerChain::of(stream.get_ref().1));
        let service = service_fn(|request: Request<Incoming>| {
            let (this, peer, routes) = (Arc::clone(self), Arc::clone(&peer), routes.clone());
            async move {
                Ok::<_, Infallible>(if request.uri().path().starts_with(API_PREFIX) {
                    this.handle_api(request, &peer, &routes).await
                } else {
                    match Box::pin(this.handle_call(request, &peer)).await {
                        Ok(bytes) => Response::new(full_body(bytes)),
                        Err(error) => error_response(&error),
                    }
                })
            }
        });
        let serving = http2_builder(MAX_STREAMS).serve_connection(TokioIo::new(stream), service);
        tokio::select! {
            served = serving => served.map_err(RpcError::unavailable),
            () = self.until_untrusted(&peer) => Ok(()),
        }
    }

    async fn until_untrusted(&self, peer: &PeerChain) {
        let changes = self.record_changes();
        let trusted = async {
            while self.regions_of(peer).is_empty() {
                changes.changed().await;
            }
        };
        if tokio::time::timeout(UNTRUSTED_TIMEOUT, trusted).await.is_ok() {
            while !self.regions_of(peer).is_empty() {
                changes.changed().await;
            }
        }
    }

    /// Returns the trusted regions of the peer, of which there is at least one.
    fn authenticate(&self, peer: &PeerChain) -> Result<Vec<String>, RpcError> {
        let regions = self.regions_of(peer);
        if regions.is_empty() {
            let text = format!("region {} does not trust the calling server", self.home.region);
            let hint = "federate the regions with `stead server join`";
            return Err(Error::new(ErrorKind::Denied, text).hint(hint).into());
        }
        Ok(regions)
    }

    async fn handle_call(
        &self,
        request: Request<Incoming>,
        peer: &PeerChain,
    ) -> Result<Bytes, RpcError> {
        let path = request.uri().path().to_owned();
        let regions = match path.as_str() {
            NAME_PATH => return encode(&self.home.region),
            JOIN_PATH => Vec::new(),
            _ => self.authenticate(peer)?,
        };
        let max_bytes = if path == GOSSIP_PATH { MAX_PACKET_BYTES } else { MAX_REQUEST_BYTES };
        let body = collect(request.into_body(), max_bytes);
        let body = with_timeout(&path, CALL_TIMEOUT, body).await??;
        match path.as_str() {
            JOIN_PATH => encode(&self.admit(decode(&body)?, peer).await?),
            GOSSIP_PATH => {
                // The protocol tolerates lost packets.
                drop(self.inbox.try_send(Received { regions, data: body }));
                Ok(Bytes::new())
            }
            DIRECTORY_PATH => encode(&self.directory()),
            OBJECTS_PATH => self.call_leader(LEADER_OBJECTS_PATH, body, POLL_TIMEOUT).await,
            _ => Err(unknown(&path)),
        }
    }

    /// Serves a forwarded API request. The router authorizes it.
    async fn handle_api(
        &self,
        request: Request<Incoming>,
        peer: &PeerChain,
        routes: &Router,
    ) -> Response<Body> {
        let own = &self.home.region;
        let query = request.uri().query().unwrap_or_default().as_bytes();
        let target = form_urlencoded::parse(query).find(|(name, _)| name == "region");
        let is_for_here = target.is_some_and(|(_, region)| region == own.as_str());
        let has_acl = self.home.server.has_acl();
        let (status, text) = match self.authenticate(peer) {
            Err(error) => (StatusCode::MISDIRECTED_REQUEST, error.reason),
            // Forwarding a second time could loop.
            Ok(_) if !is_for_here => {
                (StatusCode::MISDIRECTED_REQUEST, format!("the request reached region {own}"))
            }
            // The other region has not authorized the caller, and its API may be public.
            Ok(_) if !has_acl && request.headers().contains_key(ACL_HEADER) => {
                let text = format!(
                    "Permission denied: region {own} has no ACLs, so it accepts no requests \
                     through a region that has them; hint: enable ACLs in all regions"
                );
                (StatusCode::FORBIDDEN, text)
            }
            // A join token gives access to this region's Raft log and CA key.
            Ok(_) if !has_acl && request.uri().path() == JOIN_TOKEN_PATH => {
                (StatusCode::FORBIDDEN, format!("Permission denied: run this on a server of {own}"))
            }
            Ok(_) => {
                let mut request = request.map(stead_http::Body::new);
                request.extensions_mut().insert(Origin { channel: Channel::Region, address: None });
                return rpc_response(stead_http::answer(routes, request, Hop::Server).await);
            }
        };
        let mut response = Response::new(full_body(text));
        *response.status_mut() = status;
        response
    }

    /// Runs a call below [`LEADER_PREFIX`] on this region's leader.
    pub(super) async fn call_leader(
        &self,
        path: &str,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, RpcError> {
        match self.home.leader.conn().await? {
            Some(leader) => leader.send(path, full_body(body), timeout).await,
            None => self.handle_as_leader(path, &body).await,
        }
    }

    /// Handles a call below [`LEADER_PREFIX`] from a server of this region.
    pub(crate) async fn handle_as_leader(
        &self,
        path: &str,
        body: &[u8],
    ) -> Result<Bytes, RpcError> {
        match path {
            LEADER_STORE_PATH => encode(&self.store_joined(decode(body)?).await?),
            LEADER_OBJECTS_PATH => encode(&self.serve_objects(decode(body)?).await?),
            _ => Err(unknown(path)),
        }
    }
}

fn unknown(path: &str) -> RpcError {
    let path = stead_sys::text::excerpt(path);
    let text = format!("{}; this server may be older than the caller", UnknownRpc(&path));
    RpcError::new(ErrorKind::NotFound, text)
}
