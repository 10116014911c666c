//! Service health checks.
//!
//! - `state` is the pure state machine of one check. It schedules probes, tracks the status and
//!   requests restarts.
//! - `probe` runs one TCP, HTTP or gRPC probe. Script checks execute inside their task, so the
//!   client runs them and reports the outcome.
//!
//! There is no task per check, so a check costs nothing until it is due. The allocation runner owns
//! the checks. Their results determine deployment health and whether a service is discoverable.

mod grpc;
pub mod probe;
pub mod state;
pub mod tls;

pub use probe::{Outcome, Probe};
pub use tls::RootStore;
