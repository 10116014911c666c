//! The messages on a control socket: a length and JSON, with descriptors attached.

use std::io::{self, IoSlice, IoSliceMut};
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd, RawFd};

use nix::sys::socket::{ControlMessage, ControlMessageOwned, MsgFlags, recvmsg, sendmsg};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, Interest};
use tokio::net::UnixStream;

const MAX_MESSAGE_BYTES: usize = 64 << 20;
/// Maximum number of descriptors in a message. The kernel passes at most 253.
pub const MAX_FDS: usize = 250;

/// Sends `message` with copies of `fds`.
pub async fn send(
    stream: &mut UnixStream,
    message: &impl Serialize,
    fds: &[RawFd],
) -> io::Result<()> {
    let json = serde_json::to_vec(message)?;
    let length = u32::try_from(json.len()).map_err(io::Error::other)?.to_be_bytes();
    let socket = stream.as_raw_fd();
    let send_length = || {
        let rights = [ControlMessage::ScmRights(fds)];
        let control = if fds.is_empty() { &[][..] } else { &rights[..] };
        let data = [IoSlice::new(&length)];
        Ok(sendmsg::<()>(socket, &data, control, MsgFlags::MSG_NOSIGNAL, None)?)
    };
    let sent = stream.async_io(Interest::WRITABLE, send_length).await?;
    stream.write_all(&length[sent..]).await?;
    stream.write_all(&json).await
}

/// Receives a message and its descriptors.
pub async fn receive<T: DeserializeOwned>(
    stream: &mut UnixStream,
) -> io::Result<(T, Vec<OwnedFd>)> {
    let (socket, mut length) = (stream.as_raw_fd(), [0; 4]);
    let (read, fds) =
        stream.async_io(Interest::READABLE, || receive_with_fds(socket, &mut length)).await?;
    stream.read_exact(&mut length[read..]).await?;
    let length = u32::from_be_bytes(length) as usize;
    if length > MAX_MESSAGE_BYTES {
        return Err(io::Error::other("the message exceeds 64 MiB"));
    }
    let mut json = vec![0; length];
    stream.read_exact(&mut json).await?;
    Ok((crate::json::from_slice(&json)?, fds))
}

#[expect(unsafe_code, reason = "`recvmsg` returns raw descriptors")]
fn receive_with_fds(socket: RawFd, buffer: &mut [u8]) -> io::Result<(usize, Vec<OwnedFd>)> {
    let mut space = nix::cmsg_space!([RawFd; MAX_FDS]);
    let mut data = [IoSliceMut::new(buffer)];
    let message = recvmsg::<()>(socket, &mut data, Some(&mut space), MsgFlags::MSG_CMSG_CLOEXEC)?;
    let mut owned = Vec::new();
    for control in message.cmsgs()? {
        if let ControlMessageOwned::ScmRights(fds) = control {
            // SAFETY: the kernel has just created these descriptors, so they have no other owner.
            owned.extend(fds.into_iter().map(|fd| unsafe { OwnedFd::from_raw_fd(fd) }));
        }
    }
    Ok((message.bytes, owned))
}

/// Returns when the other end closes the connection.
pub async fn closed(stream: &mut UnixStream) {
    while stream.read_u8().await.is_ok() {}
}
