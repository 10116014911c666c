//! The spawner: a single-threaded process from which the shims of one agent are forked.
//!
//! Executing a position-independent binary writes relocations to over 1 MB of pages. Forked shims
//! share one copy of them, and so also one random address layout, which differs from the agent's.
//!
//! ```text
//!  agent ──verb, state directory, result pipe, shim.log──► spawner
//!    │                                                        │ clone(CLONE_PARENT)
//!    │◄──PID, and later the start result, on the pipe──── shim, a child of the agent
//! ```
//!
//! The spawner starts with the first shim, and exits when the agent's end of its socket closes. It
//! has no state and reads no file of a task. A shim does nothing until it has sent its PID. A
//! request whose pipe closes without a PID can therefore be repeated, and the queued requests of a
//! dead agent start nothing.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, IoSlice, IoSliceMut, PipeReader, Read as _, Write as _};
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd, RawFd};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Stdio};
use std::sync::{Mutex, PoisonError};

use nix::errno::Errno;
use nix::sys::socket::{
    AddressFamily, ControlMessage, ControlMessageOwned, MsgFlags, SockFlag, SockType, recvmsg,
    sendmsg, socketpair,
};
use nix::unistd::{dup2_stderr, dup2_stdin, dup2_stdout};

use super::run::detach;
use crate::process::set_title;

pub(super) const VERB: &str = "spawner";
const NAME: &str = "stead-spawner";
/// A verb and a path of up to `PATH_MAX` bytes.
const MAX_REQUEST_BYTES: usize = 16 + 4096;
/// A dying spawner can lose the request that it has read, and then the retry in its queue.
const ATTEMPTS: usize = 3;

/// The agent's handle to its spawner, which is started and replaced on demand.
#[derive(Debug, Default)]
pub(super) struct Spawner(Mutex<Option<Connection>>);

impl Spawner {
    /// Forks a shim with `log` as its stderr, and returns its PID and its stdout. Blocks.
    pub(super) fn fork(
        &self,
        program: &Path,
        verb: &str,
        dir: &Path,
        log: &File,
    ) -> io::Result<(i32, PipeReader)> {
        let request = [verb.as_bytes(), dir.as_os_str().as_bytes()].join(&0);
        if request.len() > MAX_REQUEST_BYTES {
            return Err(Errno::ENAMETOOLONG.into());
        }
        for _ in 0..ATTEMPTS {
            let (mut reader, writer) = io::pipe()?;
            self.send(program, &request, [writer.as_raw_fd(), log.as_raw_fd()])?;
            drop(writer);
            let mut reply = [0; 4];
            match reader.read_exact(&mut reply).map(|()| i32::from_ne_bytes(reply)) {
                Ok(pid @ 1..) => return Ok((pid, reader)),
                Ok(errno) => return Err(io::Error::from_raw_os_error(errno.saturating_neg())),
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {}
                Err(error) => return Err(error),
            }
        }
        Err(io::Error::other(format!("the {NAME} process exited without starting a shim")))
    }

    fn send(&self, program: &Path, request: &[u8], fds: [RawFd; 2]) -> io::Result<()> {
        let mut current = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if current.as_ref().is_some_and(|connection| connection.send(request, fds).is_ok()) {
            return Ok(());
        }
        current.insert(Connection::start(program)?).send(request, fds)
    }
}

/// A spawner process, which is killed on drop.
#[derive(Debug)]
struct Connection {
    socket: OwnedFd,
    child: Child,
}

impl Connection {
    fn start(program: &Path) -> io::Result<Self> {
        let (socket, stdin) =
            socketpair(AddressFamily::Unix, SockType::SeqPacket, None, SockFlag::SOCK_CLOEXEC)?;
        let mut command = stead_sys::command::command(program);
        // The last argument reserves memory for the command lines of the shims.
        command.arg0(NAME).args(["__shim", VERB]).arg(" ".repeat(MAX_REQUEST_BYTES));
        let child = command.current_dir("/").stdin(stdin).stdout(Stdio::null()).spawn()?;
        Ok(Self { socket, child })
    }

    fn send(&self, request: &[u8], fds: [RawFd; 2]) -> io::Result<()> {
        let (data, rights) = ([IoSlice::new(request)], [ControlMessage::ScmRights(&fds)]);
        sendmsg::<()>(self.socket.as_raw_fd(), &data, &rights, MsgFlags::MSG_NOSIGNAL, None)?;
        Ok(())
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        // Fails only if the process has already exited.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

struct Request {
    /// The shim's arguments after `__shim`, separated by NUL.
    args: Vec<u8>,
    result: File,
    log: File,
}

/// `__shim spawner`. Returns once in each forked shim, with the shim's arguments. Returns `None` in
/// the spawner when the agent has exited.
pub(super) fn serve() -> io::Result<Option<Vec<OsString>>> {
    detach()?;
    set_title(c"stead-spawner", &[b"__shim", VERB.as_bytes()])?;
    // The shims inherit the cached layout, or else report the error themselves.
    drop(crate::cgroup::Layout::detect());
    while let Some(Request { args, mut result, log }) = receive()? {
        match fork_sibling() {
            Ok(0) => {
                // Closes the socket, which must not reach a task.
                dup2_stdin(File::open("/dev/null")?)?;
                dup2_stdout(&result)?;
                dup2_stderr(&log)?;
                set_title(c"stead-shim", &[b"__shim", &args])?;
                result.write_all(&std::process::id().to_ne_bytes())?;
                let words = args.split(|byte| *byte == 0);
                return Ok(Some(words.map(|word| OsStr::from_bytes(word).to_owned()).collect()));
            }
            Ok(_) => {}
            Err(errno) => result.write_all(&(-(errno as i32)).to_ne_bytes())?,
        }
    }
    Ok(None)
}

/// Reads a request from stdin. Returns `None` if the socket is closed.
#[expect(unsafe_code, reason = "takes ownership of descriptors received with SCM_RIGHTS")]
fn receive() -> io::Result<Option<Request>> {
    let mut buffer = [0; MAX_REQUEST_BYTES];
    let mut data = [IoSliceMut::new(&mut buffer)];
    let mut space = nix::cmsg_space!([RawFd; 2]);
    let message = recvmsg::<()>(0, &mut data, Some(&mut space), MsgFlags::MSG_CMSG_CLOEXEC)?;
    let length = message.bytes;
    let Some(ControlMessageOwned::ScmRights(fds)) = message.cmsgs()?.next() else {
        return Ok(None);
    };
    let fds: [RawFd; 2] = fds.try_into().map_err(|_| io::ErrorKind::InvalidData)?;
    // SAFETY: the kernel created the descriptors for this message, and they have no other owner.
    let [result, log] = fds.map(|fd| unsafe { File::from_raw_fd(fd) });
    Ok(Some(Request { args: buffer[..length].to_vec(), result, log }))
}

/// Like fork(2), but the new process is a child of the caller's parent.
#[expect(unsafe_code, reason = "clone(2) without a new stack has no safe wrapper")]
fn fork_sibling() -> nix::Result<libc::c_long> {
    let flags = libc::c_long::from(libc::CLONE_PARENT | libc::SIGCHLD);
    let null = std::ptr::null_mut::<libc::c_void>();
    // SAFETY: the child gets a copy of the memory. The caller is single-threaded, so no lock is
    // held. glibc's cached thread ID is stale in the child, as in the children of libcontainer. That
    // affects only calls that address a thread by its `pthread_t`, and a shim has no threads.
    Errno::result(unsafe { libc::syscall(libc::SYS_clone, flags, null, null, null, null) })
}
