//! ◇ Asking once whether something is well.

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
use super::tls::{Tls, Trust};

/// So much of an answer is kept for people.
const KEPT: usize = 3 * 1024;

/// What is asked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Probe {
    /// Does somebody listen at `host:port`?
    Tcp(String),
    /// Is the answer to a request no error?
    Http(HttpProbe),
    /// Does it say `SERVING`?
    Grpc(GrpcProbe),
}

/// An HTTP request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpProbe {
    /// `host:port`.
    pub address: String,
    /// For `https`.
    pub tls: Option<Tls>,
    /// `GET`, mostly.
    pub method: String,
    /// With its query.
    pub path: String,
    /// Names and values.
    pub headers: Vec<(String, String)>,
    /// What is sent.
    pub body: String,
}

/// A question of gRPC's health protocol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GrpcProbe {
    /// `host:port`.
    pub address: String,
    /// When it is spoken over TLS.
    pub tls: Option<Tls>,
    /// The service that is asked for; empty for the whole server.
    pub service: String,
}

/// How it went.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Outcome {
    /// Whether all is well.
    pub well: bool,
    /// The status of an HTTP answer, the exit code of a script; 0 for others.
    pub code: u16,
    /// For people.
    pub output: String,
}

impl Outcome {
    /// It went badly, and why.
    pub fn bad(output: impl Into<String>) -> Self {
        Self { well: false, code: 0, output: output.into() }
    }
}

/// What connections are made over.
pub(super) trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// Asks. Somebody who does not answer in time is not well.
pub async fn ask(probe: &Probe, timeout: Duration, trust: &Trust) -> Outcome {
    let asked = async {
        match probe {
            Probe::Tcp(address) => connect(address, None, trust).await.map(|_| Outcome {
                well: true,
                code: 0,
                // Nomad: scripts look for these words.
                output: "nomad: tcp ok".to_owned(),
            }),
            Probe::Http(probe) => http(probe, trust).await,
            Probe::Grpc(probe) => grpc::ask(probe, trust).await,
        }
    };
    match tokio::time::timeout(timeout, asked).await {
        Ok(Ok(outcome)) => outcome,
        Ok(Err(reason)) => Outcome::bad(reason),
        Err(_) => Outcome::bad(format!("no answer within {} ms", timeout.as_millis())),
    }
}

/// A connection to `address`, secured when `tls` says so.
pub(super) async fn connect(
    address: &str,
    tls: Option<&Tls>,
    trust: &Trust,
) -> Result<Box<dyn Duplex>, String> {
    let stream = TcpStream::connect(address).await;
    let stream = stream.map_err(|error| format!("{address}: connect: {error}"))?;
    match tls {
        None => Ok(Box::new(stream)),
        Some(tls) => trust.secure(stream, address, tls).await,
    }
}

async fn http(probe: &HttpProbe, trust: &Trust) -> Result<Outcome, String> {
    let failed = |error: &(dyn std::error::Error + 'static)| {
        format!("{} {}{}: {}", probe.method, probe.address, probe.path, error::chain(error))
    };
    let method = Method::from_bytes(probe.method.as_bytes()).map_err(|error| failed(&error))?;
    let mut request = Request::builder().method(method).uri(&probe.path);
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
    let stream = connect(&probe.address, probe.tls.as_ref(), trust).await?;
    let shaken = http1::handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = shaken.map_err(|error| failed(&error))?;
    let answered = async {
        let response = sender.send_request(request).await.map_err(|error| failed(&error))?;
        let status = response.status();
        let output = if status == http::StatusCode::OK {
            "nomad: http ok".to_owned()
        } else {
            beginning(response.into_body()).await
        };
        let well = !status.is_client_error() && !status.is_server_error();
        Ok(Outcome { well, code: status.as_u16(), output })
    };
    driven(connection, answered).await
}

/// What `answered` gives, while the connection that it needs is driven.
pub(super) async fn driven<T>(
    connection: impl Future<Output = Result<(), hyper::Error>>,
    answered: impl Future<Output = T>,
) -> T {
    let connection = async {
        // Why it ended is told to the one who waits for an answer.
        drop(connection.await);
        std::future::pending::<T>().await
    };
    tokio::select! {
        biased;
        answer = answered => answer,
        // Never completes. Dropping it closes the connection, which is of no more use.
        never = connection => never,
    }
}

/// The first kilobytes of a body, as far as they come.
async fn beginning(mut body: Incoming) -> String {
    let mut bytes = Vec::new();
    while let Some(Ok(frame)) = body.frame().await {
        bytes.extend_from_slice(frame.data_ref().map(AsRef::as_ref).unwrap_or_default());
        if bytes.len() >= KEPT {
            break;
        }
    }
    bytes.truncate(KEPT);
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(5);

    /// A server that answers one connection with `answer`, and gives what it was sent.
    async fn server(answer: &'static str) -> (String, impl Future<Output = String>) {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let served = async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut sent = vec![0; 4096];
            let count = stream.read(&mut sent).await.unwrap();
            stream.write_all(answer.as_bytes()).await.unwrap();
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
    async fn an_answer_that_is_no_error_is_well() {
        let (address, served) = server("HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").await;
        let (probe, trust) = (Probe::Http(get(&address)), Trust::default());
        let (outcome, sent) = tokio::join!(ask(&probe, LIMIT, &trust), served);
        assert_eq!(outcome, Outcome { well: true, code: 200, output: "nomad: http ok".into() });
        let sent = sent.to_lowercase();
        assert!(sent.starts_with("get /health?full=1 http/1.1\r\n"), "{sent}");
        assert!(sent.contains(&format!("host: {address}")) && sent.contains("x-who: me"), "{sent}");
    }

    #[tokio::test]
    async fn an_error_is_told_with_what_came() {
        let (address, served) =
            server("HTTP/1.1 503 Busy\r\nContent-Length: 7\r\n\r\nno room").await;
        let (probe, trust) = (Probe::Http(get(&address)), Trust::default());
        let (outcome, _) = tokio::join!(ask(&probe, LIMIT, &trust), served);
        assert_eq!(outcome, Outcome { well: false, code: 503, output: "no room".into() });
    }

    #[tokio::test]
    async fn a_port_is_well_when_somebody_listens() {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let probe = Probe::Tcp(address.clone());
        assert!(ask(&probe, LIMIT, &Trust::default()).await.well);
        drop(listener);
        let refused = ask(&probe, LIMIT, &Trust::default()).await;
        assert!(!refused.well && refused.output.starts_with(&address), "{refused:?}");
    }

    #[tokio::test]
    async fn who_does_not_answer_in_time_is_not_well() {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let probe = get(&listener.local_addr().unwrap().to_string());
        let outcome = ask(&Probe::Http(probe), Duration::from_millis(20), &Trust::default()).await;
        assert_eq!(outcome, Outcome::bad("no answer within 20 ms"));
    }
}
