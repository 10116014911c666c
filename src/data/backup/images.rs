//! The built, imported and loaded images in a backup. No registry can provide them again.
//!
//! Each node saves their part of its image store as one snapshot. It is no item of the manifest, so
//! version 0.2.0 ignores it, and removes it with the backup.

use serde::{Deserialize, Serialize};
use stead_image::{Digest, Image, ImageError, Incoming, Reference, Request, Store};
use stead_model::Job;

use crate::details::TaskImage;
use crate::{EngineError, Failure, Session};

pub(crate) const KIND: &str = "images";
/// Path of the image store in the snapshot.
pub(crate) const PATH: &str = "/stead/images";
const MAX_RECORD_BYTES: u64 = 16 << 20;

/// A name in a node's image store.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Tag {
    pub reference: String,
    pub platform: Option<String>,
}

impl Tag {
    /// Returns `None` for an image that a task reads from a file.
    pub fn request(&self) -> Option<Request> {
        let reference = self.reference.parse().ok()?;
        let platform = self.platform.as_deref().and_then(|text| text.parse().ok());
        matches!(reference, Reference::Registry(_) | Reference::Id(_))
            .then(|| Request::new(reference).for_platform(platform))
    }

    /// Returns the tag `PURPOSE-ID` in the same repository.
    #[must_use]
    pub fn alias(&self, purpose: &str, id: &Digest) -> Self {
        let name = self.reference.split('@').next().unwrap_or_default();
        let tagged = name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/'));
        let reference = format!("{}:{purpose}-{:.12}", tagged.map_or(name, |it| it.0), id.hex());
        Self { reference, platform: self.platform.clone() }
    }

    /// Points the name at `image`.
    pub async fn set(&self, store: &Store, image: Image) -> Result<(), ImageError> {
        match self.request().filter(|it| matches!(it.reference, Reference::Registry(_))) {
            Some(request) => store.set_names(&[(request, image)]).await,
            None => Ok(()),
        }
    }
}

/// The image of a task, if only its node has it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct LocalImage {
    #[serde(flatten)]
    pub task: TaskImage,
    pub platform: Option<String>,
    /// Whether the name still selected this image.
    pub is_current: bool,
    /// The snapshot that holds it, if that is intact. The catalog sets it.
    #[serde(skip)]
    pub snapshot: Option<String>,
}

impl LocalImage {
    pub(crate) fn new(job: &Job, mut task: TaskImage) -> Self {
        let group = job.task_groups.iter().find(|group| group.name == task.group);
        let config = group.and_then(|group| group.task(&task.task)?.config.as_ref());
        let platform = config.and_then(|it| it.get("platform")?.as_str()).map(str::to_owned);
        if task.reference.is_empty() {
            task.reference.clone_from(&task.image);
        }
        Self { task, platform, ..Self::default() }
    }

    /// Returns the name by which the task finds the image.
    pub fn tag(&self) -> Tag {
        Tag { reference: self.task.reference.clone(), platform: self.platform.clone() }
    }
}

pub(crate) fn store_error(error: &ImageError) -> EngineError {
    EngineError::new(Failure::Other, stead_sys::error::chain(error))
}

/// Adds an image of a snapshot to `store`, without a name. Downloads only the missing layers.
pub async fn fetch(
    session: &mut Session,
    store: &Store,
    snapshot: &str,
    id: Digest,
) -> Result<Image, EngineError> {
    if let Some(image) = store.get(&Reference::Id(id)) {
        return Ok(image);
    }
    let path = format!("{PATH}/{}", Incoming::record_path(&id));
    let record = session.read(snapshot, &path, MAX_RECORD_BYTES).await?;
    let incoming = store.begin_copy(&id, &record).map_err(|it| store_error(&it))?;
    for (path, to) in incoming.directories() {
        let restored = session.restore(snapshot, &format!("{PATH}/{path}"), &to, |_| {}).await?;
        // Without its owners and whiteouts, it would be another image.
        if let Some(warning) = restored.warnings.iter().find(|it| !it.contains("selinux")) {
            return Err(EngineError::new(Failure::Other, warning));
        }
    }
    store.finish_copy(incoming).await.map_err(|it| store_error(&it))
}
