//! Copies images out of and into the store as unpacked files. Unlike an export, this keeps their IDs.
//!
//! Unpacked layers cannot be verified, so a copy must come from an authenticated source.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use super::digest::Digest;
use super::disk::{self, Scratch};
use super::error::ImageError;
use super::inventory::Record;
use super::pull::{LayerPins, add_image, write_record};
use super::reference::Reference;
use super::store::{Image, Store, blocking};
use super::writeback::Writeback;

/// An image that is being copied into the store. Dropping it deletes the files.
#[derive(Debug)]
pub struct Incoming {
    record: Arc<Record>,
    config: String,
    missing: BTreeSet<Digest>,
    scratch: Scratch,
    writeback: Arc<Writeback>,
    _pins: LayerPins,
}

impl Incoming {
    /// Returns the relative path of an image's record in a copy.
    pub fn record_path(id: &Digest) -> String {
        disk::record_path(id)
    }

    /// Returns the directories that the caller must provide: each path in the copy, and its destination.
    pub fn directories(&self) -> Vec<(String, PathBuf)> {
        self.missing.iter().map(|id| (disk::layer_path(id), self.scratch.layer(id))).collect()
    }
}

impl Store {
    /// Returns whether the image was built, imported or loaded.
    pub fn is_loaded(&self, id: &Digest) -> bool {
        self.inner.inventory().image(id).is_some_and(|record| record.loaded)
    }

    /// Returns the store's directory, and the relative paths that a copy of `images` omits. Blocks.
    pub fn copy_source(&self, images: &[Image]) -> Result<(PathBuf, Vec<String>), ImageError> {
        let mut needed = BTreeSet::new();
        for record in images.iter().filter_map(|it| self.inner.inventory().image(&it.id).cloned()) {
            needed.insert(disk::record_path(&record.id));
            needed.extend(record.layers.iter().map(|layer| disk::layer_path(&layer.diff_id)));
        }
        self.inner.disk.all_except(&needed)
    }

    /// Starts to receive the image `id`, given the contents of its record.
    pub fn begin_copy(&self, id: &Digest, record: &[u8]) -> Result<Incoming, ImageError> {
        let (record, config) = disk::parse_record(Some(*id), record).map_err(|source| {
            ImageError::Store { action: "read", path: disk::record_path(id).into(), source }
        })?;
        let mut diff_ids: Vec<Digest> = record.layers.iter().map(|it| it.diff_id).collect();
        let pins = LayerPins::new(&self.inner, &diff_ids);
        diff_ids.retain(|id| !self.inner.disk.layer(id).is_dir());
        let (missing, scratch) = (diff_ids.into_iter().collect(), self.inner.disk.scratch()?);
        let writeback = Writeback::open(&self.inner)?;
        Ok(Incoming { record: Arc::new(record), config, missing, scratch, writeback, _pins: pins })
    }

    /// Stores an image without a name, once its [directories](Incoming::directories) are complete.
    pub async fn finish_copy(&self, incoming: Incoming) -> Result<Image, ImageError> {
        let (inner, record) = (Arc::clone(&self.inner), Arc::clone(&incoming.record));
        let (name, lease) = (record.id.to_string(), inner.lease(record.id));
        let publish = move || {
            for id in &incoming.missing {
                inner.disk.move_layer_in(&incoming.scratch.layer(id), id)?;
                incoming.writeback.check(Some(*id))?;
            }
            Ok(incoming)
        };
        let incoming = blocking(&name, publish).await?;
        let writeback = Arc::clone(&incoming.writeback);
        write_record(&self.inner, &name, &record, incoming.config.clone(), writeback).await?;
        add_image(&self.inner, &name, &record)?;
        Ok(self.image(Reference::Id(record.id), &record, lease))
    }
}
