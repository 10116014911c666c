//! Images that this node has built. No registry has them.

use std::collections::BTreeSet;

use super::digest::Digest;
use super::error::ImageError;
use super::inventory::Target;
use super::reference::Reference;
use super::registry::{RegistryConfig, RegistrySources};
use super::store::{Image, Request, Store};

/// The label that a build gives its images.
pub const BUILT_LABEL: &str = "stead.built";

impl Store {
    /// Returns whether the image is the result of a build, and was not pulled.
    pub fn is_built(&self, id: &Digest) -> bool {
        let inventory = self.inner.inventory();
        inventory
            .image(id)
            .is_some_and(|it| it.loaded && it.config.labels.contains_key(BUILT_LABEL))
    }

    /// Returns the built images that have a name.
    pub fn current_builds(&self) -> BTreeSet<Digest> {
        let named = self.list().into_iter().filter(|image| !image.references.is_empty());
        named.map(|image| image.id).filter(|id| self.is_built(id)).collect()
    }

    /// Points the name of each request at its image, all in one step.
    pub async fn set_names(&self, names: &[(Request, Image)]) -> Result<(), ImageError> {
        {
            let mut inventory = self.inner.inventory();
            for (request, image) in names {
                let target = Target { image: image.id, manifest: None, reported: None };
                inventory.set_name(request.name(), target);
            }
        }
        self.inner.save_names().await
    }

    /// Removes the built images that have no name and no user. No build may run meanwhile.
    pub async fn remove_replaced_builds(&self) -> Result<(), ImageError> {
        for image in self.list() {
            if image.references.is_empty()
                && !image.in_use
                && self.is_built(&image.id)
                && !self.is_kept(&image.id)
            {
                self.remove(&Reference::Id(image.id)).await?;
            }
        }
        Ok(())
    }

    /// Returns the settings with which the store reaches registries.
    pub fn registry_settings(&self) -> (&RegistryConfig, &RegistrySources) {
        (&self.inner.config.registry, &self.inner.registries.sources)
    }
}
