//! Runs one task: a state machine, and the event loop that performs its actions.
//!
//! Pure logic:
//!
//! - [`lifecycle`] is the state machine, and [`restart`] applies the restart policy.
//! - [`mod@env`] and [`interpolate`] build the task's environment and configuration.
//! - [`event`] and [`signal`] define task events and signal names.
//!
//! Effects:
//!
//! - `runner` is the event loop, `handle` its interface, and `background` its slow operations.
//! - [`prepare`] builds the driver's input, `image` pulls the image, and `artifacts` downloads
//!   artifacts.
//! - `built_in` stands in for the driver of a Connect sidecar.
//! - `control` serves requests for a project's container, and `hooks` runs its hooks.
//! - `policy` reads the restart and kill settings, and `failure` logs failures.

mod artifacts;
mod attach;
mod background;
pub(crate) mod built_in;
pub(crate) mod control;
pub(crate) mod dry_run;
pub mod env;
pub mod event;
mod failure;
pub(crate) mod files;
pub(crate) mod handle;
mod hooks;
mod image;
pub mod interpolate;
pub(crate) mod kept_layer;
pub mod lifecycle;
mod network;
mod policy;
pub(crate) mod prefetch;
pub mod prepare;
mod project;
pub mod restart;
pub(crate) mod runner;
pub mod signal;
pub(crate) mod stray_files;

pub(crate) use background::{kill_until_exit, reattach};
