//! The messages between a worker and its agent, which also make up the response of a pass. Each is a
//! tag, a length as a big-endian `u32`, and a payload.
//!
//! Pure: no I/O, clock or randomness.

use std::io;
use std::path::PathBuf;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// Size of a header.
pub const HEADER_BYTES: usize = 5;
/// Maximum size of a payload.
const MAX_PAYLOAD_BYTES: usize = 8 << 20;
const RECORDS_TAG: u8 = 0;
const CONTROL_TAG: u8 = 1;

/// A message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Message {
    /// Complete records of a sender, for the receiver.
    Records(Vec<u8>),
    /// A command or a response.
    Control(Control),
}

/// A message of any worker, whose commands or responses are `C`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Frame<C> {
    /// Complete records.
    Records(Vec<u8>),
    /// A command or a response.
    Control(C),
}

/// A command to a worker, or its response. A worker exits after [`Self::Failed`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Control {
    /// Makes the worker the sender of these paths, which have no symlinks. The response is `Sizes`.
    Send(Vec<PathBuf>),
    /// Makes the worker the receiver into these empty directories and files. The response is `Ready`.
    Receive(Vec<PathBuf>),
    /// Runs a pass of the sender. The responses are records and `Progress`, and then `Sent`.
    Pass {
        /// Whether no later pass follows.
        is_final: bool,
    },
    /// Requests the `Digest`. A receiver first makes its data durable. A sender fails if its trees
    /// have changed since the last pass.
    Verify,
    /// The disk space that each tree occupies.
    Sizes(Vec<u64>),
    /// The receiver accepts records.
    Ready,
    /// The number of bytes on disk that the pass has compared or skipped.
    Progress(u64),
    /// The pass has ended, after this many bytes of records.
    Sent(u64),
    /// The digest of all trees.
    Digest(String),
    /// The cause of a failure.
    Failed(String),
}

/// The start of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    tag: u8,
    /// Size of the payload.
    pub length: usize,
}

impl Header {
    /// Decodes and checks a header.
    pub fn decode([tag, length @ ..]: [u8; HEADER_BYTES]) -> io::Result<Self> {
        let length = usize::try_from(u32::from_be_bytes(length)).unwrap_or(usize::MAX);
        if tag > CONTROL_TAG || length > MAX_PAYLOAD_BYTES {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "invalid message header"));
        }
        Ok(Self { tag, length })
    }

    /// Returns the header for `length` bytes of records.
    pub fn of_records(length: usize) -> Self {
        Self { tag: RECORDS_TAG, length }
    }

    /// Returns the bytes of the header.
    pub fn encode(self) -> [u8; HEADER_BYTES] {
        let [a, b, c, d] = u32::try_from(self.length).unwrap_or(u32::MAX).to_be_bytes();
        [self.tag, a, b, c, d]
    }

    /// Decodes the payload that follows this header.
    pub fn message(self, payload: Vec<u8>) -> io::Result<Message> {
        Ok(match self.frame(payload)? {
            Frame::Records(records) => Message::Records(records),
            Frame::Control(control) => Message::Control(control),
        })
    }

    /// Like [`Self::message`], for any worker.
    pub fn frame<C: DeserializeOwned>(self, payload: Vec<u8>) -> io::Result<Frame<C>> {
        if self.tag == RECORDS_TAG {
            return Ok(Frame::Records(payload));
        }
        Ok(Frame::Control(stead_sys::json::from_slice(&payload)?))
    }
}

impl Message {
    /// Returns the header and the payload.
    pub fn encode(self) -> io::Result<([u8; HEADER_BYTES], Vec<u8>)> {
        match self {
            Self::Records(records) => Frame::<Control>::Records(records).encode(),
            Self::Control(control) => Frame::Control(control).encode(),
        }
    }
}

impl<C: Serialize> Frame<C> {
    /// Returns the header and the payload.
    pub fn encode(self) -> io::Result<([u8; HEADER_BYTES], Vec<u8>)> {
        let (tag, payload) = match self {
            Self::Records(records) => (RECORDS_TAG, records),
            Self::Control(control) => (CONTROL_TAG, serde_json::to_vec(&control)?),
        };
        Ok((Header { tag, length: payload.len() }.encode(), payload))
    }
}
