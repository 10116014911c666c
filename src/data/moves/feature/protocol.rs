//! The requests of the leader to a node, behind `PUT /v1/client/moves/*`.
//!
//! - `call` has a [`Call`] as its body, and responds with JSON.
//! - `pass?id=&final=` responds with the messages of one pass of the source's worker.
//! - `write?id=` passes the records in its body to the destination's worker.

use std::io;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use stead_backup::details::Directory;
use stead_transfer::message::{HEADER_BYTES, Header, Message};
use stead_update::feature::ImageQuery;
use tokio::io::{AsyncRead, AsyncReadExt as _};

use super::journal::Item;
use super::node::scan::Tree;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Call {
    /// ID of the move. Empty while it is planned.
    pub id: String,
    pub action: Action,
}

/// `Resume`, `Abort` and `Release` end the move on a node, which then rejects requests that were
/// delayed. They and `Discard` can be repeated.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Action {
    /// Inspects the path of each item on the source, and returns a [`Found`] for each.
    InspectSource(Vec<Item>),
    /// Inspects the path of each item on the destination.
    InspectTarget(Vec<Item>),
    /// Returns the node's time in Unix nanoseconds, and a later summary of each tree.
    Scan(Vec<Tree>),
    /// Returns the host directories with content that tasks have ever written, each with its last job.
    ListWritten,
    /// Returns the image that a task has on the node.
    Image(ImageQuery),
    /// Starts the source's worker. Returns the size of each item.
    Send(Vec<Item>),
    /// Keeps tasks off the items, creates them and starts the destination's worker. Returns their paths.
    Receive {
        items: Vec<Item>,
        sizes: Vec<u64>,
        overwrite: bool,
        #[serde(default)]
        no_trash: bool,
    },
    /// Keeps tasks off the source's items, and fails if one uses them.
    Hold(Vec<Item>),
    /// Returns the digest of the node's copy.
    Verify,
    /// Stops offering the source's volumes.
    Park(Vec<Item>),
    /// Starts offering the destination's volumes.
    Activate,
    /// Lets tasks use the items on this node.
    Release,
    /// Undoes the move on the source. Returns the IDs of the node's volumes.
    Resume,
    /// Undoes the move on the destination, unless that was released.
    Abort(Vec<Item>),
    /// Like `Abort`, but the copy goes to the trash, because the source is lost.
    Abandon(Vec<Item>),
    /// Moves the source's parked volumes to the trash.
    Discard,
    /// Deletes the source's parked volumes at once.
    Destroy,
    /// Fails if a task can write the source's items.
    CheckUnused(Vec<Item>),
    /// Holds the items that a failover has replaced, and moves them to the trash.
    Retire(Vec<Item>),
    /// Returns the trash entries that the move has created on the node.
    Trashed,
}

/// The state of an item's path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Found {
    Missing,
    /// It does not belong to the node's jobs alone, for this reason.
    NotLocal(String),
    /// It cannot be moved, for this reason.
    Refused(String),
    Data(Data),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Data {
    /// The path without symlinks.
    pub real: PathBuf,
    pub is_file: bool,
    pub is_empty: bool,
    /// Equal on two nodes if they share a host and this inode.
    pub identity: String,
    /// SHA-256 of a read-only file, or of the listing of a read-only directory.
    pub digest: Option<[u8; 32]>,
    /// The latest modification time of the files in that digest, in Unix seconds.
    #[serde(default)]
    pub modified: i64,
    /// The relative paths of the mounts and subvolumes in an item that moves with its server.
    #[serde(default)]
    pub mounts: Vec<PathBuf>,
    /// See [`Item::parents`].
    #[serde(default)]
    pub parents: Vec<Directory>,
}

/// Reads one message of a worker.
pub(super) async fn read_message(reader: &mut (impl AsyncRead + Unpin)) -> io::Result<Message> {
    read_payload(reader).await.and_then(|(header, payload)| header.message(payload))
}

/// Like [`read_message`], without decoding the payload.
pub(super) async fn read_payload(
    reader: &mut (impl AsyncRead + Unpin),
) -> io::Result<(Header, Vec<u8>)> {
    let mut header = [0; HEADER_BYTES];
    reader.read_exact(&mut header).await?;
    let header = Header::decode(header)?;
    let mut payload = vec![0; header.length];
    reader.read_exact(&mut payload).await?;
    Ok((header, payload))
}
