//! Runs one TCP, HTTP or gRPC health probe.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use stead_sys::error;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use super::grpc;
use super::tls::{RootStore, Tls};

/// Maximum length of the response body recorded as check output.
const MAX_OUTPUT_BYTES: usize = 3 * 1024;

/// Type and target of a probe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Probe {
    /// Passes if `host:port` accepts a connection.
    Tcp(String),
    /// Passes if the response status is not 4xx or 5xx.
    Http(HttpProbe),
    /// Passes if the server reports `SERVING`.
    Grpc(GrpcProbe),
}

/// An HTTP request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpProbe {
    /// `host:port`.
    pub address: String,
    /// TLS settings, for `https`.
    pub tls: Option<Tls>,
    /// Request method.
    pub method: String,
    /// Path and query string.
    pub path: String,
    /// Header names and values.
    pub headers: Vec<(String, String)>,
    /// Request body.
    pub body: String,
}

/// A request of the gRPC health protocol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GrpcProbe {
    /// `host:port`.
    pub address: String,
    /// TLS settings, or `None` for plaintext.
    pub tls: Option<Tls>,
    /// Service to check. Empty checks the whole server.
    pub service: String,
}

/// Result of one probe.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Outcome {
    /// Whether the probe passed.
    pub well: bool,
    /// HTTP status or script exit code. 0 for other probes.
    pub code: u16,
    /// Human-readable output.
    pub output: String,
}

impl Outcome {
    /// Returns a failed outcome with the given output.
    pub fn bad(output: impl Into<String>) -> Self {
        Self { well: false, code: 0, output: output.into() }
    }
}

/// A plain or TLS stream.
pub(super) trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// An allocation's network that the host may have no route to, as with macvlan.
#[derive(Debug, Clone)]
pub(crate) struct OwnNetwork {
    pub(crate) netns: PathBuf,
    /// The allocation's addresses, which are probed from inside the namespace.
    pub(crate) addresses: Vec<IpAddr>,
}

/// Inputs for opening the connection of a probe.
#[derive(Debug, Clone, Copy)]
pub(super) struct Dialer<'a> {
    roots: &'a RootStore,
    own_network: Option<&'a OwnNetwork>,
}

impl Dialer<'_> {
    async fn dial(self, address: &str) -> std::io::Result<TcpStream> {
        match (self.own_network, address.parse::<SocketAddr>()) {
            (Some(own), Ok(target)) if own.addresses.contains(&target.ip()) => {
                let socket = stead_network::cni::tcp_socket(own.netns.clone(), target.is_ipv4());
                socket.await?.connect(target).await
            }
            _ => TcpStream::connect(address).await,
        }
    }
}

/// Runs a probe. A timeout counts as a failure.
pub async fn run(probe: &Probe, timeout: Duration, roots: &RootStore) -> Outcome {
    run_from(probe, timeout, roots, None).await
}

/// Like [`run`], and enters `own_network` to probe one of its addresses.
pub(crate) async fn run_from(
    probe: &Probe,
    timeout: Duration,
    roots: &RootStore,
    own_network: Option<&OwnNetwork>,
) -> Outcome {
    let dialer = Dialer { roots, own_network };
    let attempt = async {
        match probe {
            Probe::Tcp(address) => connect(address, None, dialer).await.map(|_| Outcome {
                well: true,
                code: 0,
                // Nomad's exact text, which scripts match.
                output: "nomad: tcp ok".to_owned(),
            }),
            Probe::Http(probe) => http(probe, dialer).await,
            Probe::Grpc(probe) => grpc::check(probe, dialer).await,
        }
    };
    match tokio::time::timeout(timeout, attempt).await {
        Ok(Ok(outcome)) => outcome,
        Ok(Err(reason)) => Outcome::bad(reason),
        Err(_) => Outcome::bad(format!("timed out after {} ms", timeout.as_millis())),
    }
}

/// Connects to `address`, over TLS if `tls` is set.
pub(super) async fn connect(
    address: &str,
    tls: Option<&Tls>,
    dialer: Dialer<'_>,
) -> Result<Box<dyn Duplex>, String> {
    let stream = dialer.dial(address).await;
    let stream = stream.map_err(|error| format!("{address}: connect: {error}"))?;
    let Some(tls) = tls else { return Ok(Box::new(stream)) };
    let error = match dialer.roots.handshake(stream, address, tls).await {
        Err(error) if tls.skip_verify => error,
        result => return result,
    };
    let Ok(stream) = dialer.dial(address).await else { return Err(error) };
    tls.handshake_with_openssl(stream, address).await.ok_or(error)
}

