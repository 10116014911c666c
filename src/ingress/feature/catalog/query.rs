//! Reads the catalog from a server's state, and blocks until it changes.

use std::time::Duration;

use sha2::{Digest as _, Sha256};
use stead_acme::stored::SERVER_PREFIX;
use stead_model::NodeId;
use stead_model::acl::INGRESS_NAMESPACE;
use stead_server::{Server, ServerError};
use stead_state::{State, Table, Topic};
use stead_sys::clock;

use super::scan::scan;
use super::{Catalog, Query, Variables};

/// A scan that finds no change is followed by a pause this many times as long, so that a burst of
/// unrelated writes costs each query a fixed share of a CPU.
const PAUSE_PER_SCAN: u32 = 30;
const MAX_PAUSE: Duration = Duration::from_millis(100);
/// The pause while no route exists. It can delay only the first route, whose tasks have yet to start.
const IDLE_PAUSE: Duration = Duration::from_millis(250);

/// Decrypts the variables of the ingress whose path is selected.
pub(crate) fn decrypt(
    server: &Server,
    state: &State,
    is_selected: impl Fn(&str) -> bool,
) -> Result<Variables, ServerError> {
    let mut variables = Variables::new();
    for sealed in state.variables_by_prefix(INGRESS_NAMESPACE, "") {
        let path: &str = &sealed.metadata.key.path;
        if is_selected(path) {
            variables.insert(path.to_owned(), server.open_variable(state, sealed)?.items.0);
        }
    }
    Ok(variables)
}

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
        catalog.variables = decrypt(server, &state, is_needed)?;
    }
    Ok(Some(Catalog { index: state.index(), ..catalog }))
}

/// Waits until the catalog differs from the one that the caller has. Cancel-safe.
pub(crate) async fn watch(
    server: &Server,
    node: Option<&NodeId>,
    query: &Query,
) -> Result<Catalog, ServerError> {
    let topics = [Table::Jobs, Table::Services, Table::Allocs, Table::Variables].map(Topic::Table);
    // Only a job or a registration can add the first route.
    let is_idle = query.known.as_deref() == Some("");
    let guard = server.watch().wait_for(if is_idle { &topics[..2] } else { &topics });
    let mut is_first = true;
    loop {
        let started = clock::monotonic();
        if let Some(catalog) = read(server, node, query)? {
            return Ok(catalog);
        }
        if !std::mem::take(&mut is_first) {
            let pause = (started.elapsed() * PAUSE_PER_SCAN).min(MAX_PAUSE);
            tokio::time::sleep(if is_idle { IDLE_PAUSE } else { pause }).await;
        }
        guard.changed().await;
    }
}
