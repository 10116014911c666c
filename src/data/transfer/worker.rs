//! The child process that sends or receives trees. It exchanges [`crate::message`]s with its agent on
//! its standard streams, and exits when its input closes.

use std::fs::File;
use std::io::{self, Read, Write as _};
use std::os::fd::AsFd as _;
use std::process::ExitCode;
use std::sync::mpsc;

use nix::fcntl::{FcntlArg, fcntl};

use crate::message::{Control, HEADER_BYTES, Header, Message};
use crate::receiver::Receiver;
use crate::sender::Sender;

/// The first argument of the child process.
pub const VERB: &str = "__transfer";

/// Messages that are read ahead, so that the network and the disk work at the same time.
const QUEUED_MESSAGES: usize = 4;
const PIPE_BYTES: i32 = 1 << 20;
const STACK_BYTES: usize = 8 << 20;

/// Runs the child process. Its further arguments are paths that are not a part of any tree.
pub fn main() -> ExitCode {
    stead_sys::tree::hide(std::env::args_os().skip(2));
    process(Header::message, run)
}

/// Reads requests until the input closes, while a thread runs them and writes to the output.
pub(crate) fn process<T: Send + 'static>(
    decode: fn(Header, Vec<u8>) -> io::Result<T>,
    run: fn(&mpsc::Receiver<T>, &File),
) -> ExitCode {
    // `Stdout` would search the records for line ends.
    let Ok(output) = io::stdout().as_fd().try_clone_to_owned().map(File::from) else {
        return ExitCode::FAILURE;
    };
    for pipe in [io::stdin().as_fd(), io::stdout().as_fd()] {
        // A small pipe only costs more context switches.
        fcntl(pipe, FcntlArg::F_SETPIPE_SZ(PIPE_BYTES)).unwrap_or_default();
    }
    let (requests, received) = mpsc::sync_channel(QUEUED_MESSAGES);
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
    if thread.spawn(move || run(&received, &output)).is_err() {
        return ExitCode::FAILURE;
    }
    let mut input = io::stdin().lock();
    let mut next = || read(&mut input).and_then(|(header, payload)| decode(header, payload));
    while next().is_ok_and(|message| requests.send(message).is_ok()) {}
    ExitCode::SUCCESS
}

fn read(input: &mut impl Read) -> io::Result<(Header, Vec<u8>)> {
    let mut header = [0; HEADER_BYTES];
    input.read_exact(&mut header)?;
    let header = Header::decode(header)?;
    let mut payload = vec![0; header.length];
    input.read_exact(&mut payload)?;
    Ok((header, payload))
}

fn run(requests: &mpsc::Receiver<Message>, mut output: &File) {
    let mut emit = |message: Message| {
        let (header, payload) = message.encode()?;
        output.write_all(&header)?;
        output.write_all(&payload)
    };
    if let Err(error) = serve(requests, &mut emit) {
        // A failure means that the agent has exited, which ends this process too.
        drop(emit(Message::Control(Control::Failed(error.to_string()))));
    }
}

fn serve(
    requests: &mpsc::Receiver<Message>,
    emit: &mut dyn FnMut(Message) -> io::Result<()>,
) -> io::Result<()> {
    let (mut sender, mut receiver): (Option<Sender>, Option<Receiver>) = (None, None);
    for request in requests {
        let response = match (request, &mut sender, &mut receiver) {
            (Message::Control(Control::Send(paths)), None, None) => {
                Control::Sizes(sender.insert(Sender::open(&paths)?).measure()?)
            }
            (Message::Control(Control::Receive(paths)), None, None) => {
                receiver = Some(Receiver::open(&paths)?);
                Control::Ready
            }
            (Message::Control(Control::Pass { is_final }), Some(sender), _) => {
                Control::Sent(sender.pass(is_final, emit)?.sent)
            }
            (Message::Control(Control::Verify), Some(sender), _) => {
                Control::Digest(sender.verify()?)
            }
            (Message::Control(Control::Verify), _, Some(receiver)) => {
                Control::Digest(receiver.verify()?)
            }
            (Message::Records(records), _, Some(receiver)) => {
                receiver.apply(&records)?;
                continue;
            }
            _ => return Err(io::Error::other("unexpected request")),
        };
        emit(Message::Control(response))?;
    }
    Ok(())
}
