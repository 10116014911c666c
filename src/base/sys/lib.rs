//! Operating system wrappers shared by the other crates.
//!
//! - `address`: server address parsing.
//! - `allocator`: memory counters for each thread.
//! - `backoff`: the delays between retries.
//! - `clock`: the only code that reads clocks.
//! - `cluster_clock`, `timeline`: the leader's time on every agent, and its jumps.
//! - `command`: the only code that builds subprocess commands.
//! - `crash`: attribution of panics and aborts to the work that caused them.
//! - `daemon`: processes that outlive the agent, and their control sockets.
//! - `error`: error classes and cause chain formatting.
//! - `escape`: users' text in generated files, headers and commands.
//! - `executable`: unmapping of the binary's pages.
//! - `file_system`: the identity of the file system that holds a path.
//! - `fs`: atomic writes, and opening untrusted paths.
//! - `heap`: release of free memory after a burst of work.
//! - `http_client`: the outbound HTTP client.
//! - `ids`: random identifiers.
//! - `inotify`: file change notification.
//! - `insecure_tls`: a TLS verifier that accepts any certificate.
//! - `ip_route`: detection of a host without IPv4.
//! - `journal`: diagnostics on stderr, with priorities for the systemd journal.
//! - `json`: the JSON deserializer that all crates share.
//! - `metrics`: counters and samples.
//! - `mount_table`: the mount table, and mount propagation.
//! - `new_namespace`: user namespaces, and network namespaces that they own.
//! - `nss`: name service configuration of the static binary.
//! - `open_files`: file descriptor counts and limits.
//! - `openssl`: a TLS client for old servers, loaded on demand.
//! - `openssl_stream`: the same on a Tokio socket.
//! - `proxy_env`: the proxy variables of the environment.
//! - `quota`: size limits of directories.
//! - `remove_tree`: recursive removal of untrusted directory trees.
//! - `sort`: sorting that compiles to little code.
//! - `tasks`: the only code that spawns async tasks; each has a name, an owner and a cancellation
//!   token.
//! - `text` and `text_file`: encodings, line endings and control characters of users' text.
//! - `tree`: confined access to directory trees, and copies of them.
//! - `udp`: a listener that replies from the address that the client dialled.
//! - `user_namespace`: the IDs and restrictions of an unprivileged container.
//! - `watchdog`: limits on the CPU time and memory of an evaluation, and its cancellation.
//!
//! This crate depends on no other crate of the workspace.

pub mod address;
pub mod allocator;
pub mod backoff;
pub mod clock;
pub mod cluster_clock;
pub mod command;
pub mod crash;
pub mod daemon;
pub mod error;
pub mod escape;
pub mod executable;
pub mod file_system;
pub mod fs;
pub mod heap;
pub mod http_client;
pub mod ids;
pub mod inotify;
pub mod insecure_tls;
#[doc(hidden)]
pub mod ip_route;
pub mod journal;
#[doc(hidden)]
pub mod json;
mod macros;
pub mod metrics;
pub mod mount_table;
pub mod new_namespace;
pub mod node_api_error;
pub mod nss;
pub mod open_files;
pub mod openssl;
pub mod openssl_stream;
pub mod proxy_env;
pub mod quota;
pub mod remove_tree;
pub mod self_signed;
#[doc(hidden)]
pub mod sort;
pub mod task_socket;
pub mod tasks;
pub mod text;
pub mod text_file;
pub mod timeline;
pub mod tree;
pub mod udp;
pub mod user_namespace;
pub mod watchdog;
