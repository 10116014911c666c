//! The transport: unary gRPC calls on a plugin's Unix socket, with deadlines and retries.
//!
//! Each call has a connection of its own, so a restarted plugin needs no special handling and an idle
//! client holds nothing.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use http::Uri;
use http::uri::PathAndQuery;
use hyper_util::rt::TokioIo;
use nix::fcntl::{OFlag, open};
use nix::sys::stat::{Mode, SFlag, fstat};
use prost::Message;
use prost::bytes::{Buf as _, BufMut as _, Bytes};
use stead_model::csi::{CONTROLLER_TIMEOUT, MountCapability, Secrets};
use stead_sys::{error, mount_table};
use tokio::net::UnixStream;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

use crate::error::{Cause, CsiError};

/// Maximum size of a response, which is gRPC's default.
const MAX_RESPONSE_BYTES: usize = 4 << 20;
/// Maximum size of a response's headers, which hold the error message.
const MAX_HEADER_BYTES: u32 = 64 << 10;
/// Deadline of the calls that only describe the plugin.
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);
/// Delays before the retries of a call that failed with a transient error.
const RETRY_DELAYS: [Duration; 3] =
    [Duration::from_millis(100), Duration::from_millis(400), Duration::from_millis(1600)];

/// A plugin's address. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Client {
    plugin: String,
    socket: PathBuf,
    timeout: Duration,
}

/// The credentials of a request, which an error must not repeat.
pub(crate) fn credentials<'a>(
    secrets: &'a Secrets,
    capabilities: impl IntoIterator<Item = &'a MountCapability>,
) -> Vec<&'a str> {
    let flags = capabilities.into_iter().flat_map(|one| &one.mount_flags);
    let options = flags.flat_map(|flag| flag.split(','));
    let values = options.filter_map(|option| Some(option.split_once('=')?.1));
    secrets.0.values().map(String::as_str).chain(values).collect()
}

/// Treats `NOT_FOUND` as a success, for a call that removes something.
pub(crate) fn ignore_not_found(result: Result<(), CsiError>) -> Result<(), CsiError> {
    match result {
        Err(error) if error.cause.code() == Some(Code::NotFound) => Ok(()),
        result => result,
    }
}

impl Client {
    /// Creates a client without connecting. The plugin may control the last component of `socket`,
    /// but no other.
    pub fn new(plugin: &str, socket: PathBuf) -> Self {
        Self { plugin: plugin.to_owned(), socket, timeout: CONTROLLER_TIMEOUT.to_std() }
    }

    /// Sets the deadline of each operation on a volume or snapshot, including its retries.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Returns the ID of the plugin.
    pub fn plugin(&self) -> &str {
        &self.plugin
    }

    /// Returns the error of the call at `path`.
    pub(crate) fn error(&self, path: &'static str, cause: Cause) -> CsiError {
        let call = path.rsplit('/').next().unwrap_or(path);
        CsiError { plugin: self.plugin.clone(), call, cause }
    }

