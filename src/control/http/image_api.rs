//! The interface to the node's image store behind `/v1/client/images`. `agent` implements it.

use std::fmt;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use serde::{Deserialize, Serialize};
use stead_model::Timestamp;
use stead_sys::error::ErrorKind;
use stead_sys::node_api_error::NodeApiError;

type ImageResult<T> = Result<T, NodeApiError>;

/// A task that uses an image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ImageUser {
    /// Allocation ID.
    #[serde(rename = "AllocID")]
    pub alloc: String,
    /// Job ID.
    #[serde(rename = "JobID")]
    pub job: String,
    /// Task name.
    #[serde(rename = "Task")]
    pub task: String,
}

/// An image in the store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ImageInfo {
    /// Digest of the image configuration, as `sha256:…`.
    #[serde(rename = "ID")]
    pub id: String,
    /// References that resolve to the image. Empty if later pulls moved all of them.
    pub references: Vec<String>,
    /// Uncompressed size in bytes, including shared layers.
    pub size: u64,
    /// Number of layers.
    pub layers: usize,
    /// Whether a task or an operation in progress holds the image.
    pub in_use: bool,
    /// Tasks that hold the image.
    pub users: Vec<ImageUser>,
}

/// The part of an image's configuration that holds no secrets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ImageDetails {
    /// The build time that the image declares, in RFC 3339 format.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created: Option<String>,
    /// `os/architecture`.
    pub platform: String,
    /// `EXPOSE`, such as `80/tcp`.
    pub exposed_ports: Vec<String>,
    /// `VOLUME`.
    pub volumes: Vec<String>,
    /// Whether the image has a `HEALTHCHECK`.
    pub has_healthcheck: bool,
}

/// Registry credentials.
#[derive(Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RegistryAuth {
    /// User name.
    pub username: String,
    /// Password or access token.
    pub password: String,
    /// Bearer token, used instead of the user name and password.
    pub token: String,
}

stead_sys::redacted_debug!(RegistryAuth, username);

/// Body of `PUT /v1/client/images/pull`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PullRequest {
    /// Image reference, as written in jobs.
    pub reference: String,
    /// `os/architecture[/variant]`. Empty for the host's platform.
    pub platform: String,
    /// Credentials. Defaults to those in the agent's configuration.
    pub auth: Option<RegistryAuth>,
}

/// Download stage of a layer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum LayerStage {
    /// Already in the store.
    Present,
    /// Being downloaded and unpacked.
    Pulling,
    /// Downloaded and unpacked.
    Done,
}

/// Download progress of a layer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct LayerProgress {
    /// Digest of the uncompressed layer, as `sha256:…`.
    #[serde(rename = "ID")]
    pub id: String,
    /// Current stage.
    pub stage: LayerStage,
    /// Compressed bytes received.
    pub bytes: u64,
    /// Total compressed bytes, if known.
    pub total: Option<u64>,
}

/// A progress event of a pull or load, sent as one line of JSON with a single key. The last line is
/// `Images`, or `Error` on failure.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub enum ImageEvent {
    /// Number of layers in the image.
    Layers(usize),
    /// Progress of one layer.
    Layer(LayerProgress),
    /// Success, with the images now in the store.
    Images(Vec<ImageInfo>),
}

/// A stream of events. Dropping it cancels the operation.
pub type ImageEvents = BoxStream<'static, ImageResult<ImageEvent>>;

/// A streamed image archive.
pub type Archive = BoxStream<'static, std::io::Result<Bytes>>;

/// Result of a removal or garbage collection.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct RemovedImages {
    /// IDs of the deleted images. Empty if only a reference was removed.
    pub images: Vec<String>,
    /// Number of deleted layers.
    pub layers: usize,
    /// Uncompressed size of the deleted layers, in bytes.
    pub bytes: u64,
}

fn unsupported() -> NodeApiError {
    NodeApiError { kind: ErrorKind::Invalid, text: "this store cannot inspect images".to_owned() }
}

/// The image store of a node.
pub trait ImageApi: fmt::Debug + Send + Sync {
    /// Lists all images.
    fn list(&self) -> Vec<ImageInfo>;
    /// Returns the time at which the image with this ID was pulled or loaded, if it is known.
    fn stored_at(&self, _id: &str) -> Option<Timestamp> {
        None
    }
    /// Describes the stored image with this ID.
    fn details(&self, _id: &str) -> Option<ImageDetails> {
        None
    }
    /// Describes a stored image, or else the image in its registry. Pulls no layers.
    fn inspect<'a>(
        &'a self,
        _image: &'a str,
        _platform: &'a str,
    ) -> BoxFuture<'a, ImageResult<ImageDetails>> {
        Box::pin(async { Err(unsupported()) })
    }
    /// Returns the digest that an image has in its registry.
    fn resolve<'a>(&'a self, _image: &'a str) -> BoxFuture<'a, ImageResult<String>> {
        Box::pin(async { Err(unsupported()) })
    }
    /// Pulls an image. A failure before the first event is returned directly and not through the
    /// stream.
    fn pull(&self, request: PullRequest) -> BoxFuture<'_, ImageResult<ImageEvents>>;
    /// Like [`Self::pull`], but a tag whose image was garbage-collected gets that image again.
    fn pull_unchanged(&self, request: PullRequest) -> BoxFuture<'_, ImageResult<ImageEvents>> {
        self.pull(request)
    }
    /// Imports an archive or OCI layout directory from the node's filesystem.
    fn load<'a>(
        &'a self,
        path: &'a str,
        name: Option<&'a str>,
    ) -> BoxFuture<'a, ImageResult<ImageEvents>>;
    /// Imports an uploaded archive.
    fn receive<'a>(
        &'a self,
        archive: Archive,
        name: Option<&'a str>,
    ) -> BoxFuture<'a, ImageResult<ImageEvents>>;
    /// Removes a reference, and the image with its last reference. Fails while a task uses the
    /// image.
    fn remove<'a>(
        &'a self,
        image: &'a str,
        platform: Option<&'a str>,
    ) -> BoxFuture<'a, ImageResult<RemovedImages>>;
    /// Removes all unused images.
    fn gc(&self) -> BoxFuture<'_, ImageResult<RemovedImages>>;
}
