//! Host installation and diagnostics, behind the `setup` and `doctor` commands.
//!
//! - [`plan`] computes the steps that bring the host to the desired state. It is idempotent.
//! - [`install`] inspects the host and executes the steps. The installed files are in `systemd/`.
//! - `purge` separates state from volume data, and `package` handles the Debian package.
//! - `join` checks the address and the token of a join.
//! - `former` sets aside the state that a host had before it joins.
//! - `restore` replaces the installation with one from a backup.
//! - [`doctor`] checks the kernel, disk, clock, DNS, ports, firewall and configuration, and
//!   suggests fixes.

pub mod doctor;
pub(crate) mod former;
pub(crate) mod git;
pub mod install;
pub(crate) mod join;
pub(crate) mod package;
pub mod plan;
pub(crate) mod purge;
pub(crate) mod restore;
pub(crate) mod ui_host;
#[doc(hidden)]
pub mod upgrade;