    /// Makes a call without arguments, once.
    pub(crate) async fn query<R: Message + Default + 'static>(
        &self,
        path: &'static str,
    ) -> Result<R, CsiError> {
        let timeout = QUERY_TIMEOUT.min(self.timeout);
        let attempt = Box::pin(self.attempt(path, Bytes::new(), &[]));
        let result = tokio::time::timeout(timeout, attempt).await;
        self.decode(path, result.unwrap_or(Err(Cause::Timeout(timeout))))
    }

    /// Makes an idempotent call, and retries it after transient errors. `hidden` are the credentials
    /// in the request.
    pub(crate) async fn call<Q: Message, R: Message + Default + 'static>(
        &self,
        path: &'static str,
        request: Q,
        hidden: &[&str],
    ) -> Result<R, CsiError> {
        self.decode(path, self.retry(path, request.encode_to_vec().into(), hidden).await)
    }

    fn decode<R: Message + Default>(
        &self,
        path: &'static str,
        response: Result<Bytes, Cause>,
    ) -> Result<R, CsiError> {
        let invalid =
            |error: prost::DecodeError| Cause::of(&Status::internal(error.to_string()), &[]);
        let decoded = response.and_then(|bytes| R::decode(bytes).map_err(invalid));
        decoded.map_err(|cause| self.error(path, cause))
    }

    async fn retry(
        &self,
        path: &'static str,
        request: Bytes,
        hidden: &[&str],
    ) -> Result<Bytes, Cause> {
        let attempts = async {
            let (mut delays, mut first) = (RETRY_DELAYS.into_iter(), None);
            loop {
                let cause = match Box::pin(self.attempt(path, request.clone(), hidden)).await {
                    Ok(response) => return Ok(response),
                    // After a crash, the first error says more than the missing socket.
                    Err(cause @ Cause::Unreachable(_)) => first.take().unwrap_or(cause),
                    Err(cause) => cause,
                };
                match delays.next().filter(|_| cause.is_transient()) {
                    Some(delay) => tokio::time::sleep(delay).await,
                    None => return Err(cause),
                }
                first = Some(cause);
            }
        };
        let result = tokio::time::timeout(self.timeout, attempts).await;
        result.unwrap_or(Err(Cause::Timeout(self.timeout)))
    }

    async fn attempt(
        &self,
        path: &'static str,
        request: Bytes,
        hidden: &[&str],
    ) -> Result<Bytes, Cause> {
        let mut grpc = tonic::client::Grpc::new(self.connect().await?)
            .max_decoding_message_size(MAX_RESPONSE_BYTES);
        grpc.ready().await.map_err(|error| Cause::Disconnected(error::chain(&error)))?;
        let mut request = Request::new(request);
        // The plugin receives this deadline. The caller's own is earlier, and gives the error.
        request.set_timeout(self.timeout + Duration::from_secs(1));
        match grpc.unary(request, PathAndQuery::from_static(path), RawCodec).await {
            Ok(response) => Ok(response.into_inner()),
            Err(status) => Err(Cause::of(&status, hidden)),
        }
    }

    async fn connect(&self) -> Result<Channel, Cause> {
        let stream = connect(&self.socket).await;
        let mut stream = Some(stream.map_err(|error| Cause::Unreachable(error.to_string()))?);
        let connector = tower::service_fn(move |_: Uri| {
            let closed = || io::Error::from(io::ErrorKind::ConnectionAborted);
            std::future::ready(stream.take().map(TokioIo::new).ok_or_else(closed))
        });
        // Some servers reject a socket path as the authority.
        Endpoint::from_static("http://localhost")
            .http2_max_header_list_size(MAX_HEADER_BYTES)
            .connect_with_connector(connector)
            .await
            .map_err(|error| Cause::Disconnected(error::chain(&error)))
    }
}

/// Passes encoded messages on, so that the gRPC client is not compiled for each message type.
struct RawCodec;

impl Codec for RawCodec {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }
}

impl Decoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}

/// Connects through a descriptor, so that a symlink cannot lead to another socket of the host and the
/// path can exceed the 108 bytes of a socket address.
async fn connect(socket: &Path) -> io::Result<UnixStream> {
    let file = open(socket, OFlag::O_PATH | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC, Mode::empty())?;
    if SFlag::from_bits_truncate(fstat(&file)?.st_mode) & SFlag::S_IFMT != SFlag::S_IFSOCK {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "the file is not a socket"));
    }
    UnixStream::connect(mount_table::fd_path(&file)).await
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use stead_sys::fs::listen_in;

    use super::*;

    #[tokio::test]
    async fn a_plugin_that_hangs_behind_a_long_path_times_out() {
        let base = tempfile::tempdir().unwrap();
        let dir = base.path().join("d".repeat(200));
        std::fs::create_dir(&dir).unwrap();
        let _listener = listen_in(File::open(&dir).unwrap(), "csi.sock").unwrap();
        let timeout = Duration::from_millis(50);
        let client = Client::new("disk", dir.join("csi.sock")).with_timeout(timeout);
        assert_eq!(
            client.unstage("v", "/staging").await.unwrap_err().to_string(),
            "CSI plugin `disk`: NodeUnstageVolume failed: no response within 50ms"
        );
    }

    #[tokio::test]
    async fn a_symlink_in_place_of_the_socket_is_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        let listener = listen_in(File::open(dir.path()).unwrap(), "other.sock").unwrap();
        listener.set_nonblocking(true).unwrap();
        std::os::unix::fs::symlink("other.sock", dir.path().join("csi.sock")).unwrap();
        let error = Client::new("disk", dir.path().join("csi.sock")).probe().await.unwrap_err();
        assert_eq!(error.cause, Cause::Unreachable("the file is not a socket".to_owned()));
        assert_eq!(listener.accept().unwrap_err().kind(), io::ErrorKind::WouldBlock);
    }
}
