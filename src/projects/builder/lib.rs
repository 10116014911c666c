//! Builds images on a node with BuildKit, and loads them into the node's store.
//!
//! ```text
//! compose ──Request──▶ (upload) ──▶ Builder ──buildctl──▶ buildkitd: the host's, or a container
//!                                      ▲ │                    │ FROM a stored image
//!                              archive └─┴── store ◀── registry on loopback
//! ```
//!
//! A node runs one request at a time. Its images get their names together, after the last one is
//! built, so a failed or cancelled request changes no name. This crate never reads a Dockerfile.
//! Callers must have root's rights on the node.

mod buildctl;
mod builder;
pub mod compose;
mod daemon;
mod error;
pub mod ignore;
mod network;
mod registries;
mod registry;
mod request;
pub mod upload;

pub use builder::{Builder, Settings};
pub use error::BuildError;
pub use network::OpenNetwork;
pub use request::{Dockerfile, Event, Request, Secret, Switch, Target};
