//! Renders the templates of a task before it starts, and again whenever their dependencies change.
//!
//! ```text
//!  task runner ──render──▶ runner ◀──one blocking query per dependency──▶ servers
//!       ▲                    ├── state    decides what to query, write and deliver
//!       │                    ├── render   evaluates the templates against `data_cache`
//!       │                    ├── sink     atomic writes, confined to the allocation
//!       └─restart, signal────┴── notify   applies `change_mode` to the task
//! ```
//!
//! The `wait` block debounces changes. `file_watch` watches the files that templates read.
//! `alloc_refs` delays stopping an allocation until no template on this node references it.
//! `external_cache` and `external_query` serve the functions of Consul and Vault.
//! `placed` keeps health from restarting a task. `cycle` serves nodes of version 0.3.0.
//! `mounted` overwrites the files that a container has mounted by themselves.
//!
//! The digests of the rendered files are journaled after the task has been notified. A restarted
//! agent renders again, compares the digests, and delivers any change that the task missed.

pub mod alloc_refs;
pub mod change_mode;
pub mod config;
pub mod cycle;
mod data_cache;
pub(crate) mod dry_run;
mod env_file;
pub(crate) mod external_cache;
mod external_query;
mod file_watch;
pub(crate) mod handle;
mod host_file;
mod missing;
pub(crate) mod mounted;
mod notify;
pub mod paths;
mod placed;
mod render;
pub(crate) mod runner;
mod script;
pub(crate) mod secrets;
pub(crate) mod sink;
mod state;
mod turns;
