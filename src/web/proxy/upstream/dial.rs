//! Opens a connection to an instance, and records the result.

use std::io;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use stead_sys::open_files::lacks_descriptors;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use super::instance::Instance;
use super::pool::{Cause, TIMED_OUT};
use super::tls;
use crate::stream::Stream;

const KEEPALIVE_TIME: Duration = Duration::from_mins(1);

impl Instance {
    /// Connects, sends `preamble`, and completes the TLS handshake if the instance expects one.
    pub(super) async fn dial(&self, alpn: &[u8], preamble: &[u8]) -> io::Result<Stream> {
        match &self.tls {
            None => self.dial_tcp(preamble).await.map(Stream::Plain),
            Some(tls) => Box::pin(tls.connect(|| self.dial_tcp(preamble), alpn)).await,
        }
    }

    pub(super) async fn dial_tcp(&self, preamble: &[u8]) -> io::Result<TcpStream> {
        let mut socket = TcpStream::connect(self.address).await?;
        socket.set_nodelay(true)?;
        SockRef::from(&socket).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE_TIME))?;
        socket.write_all(preamble).await?;
        Ok(socket)
    }

    /// Ejects or restores the instance after an attempt to connect.
    pub(super) fn record<T>(&self, result: io::Result<T>) -> Result<T, Cause> {
        let error = match result {
            Ok(connection) => {
                self.restore();
                return Ok(connection);
            }
            Err(error) => error,
        };
        let cause = match error.kind() {
            _ if lacks_descriptors(&error) => return Err("the proxy has too many open files"),
            io::ErrorKind::ConnectionRefused => "connection refused",
            io::ErrorKind::TimedOut => TIMED_OUT,
            io::ErrorKind::HostUnreachable | io::ErrorKind::NetworkUnreachable => {
                "no route to host"
            }
            _ => tls::cause(&error).unwrap_or("connection failed"),
        };
        self.eject(cause);
        Err(cause)
    }
}
