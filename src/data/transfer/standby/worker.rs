//! The child process of one side of a standby copy. It exits when its input closes.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::mpsc;

use nix::errno::Errno;
use stead_sys::fs::anonymous_file;
use stead_sys::tree::located;

use super::stage::{self, Stage};
use super::{Command, Reply, Summary, log};
use crate::message::{Frame, Header, Message};
use crate::output::Output;
use crate::sender::Sender;

type Emit<'a> = &'a mut dyn FnMut(Frame<Reply>) -> io::Result<()>;

/// Runs the child process.
pub fn main() -> ExitCode {
    crate::worker::process(Header::frame::<Command>, run)
}

fn run(requests: &mpsc::Receiver<Frame<Command>>, mut output: &File) {
    let mut emit = |frame: Frame<Reply>| {
        let (header, payload) = frame.encode()?;
        output.write_all(&header)?;
        output.write_all(&payload)
    };
    let mut worker = Worker::default();
    if let Err(error) = requests.iter().try_for_each(|request| worker.serve(request, &mut emit)) {
        if let Some(stage) = worker.stage {
            stage.abandon();
        }
        // A failure means that the agent has exited, which ends this process too.
        drop(emit(Frame::Control(Reply::Failed(error.to_string()))));
    }
}

#[derive(Debug, Default)]
pub(super) struct Worker {
    sender: Option<Sender>,
    stage: Option<Stage>,
}

impl Worker {
    pub(super) fn serve(&mut self, request: Frame<Command>, emit: Emit<'_>) -> io::Result<()> {
        let mut summary = Summary::default();
        match (request, &mut self.sender, &mut self.stage) {
            (Frame::Records(records), Some(sender), _) => return sender.adopt(&records),
            (Frame::Records(records), _, Some(stage)) => return stage.add(&records),
            (Frame::Control(Command::Follow(paths)), None, None) => {
                summary.sizes = self.sender.insert(Sender::open(&paths)?).measure()?;
            }
            (Frame::Control(Command::Scan), Some(sender), _) => {
                let outcome = sender.pass(false, &mut |message| forward(message, emit))?;
                summary.bytes = outcome.bytes;
                summary.is_idle = outcome.changed == 0;
                summary.is_settled = outcome.unsettled == 0;
            }
            (Frame::Control(Command::Cut(dir)), Some(sender), _) => {
                summary = cut(sender, &dir, emit)?;
            }
            (Frame::Control(Command::Stage(dirs)), None, None) => {
                self.stage = Some(Stage::open(&dirs)?);
            }
            (Frame::Control(Command::List), _, Some(stage)) => {
                stage.list(Output::new(&mut |message| forward(message, emit)))?;
            }
            (Frame::Control(Command::Prepare), _, Some(stage)) => {
                stage.prepare()?;
                self.stage = None;
            }
            (Frame::Control(Command::Apply(dirs)), None, None) => {
                summary.damage = apply(&dirs)?;
            }
            _ => return Err(io::Error::other("unexpected request")),
        }
        emit(Frame::Control(Reply::Done(summary)))
    }
}

/// Returns [`Summary::damage`].
fn apply(dirs: &[PathBuf]) -> io::Result<Option<String>> {
    use io::ErrorKind::{InvalidData, NotFound, UnexpectedEof};
    for dir in dirs {
        let Err(error) = stage::apply(dir) else { continue };
        let is_damage = matches!(error.kind(), InvalidData | NotFound | UnexpectedEof)
            || error.raw_os_error().map(Errno::from_raw) == Some(Errno::EIO);
        let error = located(dir, &error);
        return if is_damage { Ok(Some(error.to_string())) } else { Err(error) };
    }
    Ok(None)
}

fn forward(message: Message, emit: Emit<'_>) -> io::Result<()> {
    match message {
        Message::Records(records) => emit(Frame::Records(records)),
        Message::Control(_) => Ok(()),
    }
}

/// Runs a pass whose duration does not depend on the reader of its records.
fn cut(sender: &mut Sender, dir: &Path, emit: Emit<'_>) -> io::Result<Summary> {
    let spool = anonymous_file(dir).map_err(|error| located(dir, &error))?;
    let outcome = sender.pass(true, &mut |message| {
        let Message::Records(records) = message else { return Ok(()) };
        log::check_space(dir, records.len() as u64)?;
        log::append(&spool, &records)
    })?;
    let conflict = sender.check_unwritten().err().map(|error| error.to_string());
    emit(Frame::Control(Reply::Spooled))?;
    log::end(&spool)?;
    log::read(&spool, &mut |records| emit(Frame::Records(records)))?;
    Ok(Summary { bytes: outcome.bytes, conflict, ..Summary::default() })
}
