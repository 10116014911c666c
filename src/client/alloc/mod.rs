//! One allocation: what its tasks share, and the order in which they live and die.
//!
//! - [`lifecycle`] ◆ the order; [`status`] ◆ what the servers are told; [`health`] ◆ whether a deployment may go on.
//! - [`network`] ◆ what it wants of the network room, and what the servers are told of it.
//! - [`offer`], [`check`] ◆ the services it offers and how they are checked; `services` ◇ the checks at work.
//! - [`dir`] ◇ the directories; `attach` ◇ directories and network, made and undone; `runner` ◇ waits, steps, acts,
//!   and has `work` ◇ done beside it.

mod background;
pub mod check;
pub mod dir;
pub(crate) mod handle;
pub mod health;
pub mod lifecycle;
pub mod network;
pub mod registration;
pub(crate) mod runner;
mod services;
mod setup;
pub mod status;
