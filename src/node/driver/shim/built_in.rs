//! The operations that the exec helper performs itself, so that an image needs no `tar` or `ps`.

use std::fs::File;
use std::io::{self, BufWriter, Read, Write};
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::path::Path;

use nix::sys::resource::{Resource, setrlimit};

use super::state_files::{Task, Workload};
use super::wire::{FrameHeader, FrameType};
use super::{processes, run};
use crate::Operation;
use crate::container::userns::{Namespace, hints};
use crate::container::{exec_options, rootfs};
use crate::copy::{self, Destination, Ownership};
use crate::error::failed_to;

/// Limits the memory that the names in an archive can take.
const MAX_HEAP_BYTES: u64 = 256 << 20;
const CHUNK_BYTES: usize = 64 << 10;

/// Opens the root of the container whose main process is `pid`. For a copy, this process enters the
/// container's user namespace, where files have the owners that the container sees.
pub(super) fn open_running(task: &Task, pid: i32, operation: &Operation) -> Result<File, String> {
    let root =
        File::open(format!("/proc/{pid}/root")).map_err(failed_to("open the task's root"))?;
    if let Workload::Container(plan) = &task.workload
        && !matches!(operation, Operation::Processes)
        && let Some(namespace) = Namespace::of_running(plan, &task.context.dirs.state)?
    {
        namespace.become_root().map_err(failed_to("enter the user namespace"))?;
    }
    Ok(root)
}

/// Performs `operation` on the container whose files are at `root`. An error goes to stderr.
pub(super) fn serve(
    mut socket: &UnixStream,
    task: &Task,
    root: &Path,
    operation: &Operation,
) -> io::Result<()> {
    run::ignore_signals()?;
    // A lower limit of the agent stays in effect.
    setrlimit(Resource::RLIMIT_DATA, MAX_HEAP_BYTES, MAX_HEAP_BYTES).unwrap_or_default();
    socket.write_all(&FrameHeader::frame(FrameType::Started, &[]))?;
    let result = perform(Frames { socket, unread: 0, is_closed: false }, task, root, operation);
    if let Err(error) = &result {
        socket
            .write_all(&FrameHeader::frame(FrameType::Stderr, describe(error, task).as_bytes()))?;
    }
    let code = i32::from(result.is_err());
    socket.write_all(&FrameHeader::frame(FrameType::Exited, &code.to_le_bytes()))
}

/// In the container's user namespace, a copy can neither read nor set an owner that it lacks.
fn describe(error: &io::Error, task: &Task) -> String {
    let Workload::Container(plan) = &task.workload else { return error.to_string() };
    let has_entered = plan.extras.user_namespace.as_ref().is_some_and(|it| it.namespace.is_ok())
        && stead_sys::user_namespace::is_active();
    if has_entered
        && matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::InvalidInput)
    {
        return format!("{error}; the user namespace may lack the owner; {}", hints::OPT_OUT);
    }
    error.to_string()
}

fn perform(
    mut frames: Frames<'_>,
    task: &Task,
    root: &Path,
    operation: &Operation,
) -> io::Result<()> {
    let dir = File::open(root)?;
    match operation {
        Operation::Processes => {
            let rows = processes::rows(&run::cgroup_of(task)?.pids());
            frames.write_all(&serde_json::to_vec(&rows)?)
        }
        Operation::Read { path, follows_link } => {
            let out = BufWriter::with_capacity(CHUNK_BYTES, frames);
            copy::pack(dir.as_fd(), path, *follows_link, out)
        }
        Operation::Write { path, is_single, is_for_user } => {
            let ownership = if *is_for_user { user(task, root)? } else { Ownership::Archive };
            let resolved = rootfs::resolve_symlinks(dir.as_fd(), path.as_ref())?;
            let end = if path.ends_with('/') || path.ends_with("/.") { "/" } else { "" };
            let path = &format!("{}{end}", resolved.display());
            let destination =
                Destination { root: dir.as_fd(), path, is_single: *is_single, ownership };
            copy::unpack(destination, &mut frames)?;
            // The sender must not fail on the padding after the archive.
            io::copy(&mut frames, &mut io::sink()).map(drop)
        }
        Operation::Exec(..) | Operation::Attach => Err(io::ErrorKind::Unsupported.into()),
    }
}

fn user(Task { context, workload }: &Task, root: &Path) -> io::Result<Ownership> {
    let name = context.user.as_ref().or_else(|| Some(&context.image.as_ref()?.user));
    let (Workload::Container(plan), Some(name)) = (workload, name.filter(|it| !it.is_empty()))
    else {
        return Ok(Ownership::Archive);
    };
    let ids = exec_options::identity(root, plan, name).map_err(io::Error::other)?;
    Ok(Ownership::Fixed { uid: ids.uid, gid: ids.gid })
}

/// The session's stdin and stdout. A disconnect is an error, not the end of the input.
struct Frames<'a> {
    socket: &'a UnixStream,
    /// Remaining bytes of the current frame.
    unread: usize,
    is_closed: bool,
}

impl Read for Frames<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.unread == 0 && !self.is_closed {
            let mut head = [0; FrameHeader::SIZE];
            self.socket.read_exact(&mut head)?;
            match FrameHeader::parse(head)? {
                FrameHeader { tag: FrameType::Stdin, length } => self.unread = length,
                FrameHeader { tag: FrameType::StdinEnd, .. } => self.is_closed = true,
                _ => return Err(io::ErrorKind::InvalidData.into()),
            }
        }
        let count = buffer.len().min(self.unread);
        self.socket.read_exact(&mut buffer[..count])?;
        self.unread -= count;
        Ok(count)
    }
}

impl Write for Frames<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let bytes = &bytes[..bytes.len().min(CHUNK_BYTES)];
        self.socket.write_all(&FrameHeader::frame(FrameType::Stdout, bytes)).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
