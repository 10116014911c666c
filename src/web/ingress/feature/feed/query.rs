//! Reads the feed from a server's state, and blocks until it changes.

use std::time::Duration;

use sha2::{Digest as _, Sha256};
use stead_acme::stored::SERVER_PREFIX;
use stead_model::NodeId;
use stead_model::acl::INGRESS_NAMESPACE;
use stead_server::{Server, ServerError};
use stead_state::Table;

use super::scan::scan;
use super::{Feed, Query};

/// The pause while no route exists. It can delay only the first route, whose tasks have yet to start.
const IDLE_PAUSE: Duration = Duration::from_millis(250);

/// Returns the feed for `node`, or for the leader. Returns `None` if the caller has it.
pub(crate) fn read(
    server: &Server,
    node: Option<&NodeId>,
    query: &Query,
) -> Result<Option<Feed>, ServerError> {
    let state = server.state();
    let is_needed = |path: &str| node.is_none() || !path.starts_with(SERVER_PREFIX);
    let mut feed = scan(&state, query, node).map_or_else(Feed::default, |feed| {
        let variables = state.variables_by_prefix(INGRESS_NAMESPACE, "");
        let metadata = variables.map(|variable| &variable.metadata);
        let versions: Vec<_> = metadata.filter(|it| is_needed(&it.key.path)).collect();
        // Neither part has a map with other keys than strings, so encoding cannot fail.
        let json = serde_json::to_vec(&(&feed, versions)).unwrap_or_default();
        Feed { digest: data_encoding::HEXLOWER.encode(&Sha256::digest(json)), ..feed }
    });
    if query.known.as_ref() == Some(&feed.digest) {
        return Ok(None);
    }
    if !feed.is_empty() {
        feed.variables = crate::feature::variables(server).select(&state, "", is_needed)?;
    }
    Ok(Some(Feed { index: state.index(), ..feed }))
}

/// Waits until the feed differs from the one that the caller has. Cancel-safe.
pub(crate) async fn watch(
    server: &Server,
    node: Option<&NodeId>,
    query: &Query,
) -> Result<Feed, ServerError> {
    // `Salts` has the leases.
    let tables =
        [Table::Jobs, Table::Services, Table::Allocs, Table::Variables, Table::Nodes, Table::Salts];
    // Only a job or a registration can add the first route.
    let (tables, pause) = match query.known.as_deref() {
        Some("") => (&tables[..2], Some(IDLE_PAUSE)),
        Some(_) | None => (&tables[..], None),
    };
    stead_feature::feed::watch(server, tables, pause, || read(server, node, query)).await
}
