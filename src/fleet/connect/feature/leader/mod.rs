//! The leader's responses to nodes: the feed of Connect services, and certificates.

pub(super) mod intentions;
mod scan;
pub(super) mod status;

use std::collections::BTreeMap;

use stead_feature::{Store, decode, fail, feed, now, respond};
use stead_http::feature_api::{FeatureRequest, FeatureResponse};
use stead_http::node_api::NodeApiResult;
use stead_model::AllocId;
use stead_state::Table;
use stead_sys::error::{self, ErrorKind};

use crate::catalog::{
    Catalog, Destination, Feed, FullSignResponse, Instance, SignRequest, SignResponse,
};
use crate::identity::{self, Authority, IdentityError, ServiceId};

pub(super) const AUTHORITY_PATH: &str = "connect/authority";

/// Returns the CA, and creates it on first use.
async fn authority(store: &Store) -> NodeApiResult<Authority> {
    if let Some(stored) = store.get(AUTHORITY_PATH)? {
        return Ok(stored);
    }
    let new = Authority::generate().map_err(|it| fail(ErrorKind::Internal, error::chain(&it)))?;
    // Another request may be first, and then its CA counts.
    let created = store.create(AUTHORITY_PATH, &new).await;
    let missing = || fail(ErrorKind::Unavailable, "the Connect CA is not stored yet");
    store.get(AUTHORITY_PATH)?.ok_or_else(|| created.err().unwrap_or_else(missing))
}

/// Serves a node's blocking query.
pub(super) async fn feed(
    store: &Store,
    request: FeatureRequest<'_>,
) -> NodeApiResult<FeatureResponse> {
    let read = || {
        // A restored snapshot may have another CA, or none.
        let stored: Option<Authority> = store.get(AUTHORITY_PATH)?;
        let ca = stored.ok_or_else(|| fail(ErrorKind::Unavailable, "the Connect CA is missing"))?;
        let services = scan::services(&store.0.state());
        let instances = services.values().flat_map(|service| service.instances.values());
        let native = instances
            .filter(|it| it.is_native && it.is_healthy)
            .filter_map(|it| it.address)
            .collect();
        let base = Catalog {
            trust_domain: ca.trust_domain,
            roots: vec![ca.certificate],
            services: destinations(services),
            intentions: intentions::stored(store)?,
        };
        Ok(Feed { base, native })
    };
    authority(store).await?;
    let tables = [Table::Jobs, Table::Services, Table::Allocs, Table::Variables];
    feed::serve(store, request, &tables, read).await
}

fn destinations(services: BTreeMap<ServiceId, scan::Service>) -> Vec<Destination> {
    let instance = |(alloc_id, instance): (AllocId, scan::Instance)| {
        let address = instance.address.filter(|_| instance.is_healthy)?;
        Some(Instance { alloc_id, address })
    };
    let destination = |(id, service): (ServiceId, scan::Service)| Destination {
        id,
        instances: service.instances.into_iter().filter_map(instance).collect(),
    };
    services.into_iter().filter(|(_, it)| it.accepts()).map(destination).collect()
}

/// Issues a certificate, if the calling node runs the service.
pub(super) async fn sign(
    store: &Store,
    request: FeatureRequest<'_>,
) -> NodeApiResult<FeatureResponse> {
    let SignRequest { alloc_id, service, csr } = decode(request.body)?;
    let id = {
        let (state, node) = (store.0.state(), feed::caller(&request));
        let alloc = state.alloc(&alloc_id).filter(|alloc| {
            alloc.node_id == node
                && !alloc.is_client_terminal()
                && scan::runs(&state, alloc, &service)
        });
        let denied = || fail(ErrorKind::Denied, "the node does not run this Connect service");
        ServiceId { namespace: alloc.ok_or_else(denied)?.namespace.clone(), name: service }
    };
    let (ca, time) = (authority(store).await?, now());
    let failed = |cause: IdentityError| {
        let is_internal = matches!(cause, IdentityError::Generate(_));
        fail(
            if is_internal { ErrorKind::Internal } else { ErrorKind::Invalid },
            error::chain(&cause),
        )
    };
    let (certificate, not_after) = ca.sign(&csr, &id, time).map_err(failed)?;
    let (for_consul, _) = ca.sign_as(identity::consul_uri, &csr, &id, time).map_err(failed)?;
    let base = SignResponse { certificate, not_after };
    respond(&FullSignResponse { base, consul_certificate: Some(for_consul) })
}
