//! Driver tests that run real tasks, with the real binary as the shim. They need root and cgroups,
//! and are skipped otherwise.

#![expect(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "test helpers panic on failure and spawn tasks directly"
)]

mod chroot;
mod container;
mod docker_parity;
mod etc_files;
mod exec_session;
mod host_mounts;
mod mock;
mod raw_exec;
mod spawner;
mod start_errors;
pub(crate) mod support;
