//! The stored log: rings of pages, in which a new page replaces the oldest.
//!
//! Each kind of entry has its own ring, so neither anonymous callers, readers nor a node can
//! displace the record of a change.

use std::collections::BTreeSet;

use stead_feature::Store;
use stead_http::node_api::NodeApiResult;
use stead_model::acl::MAINTENANCE_NAMESPACE;
use stead_model::audit::{Channel, Entry, Event, Outcome, PREFIX};
use stead_sys::sort::Order as _;
use stead_sys::text::escape_controls;

/// Each batch writes its last page again, so pages are small.
const PAGE_BYTES: usize = 16 * 1024;
const MAX_ACTION_CHARS: usize = 300;
const MAX_NAME_CHARS: usize = 80;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Ring {
    Changes,
    /// Reads, and the writes of programs through the Consul API.
    Routine,
    /// Refused, failed and anonymous requests.
    Rejected,
    /// The reports of agents without a server.
    Nodes,
}

impl Ring {
    pub(super) const OF_SERVERS: [Self; 3] = [Self::Changes, Self::Routine, Self::Rejected];

    pub(super) fn of(event: &Event) -> Self {
        if event.user.is_empty() || matches!(event.result, Outcome::Refused | Outcome::Failed) {
            Self::Rejected
        } else if event.is_read || event.channel == Channel::Consul {
            Self::Routine
        } else {
            Self::Changes
        }
    }

    /// Returns the number of entries in a spool above which requests are only counted.
    pub(super) fn max_waiting(self) -> usize {
        if self == Self::Changes { 1000 } else { 100 }
    }

    /// Returns the name and the number of pages.
    fn layout(self) -> (&'static str, usize) {
        match self {
            Self::Changes => ("changes", 80),
            Self::Routine => ("routine", 16),
            Self::Rejected => ("rejected", 16),
            Self::Nodes => ("nodes", 16),
        }
    }
}

/// Shortens the texts of an entry, and escapes their control characters.
pub(super) fn bounded(mut entry: Entry) -> Entry {
    let limit = |text: &mut String, max: usize| {
        if text.len() <= max && text.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
            return;
        }
        let start: String = text.chars().take(max).collect();
        *text = escape_controls(&start, &[]).chars().take(max).collect();
    };
    let Entry { id, agent, event, .. } = &mut entry;
    limit(&mut event.action, MAX_ACTION_CHARS);
    for text in [id, agent, &mut event.user, &mut event.token, &mut event.address] {
        limit(text, MAX_NAME_CHARS);
    }
    entry
}

/// Adds entries to a ring. Calls must not overlap.
pub(super) async fn append(store: &Store, ring: Ring, entries: Vec<Entry>) -> NodeApiResult<()> {
    if entries.is_empty() {
        return Ok(());
    }
    let (name, slots) = ring.layout();
    let prefix = format!("{PREFIX}{name}/");
    let path = |slot: usize| format!("{prefix}{slot:03}");
    let mut slot = newest_slot(store, &prefix).unwrap_or_default();
    let mut page: Vec<Entry> = store.get(&path(slot))?.unwrap_or_default();
    let mut bytes: usize = page.iter().map(size).sum();
    for entry in entries {
        let added = size(&entry);
        if bytes + added > PAGE_BYTES {
            store.put(&path(slot), &page).await?;
            (slot, page, bytes) = ((slot + 1) % slots, Vec::new(), 0);
        }
        bytes += added;
        page.push(entry);
    }
    store.put(&path(slot), &page).await
}

fn newest_slot(store: &Store, prefix: &str) -> Option<usize> {
    let state = store.0.state();
    let pages = state.variables_by_prefix(MAINTENANCE_NAMESPACE, prefix);
    let newest = pages.max_by_key(|page| page.metadata.modify_index)?;
    newest.metadata.key.path.strip_prefix(prefix)?.parse().ok()
}

fn size(entry: &Entry) -> usize {
    serde_json::to_vec(entry).map_or(0, |json| json.len() + 1)
}

/// Returns all entries, newest first. One that was sent twice appears once.
pub(super) fn read(store: &Store) -> NodeApiResult<Vec<Entry>> {
    let pages = store.list::<Vec<Entry>>(PREFIX)?;
    let mut seen = BTreeSet::new();
    let mut entries: Vec<Entry> =
        pages.into_values().flatten().filter(|entry| seen.insert(entry.id.clone())).collect();
    entries.order_by(|a, b| (b.time, &b.id).cmp(&(a.time, &a.id)));
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_entry_fits_into_a_page() {
        for text in ["\u{10ffff}", "\n", "\"", "\u{202e}"].map(|it| it.repeat(100_000)) {
            let event = Event::new(&text, &text).address(&text);
            let entry = bounded(Entry { id: text.clone(), agent: text, event, ..Entry::default() });
            assert!(size(&entry) < PAGE_BYTES / 4);
            assert!(!entry.event.action.contains(['\n', '\u{202e}']));
        }
    }
}
