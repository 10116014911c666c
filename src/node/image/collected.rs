//! Gives a tag the image that it last had on this node, also after garbage collection. Otherwise a
//! service that was stopped for a while would start a newer version on its data.

use super::digest::Digest;
use super::error::ImageError;
use super::inventory::Target;
use super::progress::Progress;
use super::reference::Reference;
use super::store::{Image, PullPolicy, Request, Store};

/// Returns the request with another digest, if it names a registry.
fn with_digest(request: &Request, digest: Option<Digest>) -> Option<Request> {
    let Reference::Registry(name) = &request.reference else { return None };
    Some(Request { reference: Reference::Registry(name.with_digest(digest)), ..request.clone() })
}

impl Store {
    /// Returns the registry's digest of the image that was last pulled for `request`, even if that
    /// image was collected. An image from a local file has none: no registry has its manifest.
    pub fn last_digest(&self, request: &Request) -> Option<Digest> {
        let inventory = self.inner.inventory();
        let target = inventory.last_target(&request.name())?;
        let is_pulled = matches!(request.reference, Reference::Registry(_))
            && inventory.image(&target.image).is_none_or(|record| !record.loaded);
        target.reported.or_else(|| target.manifest.filter(|_| is_pulled))
    }

    /// Records that the tag of `request` had the image `id`, with `digest` in its registry.
    pub async fn set_last_digest(
        &self,
        request: &Request,
        id: Digest,
        digest: Digest,
    ) -> Result<(), ImageError> {
        if self.last_digest(request) != Some(digest) {
            let target = Target { image: id, manifest: None, reported: Some(digest) };
            self.inner.inventory().set_collected(request.name(), target);
        }
        self.inner.save_names().await
    }

    /// Like [`Self::ensure`], but pulls a missing tag at its [last digest](Self::last_digest).
    pub async fn ensure_unchanged(
        &self,
        request: &Request,
        progress: &Progress,
    ) -> Result<Image, ImageError> {
        let last = if self.find(request).is_none() { self.last_digest(request) } else { None };
        let Some(pinned) = last.and_then(|digest| with_digest(request, Some(digest))) else {
            return self.ensure(request, progress).await;
        };
        let pinned = pinned.policy(PullPolicy::IfNotPresent);
        let mut image = self.ensure(&pinned, progress).await?;
        {
            let (mut inventory, tag) = (self.inner.inventory(), request.name());
            let pulled = inventory.name(&pinned.name()).copied();
            // A concurrent pull of the tag takes precedence.
            if let Some(target) = pulled.filter(|_| inventory.name(&tag).is_none()) {
                inventory.set_name(tag, target);
            }
        }
        self.inner.save_names().await?;
        image.reference = request.reference.clone();
        Ok(image)
    }

    /// Like [`Self::find`], but also finds `name:tag@digest` if it was pulled as `name:tag`.
    pub async fn find_pinned(&self, request: &Request) -> Result<Option<Image>, ImageError> {
        if let Some(image) = self.find(request) {
            return Ok(Some(image));
        }
        if let Some(tagged) = with_digest(request, None) {
            self.pin(&tagged, request).await?;
        }
        Ok(self.find(request))
    }
}
