//! OCI images: references, registries, layers, the image store and garbage collection.
//!
//! A [`Store`] is a directory of verified, unpacked layers, content-addressed and shared between
//! images. [`Store::ensure`] returns an [`Image`]: the layer paths, ready for use as overlayfs
//! lowerdirs, and the image's process defaults. An image is never removed while an [`Image`] for it
//! exists.
//!
//! ```text
//! Reference ─┬─ registry ─┐                              ┌─ path ─ unpack ─┐
//!            └─ local ────┴─ pull ─ layers: verify, inflate, read tar ─────┴─ disk ─ inventory ─ Image
//! ```
//!
//! Images are untrusted input. Their size is bounded ([`UnpackLimit`]), their content is verified
//! (blob digests, diff IDs, config digest), and unpacking is confined to one directory.
//!
//! This crate does not build or push images, keep compressed blobs, run containers, or decide when
//! an image is needed. Only `disk.rs` depends on the on-disk layout, and documents it.
//!
//! Called by `client` (pull before a task starts, collect after the last one stops) and by `agent`
//! for `image pull|list|load|remove|gc`.

mod built;
mod changes;
mod collected;
mod config;
mod copy;
mod credentials;
mod details;
mod digest;
mod disk;
mod error;
pub mod export;
mod go_json;
mod inventory;
mod kept;
mod layers;
mod local;
mod manifest;
pub mod overlay;
mod owner;
mod parents;
mod path;
mod progress;
mod pull;
mod reference;
mod registry;
mod remote;
mod reserve;
mod store;
pub mod tar;
mod task_archive;
mod unpack;
mod upload;
mod writeback;

pub use built::BUILT_LABEL;
pub use changes::Changes;
pub use config::ImageConfig;
pub use copy::Incoming;
pub use credentials::{Auth, CredentialsError, Login, find_login, lookup as docker_login};
pub use details::{Details, Healthcheck};
pub use digest::{Digest, DigestError};
pub use disk::loaded_images;
pub use error::ImageError;
pub use layers::LayerError;
pub use manifest::{Platform, PlatformError};
pub use progress::{Event, Notice, Progress};
pub use reference::{Name, Reference, ReferenceError};
#[doc(hidden)]
pub use registry::ClusterLogin;
pub use registry::{
    HelperError, Mirror, MirrorError, RegistryConfig, RegistryError, RegistrySources, TagFilter,
    TagList, helper_login,
};
pub use remote::Build;
pub use store::{Image, PullPolicy, Removed, Request, Store, StoreConfig, Summary};
pub use unpack::UnpackLimit;
pub use upload::Upload;
