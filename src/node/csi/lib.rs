//! A gRPC client for Container Storage Interface (CSI) plugins.
//!
//! [`Client`] has the calls of the identity, controller and node services, in the types of
//! `stead_model::csi`. A plugin is a task, so its socket and its responses are untrusted: every call
//! has a deadline and a size limit.
//!
//! This crate does not start plugins, order calls or touch mounts. `stead_client::volume::csi` does.

mod client;
mod controller;
mod error;
mod identity;
mod messages;
mod node;

pub use self::client::Client;
pub use self::controller::{Attach, NewVolume};
pub use self::error::{Cause, CsiError};
pub use self::identity::Fingerprint;
pub use self::node::{Expansion, VolumePaths};
