//! Client certificates and the other TLS options of routes.
//!
//! The handshake only collects a certificate and the proof of its key. Each request checks it against
//! the CAs of the route that it matches, in the current table. The server name, the age of the
//! connection and the transport therefore cannot admit a client.

mod handshake;
mod pass;
mod policy;
mod revocation;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use http::{HeaderMap, StatusCode};
use rustls::ProtocolVersion;
use rustls::pki_types::{CertificateDer, UnixTime};
use stead_routes::extensions::RouteOptions;
use stead_routes::middleware::Middleware;
use stead_routes::middleware::client_cert::{Field, PassClientCert};
use stead_routes::tls_options::ClientAuth;
use tokio_rustls::TlsStream;

pub(crate) use self::handshake::configure;
pub use self::policy::tls_problems;
pub(crate) use self::policy::{Policies, Policy, compile};
pub(crate) use self::revocation::Revocation;
use crate::context::Context;
use crate::protocol::headers::{Peer, Rejection};
use crate::routing::Entry;
use crate::stream::Stream;

/// Time for which a connection's certificate is not verified again under the same policy.
const VERDICT_SECONDS: u64 = 5;
/// Clients repeat the request on a new connection.
const MISDIRECTED: Rejection =
    Rejection(StatusCode::MISDIRECTED_REQUEST, "the host needs its own connection");
const BROKEN: Rejection =
    Rejection(StatusCode::SERVICE_UNAVAILABLE, "the TLS options of the route are invalid");
const MISSING: Rejection = Rejection(StatusCode::FORBIDDEN, "a client certificate is required");

/// The result of a client's handshake.
#[derive(Debug)]
pub(crate) struct Session {
    /// The server name, if the handshake requested a certificate.
    asked_for: Option<String>,
    /// Not verified.
    chain: Vec<CertificateDer<'static>>,
    is_tls13: bool,
    verdict: RefCell<Option<Verdict>>,
}

#[derive(Debug)]
struct Verdict {
    policy: Arc<Policy>,
    /// Unix time in units of [`VERDICT_SECONDS`].
    period: u64,
    result: Result<(), &'static str>,
}

impl Session {
    /// Returns the session of an HTTP connection, if any route of `entry` has TLS options.
    pub(crate) fn of(stream: &Stream, entry: &Entry) -> Option<Box<Self>> {
        if !entry.has_tls_options {
            return None;
        }
        Self::new(stream, |name| entry.asks_for_certificate(name)).map(Box::new)
    }

    fn new(stream: &Stream, was_asked: impl Fn(&str) -> bool) -> Option<Self> {
        let Stream::Tls(stream) = stream else { return None };
        let TlsStream::Server(stream) = &**stream else { return None };
        let (socket, tls) = stream.get_ref();
        let name = match tls.server_name() {
            Some(name) => name.trim_end_matches('.').to_ascii_lowercase(),
            None => socket.local_addr().ok()?.ip().to_canonical().to_string(),
        };
        Some(Self {
            asked_for: was_asked(&name).then_some(name),
            chain: tls.peer_certificates().unwrap_or_default().to_vec(),
            is_tls13: tls.protocol_version() == Some(ProtocolVersion::TLSv1_3),
            verdict: RefCell::default(),
        })
    }

    fn verify(&self, policy: &Arc<Policy>) -> Result<(), &'static str> {
        let (now, mut verdict) = (UnixTime::now(), self.verdict.borrow_mut());
        let period = now.as_secs() / VERDICT_SECONDS;
        verdict.take_if(|it| it.period != period || !Arc::ptr_eq(&it.policy, policy));
        let new = || Verdict {
            policy: Arc::clone(policy),
            period,
            result: policy.verify(&self.chain, now),
        };
        verdict.get_or_insert_with(new).result
    }
}

impl Entry {
    /// Returns whether a handshake for `name` must request a client certificate.
    pub(crate) fn asks_for_certificate(&self, name: &str) -> bool {
        self.policies(name).any(Policy::asks)
    }
}

/// The TLS options of one route, and the fields of the certificate that its instances get.
#[derive(Debug)]
pub(crate) struct ClientCheck {
    policy: Option<Arc<Policy>>,
    fields: BTreeSet<Field>,
}

impl ClientCheck {
    /// Returns `None` for a route with neither.
    pub(crate) fn new(
        options: &RouteOptions,
        steps: &[Middleware],
        policies: &Policies,
    ) -> Option<Self> {
        let find =
            |name: &String| policies.get(name).cloned().unwrap_or_else(|| Policy::missing().into());
        let policy = options.tls_options.as_ref().map(find);
        let fields = PassClientCert::from(steps).fields;
        (policy.is_some() || !fields.is_empty()).then_some(Self { policy, fields })
    }

    pub(crate) fn policy(&self) -> Option<&Policy> {
        self.policy.as_deref()
    }

    /// Returns the reason why the route serves no client.
    pub(crate) fn problem(&self) -> Option<String> {
        self.policy()?.verifier.as_ref().err().cloned()
    }

    /// Returns whether a connection may use a TCP route.
    pub(crate) fn admits(&self, stream: &Stream) -> bool {
        self.certificate(Session::new(stream, |_| true).as_ref()).is_ok()
    }

    /// Checks a request, and sets the headers that describe its certificate.
    pub(crate) fn run(
        &self,
        peer: &Peer,
        headers: &mut HeaderMap,
        context: &Context<'_>,
    ) -> Result<(), Rejection> {
        let (session, asks) = (peer.session.as_deref(), self.policy().is_some_and(Policy::asks));
        let found = self.certificate(session);
        let was_asked = session.and_then(|it| it.asked_for.as_deref()) == Some(context.host);
        // A proxy in front would use the same server name again.
        let may_retry = asks && peer.tls && !was_asked && !context.is_trusted;
        if may_retry && !matches!(found, Ok(Some(_))) {
            return Err(MISDIRECTED);
        }
        let leaf = found?;
        if asks || !self.fields.is_empty() {
            pass::set(headers, &self.fields, leaf);
        }
        Ok(())
    }

    /// Returns the verified certificate, or `None` if the client is admitted without one.
    fn certificate<'a>(&self, session: Option<&'a Session>) -> Result<Option<&'a [u8]>, Rejection> {
        let Some(policy) = &self.policy else { return Ok(None) };
        if policy.verifier.is_err() {
            return Err(BROKEN);
        }
        if policy.options.needs_tls13 && session.is_some_and(|session| !session.is_tls13) {
            return Err(MISDIRECTED);
        }
        match (policy.options.client_auth, session.filter(|it| !it.chain.is_empty())) {
            (ClientAuth::None, _) | (ClientAuth::Optional, None) => Ok(None),
            (_, None) => Err(MISSING),
            (_, Some(session)) => {
                session.verify(policy).map_err(|cause| Rejection(StatusCode::FORBIDDEN, cause))?;
                Ok(session.chain.first().map(|leaf| &leaf[..]))
            }
        }
    }
}
