//! The images that garbage collection spares: those that an undo may need, and those that cannot be
//! pulled again. Internal, with no stable API.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use stead_sys::clock;
use stead_sys::fs::write_atomic;

use super::digest::Digest;
use super::disk::{create_dir, failed, read_json, to_json};
use super::error::ImageError;
use super::inventory::Target;
use super::reference::Reference;
use super::store::{Image, Request, Store, Summary};

/// Part of the names that restores give to images. No registry has such a tag.
const RESTORED_TAG: &str = ":restored-";

#[derive(Default, Serialize, Deserialize)]
struct Kept {
    /// In Unix seconds.
    until: i64,
    pulled_as: Option<(String, Target)>,
}

fn is_restored(image: &Summary) -> bool {
    image.references.iter().any(|name| name.contains(RESTORED_TAG))
}

#[doc(hidden)]
impl Store {
    fn kept(&self, id: &Digest) -> Kept {
        let stored: Kept = read_json(&self.inner.disk.kept(id)).unwrap_or_default();
        let pulled_as = self.inner.inventory().pulled_as.get(id).cloned();
        Kept { pulled_as: pulled_as.or(stored.pulled_as), until: stored.until }
    }

    pub(crate) fn is_kept(&self, id: &Digest) -> bool {
        self.kept(id).until > clock::unix_nanos() / 1_000_000_000
    }

    /// Exempts an image from automatic collection for `seconds`, also across restarts. Blocks.
    pub fn keep(&self, image: &Image, seconds: i64) -> Result<(), ImageError> {
        let kept =
            Kept { until: clock::unix_nanos() / 1_000_000_000 + seconds, ..self.kept(&image.id) };
        let path = self.inner.disk.kept(&image.id);
        create_dir(&path.with_file_name(""), 0o700)?;
        write_atomic(&path, &to_json(&kept), 0o600).map_err(failed("write", &path))
    }

    /// Returns the images to pin during [`Self::collect_spent`].
    pub fn kept_images(&self) -> Vec<Image> {
        let pulled = self.list().into_iter().filter(|it| !self.is_loaded(&it.id));
        let kept = pulled.filter(|it| is_restored(it) || self.is_kept(&it.id));
        kept.filter_map(|it| self.get(&Reference::Id(it.id))).collect()
    }

    /// Returns the images that a job or an undo can select, and that no pull would bring back.
    pub fn irreplaceable(&self) -> BTreeSet<Digest> {
        let stays = |it: &Summary| {
            is_restored(it)
                || (self.is_loaded(&it.id) && (!it.references.is_empty() || self.is_kept(&it.id)))
        };
        self.list().into_iter().filter(stays).map(|it| it.id).collect()
    }

    /// Makes `image` available under the name of `request` with its digest, and returns that digest.
    /// Returns `None` unless the image is known to come from that repository.
    pub async fn pin_image(
        &self,
        request: &Request,
        image: &Image,
    ) -> Result<Option<Digest>, ImageError> {
        let Some((former, target)) = self.kept(&image.id).pulled_as else { return Ok(None) };
        let former = former.split(' ').next().and_then(|name| name.parse().ok());
        let digest =
            target.reported.or_else(|| target.manifest.filter(|_| !self.is_loaded(&image.id)));
        let (Reference::Registry(name), Some(Reference::Registry(former))) =
            (&request.reference, former)
        else {
            return Ok(None);
        };
        if digest.is_none()
            || (name.registry(), name.repository()) != (former.registry(), former.repository())
        {
            return Ok(None);
        }
        let pinned =
            Request { reference: Reference::Registry(name.with_digest(digest)), ..request.clone() };
        self.inner.inventory().set_name(pinned.name(), target);
        self.inner.save_names().await.map(|()| digest)
    }
}
