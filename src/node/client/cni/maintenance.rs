//! Retries failed DELs, and keeps mapped ports on the addresses of their audiences.

use std::sync::Arc;

use futures::future::join_all;
use stead_model::{Allocation, MonotonicTime};
use stead_network::cni::{AddressWatch, Attachment, Phase, Runtime};
use stead_sys::error;
use stead_sys::tasks::CancellationToken;
use tokio::sync::watch;

use super::{KIND, Operation, setup};
use crate::alloc::network::with_node_addresses;
use crate::context::{self, ClientContext};
use crate::run::AllocHandles;

pub(super) async fn run(
    client: &ClientContext,
    allocs: &watch::Receiver<AllocHandles>,
    stop: &CancellationToken,
) {
    release_leftovers(client, allocs);
    let (mut node, mut busy) = (client.node.clone(), client.cni.busy.subscribe());
    let mut addresses: Option<AddressWatch> = None;
    loop {
        let records = client.journal.records::<Attachment>(KIND);
        if records.values().all(|record| record.port_mappings.is_empty()) {
            addresses = None;
        } else if addresses.is_none() {
            addresses = AddressWatch::new().ok();
        }
        let ids: Vec<String> = records.into_keys().collect();
        let steps = join_all(ids.iter().map(|id| Box::pin(step(client, allocs, id)))).await;
        let skipped: Vec<&String> =
            ids.iter().zip(steps).filter_map(|(id, was_run)| (!was_run).then_some(id)).collect();
        let retries = client.cni.state().retries.clone();
        let waiting = retries.iter().filter(|(id, _)| !skipped.contains(id));
        let due: Option<MonotonicTime> = waiting.map(|(_, retry)| retry.due).min();
        let moved = async {
            let Some(watch) = &addresses else { return std::future::pending().await };
            watch.changed().await
        };
        let freed = async {
            drop(busy.wait_for(|busy| skipped.iter().any(|id| !busy.contains(*id))).await);
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            () = client.cni.changed.notified() => {}
            () = freed => {}
            Ok(()) = node.changed() => {}
            Ok(()) = moved => {}
            () = context::sleep_until_monotonic(due) => {}
        }
    }
}

/// Returns the allocation if it still has its network.
fn live_alloc(allocs: &watch::Receiver<AllocHandles>, alloc_id: &str) -> Option<Arc<Allocation>> {
    let handles = allocs.borrow();
    let snapshot = handles.get(alloc_id)?.snapshot.borrow();
    (!snapshot.ended).then(|| Arc::clone(&snapshot.alloc))
}

/// Marks for DEL the attachments without an allocation: the previous agent died before it journaled
/// the allocation, or its journal is lost.
fn release_leftovers(client: &ClientContext, allocs: &watch::Receiver<AllocHandles>) {
    let copies = client.cni.runtime.iter().flat_map(Runtime::copies);
    for found in copies.chain(client.journal.records::<Attachment>(KIND).into_values()) {
        let alloc_id = found.alloc_id.clone();
        let Some(operation) = Operation::try_begin(client, &alloc_id) else { continue };
        if live_alloc(allocs, &alloc_id).is_none() {
            let record = operation.record().unwrap_or(found);
            operation.note(&Attachment { phase: Phase::Deleting, ..record });
        }
    }
}

/// Performs the work that is due for one record. Returns `false` if another operation prevents it.
async fn step(client: &ClientContext, allocs: &watch::Receiver<AllocHandles>, id: &str) -> bool {
    let Some(operation) = Operation::try_begin(client, id) else { return false };
    let retry = client.cni.state().retries.get(id).copied();
    if retry.is_some_and(|retry| retry.due > context::monotonic_now()) {
        return true;
    }
    match (operation.record(), live_alloc(allocs, id)) {
        (Some(record), _) if record.phase == Phase::Deleting => operation.release(record).await,
        (Some(record), Some(alloc)) if record.phase != Phase::Adding => {
            if let Err(reason) = remap(&operation, record, alloc).await {
                if client.cni.note_failure(id) == 1 {
                    client.emit_node_event(&format!(
                        "Failed to move the ports of allocation {id}, retrying: {reason}"
                    ));
                }
            } else {
                client.cni.state().retries.remove(id);
            }
        }
        _ => {
            client.cni.state().retries.remove(id);
        }
    }
    true
}

/// Maps the ports again if their audiences or the host's addresses have changed.
async fn remap(
    operation: &Operation<'_>,
    mut record: Attachment,
    alloc: Arc<Allocation>,
) -> Result<(), String> {
    let node = Arc::clone(&operation.client.node.borrow());
    let wanted = setup::port_mappings(&with_node_addresses(alloc, &node), &node, &record.config)?;
    let is_current = record.phase == Phase::Added && wanted == record.port_mappings;
    // DEL removes nothing without a mapping. A lost namespace is left to the allocation's setup.
    if is_current
        || wanted.is_empty()
        || !operation.runtime.is_intact(&record).await.unwrap_or(true)
    {
        return Ok(());
    }
    if record.phase == Phase::Remapping {
        Runtime::await_orphans(operation.alloc_id).await;
    }
    (record.phase, record.port_mappings) = (Phase::Remapping, wanted);
    operation.commit(&record).await?;
    operation.runtime.remap(&record).await.map_err(|error| error::chain(&error))?;
    record.phase = Phase::Added;
    operation.commit(&record).await
}