async fn http(probe: &HttpProbe, dialer: Dialer<'_>) -> Result<Outcome, String> {
    let failed = |error: &(dyn std::error::Error + 'static)| {
        format!("{} {}{}: {}", probe.method, probe.address, probe.path, error::chain(error))
    };
    let method = Method::from_bytes(probe.method.as_bytes()).map_err(|error| failed(&error))?;
    let mut request = Request::builder().uri(&probe.path);
    if !method.is_safe() {
        // Without ACLs, the agent's APIs would let the host's own address change anything.
        request = request.header("x-stead-task", "1");
    }
    request = request.method(method);
    let has = |name: &str| probe.headers.iter().any(|(known, _)| known.eq_ignore_ascii_case(name));
    for (name, value) in [
        ("Host", probe.address.as_str()),
        ("User-Agent", concat!("stead/", env!("CARGO_PKG_VERSION"))),
    ] {
        if !has(name) {
            request = request.header(name, value);
        }
    }
    for (name, value) in &probe.headers {
        request = request.header(name, value);
    }
    let body = Full::new(Bytes::from(probe.body.clone()));
    let request = request.body(body).map_err(|error| failed(&error))?;
    let stream = connect(&probe.address, probe.tls.as_ref(), dialer).await?;
    let handshake = http1::handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = handshake.map_err(|error| failed(&error))?;
    let exchange = async {
        let response = sender.send_request(request).await.map_err(|error| failed(&error))?;
        let status = response.status();
        let output = if status == http::StatusCode::OK {
            "nomad: http ok".to_owned()
        } else {
            body_prefix(response.into_body()).await
        };
        let well = !status.is_client_error() && !status.is_server_error();
        Ok(Outcome { well, code: status.as_u16(), output })
    };
    drive_connection(connection, exchange).await
}

/// Drives `connection` until `exchange` completes, and returns the result of `exchange`.
pub(super) async fn drive_connection<T>(
    connection: impl Future<Output = Result<(), hyper::Error>>,
    exchange: impl Future<Output = T>,
) -> T {
    let connection = async {
        // Connection errors also surface in the pending request.
        drop(connection.await);
        std::future::pending::<T>().await
    };
    tokio::select! {
        biased;
        reply = exchange => reply,
        // Never completes. Dropping it closes the connection.
        never = connection => never,
    }
}

/// Reads the first [`MAX_OUTPUT_BYTES`] of a body, ignoring read errors.
async fn body_prefix(mut body: Incoming) -> String {
    let mut bytes = Vec::new();
    while let Some(Ok(frame)) = body.frame().await {
        bytes.extend_from_slice(frame.data_ref().map(AsRef::as_ref).unwrap_or_default());
        if bytes.len() >= MAX_OUTPUT_BYTES {
            break;
        }
    }
    bytes.truncate(MAX_OUTPUT_BYTES);
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(5);

    /// Serves one connection with a canned response. The future returns the request.
    async fn server(reply: &'static str) -> (String, impl Future<Output = String>) {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let served = async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut sent = vec![0; 4096];
            let count = stream.read(&mut sent).await.unwrap();
            stream.write_all(reply.as_bytes()).await.unwrap();
            String::from_utf8_lossy(&sent[..count]).into_owned()
        };
        (address, served)
    }

    fn get(address: &str) -> HttpProbe {
        HttpProbe {
            address: address.to_owned(),
            tls: None,
            method: "GET".to_owned(),
            path: "/health?full=1".to_owned(),
            headers: vec![("X-Who".to_owned(), "me".to_owned())],
            body: String::new(),
        }
    }

    #[tokio::test]
    async fn http_success_status_passes() {
        let (address, served) = server("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").await;
        let (probe, roots) = (Probe::Http(get(&address)), RootStore::default());
        let (outcome, sent) = tokio::join!(run(&probe, TIMEOUT, &roots), served);
        assert_eq!(outcome, Outcome { well: true, code: 200, output: "nomad: http ok".into() });
        let sent = sent.to_lowercase();
        assert!(sent.starts_with("get /health?full=1 http/1.1\r\n"), "{sent}");
        assert!(sent.contains(&format!("host: {address}")) && sent.contains("x-who: me"), "{sent}");
    }

    #[tokio::test]
    async fn http_error_status_fails_with_the_body_as_output() {
        let (address, served) =
            server("HTTP/1.1 503 Busy\r\nContent-Length: 7\r\n\r\nno disk").await;
        let (probe, roots) = (Probe::Http(get(&address)), RootStore::default());
        let (outcome, _) = tokio::join!(run(&probe, TIMEOUT, &roots), served);
        assert_eq!(outcome, Outcome { well: false, code: 503, output: "no disk".into() });
    }

    #[tokio::test]
    async fn tcp_probe_passes_only_while_the_port_is_open() {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let probe = Probe::Tcp(address.clone());
        assert!(run(&probe, TIMEOUT, &RootStore::default()).await.well);
        drop(listener);
        let refused = run(&probe, TIMEOUT, &RootStore::default()).await;
        assert!(!refused.well && refused.output.starts_with(&address), "{refused:?}");
    }

    #[tokio::test]
    async fn probe_fails_on_timeout() {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let probe = get(&listener.local_addr().unwrap().to_string());
        let outcome =
            run(&Probe::Http(probe), Duration::from_millis(20), &RootStore::default()).await;
        assert_eq!(outcome, Outcome::bad("timed out after 20 ms"));
    }
}
