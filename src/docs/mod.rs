//! What no single room can tell: how the whole is put together, and its words. No code lives here.
//!
//! What the HTTP API has of Nomad's, and beyond it, stands with [`crate::http`].

#[doc = include_str!("architecture.md")]
pub mod architecture {}

#[doc = include_str!("state-machines.md")]
pub mod state_machines {}

#[doc = include_str!("glossary.md")]
pub mod glossary {}
