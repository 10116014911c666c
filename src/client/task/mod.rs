//! One task: its life as a state machine, and the loop that acts for it.
//!
//! - [`lifecycle`] ◆ what follows from what; [`restart`] ◆ whether it is started again.
//! - [`mod@env`], [`interpolate`], [`event`], [`signal`] ◆ what a task and people are told.
//! - [`prepare`] ◇ makes the driver's context, `image` ◇ brings its image, `artifacts` ◇ its files; `runner` ◇ waits, steps, acts; `order` is what it is
//!   told, and `work` what it waits for.

mod artifacts;
mod background;
pub mod env;
pub mod event;
pub(crate) mod handle;
mod image;
pub mod interpolate;
pub mod lifecycle;
pub mod prepare;
pub mod restart;
pub(crate) mod runner;
pub mod signal;
