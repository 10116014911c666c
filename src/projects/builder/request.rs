//! The images to build, and the events of a build.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

use serde::{Deserialize, Serialize};
use stead_image::{Platform, Reference};

use crate::BuildError;

/// Maximum number of targets, which is that of a project's services.
const MAX_TARGETS: usize = 500;

/// Images to build together.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
#[non_exhaustive]
pub struct Request {
    /// Built in this order. A target can start from the image of an earlier one.
    pub targets: Vec<Target>,
    /// The address of a BuildKit daemon on the node, such as `unix:///run/buildkit.sock`.
    pub builder: Option<String>,
    /// A Docker `config.json`, whose `auths` take precedence over the node's.
    pub credentials: Secret,
    /// Whether to check the Dockerfiles instead of building them.
    pub is_check: bool,
}

/// One image. Paths are absolute.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
#[non_exhaustive]
pub struct Target {
    /// The name in messages.
    pub name: String,
    /// The names of the image.
    pub tags: Vec<String>,
    /// A directory, or the URL of a Git repository or an archive.
    pub context: String,
    /// The instructions.
    pub dockerfile: Dockerfile,
    /// More directories, URLs or `docker-image://` references, by their name in the Dockerfile.
    pub contexts: BTreeMap<String, String>,
    /// Options of BuildKit's Dockerfile frontend, such as `target` or `build-arg:NAME`.
    pub options: BTreeMap<String, String>,
    /// Options that apply only to the pushed image: its platforms and attestations.
    pub push_options: BTreeMap<String, String>,
    /// The platform of the stored image. The default is the node's.
    pub platform: Option<String>,
    /// Secrets, by ID.
    pub secrets: BTreeMap<String, Secret>,
    /// SSH keys or agent sockets, by ID.
    pub ssh: BTreeMap<String, PathBuf>,
    /// Caches to read, in BuildKit's `type=…` form.
    pub cache_from: Vec<String>,
    /// Caches to write.
    pub cache_to: Vec<String>,
    /// `network.host` or `security.insecure`.
    pub entitlements: BTreeSet<String>,
    /// The switches that are on.
    pub switches: BTreeSet<Switch>,
}

/// An option of a target without a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Switch {
    /// Runs every step again.
    NoCache,
    /// Takes base images from their registries, even if the node has pulled them.
    Pull,
    /// Also pushes the image under its tags.
    Push,
}

/// The source of a Dockerfile.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Dockerfile {
    /// An absolute path, or a relative one in a remote context.
    Path(PathBuf),
    /// The text.
    Inline(String),
}

impl Default for Dockerfile {
    fn default() -> Self {
        Self::Path("Dockerfile".into())
    }
}

/// Bytes that are never logged or written to the node's disk.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Secret(pub Vec<u8>);

stead_sys::redacted_debug!(Secret = "Secret");

/// The progress of a request. The last event is `Done` or `Error`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Event {
    /// The build of the image with this name starts.
    Building(String),
    /// A line of progress.
    Output(String),
    /// All images are stored, with these IDs by target.
    Done(BTreeMap<String, String>),
    /// The request has failed.
    Error(String),
}

impl Target {
    /// Returns the contexts that are directories.
    pub fn directories(&self) -> impl Iterator<Item = &Path> {
        let all = std::iter::once(&self.context).chain(self.contexts.values());
        all.map(Path::new).filter(|path| path.is_absolute())
    }

    /// Returns the Dockerfile, if it is a local file.
    pub fn local_dockerfile(&self) -> Option<&Path> {
        let Dockerfile::Path(path) = &self.dockerfile else { return None };
        path.is_absolute().then_some(path.as_path())
    }

    /// Returns the names of the image in the store.
    pub fn names(&self) -> Result<Vec<stead_image::Request>, BuildError> {
        let invalid =
            |text: String| BuildError::Invalid(format!("service `{}`: {text}", self.name));
        let platform = self.platform.as_deref().map(str::parse::<Platform>).transpose();
        let platform = platform.map_err(|error| invalid(error.to_string()))?;
        let name = |tag: &String| match tag.parse::<Reference>() {
            Ok(Reference::Registry(name)) if name.digest().is_none() => {
                Ok(stead_image::Request::new(Reference::Registry(name))
                    .for_platform(platform.clone()))
            }
            _ => Err(invalid(format!(
                "invalid name `{tag}` for a built image: expected `name[:tag]` in lower case"
            ))),
        };
        self.tags.iter().map(name).collect()
    }
}

impl Request {
    /// Returns all local contexts and Dockerfiles.
    pub fn paths(&self) -> impl Iterator<Item = &Path> {
        self.targets.iter().flat_map(|target| target.directories().chain(target.local_dockerfile()))
    }

    /// Validates the fields that do not depend on the node.
    pub fn validate(&self) -> Result<(), BuildError> {
        let invalid = |text: String| Err(BuildError::Invalid(text));
        if !(1..=MAX_TARGETS).contains(&self.targets.len())
            || self.targets.iter().any(|it| it.tags.is_empty())
        {
            return invalid(format!(
                "invalid build: expected 1 to {MAX_TARGETS} targets with tags"
            ));
        }
        if let Some(path) =
            self.paths().find(|it| it.components().any(|it| it == Component::ParentDir))
        {
            return invalid(format!("invalid path `{}`: expected no `..`", path.display()));
        }
        if let Some(builder) = self.builder.as_ref().filter(|it| !it.starts_with("unix:///")) {
            return invalid(format!(
                "invalid builder `{builder}`: expected `default`, or `unix:///PATH` of a BuildKit \
                 daemon on the node"
            ));
        }
        self.targets.iter().try_for_each(|target| target.names().map(drop))
    }
}
