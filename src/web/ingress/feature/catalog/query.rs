//! Reads the catalog from a server's state, and blocks until it changes.

use std::time::Duration;

use sha2::{Digest as _, Sha256};
use stead_acme::stored::SERVER_PREFIX;
use stead_model::NodeId;
use stead_model::acl::INGRESS_NAMESPACE;
use stead_server::{Server, ServerError};
use stead_state::Table;

use super::scan::scan;
use super::{Catalog, Query};

/// The pause while no route exists. It can delay only the first route, whose tasks have yet to start.
const IDLE_PAUSE: Duration = Duration::from_millis(250);

/// Returns the catalog for `node`, or for the leader. Returns `None` if the caller has it.
pub(crate) fn read(
    server: &Server,
    node: Option<&NodeId>,
    query: &Query,
) -> Result<Option<Catalog>, ServerError> {
    let state = server.state();
    let is_needed = |path: &str| node.is_none() || !path.starts_with(SERVER_PREFIX);
    let mut catalog = scan(&state, query, node).map_or_else(Catalog::default, |catalog| {
        let variables = state.variables_by_prefix(INGRESS_NAMESPACE, "");
        let metadata = variables.map(|variable| &variable.metadata);
        let versions: Vec<_> = metadata.filter(|it| is_needed(&it.key.path)).collect();
        // Neither part has a map with other keys than strings, so encoding cannot fail.
        let json = serde_json::to_vec(&(&catalog, versions)).unwrap_or_default();
        Catalog { digest: data_encoding::HEXLOWER.encode(&Sha256::digest(json)), ..catalog }
    });
    if query.known.as_ref() == Some(&catalog.digest) {
        return Ok(None);
    }
    if !catalog.is_empty() {
        catalog.variables = crate::feature::variables(server).select(&state, "", is_needed)?;
    }
    Ok(Some(Catalog { index: state.index(), ..catalog }))
}

/// Waits until the catalog differs from the one that the caller has. Cancel-safe.
pub(crate) async fn watch(
    server: &Server,
    node: Option<&NodeId>,
    query: &Query,
) -> Result<Catalog, ServerError> {
    let tables = [Table::Jobs, Table::Services, Table::Allocs, Table::Variables, Table::Nodes];
    // Only a job or a registration can add the first route.
    let (tables, pause) = match query.known.as_deref() {
        Some("") => (&tables[..2], Some(IDLE_PAUSE)),
        Some(_) | None => (&tables[..], None),
    };
    stead_feature::catalog::watch(server, tables, pause, || read(server, node, query)).await
}
