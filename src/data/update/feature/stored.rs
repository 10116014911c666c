//! Identifies the image that a task has on a node, without a request to its registry.

use std::sync::PoisonError;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use stead_http::node_api::NodeApiResult;
use stead_image::{Reference, Request};
use stead_model::AllocId;
use stead_sys::error::Error;

use super::Updates;
use super::node::{image_store, registry_name};

/// Time for a task's secrets and templates, on which the name of its image may depend.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(10);

/// Selects the image of a task.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ImageQuery {
    /// The task's latest allocation on the node.
    pub alloc: Option<AllocId>,
    pub task: String,
    pub image: String,
    pub platform: Option<String>,
}

/// The image that a task runs, or else the one that its tag last had on the node.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct StoredImage {
    /// The task's `image` after interpolation.
    pub reference: String,
    pub id: Option<String>,
    /// The registry's digest, which covers all platforms. A loaded image has none.
    pub digest: Option<String>,
    /// Set if the node has built the image.
    pub built_at: Option<SystemTime>,
}

impl StoredImage {
    pub fn is_known(&self) -> bool {
        self.id.is_some() || self.digest.is_some()
    }

    pub fn is_same(&self, other: &Self) -> bool {
        (self.id.is_some() && self.id == other.id)
            || (self.digest.is_some() && self.digest == other.digest)
    }
}

/// Looks the image up on this node.
pub async fn stored_image(cx: &Updates, query: ImageQuery) -> NodeApiResult<StoredImage> {
    let ImageQuery { alloc, task, mut image, mut platform } = query;
    let mut running = None;
    if let Some(alloc) = alloc {
        let source = Box::pin(cx.node()?.image_source(alloc.as_str(), &task));
        let source = tokio::time::timeout(SOURCE_TIMEOUT, source).await.map_err(|_| {
            let text = format!("task {task} waits for its templates");
            Error::unavailable(text).hint("see `stead job status`")
        })?;
        // The node may have collected the allocation.
        if let Ok((Some(wanted), id)) = source {
            (image, platform, running) = (wanted.reference, wanted.platform, id);
        }
    }
    let Ok(name) = registry_name(&image) else { return Ok(StoredImage::default()) };
    let platform = platform.and_then(|text| text.parse().ok());
    let request = Request::new(Reference::Registry(name)).for_platform(platform);
    let store = image_store(cx)?;
    let tagged = store.find(&request).map(|it| it.id);
    let id = running.or(tagged);
    let digest = store.last_digest(&request).filter(|_| tagged.is_none() || tagged == id);
    Ok(StoredImage {
        reference: image,
        built_at: id.filter(|id| store.is_built(id)).and_then(|id| store.stored_at(&id)),
        id: id.map(|it| it.to_string()),
        digest: digest.map(|it| it.to_string()),
    })
}

/// Replaces the images that this node keeps for `owner` until the agent exits. They then no longer
/// depend on the hold of `pull_image`, which any update releases.
pub fn keep_images(cx: &Updates, owner: String, wanted: &[ImageQuery]) {
    let find = |query: &ImageQuery| {
        let platform = query.platform.as_ref().and_then(|text| text.parse().ok());
        let reference = Reference::Registry(registry_name(&query.image).ok()?);
        image_store(cx).ok()?.find(&Request::new(reference).for_platform(platform))
    };
    let images: Vec<_> = wanted.iter().filter_map(find).collect();
    cx.held().retain(|held| images.iter().all(|it| it.id != held.id));
    let mut kept = cx.kept.lock().unwrap_or_else(PoisonError::into_inner);
    kept.insert(owner, images);
    kept.retain(|_, images| !images.is_empty());
}
