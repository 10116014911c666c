//! Registry queries that pull nothing, for the check for newer images and for plans.

use std::sync::Arc;

use serde_json::Value;

use super::config::{Config, ImageConfig};
use super::credentials::Auth;
use super::details::Details;
use super::digest::Digest;
use super::error::ImageError;
use super::inventory::Target;
use super::local::MAX_JSON_BYTES;
use super::manifest::{Manifest, ManifestError, Platform};
use super::progress::Progress;
use super::pull::MAX_INDEX_DEPTH;
use super::reference::{Name, Reference};
use super::registry::{TagFilter, TagList};
use super::store::{Request, Store};

/// The image that a registry has for one platform.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Build {
    /// Digest of the image config. Unlike that of an index, it does not depend on other platforms.
    pub id: Digest,
    /// The build time that the image declares, in Unix seconds.
    pub created: Option<i64>,
    /// The image's architecture, if it is not that of the platform.
    pub foreign_architecture: Option<String>,
}

impl Store {
    /// Returns the digest that `name` has in its registry or a mirror.
    pub async fn remote_digest(&self, name: &Name, auth: &Auth) -> Result<Digest, ImageError> {
        let failed = |source| ImageError::Registry { image: name.to_string(), source };
        let remote = self.inner.registries.remote(name, auth, &Progress::none()).await;
        remote.map_err(failed)?.resolve().await.map_err(failed)
    }

    /// Returns the tags of the repository of `name`, or those of a mirror if the registry fails.
    pub async fn remote_tags(&self, name: &Name, auth: &Auth) -> Result<Vec<String>, ImageError> {
        let mut list = TagList::default();
        match self.list_tags(name, auth, &mut list, &|_| true).await {
            Ok(()) => Ok(list.tags),
            Err(error) => self.mirrored_tags(name, &|_| true).await.ok_or(error),
        }
    }

    /// Completes `list` with the tags that the registry of `name` has. Cancel safe.
    pub async fn list_tags(
        &self,
        name: &Name,
        auth: &Auth,
        list: &mut TagList,
        keep: TagFilter<'_>,
    ) -> Result<(), ImageError> {
        let failed = |source| ImageError::Registry { image: name.to_string(), source };
        let remote = self.inner.registries.remote(name, auth, &Progress::none()).await;
        remote.map_err(failed)?.list_tags(list, keep).await.map_err(failed)
    }

    /// Returns the tags that a mirror lists, which may be only those that it has cached.
    pub async fn mirrored_tags(&self, name: &Name, keep: TagFilter<'_>) -> Option<Vec<String>> {
        let remote = self.inner.registries.remote(name, &Auth::Anonymous, &Progress::none()).await;
        remote.ok()?.mirrored_tags(keep).await
    }

    /// Describes the image that a pull of `name` would select, or returns `None` if its index has
    /// none for `platform`. Docker Hub counts this as a pull.
    pub async fn remote_build(
        &self,
        name: &Name,
        auth: &Auth,
        platform: &Platform,
    ) -> Result<Option<Build>, ImageError> {
        Ok(self.fetch_config(name, auth, platform).await?.map(|bytes| describe(&bytes, platform)))
    }

    /// Returns the configuration of the stored image `id`.
    pub fn stored_config(&self, id: &Digest) -> Option<(Arc<ImageConfig>, Arc<Details>)> {
        let record = Arc::clone(self.inner.inventory().image(id)?);
        Some((Arc::clone(&record.config), Arc::clone(&record.details)))
    }

    /// Returns the configuration of the stored image for `request`, or else that in its registry.
    pub async fn inspect(
        &self,
        request: &Request,
    ) -> Result<(Arc<ImageConfig>, Arc<Details>), ImageError> {
        if let Some(found) = self.find(request).and_then(|image| self.stored_config(&image.id)) {
            return Ok(found);
        }
        let missing = || ImageError::NotPresent { image: request.reference.to_string() };
        let Reference::Registry(name) = &request.reference else { return Err(missing()) };
        let bytes = self.fetch_config(name, &request.auth, &request.platform()).await?;
        let bytes = bytes.ok_or_else(missing)?;
        let config = Config::parse(&bytes).map_err(|source| ImageError::Config {
            image: name.to_string(),
            digest: Digest::of(&bytes),
            source,
        })?;
        Ok((Arc::new(config.image), Arc::new(config.details)))
    }

    async fn fetch_config(
        &self,
        name: &Name,
        auth: &Auth,
        platform: &Platform,
    ) -> Result<Option<Vec<u8>>, ImageError> {
        let failed = |source| ImageError::Registry { image: name.to_string(), source };
        let invalid = |source| ImageError::Manifest { image: name.to_string(), source };
        let remote = self.inner.registries.remote(name, auth, &Progress::none()).await;
        let (remote, mut digest) = (remote.map_err(failed)?, name.digest().copied());
        for _ in 0..=MAX_INDEX_DEPTH {
            let fetched = remote.manifest(digest.as_ref()).await.map_err(failed)?;
            match Manifest::parse(&fetched.bytes).map_err(invalid)? {
                Manifest::Index(entries) => match platform.choose(&entries) {
                    Ok(entry) => digest = Some(entry.digest),
                    Err(_) => return Ok(None),
                },
                Manifest::Image { config, .. } => {
                    let bytes = remote.blob(&config, MAX_JSON_BYTES).await.map_err(failed)?;
                    return Ok(Some(bytes));
                }
            }
        }
        Err(invalid(ManifestError::MediaType("deeply nested index".to_owned())))
    }

    /// Returns the ID and the registry's digest of the image that was pulled for `request`.
    pub fn stored_digest(&self, request: &Request) -> Option<(Digest, Digest)> {
        let target = *self.inner.inventory().name(&request.name())?;
        Some((target.image, target.reported.or(target.manifest)?))
    }

    /// Makes the image that was pulled for `tagged` available as `pinned`, if it has the digest of
    /// `pinned`. A registry may delete an image once its tag has moved.
    pub async fn pin(&self, tagged: &Request, pinned: &Request) -> Result<(), ImageError> {
        let Reference::Registry(name) = &pinned.reference else { return Ok(()) };
        let has_digest = |target: &Target| {
            name.digest().is_some_and(|it| [target.reported, target.manifest].contains(&Some(*it)))
        };
        let target = self.inner.inventory().name(&tagged.name()).copied().filter(has_digest);
        let Some(target) = target else { return Ok(()) };
        self.inner.inventory().set_name(pinned.name(), target);
        self.inner.save_names().await
    }
}

/// Reads an image config. The pull reports an invalid one.
fn describe(config: &[u8], platform: &Platform) -> Build {
    let fields: Value = serde_json::from_slice(config).unwrap_or_default();
    let created = fields["created"].as_str().and_then(|it| it.parse::<jiff::Timestamp>().ok());
    let foreign = fields["architecture"].as_str().filter(|it| !platform.is_native(it));
    Build {
        id: Digest::of(config),
        created: created.map(jiff::Timestamp::as_second),
        foreign_architecture: foreign.map(|it| it.chars().take(32).collect()),
    }
}
