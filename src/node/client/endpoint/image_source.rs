//! The image of a task, with the credentials that the task pulls it with.

use std::sync::Arc;

use stead_driver::ImageRequirement;
use stead_image::{Digest, Request};
use stead_sys::error;

use super::ClientEndpoint;
use crate::error::ClientError;
use crate::task::prepare;

impl ClientEndpoint {
    /// Returns the registry's digest of the image `id`, if `wanted` still refers to that image.
    pub fn registry_digest(&self, wanted: &ImageRequirement, id: Digest) -> Option<Digest> {
        let platform = wanted.platform.as_deref().and_then(|text| text.parse().ok());
        let request = Request::new(wanted.reference.parse().ok()?).for_platform(platform);
        let store = self.client.images.as_ref()?;
        let (stored, digest) = store.stored_digest(&request)?;
        store.last_digest(&request).filter(|pulled| (stored, digest) == (id, *pulled))
    }

    /// Returns the pull options of a task, after interpolation, and the ID of the image that it
    /// runs. Waits for the task's secrets and templates, so the caller must set a timeout.
    pub async fn image_source(
        &self,
        alloc: &str,
        task: &str,
    ) -> Result<(Option<ImageRequirement>, Option<Digest>), ClientError> {
        let handle = self.runner(alloc)?;
        let alloc = Arc::clone(&handle.snapshot.borrow().alloc);
        let runner =
            handle.tasks.get(task).ok_or_else(|| ClientError::UnknownTask(task.to_owned()))?;
        let sandbox = Arc::clone(&runner.credentials.sandbox().borrow());
        let running = runner.snapshot.borrow().image;
        let spec = alloc.group().and_then(|group| group.task(task));
        let auth = spec.and_then(|task| task.config.as_ref()?.get("auth"));
        let has_variable = auth.is_some_and(|auth| auth.to_string().contains("${"));
        let templates = runner.renderer.as_ref().filter(|_| has_variable);
        match prepare::image_plan(&self.client, &alloc, task, &sandbox, templates).await {
            Ok((plan, _)) => Ok((plan.image, running)),
            Err(cause) => Err(ClientError::Several(vec![error::chain(&cause)])),
        }
    }
}
