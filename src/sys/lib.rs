//! ◇ What touches the machine and has no room of its own.
//!
//! - [`clock`]: the only reader of the clocks.
//! - [`tasks`]: the only spawner; every task has a name, an owner and a way to stop.
//! - [`command`]: the only place that runs other programs.
//! - [`fs`]: atomic writes, and opening paths that somebody hostile may control.
//! - [`ids`]: fresh random identifiers.
//! - [`open_files`]: how many files a process has open, and may have.
//! - [`report`]: kinds of errors, and an error with its causes on one line.
//! - [`tar`]: what is in an archive, however hostile it is.
//! - [`tree`]: removing directories, whatever a task has made in them.
//! - [`watch`]: waiting until files change.
//! - [`web`]: the client for what is out there.
//!
//! It imports no other room, so every ◇ room may use it.

pub mod address;
pub mod clock;
pub mod command;
pub mod error;
pub mod fs;
pub mod http_client;
pub mod ids;
pub mod inotify;
pub mod insecure_tls;
pub mod node_api_error;
pub mod open_files;
pub mod remove_tree;
pub mod task_socket;
pub mod tasks;
