//! Frame format between the agent and the exec helper: a type byte, a length and a payload.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::io;

use serde::{Deserialize, Serialize};

/// A command to run as the task's user, in the task's cgroup and namespaces.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct ExecRequest {
    /// Program and arguments. Must not be empty.
    pub command: Vec<String>,
    /// Allocates a terminal. All output then arrives on stdout.
    pub tty: bool,
    /// Initial terminal size.
    pub size: Option<TerminalSize>,
    /// Variables added to the task's environment.
    pub env: BTreeMap<String, String>,
}

/// The payload of [`FrameType::Request`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct HelperRequest {
    pub operation: crate::Operation,
    /// The container, if it does not run.
    pub stopped: Option<Box<super::state_files::Task>>,
}

/// Terminal size, in characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TerminalSize {
    pub width: u16,
    pub height: u16,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum FrameType {
    /// First frame to the helper: the request as JSON.
    Request = 1,
    Stdin = 2,
    StdinEnd = 3,
    /// Width and height as little-endian `u16`.
    Resize = 4,
    /// To the agent: the command has started.
    Started = 5,
    /// To the agent: the command failed to start. The payload is the reason.
    Failed = 6,
    Stdout = 7,
    Stderr = 8,
    /// Last frame to the agent: the exit code as a little-endian `i32`.
    Exited = 9,
}

/// A type byte followed by the payload length as a little-endian `u32`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FrameHeader {
    pub tag: FrameType,
    pub length: usize,
}

impl FrameHeader {
    pub(crate) const SIZE: usize = 5;
    /// Maximum payload size in bytes. It exceeds one pipe read because requests can be large.
    pub(crate) const MAX_PAYLOAD: usize = 1 << 20;

    pub(crate) fn parse(bytes: [u8; Self::SIZE]) -> io::Result<Self> {
        let [tag, length @ ..] = bytes;
        let tag = match tag {
            1 => FrameType::Request,
            2 => FrameType::Stdin,
            3 => FrameType::StdinEnd,
            4 => FrameType::Resize,
            5 => FrameType::Started,
            6 => FrameType::Failed,
            7 => FrameType::Stdout,
            8 => FrameType::Stderr,
            9 => FrameType::Exited,
            _ => return Err(invalid("unknown frame type")),
        };
        let length = usize::try_from(u32::from_le_bytes(length)).unwrap_or(usize::MAX);
        if length > Self::MAX_PAYLOAD {
            return Err(invalid("frame exceeds the 1 MiB limit"));
        }
        Ok(Self { tag, length })
    }

    /// Encodes a frame. Callers must keep `bytes` within [`Self::MAX_PAYLOAD`]; the excess is
    /// truncated.
    pub(crate) fn frame(tag: FrameType, bytes: &[u8]) -> Vec<u8> {
        let bytes = &bytes[..bytes.len().min(Self::MAX_PAYLOAD)];
        let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        let mut frame = Vec::with_capacity(Self::SIZE + bytes.len());
        frame.push(tag as u8);
        frame.extend(length.to_le_bytes());
        frame.extend(bytes);
        frame
    }
}

fn invalid(message: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frame_round_trips() {
        let frame = FrameHeader::frame(FrameType::Stdout, b"hello");
        let header = FrameHeader::parse(frame[..FrameHeader::SIZE].try_into().unwrap()).unwrap();
        assert_eq!(header, FrameHeader { tag: FrameType::Stdout, length: 5 });
        assert!(FrameHeader::parse([0, 0, 0, 0, 0]).is_err());
        assert!(FrameHeader::parse([7, 255, 255, 255, 255]).is_err());
    }
}
