//! Typed reasons for the messages that the API offers only as text.
//!
//! Nomad's API, and stead's peers of earlier releases, report many causes as a sentence without a
//! code. Each type here owns such texts: the producer formats them with it, and the consumer parses
//! them with it and decides on the result. The texts are part of the API and must not change.

mod deployment;
mod event;
mod placement;
mod refusal;

pub use deployment::{DeploymentCause, DeploymentReason, Rollback};
pub use event::{EventReason, WarningKind, missing_variable};
pub use placement::{Exhausted, Exhaustion, Filter, FilterKind};
pub use refusal::{FileRefusal, NodeRemoved, Refusal, Symptom, UnknownRpc};

/// Part of the explanation of an update's rollback that has not restored all volumes.
pub const SHARED_OMITTED: &str = "but not the volumes that other jobs use";
