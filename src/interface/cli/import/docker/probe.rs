//! Observes a container from the host, in the same way under Docker and under stead.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;
use std::{fmt, io};

use http::Uri;
use nix::fcntl::OFlag;
use nix::sys::stat::Mode;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::client::tls::TlsConfig;
use crate::client::{Client, ClientConfig};

pub(super) const TIMEOUT: Duration = Duration::from_secs(5);
/// Time for a server to send a greeting, or for a port's proxy to close the connection.
const GREETING_TIMEOUT: Duration = Duration::from_millis(500);
const MAX_RESPONSE_BYTES: u64 = 1 << 20;

/// The reaction of a TCP port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Reply {
    None,
    Open,
    /// Of any status, because proxies differ in that.
    Redirect,
    /// From a routed name to another host, such as that of a login.
    ForeignRedirect,
    Status(u16),
}

impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => f.write_str("no response"),
            Self::Open => f.write_str("a connection"),
            Self::Redirect => f.write_str("a redirect"),
            Self::ForeignRedirect => f.write_str("a redirect to another host"),
            Self::Status(code) => write!(f, "status {code}"),
        }
    }
}

/// A `GET`, or only a connection if the scheme is `tcp`.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Request {
    pub scheme: String,
    pub address: SocketAddr,
    /// Empty for the address.
    pub host: String,
    pub path: String,
}

impl Request {
    /// Finds the protocol of a port. A server that sends first gets no request.
    pub(super) async fn detect(address: SocketAddr, may_be_http: bool) -> Option<Self> {
        let with = |scheme: &str| Self {
            scheme: scheme.to_owned(),
            address,
            host: String::new(),
            path: "/".to_owned(),
        };
        if greets(address).await? || !may_be_http {
            return Some(with("tcp"));
        }
        Some(match with("http").send().await {
            Reply::None | Reply::Status(400) if with("https").send().await != Reply::None => {
                with("https")
            }
            Reply::None => with("tcp"),
            _ => with("http"),
        })
    }

    fn authority(&self) -> String {
        match (self.host.as_str(), self.address.port()) {
            ("", _) => self.address.to_string(),
            (host, 80 | 443) => host.to_owned(),
            (host, port) => format!("{host}:{port}"),
        }
    }

    pub(super) fn url(&self) -> String {
        format!("{}://{}{}", self.scheme, self.authority(), self.path)
    }

    pub(super) async fn send(&self) -> Reply {
        if self.scheme == "tcp" {
            return greets(self.address).await.map_or(Reply::None, |_| Reply::Open);
        }
        timeout(TIMEOUT, Box::pin(self.get())).await.ok().flatten().unwrap_or(Reply::None)
    }

    async fn get(&self) -> Option<Reply> {
        let tls =
            TlsConfig { server_name: self.host.clone(), skip_verify: true, ..TlsConfig::default() };
        let address = format!("{}://{}", self.scheme, self.address);
        let client = Client::new(ClientConfig { address, tls, ..ClientConfig::default() });
        let mut stream = client.connect("Get", "").await.ok()?;
        let (path, host, mut start) = (&self.path, self.authority(), [0; "HTTP/1.1 200".len()]);
        let head = format!(
            "GET {path} HTTP/1.1\r\nHost: {host}\r\nUser-Agent: stead\r\nConnection: close\r\n\r\n"
        );
        stream.write_all(head.as_bytes()).await.ok()?;
        stream.flush().await.ok()?;
        stream.read_exact(&mut start).await.ok()?;

        let mut rest = Vec::new();
        drop(
            timeout(GREETING_TIMEOUT, stream.take(MAX_RESPONSE_BYTES).read_to_end(&mut rest)).await,
        );
        let rest = String::from_utf8_lossy(&rest).to_ascii_lowercase();
        let location =
            rest.lines().find_map(|it| it.strip_prefix("location:")?.trim().parse::<Uri>().ok());
        let is_foreign = location
            .as_ref()
            .and_then(Uri::host)
            .is_some_and(|it| !it.eq_ignore_ascii_case(&self.host));
        Some(
            match str::from_utf8(&start)
                .ok()?
                .strip_prefix("HTTP/")?
                .split_once(' ')?
                .1
                .parse::<u16>()
                .ok()?
            {
                300..=399 if is_foreign && !self.host.is_empty() => Reply::ForeignRedirect,
                300..=399 => Reply::Redirect,
                code => Reply::Status(code),
            },
        )
    }
}

/// Returns whether the server sends first, or `None` if there is no server.
async fn greets(address: SocketAddr) -> Option<bool> {
    let mut stream = timeout(TIMEOUT, TcpStream::connect(address)).await.ok()?.ok()?;
    timeout(GREETING_TIMEOUT, stream.read_u8())
        .await
        .map_or(Some(false), |it| it.ok().map(|_| true))
}

/// Opens a path of a process's file system with `O_PATH`.
pub(super) fn open(pid: u32, path: &Path) -> io::Result<File> {
    let root = File::open(format!("/proc/{pid}/root"))?;
    stead_sys::fs::open_in_root(root, path, OFlag::O_PATH, Mode::empty()).map(File::from)
}

/// Whether a process has the host's `source` at `target`.
pub(super) fn sees(pid: u32, target: &Path, source: &Path) -> bool {
    let both = [open(pid, target).and_then(|it| it.metadata()), source.metadata()];
    matches!(both, [Ok(one), Ok(other)] if (one.dev(), one.ino()) == (other.dev(), other.ino()))
}

/// Whether a UDP port is bound in the network of a process. UDP has no request for all protocols.
pub(super) fn has_udp_port(pid: u32, port: u16) -> bool {
    let tables = ["udp", "udp6"].map(|it| fs::read_to_string(format!("/proc/{pid}/net/{it}")));
    let rows = tables.iter().flatten().flat_map(|table| table.lines());
    rows.filter_map(|row| row.split_whitespace().nth(1))
        .any(|it| it.ends_with(&format!(":{port:04X}")))
}
