//! A node's cache of the tags above those that its tasks use.
//!
//! Registries throttle listings. A long list is therefore reused, and one that takes longer than a
//! check is continued by the next check.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use stead_feature::calls::within;
use stead_http::node_api::NodeApiResult;
use stead_image::{Auth, Name, Store, TagList};
use stead_sys::clock;

use super::node::failed;
use crate::version;

/// A full cache is cleared.
const MAX_LISTS: usize = 256;
/// Time for which a list is reused, for each page after the first.
const REUSE_PER_PAGE: Duration = Duration::from_mins(5);
/// Longest time for which a list is reused or continued.
const MAX_AGE: Duration = Duration::from_hours(6);
/// The times of the two listings of [`TagLists::above_soon`].
const SHORT_LIST_TIME: Duration = Duration::from_secs(2);
const SKIPPED_LIST_TIME: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
struct Listing {
    list: TagList,
    /// Time of the completion, or of the start while the list is incomplete.
    at: Option<Instant>,
}

/// Locked during a listing, so that concurrent checks share it.
type Slot = Arc<tokio::sync::Mutex<Listing>>;

/// The lists, by image and credentials. Never held across an await.
#[derive(Debug, Default)]
pub(super) struct TagLists(Mutex<HashMap<(Name, Auth), Slot>>);

impl TagLists {
    /// Returns the tags of the same form above that of `name`.
    pub(super) async fn above(
        &self,
        store: &Store,
        name: &Name,
        auth: &Auth,
        may_reuse: bool,
        timeout: Duration,
    ) -> NodeApiResult<Vec<String>> {
        let (slot, requested) = (self.slot(name, auth), clock::monotonic());
        let work = async {
            let mut listing = slot.lock().await;
            let max_age = match (listing.list.is_complete(), may_reuse) {
                (false, _) => MAX_AGE,
                (true, true) => MAX_AGE.min(REUSE_PER_PAGE * (listing.list.pages - 1)),
                (true, false) => Duration::ZERO,
            };
            if listing.at.is_none_or(|at| at + max_age < requested) {
                *listing = Listing { list: TagList::default(), at: Some(requested) };
            }
            if !listing.list.is_complete() {
                let keep = |tag: &str| version::is_newer(tag, name.tag().unwrap_or_default());
                let listed = store.list_tags(name, auth, &mut listing.list, &keep).await;
                listed.map_err(|cause| failed(&cause))?;
                listing.at = Some(clock::monotonic());
            }
            Ok(listing.list.tags.clone())
        };
        let late = format!(
            "failed to list the tags of `{name}` within {} s; the next check continues the list",
            timeout.as_secs()
        );
        within(timeout, late, work).await?
    }

    /// Like [`Self::above`], but in a long list skips to the tag of `name`, and may not reach the end.
    /// The first scheduled check finds the tags that this misses.
    pub(super) async fn above_soon(
        &self,
        store: &Store,
        name: &Name,
        auth: &Auth,
    ) -> NodeApiResult<Vec<String>> {
        if let Ok(all) =
            tokio::time::timeout(SHORT_LIST_TIME, self.above(store, name, auth, true, MAX_AGE))
                .await
        {
            return all;
        }
        let own = name.tag().unwrap_or_default();
        let (mut rest, keep) = (TagList::after(own), |tag: &str| version::is_newer(tag, own));
        let listed =
            tokio::time::timeout(SKIPPED_LIST_TIME, store.list_tags(name, auth, &mut rest, &keep))
                .await;
        if rest.pages == 0 || matches!(listed, Ok(Err(_))) {
            return self.above(store, name, auth, true, MAX_AGE).await;
        }
        if let Ok(first) = self.slot(name, auth).try_lock() {
            rest.tags.extend(first.list.tags.clone());
        }
        Ok(rest.tags)
    }

    fn slot(&self, name: &Name, auth: &Auth) -> Slot {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if all.len() >= MAX_LISTS {
            all.clear();
        }
        Arc::clone(all.entry((name.clone(), auth.clone())).or_default())
    }
}
