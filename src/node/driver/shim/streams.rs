//! A task's output FIFOs, which outlive individual shims, and the pumps that copy them into the
//! rotated logs.

use std::fs::File;
use std::io::{self, ErrorKind, Read as _};
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::fcntl::{FcntlArg, OFlag, fcntl, open};
use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};
use nix::sys::stat::{Mode, fchmod};
use nix::unistd::{mkfifo, pipe2};

use crate::context::TaskContext;
use crate::logs::Stream;
use crate::logs::rotate::{Policy, Writer};

/// Lets a process reopen a pipe as `/dev/stdout`, whichever user it has become. Others cannot reach
/// the pipe: the state directory is private, and `/proc/<pid>/fd` requires permission to trace.
const REOPENABLE: Mode = Mode::from_bits_truncate(0o666);
/// Amount of a stream's latest output that is kept to diagnose a failure.
const TAIL_BYTES: usize = 1024;

/// The write ends passed to the task.
pub(super) struct Output {
    pub stdout: OwnedFd,
    pub stderr: OwnedFd,
}

/// Both ends of a task's output.
pub(super) struct Streams {
    pub pumps: Vec<Pump>,
    /// Passed to the task and then closed in the shim.
    output: Option<Output>,
    /// Write end of an interactive task's stdin. Only an attached session writes to it.
    pub stdin_writer: Option<OwnedFd>,
    /// Lists the pipes in the order in which they were written, which poll(2) does not report.
    writes: Option<Epoll>,
}

impl Streams {
    fn new(pumps: Vec<Pump>, output: Option<Output>) -> Self {
        let writes = Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC).ok().filter(|epoll| {
            let event = |at| EpollEvent::new(EpollFlags::EPOLLIN | EpollFlags::EPOLLET, at);
            pumps.iter().zip(0..).all(|(pump, at)| epoll.add(pump.fd(), event(at)).is_ok())
        });
        Self { pumps, output, stdin_writer: None, writes }
    }

    /// Copies one buffer of each stream that was written, starting with the one that was written
    /// first. Returns for each pump whether it was read.
    pub(super) fn copy_in_order(&mut self, buffer: &mut [u8]) -> [bool; 2] {
        let mut is_read = [false; 2];
        let (Some(writes), 2) = (&self.writes, self.pumps.len()) else { return is_read };
        let mut events = [EpollEvent::empty(); 2];
        let count = writes.wait(&mut events, EpollTimeout::ZERO).unwrap_or(0);
        for event in &events[..count] {
            let at = usize::from(event.data() == 1);
            is_read[at] = self.pumps[at].copy_once(buffer);
        }
        is_read
    }

    /// Creates the FIFOs and opens both ends. Uses `/dev/null` if logs are disabled.
    pub(super) fn create(context: &TaskContext) -> io::Result<Self> {
        if context.logs.disabled {
            let output = Output { stdout: null()?, stderr: null()? };
            return Ok(Self::new(Vec::new(), Some(output)));
        }
        let (out, stdout) = Pump::create(context, Stream::Stdout)?;
        let (err, stderr) = Pump::create(context, Stream::Stderr)?;
        let output = Some(Output { stdout, stderr });
        Ok(Self::new(vec![out, err], output))
    }

    /// Reopens the FIFOs of a running task.
    pub(super) fn reopen(context: &TaskContext) -> Self {
        let streams = [Stream::Stdout, Stream::Stderr];
        let open = |stream| Pump::open(context, stream).ok().filter(|_| !context.logs.disabled);
        Self::new(streams.into_iter().filter_map(open).collect(), None)
    }

    /// Takes the task's write ends. Can be called only once.
    pub(super) fn take_output(&mut self) -> Result<Output, String> {
        self.output.take().ok_or_else(|| "the task's output was already taken".to_owned())
    }

    /// Returns the task's stdin: `/dev/null`, or an empty pipe that stays open while the shim
    /// lives.
    pub(super) fn input(&mut self, stays_open: bool) -> io::Result<OwnedFd> {
        if !stays_open {
            return null();
        }
        let (input, stdin_writer) = pipe()?;
        self.stdin_writer = Some(stdin_writer);
        Ok(input)
    }

    /// Reads from a terminal instead of the FIFOs. All output goes to the stdout log.
    pub(super) fn read_terminal(&mut self, terminal: OwnedFd) {
        self.pumps.truncate(1);
        let _ = fcntl(&terminal, FcntlArg::F_SETFL(OFlag::O_NONBLOCK));
        let fifo = File::from(terminal);
        match self.pumps.first_mut() {
            Some(pump) => pump.fifo = fifo,
            // Read the terminal even with logs disabled, or the task would block on it.
            None => self.pumps.push(Pump { fifo, log: None, tail: Vec::new() }),
        }
    }
}

