//! ◇ Templates of a task: rendered before it starts, and again whenever something that they read has changed.
//!
//! ```text
//!  task runner ──render──▶ runner ◇ ──asks what is read──▶ servers        (one long question for each thing, no polling)
//!       ▲                    │  ▲───────── knowledge ◇ ◀──answers──┘
//!       │                    ├── sink ◇     files, whole or not at all, never outside the allocation
//!       └─restart, signal────┴── change ◆   what follows for the task; script ◇ runs in it
//! ```
//!
//! `wait` gathers changes, `files` watches what templates read of the task's own, and `mentions` holds the end of an
//! allocation back until nobody here is sent to it any more.
//!
//! What was written last is journaled with the task, after the task has been told of it: an agent that comes back renders
//! again, compares, and tells the task what it missed.

pub mod alloc_refs;
pub mod change_mode;
mod data_cache;
mod file_watch;
pub(crate) mod handle;
pub mod paths;
mod render;
pub(crate) mod runner;
mod script;
pub(crate) mod sink;
