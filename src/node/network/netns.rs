//! Named network namespaces. Each is bind-mounted on a file, so that it persists without a process.

use std::fs::File;
use std::io;
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::statfs::{FsType, fstatfs};

use super::link::RouteSocket;
use super::sysctl;

/// `NSFS_MAGIC` from `linux/magic.h`.
const NSFS: FsType = FsType(0x6e73_6673);

/// Sysctls set before any link exists, so that new links inherit them.
///
/// Router advertisements from neighbours on the bridge must not change routes. Duplicate address
/// detection is unnecessary because the agent assigns all addresses. As in Docker, ports below 1024
/// need no privilege.
const SYSCTLS: [(&str, &str); 5] = [
    (sysctl::TCP_MIGRATE_REQ, "1"),
    ("net/ipv6/conf/default/accept_ra", "0"),
    ("net/ipv6/conf/default/accept_dad", "0"),
    ("net/ipv6/conf/all/accept_dad", "0"),
    ("net/ipv4/ip_unprivileged_port_start", "0"),
];

/// A namespace that is ready for its link.
#[derive(Debug)]
pub(crate) struct NewNetns {
    /// Keeps the namespace alive, and identifies it when a link is created in it.
    pub(crate) namespace: File,
    /// An rtnetlink connection inside the namespace.
    pub(crate) links: RouteSocket,
}

/// Creates a namespace at `path` with its loopback up. It belongs to the user namespace `owner`, or
/// else to the agent's. Cleans up on failure.
pub(crate) fn create(path: &Path, owner: Option<&File>) -> io::Result<NewNetns> {
    persist(prepare(owner)?, path)
}

/// Like [`create`], without a name. The kernel destroys the namespace when the result is dropped or
/// the agent dies.
pub(crate) fn prepare(owner: Option<&File>) -> io::Result<NewNetns> {
    let configure = || -> io::Result<NewNetns> {
        // As in Docker, `ping` needs no raw socket.
        let groups = stead_sys::user_namespace::ping_group_range();
        let ping = ("net/ipv4/ping_group_range", groups.as_str());
        for (key, value) in std::iter::once(ping).chain(SYSCTLS) {
            // Best effort: some keys are missing without IPv6, and none is essential.
            std::fs::write(Path::new("/proc/sys").join(key), value).unwrap_or_default();
        }
        let mut links = RouteSocket::open()?;
        links.up(super::link::LOOPBACK)?;
        Ok(NewNetns { namespace: File::open("/proc/thread-self/ns/net")?, links })
    };
    match owner {
        Some(owner) => inside(stead_sys::new_namespace::network(owner)?, configure),
        None => in_new_namespace(configure),
    }
}

/// Mounts a prepared namespace on the new file `path`. Cleans up on failure.
pub(crate) fn persist(prepared: NewNetns, path: &Path) -> io::Result<NewNetns> {
    if let Some(parent) = path.parent() {
        std::fs::create_dir_all(parent)?;
    }
    File::create_new(path)?;
    let (source, none) = (stead_sys::mount_table::fd_path(&prepared.namespace), None::<&str>);
    mount(Some(&source), path, none, MsFlags::MS_BIND, none)
        .inspect_err(|_| delete(path).unwrap_or_default())?;
    Ok(prepared)
}

/// Opens an existing namespace to give it a new link.
pub(crate) fn reopen(path: &Path) -> io::Result<NewNetns> {
    let namespace = open(path)?;
    Ok(NewNetns { links: inside(namespace.try_clone()?, RouteSocket::open)?, namespace })
}

/// Opens a namespace. Fails if the file is not a namespace mount.
pub(crate) fn open(path: &Path) -> io::Result<File> {
    let file = File::open(path)?;
    if fstatfs(&file)?.filesystem_type() != NSFS {
        return Err(io::Error::new(io::ErrorKind::NotFound, "the file is not a namespace"));
    }
    Ok(file)
}

/// Unmounts and removes the namespace file if it exists. The kernel destroys the namespace and its
/// links when its last process exits.
pub(crate) fn delete(path: &Path) -> io::Result<()> {
    loop {
        match umount2(path, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW) {
            // Repeat, in case it was mounted more than once.
            Ok(()) => {}
            Err(nix::errno::Errno::EINVAL | nix::errno::Errno::ENOENT) => break,
            Err(errno) => return Err(errno.into()),
        }
    }
    match std::fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        done => done,
    }
}

/// Lists the namespace files in `directory`. Returns an empty list if it does not exist.
pub(crate) fn names(directory: &Path) -> io::Result<Vec<String>> {
    let entries = match std::fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

/// Runs `work` on a temporary thread inside `namespace`.
pub(crate) fn inside<T: Send + 'static>(
    namespace: File,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    in_fresh_thread(move || {
        setns(namespace.as_fd(), CloneFlags::CLONE_NEWNET)?;
        work()
    })
}

/// Runs `work` on a temporary thread inside a new namespace.
pub(crate) fn in_new_namespace<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    in_fresh_thread(move || {
        unshare(CloneFlags::CLONE_NEWNET)?;
        work()
    })
}

/// A thread that has changed namespace cannot be reused, so this always spawns a new one and never
/// uses the runtime's.
fn in_fresh_thread<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let thread = std::thread::Builder::new().name("netns".to_owned()).spawn(work)?;
    thread.join().map_err(|_| io::Error::other("the namespace thread panicked"))?
}

/// Returns the path of the named namespace.
pub(crate) fn path(directory: &Path, name: &str) -> PathBuf {
    directory.join(name)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn a_prepared_namespace_gets_its_name_later() {
        if !nix::unistd::geteuid().is_root() {
            return;
        }
        let (dir, prepared) = (tempfile::tempdir().unwrap(), prepare(None).unwrap());
        let (file, inode) = (dir.path().join("a"), prepared.namespace.metadata().unwrap().ino());
        drop(persist(prepared, &file).unwrap());
        let mut named = reopen(&file).unwrap();
        delete(&file).unwrap();
        assert_eq!(named.namespace.metadata().unwrap().ino(), inode);
        assert!(named.links.find("lo").unwrap().unwrap().is_up);
    }
}