pub(super) fn null() -> io::Result<OwnedFd> {
    Ok(open("/dev/null", OFlag::O_RDWR | OFlag::O_CLOEXEC, Mode::empty())?)
}

/// Returns the read and write ends of a pipe for a standard stream.
pub(super) fn pipe() -> io::Result<(OwnedFd, OwnedFd)> {
    let (reader, writer) = pipe2(OFlag::O_CLOEXEC)?;
    fchmod(&reader, REOPENABLE)?;
    Ok((reader, writer))
}

/// Opens read ends for the agent to hold without reading. If the shim and the task die together,
/// the buffered output survives for the adopting shim.
pub(crate) fn hold(state: &Path) -> Vec<OwnedFd> {
    let flags = OFlag::O_RDONLY | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC;
    let streams = [Stream::Stdout, Stream::Stderr];
    let held = streams.map(|stream| open(&fifo_path(state, stream), flags, Mode::empty()).ok());
    held.into_iter().flatten().collect()
}

/// Copies one stream from its FIFO to its log.
pub(super) struct Pump {
    fifo: File,
    /// `None` if the log cannot be written. The output is then discarded so that the task does not
    /// block.
    log: Option<Writer>,
    /// The last [`TAIL_BYTES`] of output.
    pub tail: Vec<u8>,
}

fn fifo_path(state: &Path, stream: Stream) -> PathBuf {
    state.join(format!("{}.fifo", stream.name()))
}

impl Pump {
    fn create(context: &TaskContext, stream: Stream) -> io::Result<(Self, OwnedFd)> {
        let path = fifo_path(&context.dirs.state, stream);
        match mkfifo(&path, Mode::S_IRUSR | Mode::S_IWUSR) {
            Ok(()) | Err(Errno::EEXIST) => {}
            Err(errno) => return Err(errno.into()),
        }
        let pump = Self::open(context, stream)?;
        // Open read-write: a writer that is also a reader never gets SIGPIPE.
        let end = open(&path, OFlag::O_RDWR | OFlag::O_CLOEXEC, Mode::empty())?;
        fchmod(&end, REOPENABLE)?;
        Ok((pump, end))
    }

    fn open(context: &TaskContext, stream: Stream) -> io::Result<Self> {
        let flags = OFlag::O_RDONLY | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC;
        let fifo = open(&fifo_path(&context.dirs.state, stream), flags, Mode::empty())?;
        let policy = Policy {
            max_files: context.logs.max_files.into(),
            max_file_size: u64::from(context.logs.max_file_size_mb) << 20,
        };
        let log = Writer::open(&context.dirs.logs, &context.task, stream, policy).ok();
        let log = log.map(|log| log.with_times(&context.dirs.logs));
        Ok(Self { fifo: File::from(fifo), log, tail: Vec::new() })
    }

    pub(super) fn fd(&self) -> BorrowedFd<'_> {
        self.fifo.as_fd()
    }

    /// Copies at most one buffer of output. Returns `false` at end of stream.
    pub(super) fn copy_once(&mut self, buffer: &mut [u8]) -> bool {
        match self.fifo.read(buffer) {
            Ok(0) => false,
            Ok(count) => {
                self.record(&buffer[..count]);
                true
            }
            Err(error) => matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted),
        }
    }

    fn record(&mut self, bytes: &[u8]) {
        if let Some(log) = &mut self.log {
            // Drop output on a full disk instead of failing the task.
            drop(log.write(bytes));
        }
        self.tail.extend_from_slice(&bytes[bytes.len().saturating_sub(TAIL_BYTES)..]);
        self.tail.drain(..self.tail.len().saturating_sub(TAIL_BYTES));
    }

    /// Copies all output that remains in the pipe.
    pub(super) fn drain(&mut self, buffer: &mut [u8]) {
        loop {
            match self.fifo.read(buffer) {
                Ok(0) => return,
                Ok(count) => self.record(&buffer[..count]),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(_) => return,
            }
        }
    }
}
