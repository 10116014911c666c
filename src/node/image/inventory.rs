//! In-memory index of the store: images, their names, layers and pins.
//!
//! An image is retained while it is pinned. A layer is retained while an image references it or a
//! pull has pinned it. All removal decisions are made here; the store carries them out.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use stead_sys::sort::CollectMap as _;

use super::config::ImageConfig;
use super::digest::Digest;

/// Number of tags whose digest is remembered after their image was collected.
const MAX_COLLECTED_TAGS: usize = 1024;

/// An image whose layers are all in the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Record {
    /// Digest of the image config.
    pub(crate) id: Digest,
    pub(crate) config: Arc<ImageConfig>,
    pub(crate) details: Arc<super::Details>,
    /// Base layer first.
    pub(crate) layers: Vec<Layer>,
    /// Whether the image was loaded from an archive, and so cannot be pulled again.
    pub(crate) loaded: bool,
}

/// A layer and its uncompressed size in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Layer {
    pub(crate) diff_id: Digest,
    pub(crate) size: u64,
}

impl Record {
    pub(crate) fn size(&self) -> u64 {
        self.layers.iter().map(|layer| layer.size).sum()
    }
}

/// The image that a name resolves to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Target {
    pub(crate) image: Digest,
    /// Digest of the pulled manifest, used to detect that the tag has moved in the registry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) manifest: Option<Digest>,
    /// Digest that the registry reported for the tag: that of the index, if there is one. `None` if
    /// it reports none, in which case a HEAD request cannot detect a change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) reported: Option<Digest>,
}

/// Reason an image could not be removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RemoveError {
    Unknown,
    InUse,
}

/// Image records and unreferenced layers to delete from disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Removal {
    pub(crate) images: Vec<Digest>,
    pub(crate) layers: Vec<Layer>,
}

#[derive(Debug, Default)]
pub(crate) struct Inventory {
    images: BTreeMap<Digest, Arc<Record>>,
    names: BTreeMap<String, Target>,
    /// The tags whose image was garbage-collected. None is in `names`.
    collected: BTreeMap<String, Target>,
    /// Sizes of all layers on disk, including those that no image references.
    layers: BTreeMap<Digest, u64>,
    pinned: HashMap<Digest, usize>,
    pinned_layers: HashMap<Digest, usize>,
    /// Time each image was last pinned or unpinned, in milliseconds on the store's clock.
    used_ms: HashMap<Digest, u64>,
    /// Images that tasks have used. They are collected a set delay after their last use.
    task_images: BTreeSet<Digest>,
    /// The last name with a digest of each image, even if that name has moved since.
    pub(crate) pulled_as: HashMap<Digest, (String, Target)>,
    /// Number of failed `syncfs` calls.
    pub(crate) failed_syncs: u64,
}

impl Inventory {
    pub(crate) fn image(&self, id: &Digest) -> Option<&Arc<Record>> {
        self.images.get(id)
    }

    pub(crate) fn images(&self) -> impl Iterator<Item = &Arc<Record>> {
        self.images.values()
    }

    pub(crate) fn name(&self, name: &str) -> Option<&Target> {
        self.names.get(name)
    }

    /// Returns the names to store, including those of collected images.
    pub(crate) fn names(&self) -> BTreeMap<String, Target> {
        self.collected.iter().chain(&self.names).map(|(name, it)| (name.clone(), *it)).collect_map()
    }

    /// Returns the last target of a name, whose image may have been collected.
    pub(crate) fn last_target(&self, name: &str) -> Option<&Target> {
        self.names.get(name).or_else(|| self.collected.get(name))
    }

    /// Records the target of a tag whose image is not in the store, if a registry has it.
    pub(crate) fn set_collected(&mut self, name: String, target: Target) {
        self.names.remove(&name);
        if name.contains('@') || target.reported.or(target.manifest).is_none() {
            return;
        }
        if self.collected.len() >= MAX_COLLECTED_TAGS {
            // Tags accumulate in a repository with one for each build, and those do not move.
            let repository = |name: &'_ str| name.rsplit_once(':').map(|it| it.0.to_owned());
            let names: Vec<&String> = self.collected.keys().collect();
            let groups = names.chunk_by(|one, other| repository(one) == repository(other));
            let evicted = groups.max_by_key(|group| group.len()).map(|group| group[0].clone());
            self.collected.remove(&evicted.unwrap_or_default());
        }
        self.collected.insert(name, target);
    }

