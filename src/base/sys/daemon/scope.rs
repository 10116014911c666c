//! The systemd scope of a daemon.

use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use super::Daemon;
use crate::command::command;

const SYSTEMD_TIMEOUT: Duration = Duration::from_secs(5);

/// Moves `pid` to a scope of its own, if the caller is a system service.
pub(super) async fn move_to_scope(daemon: &Daemon, pid: u32) -> io::Result<()> {
    let cgroups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    // sd_booted(3)
    let has_systemd = Path::new("/run/systemd/system").is_dir();
    let Some(service) = system_service(&cgroups).filter(|_| has_systemd) else { return Ok(()) };
    let mut call = command("busctl");
    call.args(["call", "--quiet", "org.freedesktop.systemd1", "/org/freedesktop/systemd1"]);
    call.args(["org.freedesktop.systemd1.Manager", "StartTransientUnit", "ssa(sv)a(sa(sv))"]);
    call.args([&format!("stead-{}-{pid}.scope", daemon.name), "fail", "4"]);
    call.args(["PIDs", "au", "1", &pid.to_string()]);
    call.args(["Description", "s", daemon.description]);
    call.args(["CollectMode", "s", "inactive-or-failed"]);
    // At host shutdown, the agent stops first.
    call.args(["Before", "as", "1", service, "0"]);
    let mut call = tokio::process::Command::from(call);
    let output = tokio::time::timeout(SYSTEMD_TIMEOUT, call.kill_on_drop(true).output()).await??;
    if output.status.success() {
        return Ok(());
    }
    Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim().to_owned()))
}

/// Returns the system service in the text of `/proc/self/cgroup`.
fn system_service(cgroups: &str) -> Option<&str> {
    let (_, path) = cgroups.split_once(":/system.slice/")?;
    let unit = path.split(['/', '\n']).next()?;
    unit.strip_suffix(".service").map(|_| unit)
}

#[cfg(test)]
mod tests {
    use super::system_service;

    #[test]
    fn only_system_services_get_a_scope() {
        assert_eq!(system_service("0::/system.slice/stead.service\n"), Some("stead.service"));
        assert_eq!(system_service("0::/system.slice/docker-1.scope\n"), None);
        assert_eq!(system_service("0::/user.slice/user@0.service/app.slice/a.service\n"), None);
    }
}
