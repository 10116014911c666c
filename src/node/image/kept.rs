//! The images that garbage collection spares: those that an undo may need, and those that cannot be
//! pulled again. Internal, with no stable API.

use std::collections::{BTreeMap, BTreeSet};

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
    /// The last time at which a user has pulled or loaded it under each name, in Unix nanoseconds.
    #[serde(default)]
    requested: BTreeMap<String, i64>,
}

fn is_restored(image: &Summary) -> bool {
    image.references.iter().any(|name| name.contains(RESTORED_TAG))
}

#[doc(hidden)]
impl Store {
    fn kept(&self, id: &Digest) -> Kept {
        let stored: Kept = read_json(&self.inner.disk.kept(id)).unwrap_or_default();
        let pulled_as = self.inner.inventory().pulled_as.get(id).cloned();
        Kept { pulled_as: pulled_as.or(stored.pulled_as), ..stored }
    }

    pub(crate) fn is_kept(&self, id: &Digest) -> bool {
        self.kept(id).until > clock::unix_nanos() / 1_000_000_000
    }

    /// Exempts an image from automatic collection for `seconds`, also across restarts. Blocks.
    pub fn keep(&self, image: &Image, seconds: i64) -> Result<(), ImageError> {
        let kept =
            Kept { until: clock::unix_nanos() / 1_000_000_000 + seconds, ..self.kept(&image.id) };
        self.write_kept(&image.id, &kept)
    }

    fn write_kept(&self, id: &Digest, kept: &Kept) -> Result<(), ImageError> {
        let path = self.inner.disk.kept(id);
        create_dir(&path.with_file_name(""), 0o700)?;
        write_atomic(&path, &to_json(kept), 0o600).map_err(failed("write", &path))
    }

    /// Records that a user has pulled or loaded the images. Blocks.
    pub fn note_request(&self, images: Vec<Image>) -> Result<Vec<Image>, ImageError> {
        for image in &images {
            let mut kept = self.kept(&image.id);
            kept.requested.insert(image.reference.to_string(), clock::unix_nanos());
            self.write_kept(&image.id, &kept)?;
        }
        Ok(images)
    }

    /// Returns the time of [`Self::note_request`] for the image under its present name. Blocks.
    pub fn requested_at(&self, image: &Image) -> Option<i64> {
        self.kept(&image.id).requested.remove(&image.reference.to_string())
    }

    /// Returns the last image that was stored for a tag, also if an update has pulled it by its digest.
    pub fn newest_of_tag(&self, tag: &Reference) -> Option<Image> {
        let (name, mut all) = (tag.to_string(), self.list());
        all.retain(|it| {
            it.references.iter().any(|it| !it.contains(' ') && it.split('@').next() == Some(&name))
        });
        self.get(&Reference::Id(all.iter().max_by_key(|it| self.stored_at(&it.id))?.id))
    }

    /// Returns the digest of an image, if it is known to come from the repository of `request`.
    pub fn digest_of(&self, request: &Request, id: &Digest) -> Option<Digest> {
        let (former, target) = self.kept(id).pulled_as?;
        let (Reference::Registry(name), Reference::Registry(former)) =
            (&request.reference, former.split(' ').next()?.parse().ok()?)
        else {
            return None;
        };
        let digest = target.reported.or_else(|| target.manifest.filter(|_| !self.is_loaded(id)));
        digest.filter(|_| {
            (name.registry(), name.repository()) == (former.registry(), former.repository())
        })
    }

    /// Returns the images to pin during [`Self::collect_spent`].
    pub fn kept_images(&self) -> Vec<Image> {
        let pulled = self.list().into_iter().filter(|it| !self.is_loaded(&it.id));
        let kept = pulled.filter(|it| is_restored(it) || self.is_kept(&it.id));
        kept.filter_map(|it| self.get(&Reference::Id(it.id))).collect()
    }

    /// Returns the images that a job or an undo can select, and that a pull may not bring back.
    pub fn irreplaceable(&self) -> BTreeSet<Digest> {
        let stays = |it: &Summary| {
            is_restored(it)
                || self.is_kept(&it.id)
                || (self.is_loaded(&it.id) && !it.references.is_empty())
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
        let (digest, pulled) = (self.digest_of(request, &image.id), self.kept(&image.id).pulled_as);
        let (Reference::Registry(name), Some((_, target))) =
            (&request.reference, digest.and(pulled))
        else {
            return Ok(None);
        };
        let pinned =
            Request { reference: Reference::Registry(name.with_digest(digest)), ..request.clone() };
        self.inner.inventory().set_name(pinned.name(), target);
        self.inner.save_names().await.map(|()| digest)
    }
}
