//! Deploys a Compose project, or a directory of job files, from a branch of a git repository.
//!
//! - [`address`] validates URLs, and [`fetch`] gets the files of a commit.
//! - `source` reads the Compose file or the job files, and never leaves the repository.
//! - `layout` replaces relative bind mounts and builds through a generated override file, so the
//!   result is an ordinary project that needs no host path.
//! - `files` keeps the mounted files in volumes, beside the data that services write there.
//! - [`webhook`] authenticates the notifications of a push.
//! - [`feature`] has the routes, the leader's work and the node's work.

pub mod address;
mod dockerfile;
pub mod feature;
pub mod fetch;
mod files;
mod layout;
mod source;
mod unpack;
pub mod webhook;
