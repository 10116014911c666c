//! The worker's side of the protocol.

use std::env::ArgsOs;
use std::fs::File;
use std::io::{self, BufRead as _, Read as _, StdinLock, Write as _};
use std::os::fd::AsFd as _;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::memfd::{MFdFlags, memfd_create};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::limits;
use super::protocol::{Event, Input, Mode, Open, Request};
use crate::error::{EngineError, Failure, Result};
use crate::repository::{Meter, Repository};

/// Runs the worker. The argument is the memory limit in MB.
pub fn main(mut args: ArgsOs) -> ExitCode {
    let Some(limit_mb) = args.next().and_then(|word| word.to_str()?.parse().ok()) else {
        return ExitCode::FAILURE;
    };
    // A panic in one thread of a pipeline would leave the others waiting.
    std::panic::set_hook(Box::new(|panic| {
        drop(io::stderr().write_all(panic.to_string().as_bytes()));
        std::process::abort();
    }));
    let started = limits::apply(limit_mb)
        .and_then(|()| std::thread::Builder::new().name("parent".into()).spawn(die_with_parent));
    if let Err(error) = started {
        respond::<()>(Err(EngineError::local("start the backup worker", error)));
        return ExitCode::FAILURE;
    }
    if serve(&mut io::stdin().lock()).is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Kills the process when stdin's other end closes. `PR_SET_PDEATHSIG` would fire as soon as the
/// parent's spawning thread exits.
fn die_with_parent() {
    let stdin = io::stdin();
    let mut pipe = [PollFd::new(stdin.as_fd(), PollFlags::empty())];
    while poll(&mut pipe, PollTimeout::NONE) == Err(Errno::EINTR) {}
    nix::sys::signal::raise(nix::sys::signal::Signal::SIGKILL).unwrap_or_default();
}

fn serve(stdin: &mut StdinLock<'_>) -> io::Result<()> {
    let open: Open = receive(stdin)?;
    let meter = Meter::new(|progress| emit(&Event::Progress(progress), &[]));
    if open.mode == Mode::Test {
        respond(Repository::test(&open, meter));
        return Ok(());
    }
    let mut repository = match Repository::open(&open, Arc::clone(&meter)) {
        Ok((repository, opened)) => {
            respond(Ok(opened));
            repository
        }
        Err(error) => {
            respond::<()>(Err(error));
            return Ok(());
        }
    };
    loop {
        let request = receive(stdin)?;
        repository.begin();
        match request {
            Request::Close => return Ok(()),
            Request::Probe => respond(repository.probe()),
            Request::Save { label, source } => respond(repository.save(&label, &source)),
            Request::BeginCapture(volumes) => respond(repository.begin_capture(&volumes)),
            Request::StageCapture => respond(repository.stage_capture()),
            Request::FinishCapture => respond(repository.finish_capture()),
            Request::SaveStream { label, in_memory } => {
                let file = spool(stdin, spool_file(in_memory, open.cache_dir.as_deref()))?;
                respond(file.and_then(|file| repository.save_file(&label, &file)));
            }
            Request::Snapshots => respond(repository.snapshots()),
            Request::Dump { snapshot, path, limit } => {
                let output = |bytes: &[u8]| emit(&Event::Data(bytes.len()), bytes);
                respond(repository.dump(&snapshot, &path, limit, output));
            }
            Request::Restore { snapshot, path, destination, omit_damaged } => {
                respond(repository.restore(&snapshot, &path, &destination, omit_damaged, None));
            }
            Request::Compare { patch, volume, keep } => {
                respond(repository.compare(&patch, volume.as_deref(), &keep));
            }
            Request::AddToPatch { snapshot, path, tree, addition } => {
                respond(repository.add_to_patch(&snapshot, &path, &tree, &addition));
            }
            Request::Census { after, before, earlier } => {
                respond(repository.census(&after, &before, earlier.as_deref()));
            }
            Request::ListFiles { snapshot, path } => {
                respond(repository.list_files(&snapshot, &path));
            }
            Request::ListPage { at, after } => respond(repository.list_page(&at, &after)),
            Request::Export(at) => {
                // The buffer must be dropped before the response is sent.
                let exported = repository.export(&at, &mut io::BufWriter::new(DataEvents));
                respond(exported);
            }
            Request::Roots { snapshots } => respond(repository.roots(&snapshots)),
            Request::Repair => respond(repository.repair()),
            Request::Forget { snapshots } => respond(repository.forget(&snapshots)),
            Request::Prune(options) => respond(repository.prune(options)),
            Request::Check { percent } => respond(repository.check(percent)),
        }
    }
}

fn receive<T: DeserializeOwned>(stdin: &mut StdinLock<'_>) -> io::Result<T> {
    let mut line = Vec::new();
    stdin.read_until(b'\n', &mut line)?;
    Ok(stead_sys::json::from_slice(&line)?)
}

/// Errors are ignored: without a parent, the process is about to be killed.
fn emit(event: &Event, payload: &[u8]) {
    let mut line = serde_json::to_vec(event).unwrap_or_default();
    line.push(b'\n');
    let mut out = io::stdout().lock();
    drop(out.write_all(&line).and_then(|()| out.write_all(payload)).and_then(|()| out.flush()));
}

/// Sends each write as an event.
struct DataEvents;

impl io::Write for DataEvents {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        emit(&Event::Data(bytes.len()), bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn respond<T: Serialize>(result: Result<T>) {
    let value = result.and_then(|value| {
        serde_json::to_value(value).map_err(|error| EngineError::new(Failure::Other, error))
    });
    emit(&value.map_or_else(|error| Event::Failed(limits::attribute(error)), Event::Done), &[]);
}

fn spool_file(in_memory: bool, cache_dir: Option<&Path>) -> io::Result<File> {
    if in_memory {
        return Ok(memfd_create(c"backup", MFdFlags::MFD_CLOEXEC)?.into());
    }
    stead_sys::fs::anonymous_file(cache_dir.unwrap_or_else(|| Path::new("/tmp")))
}

/// Copies a stream into `file`. The stream is consumed even if the file fails.
fn spool(stdin: &mut StdinLock<'_>, mut file: io::Result<File>) -> io::Result<Result<File>> {
    let mut buffer = Vec::new();
    loop {
        match receive(stdin)? {
            Input::Data(length) => {
                buffer.clear();
                stdin.by_ref().take(length).read_to_end(&mut buffer)?;
                file = file.and_then(|mut file| file.write_all(&buffer).map(|()| file));
            }
            Input::End => {
                return Ok(file.map_err(|error| EngineError::local("buffer the data", error)));
            }
            Input::Abort(cause) => return Ok(Err(EngineError::local("read the data", cause))),
        }
    }
}
