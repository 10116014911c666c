//! The agent's own systemd service.

use std::path::Path;
use std::{fs, io};

use crate::cgroup::scope::{self, Scope};

/// Returns the name, without a suffix, of the unit that stops the tasks of `service` at a shutdown.
pub fn shutdown_name(service: &str) -> String {
    format!("{}-shutdown", service.trim_end_matches(".service").replace('@', "-"))
}

/// Returns the system service that systemd started this process for, if it runs as root.
pub fn own_unit() -> Option<String> {
    let pid = std::process::id().to_string();
    // systemd sets the first variable since version 248.
    let is_main = std::env::var("SYSTEMD_EXEC_PID").map_or_else(
        |_| std::os::unix::process::parent_id() == 1 && std::env::var_os("INVOCATION_ID").is_some(),
        |main| main == pid,
    );
    if !is_main || !nix::unistd::geteuid().is_root() || !Path::new("/run/systemd/system").is_dir() {
        return None;
    }
    let cgroups = fs::read_to_string("/proc/self/cgroup").ok()?;
    cgroups.lines().find_map(|line| scope::system_service(line.split_once(":/")?.1)).map(Into::into)
}

/// Moves the service's other processes, such as proxies, to a scope. Call it before the agent
/// exits; systemd would report them as left over. Does nothing on cgroup v1. Blocks.
pub fn release_helpers() -> io::Result<()> {
    own_unit().and_then(|_| Scope::detect()).map_or(Ok(()), |scope| scope.release_helpers())
}
