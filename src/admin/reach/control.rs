//! The paths and sockets that are known to give control of the host.
//!
//! Pure: no I/O, clock or randomness.

use std::path::Path;

/// Sockets whose servers run any command as root.
const ROOT_SOCKETS: [&str; 8] = [
    "containerd.sock",
    "docker.sock",
    "incus/unix.socket",
    "libvirt-sock",
    "lxd/unix.socket",
    "podman.sock",
    "snapd.socket",
    "virtqemud-sock",
];
/// Sockets whose servers do so for a client that is root.
const INIT_SOCKETS: [&str; 2] = ["dbus/system_bus_socket", "systemd/private"];
/// Files and directories that decide what the host runs as root, or who becomes root.
const SYSTEM_PATHS: [&str; 25] = [
    "/bin",
    "/boot",
    "/etc/cron.d",
    "/etc/cron.daily",
    "/etc/cron.hourly",
    "/etc/crontab",
    "/etc/pam.d",
    "/etc/passwd",
    "/etc/shadow",
    "/etc/ssh",
    "/etc/stead",
    "/etc/sudoers",
    "/etc/sudoers.d",
    "/etc/systemd/system",
    "/lib",
    "/proc/sys/kernel",
    "/root/.ssh",
    "/run/systemd/system",
    "/sbin",
    "/usr/bin",
    "/usr/lib",
    "/usr/local/bin",
    "/usr/local/sbin",
    "/usr/sbin",
    "/var/spool/cron",
];

pub(crate) fn is_root_socket(path: &Path) -> bool {
    ROOT_SOCKETS.iter().any(|name| path.ends_with(name))
}

/// Returns whether the socket obeys a client that is the host's root.
pub(crate) fn obeys_root(path: &Path, data_dir: Option<&Path>) -> bool {
    INIT_SOCKETS.iter().any(|name| path.ends_with(name))
        || data_dir.is_some_and(|dir| path == dir.join("api.sock"))
}

/// Returns whether writing at or below `path` can give control.
pub(crate) fn is_system(path: &Path) -> bool {
    SYSTEM_PATHS.iter().any(|it| Path::new(it).starts_with(path) || path.starts_with(it))
}

/// Returns whether stead's keys are at or below `path`.
pub(crate) fn has_keys(path: &Path, data_dir: &Path) -> bool {
    let files = ["server", "client/client.db", "tls/ca-key.pem", "tls/key.pem"];
    files.iter().any(|it| data_dir.join(it).starts_with(path))
        || path.starts_with(data_dir.join("server"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_file_can_give_as_much_control_as_its_directory() {
        for path in ["/", "/etc", "/etc/passwd", "/root/.ssh/authorized_keys", "/lib/modules"] {
            assert!(is_system(Path::new(path)), "{path}");
        }
        for path in ["/etc/localtime", "/library", "/root/app"] {
            assert!(!is_system(Path::new(path)), "{path}");
        }
        let paths = ["/", "/d/server/raft.db", "/d/tls/ca-key.pem", "/d/tls/cert.pem", "/d/alloc"];
        let found = paths.map(|it| has_keys(Path::new(it), Path::new("/d")));
        assert_eq!(found, [true, true, true, false, false]);
    }

    #[test]
    fn systemd_and_the_agent_obey_root() {
        let paths = ["/run/dbus/system_bus_socket", "/d/api.sock", "/srv/api.sock"];
        let found = paths.map(|it| obeys_root(Path::new(it), Some(Path::new("/d"))));
        assert_eq!(found, [true, true, false]);
    }
}
