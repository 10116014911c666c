//! ◇ Service checks: is what runs also well?
//!
//! - [`verdict`] (◆): the life of one check. It is told the time and how its questions went, and says when to ask again,
//!   what is known now, and when a task should be started again.
//! - [`probe`] (◇): asks once: over TCP, HTTP or gRPC. A script runs in its task, which this room does not know: the
//!   client runs it and tells how it went.
//!
//! Nobody waits here between two questions, so checks cost nothing until the next is due. The client's allocation
//! runner owns them; what they say decides a deployment's health and whether others are sent to a service.

mod grpc;
pub mod probe;
pub mod state;
pub mod tls;

pub use probe::{Outcome, Probe};
pub use tls::Trust;