    pub(crate) fn names_of(&self, id: &Digest) -> Vec<String> {
        self.names
            .iter()
            .filter(|(_, target)| target.image == *id)
            .map(|(name, _)| name.clone())
            .collect()
    }

    pub(crate) fn is_pinned(&self, id: &Digest) -> bool {
        self.pinned.contains_key(id)
    }

    /// Returns the size of a layer, or `None` if it is not on disk.
    pub(crate) fn layer(&self, diff_id: &Digest) -> Option<u64> {
        self.layers.get(diff_id).copied()
    }

    /// Whether an image references the layer, which implies that the layer was synced to disk.
    pub(crate) fn is_durable(&self, diff_id: &Digest) -> bool {
        self.images
            .values()
            .any(|record| record.layers.iter().any(|layer| layer.diff_id == *diff_id))
    }

    pub(crate) fn add_layer(&mut self, layer: Layer) {
        self.layers.insert(layer.diff_id, layer.size);
    }

    /// Drops layers found to be missing from disk, and the images that reference them.
    pub(crate) fn drop_missing_layers(&mut self, lost: &BTreeSet<Digest>) {
        self.layers.retain(|diff_id, _| !lost.contains(diff_id));
        self.images
            .retain(|_, record| !record.layers.iter().any(|layer| lost.contains(&layer.diff_id)));
        self.names.retain(|_, target| self.images.contains_key(&target.image));
    }

    pub(crate) fn add_image(&mut self, record: Arc<Record>, now_ms: u64) {
        for layer in &record.layers {
            self.add_layer(*layer);
        }
        self.used_ms.insert(record.id, now_ms);
        self.images.insert(record.id, record);
    }

    /// Points `name` at an image. The previous target keeps its other names, if any.
    pub(crate) fn set_name(&mut self, name: String, target: Target) {
        self.collected.remove(&name);
        if target.reported.or(target.manifest).is_some() {
            self.pulled_as.insert(target.image, (name.clone(), target));
        }
        self.names.insert(name, target);
    }

    pub(crate) fn pin(&mut self, id: Digest, now_ms: u64) {
        *self.pinned.entry(id).or_default() += 1;
        self.used_ms.insert(id, now_ms);
    }

    pub(crate) fn unpin(&mut self, id: &Digest, now_ms: u64) {
        unpin(&mut self.pinned, id);
        self.used_ms.insert(*id, now_ms);
    }

    /// Records that a task uses the image. Loaded images are exempt from automatic collection.
    pub(crate) fn record_task_use(&mut self, id: Digest) {
        if self.images.get(&id).is_some_and(|record| !record.loaded) {
            self.task_images.insert(id);
        }
    }

    /// Removes the task images that have been unused for `delay_ms`. Also returns the time at which
    /// the next one expires, unless it is used again.
    pub(crate) fn collect_expired(&mut self, now_ms: u64, delay_ms: u64) -> (Removal, Option<u64>) {
        let due =
            |id: &Digest| self.used_ms.get(id).map_or(0, |used| used.saturating_add(delay_ms));
        let unused = self.task_images.iter().filter(|id| !self.is_pinned(id));
        let (expired, waiting): (Vec<Digest>, Vec<Digest>) =
            unused.partition(|id| due(id) <= now_ms);
        let next = waiting.iter().map(due).min();
        if expired.is_empty() {
            return (Removal { images: Vec::new(), layers: Vec::new() }, next);
        }
        (self.collect_all(&expired.into_iter().collect()), next)
    }

    pub(crate) fn pin_layers(&mut self, diff_ids: &[Digest]) {
        for diff_id in diff_ids {
            *self.pinned_layers.entry(*diff_id).or_default() += 1;
        }
    }

    pub(crate) fn unpin_layers(&mut self, diff_ids: &[Digest]) {
        for diff_id in diff_ids {
            unpin(&mut self.pinned_layers, diff_id);
        }
    }

