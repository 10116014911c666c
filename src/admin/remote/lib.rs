//! Reaches other hosts through the user's own `ssh` program, for `setup -host` and for `ssh://`
//! addresses. The CLI is the only caller, and does all printing and prompting.
//!
//! A command logs in to a host once, and uses only the session's stdin and stdout. It therefore
//! needs no port forwarding, SFTP or connection sharing.

pub mod destination;
mod error;
pub mod host;
pub mod payload;
pub mod relay;
pub mod rollout;
pub mod shell;
mod ssh;
pub mod tunnel;

pub use destination::Destination;
pub use error::RemoteError;
pub use ssh::never_prompt;
