//! Requests to the apps, from outside their hosts.

use std::io;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use rustls::{ClientConfig, ClientConnection, StreamOwned};
use stead_sys::insecure_tls::NoCertVerifier;

use super::description::Route;
use crate::lifecycle::http::{self, Response};

/// A closed port may drop the packets. The kernel accepts a connection to an open one at once.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);
/// The ingress holds requests while an app restarts or wakes.
const READ_TIMEOUT: Duration = Duration::from_secs(10);
pub(super) const HTTPS_PORT: u16 = 443;

/// Verifies no certificate, because a stranger would not.
static TLS: LazyLock<Arc<ClientConfig>> = LazyLock::new(|| {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider));
    let builder = builder.with_safe_default_protocol_versions().unwrap().dangerous();
    let builder = builder.with_custom_certificate_verifier(Arc::new(NoCertVerifier(provider)));
    Arc::new(builder.with_no_client_auth())
});

/// A successful response of `app.sh`.
#[derive(Debug)]
pub(super) struct Page {
    pub(super) app: String,
    pub(super) version: String,
    /// Changes with each start of the process.
    pub(super) start_id: String,
    pub(super) body: String,
}

impl Page {
    /// Parses the value of the header `X-App`.
    pub(super) fn new(identity: &str, body: &str) -> Option<Self> {
        let mut words = identity.split_whitespace().map(str::to_owned);
        let (app, version, start_id) = (words.next()?, words.next()?, words.next()?);
        Some(Self { app, version, start_id, body: body.to_owned() })
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Visit<'a> {
    pub(super) address: SocketAddr,
    pub(super) domain: Option<&'a str>,
    pub(super) token: Option<&'a str>,
}

impl<'a> Visit<'a> {
    pub(super) fn of(route: &'a Route, ip: IpAddr) -> Self {
        let address = SocketAddr::new(ip, route.port.unwrap_or(HTTPS_PORT));
        Self { address, domain: route.domain.as_deref(), token: None }
    }

    pub(super) fn get(self, query: &str) -> Result<Page, String> {
        let target = format!("{} at {}", self.domain.unwrap_or("the port"), self.address);
        let Response { status, head, body } =
            self.send(query).map_err(|error| format!("{target}: {error}"))?;
        let head = head.to_lowercase();
        let identity = head.lines().find_map(|it| it.strip_prefix("x-app:"));
        let page = identity.and_then(|it| Page::new(it, body.strip_suffix("\nend")?));
        page.ok_or_else(|| format!("{target}: {status} {body:.200}"))
    }

    fn send(self, query: &str) -> io::Result<Response> {
        let stream = TcpStream::connect_timeout(&self.address, CONNECT_TIMEOUT)?;
        stream.set_read_timeout(Some(READ_TIMEOUT))?;
        stream.set_nodelay(true)?;
        let host = self.domain.unwrap_or("unknown.test");
        let token = self.token.map(|it| format!("\r\nX-Stead-Token: {it}")).unwrap_or_default();
        let (request, headers) =
            (format!("GET /cgi-bin/app?{query}"), format!("Host: {host}{token}"));
        if self.address.port() != HTTPS_PORT {
            return http::send_with(stream, &request, &headers, &[]);
        }
        let tls = ClientConnection::new(Arc::clone(&TLS), host.to_owned().try_into().unwrap());
        http::send_with(StreamOwned::new(tls.unwrap(), stream), &request, &headers, &[])
    }
}
