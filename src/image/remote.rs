//! Registry queries that pull nothing, for the check for newer images.

use super::catalog::Target;
use super::credentials::Auth;
use super::digest::Digest;
use super::error::ImageError;
use super::progress::Progress;
use super::reference::{Name, Reference};
use super::store::{Request, Store};

impl Store {
    /// Returns the digest that `name` has in its registry or a mirror.
    pub async fn remote_digest(&self, name: &Name, auth: &Auth) -> Result<Digest, ImageError> {
        let failed = |source| ImageError::Registry { image: name.to_string(), source };
        let remote = self.inner.registries.remote(name, auth, &Progress::none()).await;
        remote.map_err(failed)?.resolve().await.map_err(failed)
    }

    /// Returns the tags of the repository of `name`.
    pub async fn remote_tags(&self, name: &Name, auth: &Auth) -> Result<Vec<String>, ImageError> {
        let failed = |source| ImageError::Registry { image: name.to_string(), source };
        let remote = self.inner.registries.remote(name, auth, &Progress::none()).await;
        remote.map_err(failed)?.tags().await.map_err(failed)
    }

    /// Returns the ID and the registry's digest of the image that was pulled for `request`.
    pub fn stored_digest(&self, request: &Request) -> Option<(Digest, Digest)> {
        let target = *self.inner.catalog().name(&request.name())?;
        Some((target.image, target.reported.or(target.manifest)?))
    }

    /// Makes the image that was pulled for `tagged` available as `pinned`, if it has the digest of
    /// `pinned`. A registry may delete an image once its tag has moved.
    pub async fn pin(&self, tagged: &Request, pinned: &Request) -> Result<(), ImageError> {
        let Reference::Registry(name) = &pinned.reference else { return Ok(()) };
        let has_digest = |target: &Target| {
            name.digest().is_some_and(|it| [target.reported, target.manifest].contains(&Some(*it)))
        };
        let target = self.inner.catalog().name(&tagged.name()).copied().filter(has_digest);
        let Some(target) = target else { return Ok(()) };
        self.inner.catalog().set_name(pinned.name(), target);
        self.inner.save_names().await
    }
}
