//! Runs one allocation: sets up the resources that its tasks share, and starts and stops the tasks
//! in order.
//!
//! Pure decision logic:
//!
//! - [`lifecycle`] orders the tasks.
//! - [`status`] derives the status reported to the servers.
//! - [`health`] decides deployment health.
//! - [`network`] builds the network request, and `mixed` divides it if only some tasks use the
//!   bridge.
//! - `registration`, `service_details` and [`check`] resolve services and their checks.
//! - `handover` adjusts them while the static ports lead to a predecessor.
//!
//! Effects:
//!
//! - `runner` is the event loop, and `background` runs its slow operations.
//! - `setup` and [`dir`] create and remove the directories and the network.
//! - `bridge_options` applies the network options of the tasks.
//! - `disk` hands a sticky ephemeral disk to the successor.
//! - `services` runs the checks, and `proxy_delay` lets proxies drop an instance before it stops.
//! - `switch` takes over the static ports of a predecessor.

mod background;
pub(crate) mod bridge_options;
pub mod check;
mod container_health;
pub mod dir;
pub(crate) mod disk;
pub(crate) mod handle;
pub(crate) mod handover;
pub mod health;
pub(crate) mod host_resolv_conf;
pub mod lifecycle;
pub(crate) mod mixed;
pub mod network;
mod proxy_delay;
pub mod registration;
mod retain;
pub(crate) mod runner;
mod service_details;
mod services;
mod setup;
pub mod status;
mod switch;
