//! Renders the templates of a task before it starts, and again whenever their dependencies change.
//!
//! ```text
//!  task runner ──render──▶ runner ──one blocking query per dependency──▶ servers
//!       ▲                    │  ▲──────────── data_cache ◀──results────────┘
//!       │                    ├── sink          atomic writes, confined to the allocation
//!       └─restart, signal────┴── change_mode   effect on the task; script runs inside it
//! ```
//!
//! The `wait` block debounces changes. `file_watch` watches the files that templates read.
//! `alloc_refs` delays stopping an allocation until no template on this node references it.
//!
//! The digests of the rendered files are journaled after the task has been notified. A restarted
//! agent renders again, compares the digests, and delivers any change that the task missed.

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
