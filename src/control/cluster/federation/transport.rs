//! Connections to the servers of other regions, and calls on them.

use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt as _};
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::{Request, Response, StatusCode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use stead_gossip::directory::Region;
use stead_http::middleware::forward::{ForwardError, is_idempotent};
use stead_http::region_api::NO_PATH;
use stead_http::{Body, Hop};
use stead_sys::error::{self, ErrorKind};
use stead_sys::sort::Order as _;

use super::{Federation, decode};
use crate::pki::region_trust;
use crate::rpc::connection::{CallError, RpcConnection};
use crate::rpc::forward;
use crate::rpc::node_endpoint::encode;
use crate::rpc::peers::PeerPool;
use crate::{RpcError, full_body, lock};

/// Marks a request that entered through a region with ACLs.
pub(super) const ACL_HEADER: HeaderName = HeaderName::from_static("x-stead-origin-acl");
/// Timeout of a call that does not block.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay before also dialing the next server. A host that is powered off sends no reset.
const NEXT_SERVER_DELAY: Duration = Duration::from_millis(500);

/// The connections to one region.
#[derive(Debug)]
pub(super) struct Link {
    /// The CAs that the pool trusts.
    authorities: Vec<String>,
    pool: PeerPool,
    /// Address of the server that last failed a call. It is tried last.
    failed: Option<String>,
}

impl Federation {
    /// Returns an empty pool that connects only to servers of the region in `record`.
    pub(super) fn new_pool(&self, record: &Region) -> Result<PeerPool, RpcError> {
        let invalid = |text: String| RpcError::new(ErrorKind::Invalid, text);
        let mut verifier = None;
        if !record.authorities.is_empty() {
            let unusable = || invalid(format!("invalid CA certificate of region {}", record.name));
            verifier = Some(region_trust::verifier(&record.authorities).ok_or_else(unusable)?);
        }
        let tls = self.home.tls.for_region(&record.name, verifier);
        let tls = tls.map_err(|cause| invalid(error::chain(&cause)))?;
        Ok(PeerPool::new(tls, self.home.tasks.clone()))
    }

    /// Returns the pool of a trusted region, which may be this one.
    pub(super) fn pool(&self, name: &str) -> Result<PeerPool, RpcError> {
        let record = match self.region(name) {
            Some(record) => record,
            None if name == self.home.region => {
                Region { name: name.to_owned(), ..Region::default() }
            }
            None => {
                lock(&self.links).remove(name);
                return Err(RpcError::unavailable("the region is not federated with this one"));
            }
        };
        let mut links = lock(&self.links);
        if let Some(link) = links.get(name).filter(|link| link.authorities == record.authorities) {
            return Ok(link.pool.clone());
        }
        let pool = self.new_pool(&record)?;
        let link = Link { authorities: record.authorities, pool: pool.clone(), failed: None };
        links.insert(record.name, link);
        Ok(pool)
    }

    /// Returns the addresses of a region's servers, the most promising first.
    fn addresses(&self, name: &str) -> Vec<String> {
        let mut addresses = Vec::new();
        let recorded = self.region(name).map(|region| region.servers).unwrap_or_default();
        for server in self.alive_in(name).into_iter().chain(recorded) {
            if !addresses.contains(&server.address) {
                addresses.push(server.address);
            }
        }
        let failed = lock(&self.links).get(name).and_then(|link| link.failed.clone());
        addresses.order_by_key(|address| Some(address) == failed.as_ref());
        addresses
    }

    fn note_failure(&self, region: &str, address: String) {
        if let Some(link) = lock(&self.links).get_mut(region) {
            link.failed = Some(address);
        }
    }

    /// Returns a connection to any server of a region, with its address.
    async fn connect(&self, region: &str) -> Result<(String, RpcConnection), RpcError> {
        let pool = &self.pool(region)?;
        let mut waiting = self.addresses(region).into_iter();
        let mut attempts = FuturesUnordered::new();
        let mut failure = RpcError::unavailable("it has no known server");
        loop {
            if let Some(address) = waiting.next() {
                attempts.push(async move { pool.conn(&address).await.map(|conn| (address, conn)) });
            }
            match tokio::time::timeout(NEXT_SERVER_DELAY, attempts.next()).await {
                Ok(Some(Ok(connected))) => return Ok(connected),
                Ok(Some(Err(error))) => failure = error,
                Ok(None) => return Err(failure),
                Err(_) => {}
            }
        }
    }

    /// Sends a call to any server of a region.
    pub(super) async fn call<T: DeserializeOwned>(
        &self,
        region: &str,
        path: &str,
        request: &(impl Serialize + Sync),
        timeout: Duration,
    ) -> Result<T, RpcError> {
        let (address, conn) = self.connect(region).await?;
        let response = conn.send(path, full_body(encode(request)?), timeout).await;
        decode(&response.inspect_err(|_| self.note_failure(region, address))?)
    }

    /// Sends an API request to any server of a region, and returns the streamed response.
    pub(super) async fn forward_request(
        &self,
        region: &str,
        mut request: Request<Body>,
    ) -> Result<Response<Body>, ForwardError> {
        let (address, conn) = self.connect(region).await.map_err(|error| ForwardError {
            is_lost: true,
            ..ForwardError::unsent(format!("{NO_PATH} {region}: {error}"))
        })?;
        let headers = request.headers_mut();
        headers.remove(header::COOKIE);
        if self.home.server.has_acl() {
            headers.insert(ACL_HEADER, HeaderValue::from_static("1"));
        }
        let is_read = is_idempotent(&request);
        let result = forward::send(&conn, Hop::Server, request, &self.home.tasks).await;
        if !result.as_ref().is_ok_and(|it| it.status() != StatusCode::MISDIRECTED_REQUEST) {
            self.note_failure(region, address);
        }
        result.map_err(|CallError { error, was_sent }| {
            let text = if was_sent && !is_read {
                format!(
                    "region {region} sent no response: {error}; hint: check whether the request \
                     took effect before retrying"
                )
            } else {
                format!("{NO_PATH} {region}: {error}")
            };
            ForwardError { text, was_sent, is_lost: false }
        })
    }
}