    /// Removes a name. Removing the last name removes the image too; if the image is in use, that
    /// fails and changes nothing.
    pub(crate) fn remove_name(&mut self, name: &str) -> Result<Removal, RemoveError> {
        let target = *self.names.get(name).ok_or(RemoveError::Unknown)?;
        if self.names_of(&target.image).len() > 1 {
            self.names.remove(name);
            return Ok(Removal { images: Vec::new(), layers: Vec::new() });
        }
        self.remove_image(&target.image)
    }

    /// Removes an image and all its names, unless it is in use.
    pub(crate) fn remove_image(&mut self, id: &Digest) -> Result<Removal, RemoveError> {
        if !self.images.contains_key(id) {
            return Err(RemoveError::Unknown);
        }
        if self.is_pinned(id) {
            return Err(RemoveError::InUse);
        }
        Ok(self.remove_all(&BTreeSet::from([*id])))
    }

    /// Removes every image that is not pinned, not in `in_use` and not used since `since_ms`
    /// (inclusive), then every unreferenced layer.
    pub(crate) fn collect(&mut self, in_use: &BTreeSet<Digest>, since_ms: u64) -> Removal {
        let idle = |id: &Digest| self.used_ms.get(id).is_none_or(|used| *used < since_ms);
        let victims = self
            .images
            .keys()
            .filter(|id| !self.is_pinned(id) && !in_use.contains(id) && idle(id))
            .copied()
            .collect();
        self.collect_all(&victims)
    }

    fn collect_all(&mut self, victims: &BTreeSet<Digest>) -> Removal {
        for (name, target) in self.names.clone() {
            if victims.contains(&target.image) {
                self.set_collected(name, target);
            }
        }
        self.remove_all(victims)
    }

    fn remove_all(&mut self, victims: &BTreeSet<Digest>) -> Removal {
        self.images.retain(|id, _| !victims.contains(id));
        self.names.retain(|_, target| !victims.contains(&target.image));
        self.pulled_as.retain(|id, _| !victims.contains(id));
        self.used_ms.retain(|id, _| !victims.contains(id));
        self.task_images.retain(|id| !victims.contains(id));
        Removal { images: victims.iter().copied().collect(), layers: self.take_unused_layers() }
    }

    fn take_unused_layers(&mut self) -> Vec<Layer> {
        let used: BTreeSet<Digest> = self
            .images
            .values()
            .flat_map(|record| record.layers.iter().map(|layer| layer.diff_id))
            .collect();
        let unused =
            |diff_id: &Digest| !used.contains(diff_id) && !self.pinned_layers.contains_key(diff_id);
        let taken: Vec<Layer> = self
            .layers
            .iter()
            .filter(|(diff_id, _)| unused(diff_id))
            .map(|(diff_id, size)| Layer { diff_id: *diff_id, size: *size })
            .collect();
        for layer in &taken {
            self.layers.remove(&layer.diff_id);
        }
        taken
    }
}

