//! Separates the operating system's files from the data that applications keep beside them.
//!
//! Pure: no I/O, clock or randomness.

use std::path::Path;

/// Directories that belong to the operating system, with everything below them.
const SYSTEM_TREES: &[&str] = &[
    "/bin",
    "/boot",
    "/dev",
    "/etc/localtime",
    "/etc/timezone",
    "/lib",
    "/lib64",
    "/proc",
    "/run",
    "/sbin",
    "/sys",
    "/usr/bin",
    "/usr/lib",
    "/usr/sbin",
    "/var/lib/docker",
    "/var/run",
];
/// Directories that belong to the operating system, but whose subdirectories may hold a job's data.
const SYSTEM_DIRS: &[&str] = &["/", "/etc", "/tmp", "/usr", "/var", "/var/lib", "/var/log"];

/// Directories that hold both, each with the names of the system's entries. A `*` matches any ending.
const SHARED_DIRS: &[(&str, &str)] = &[
    (
        "/etc",
        "OpenCL alsa alternatives apparmor* apt asound.conf ca-certificates* cni containerd \
         containers cron* crypto-policies crypttab dbus-1 debian_version default dnf docker \
         environment fonts fstab group grub.d gshadow host.conf hostid hostname hosts init.d issue \
         krb5* ld.so* locale* localtime login.defs lvm machine-* mdadm* mime.types modprobe.d \
         modules* mtab netplan network NetworkManager nsswitch.conf pam.d passwd pki profile* \
         protocols pulse pve resolv.conf security selinux services shadow ssh ssl sssd stead subgid \
         subuid sudoers* sysconfig sysctl* systemd timezone udev vulkan X11 yum* zfs",
    ),
    ("/usr/local/share", SHARED_DATA),
    ("/usr/share", SHARED_DATA),
    ("/usr/local", PROGRAMS),
    ("/usr/lib", LIBRARIES),
    ("/usr", PROGRAMS),
    ("/lib", LIBRARIES),
    ("/var/lib/dbus", "*"),
    ("/var/log", "*"),
];
const PROGRAMS: &str = "bin cuda* include lib lib32 lib64 libexec nvidia sbin src";
const SHARED_DATA: &str = "X11 alsa ca-certificates dbus-1 dict doc fontconfig fonts glvnd hwdata \
    i18n icons libdrm locale man mime misc nvidia pki terminfo themes vulkan zoneinfo*";
const LIBRARIES: &str = "aarch64-* arm-* debug dri firmware jvm locale modules nvidia* python* \
    security ssl systemd udev wsl x86_64-*";

/// System directories in which other programs keep their users' data.
const FOREIGN_DATA_TREES: &[&str] = &["/run/media", "/run/mount", "/var/lib/docker/volumes"];

/// Returns whether `path` belongs to the operating system.
pub fn is_system(path: &Path) -> bool {
    SYSTEM_TREES.iter().any(|tree| path.starts_with(tree))
        || SYSTEM_DIRS.iter().any(|dir| path == Path::new(dir))
}

/// Returns whether `path` is one of the system's own, such as `/etc/passwd`. A restore must not
/// replace it for a task that only reads it.
pub fn is_host_file(path: &Path) -> bool {
    let found =
        SHARED_DIRS.iter().find_map(|(dir, names)| Some((path.strip_prefix(dir).ok()?, names)));
    let Some((rest, names)) = found else { return false };
    let Some(first) = rest.iter().next() else { return true };
    let first = first.to_string_lossy();
    let matches = |name: &str| {
        first == name || name.strip_suffix('*').is_some_and(|it| first.starts_with(it))
    };
    names.split(' ').any(matches)
        || first.ends_with("-release")
        || first.split('.').any(|it| it == "so")
}

/// Returns whether `path` may have an app's data, also if it is below a directory of the system.
pub fn holds_data(path: &Path, is_written: bool) -> bool {
    let is_below = |tree: &&str| path.parent().is_some_and(|parent| parent.starts_with(tree));
    !is_system(path)
        || FOREIGN_DATA_TREES.iter().any(is_below)
        || (is_written && ["/lib", "/usr/lib"].iter().any(is_below) && !is_host_file(path))
}
