//! Creates user namespaces, and network namespaces that they own.
//!
//! A process with threads cannot enter a user namespace. Each function therefore runs a child that
//! shares this process's memory and descriptors and exits at once, which costs as much as a thread.

use std::fs::{self, File};
use std::io;

use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::sched::{CloneFlags, clone, setns, unshare};
use nix::sys::stat::Mode;
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;

const STACK_BYTES: usize = 64 << 10;

/// Creates a user namespace whose users and groups from 0 are `count` host IDs from `first_id`.
pub fn user(first_id: u32, count: u32) -> io::Result<File> {
    let child = Zombie::run(CloneFlags::CLONE_NEWUSER, || ())?;
    for map in ["uid_map", "gid_map"] {
        fs::write(format!("/proc/{}/{map}", child.0), format!("0 {first_id} {count}"))?;
    }
    File::open(format!("/proc/{}/ns/user", child.0))
}

/// Creates a network namespace in which the capabilities of the user namespace `owner` apply.
pub fn network(owner: &File) -> io::Result<File> {
    let (mut created, flags) = (Err(Errno::EINTR), OFlag::O_RDONLY | OFlag::O_CLOEXEC);
    Zombie::run(CloneFlags::empty(), || {
        created = setns(owner, CloneFlags::CLONE_NEWUSER)
            .and_then(|()| unshare(CloneFlags::CLONE_NEWNET))
            .and_then(|()| open(c"/proc/self/ns/net", flags, Mode::empty()));
    })?;
    Ok(created?.into())
}

/// A child that has exited. It keeps its user namespace until it is reaped on drop.
struct Zombie(Pid);

impl Zombie {
    /// `work` must make only system calls. The child sends no `SIGCHLD`, so no other wait reaps it.
    #[expect(unsafe_code, reason = "clone(2) with shared memory")]
    fn run(flags: CloneFlags, mut work: impl FnMut()) -> io::Result<Self> {
        let shared = CloneFlags::CLONE_VM | CloneFlags::CLONE_VFORK | CloneFlags::CLONE_FILES;
        let mut stack = vec![0; STACK_BYTES];
        let main = Box::new(|| {
            work();
            0_isize
        });
        // SAFETY: this thread is suspended until the child exits, so the child is the only user of
        // the stack, the closure and the thread-local storage. It neither allocates nor unwinds.
        Ok(Self(unsafe { clone(main, &mut stack, flags | shared, None) }?))
    }
}

impl Drop for Zombie {
    fn drop(&mut self) {
        while waitpid(self.0, Some(WaitPidFlag::__WALL)) == Err(Errno::EINTR) {}
    }
}