fn unpin(pins: &mut HashMap<Digest, usize>, digest: &Digest) {
    if let Some(count) = pins.get_mut(digest) {
        *count -= 1;
        if *count == 0 {
            pins.remove(digest);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn digest(text: &str) -> Digest {
        Digest::of(text.as_bytes())
    }

    fn record(id: &str, layers: &[&str]) -> Arc<Record> {
        let layers =
            layers.iter().map(|layer| Layer { diff_id: digest(layer), size: 10 }).collect();
        let config = Arc::new(ImageConfig::default());
        Arc::new(Record { id: digest(id), config, details: Arc::default(), layers, loaded: false })
    }

    fn target(id: &str) -> Target {
        Target { image: digest(id), manifest: None, reported: None }
    }

    fn sorted(mut layers: Vec<Layer>) -> Vec<Digest> {
        layers.sort_by_key(|layer| layer.diff_id);
        layers.iter().map(|layer| layer.diff_id).collect()
    }

    #[test]
    fn shared_layer_is_removed_with_its_last_image() {
        let mut inventory = Inventory::default();
        inventory.add_image(record("one", &["base", "a"]), 0);
        inventory.add_image(record("two", &["base", "b"]), 0);
        assert_eq!(sorted(inventory.remove_image(&digest("one")).unwrap().layers), [digest("a")]);
        let mut both = vec![digest("base"), digest("b")];
        both.sort();
        assert_eq!(sorted(inventory.remove_image(&digest("two")).unwrap().layers), both);
        assert_eq!(inventory.remove_image(&digest("two")), Err(RemoveError::Unknown));
    }

    #[test]
    fn removing_an_image_in_use_fails_and_keeps_its_name() {
        let mut inventory = Inventory::default();
        inventory.add_image(record("one", &["a"]), 0);
        inventory.set_name("x".into(), target("one"));
        inventory.set_name("y".into(), target("one"));
        inventory.pin(digest("one"), 1);
        assert_eq!(inventory.remove_name("x").unwrap().images, []);
        assert_eq!(inventory.remove_name("y"), Err(RemoveError::InUse));
        assert!(inventory.name("y").is_some());
        inventory.unpin(&digest("one"), 2);
        assert_eq!(inventory.remove_name("y").unwrap().images, [digest("one")]);
        assert_eq!(inventory.remove_name("y"), Err(RemoveError::Unknown));
    }

    #[test]
    fn layer_pinned_by_a_pull_is_not_collected() {
        let mut inventory = Inventory::default();
        inventory.pin_layers(&[digest("a")]);
        inventory.add_layer(Layer { diff_id: digest("a"), size: 1 });
        inventory.add_layer(Layer { diff_id: digest("stray"), size: 1 });
        assert_eq!(sorted(inventory.collect(&BTreeSet::new(), 9).layers), [digest("stray")]);
        inventory.unpin_layers(&[digest("a")]);
        assert_eq!(sorted(inventory.collect(&BTreeSet::new(), 9).layers), [digest("a")]);
    }

    #[test]
    fn recently_used_image_is_not_collected() {
        let mut inventory = Inventory::default();
        inventory.add_image(record("one", &["a"]), 5);
        assert_eq!(inventory.collect(&BTreeSet::new(), 5).images, []);
        assert_eq!(inventory.collect(&BTreeSet::from([digest("one")]), 6).images, []);
        assert_eq!(inventory.collect(&BTreeSet::new(), 6).images, [digest("one")]);
    }

    #[test]
    fn image_is_collected_a_delay_after_its_last_task() {
        let mut inventory = Inventory::default();
        for id in ["one", "pulled"] {
            inventory.add_image(record(id, &[id]), 0);
        }
        let loaded = Record { loaded: true, ..Record::clone(&record("loaded", &["b"])) };
        inventory.add_image(Arc::new(loaded), 0);
        for id in ["one", "loaded"] {
            inventory.pin(digest(id), 1);
            inventory.record_task_use(digest(id));
        }
        assert_eq!(inventory.collect_expired(500, 100), (empty_removal(), None));
        inventory.unpin(&digest("one"), 600);
        inventory.unpin(&digest("loaded"), 600);
        assert_eq!(inventory.collect_expired(699, 100), (empty_removal(), Some(700)));
        let (removed, next) = inventory.collect_expired(700, 100);
        assert_eq!(
            (removed.images, sorted(removed.layers)),
            (vec![digest("one")], vec![digest("one")])
        );
        assert_eq!((next, inventory.images().count()), (None, 2));
    }

    fn empty_removal() -> Removal {
        Removal { images: Vec::new(), layers: Vec::new() }
    }

    proptest! {
        #[test]
        fn an_image_in_the_inventory_always_has_its_layers(steps in proptest::collection::vec((0..6_u8, 0..4_usize), 0..40)) {
            let images = [record("i", &["a", "b"]), record("j", &["b"]), record("k", &["c"]), record("l", &["a", "c"])];
            let mut inventory = Inventory::default();
            let mut pins = Vec::new();
            for (now, (step, which)) in steps.into_iter().enumerate() {
                let record = &images[which];
                match step {
                    0 | 1 => inventory.add_image(Arc::clone(record), now as u64),
                    2 if inventory.image(&record.id).is_some() => {
                        inventory.pin(record.id, now as u64);
                        pins.push(record.id);
                    }
                    3 => if let Some(id) = pins.pop() { inventory.unpin(&id, now as u64) },
                    4 => drop(inventory.remove_image(&record.id)),
                    _ => drop(inventory.collect(&BTreeSet::new(), now as u64)),
                }
                for record in inventory.images() {
                    prop_assert!(record.layers.iter().all(|layer| inventory.layer(&layer.diff_id).is_some()));
                }
                prop_assert!(pins.iter().all(|id| inventory.image(id).is_some()));
            }
        }
    }
}
