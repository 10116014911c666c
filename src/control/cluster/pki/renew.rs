//! Renews a certificate from the built-in CA well before it expires. A server signs its own, and a
//! client requests one from a server. The key is reused, so the certificate and key files always
//! match.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rcgen::{KeyPair, PublicKeyData as _};
use serde::{Deserialize, Serialize};
use stead_sys::backoff::Backoff;
use stead_sys::clock;
use stead_sys::error::{self, ErrorKind};
use stead_sys::tasks::CancellationToken;
use x509_parser::parse_x509_certificate;

use super::ca::{self, CaError, CertificateAuthority};
use super::enroll;
use super::tls::{Role, TlsFiles, certificates};
use crate::rpc::node_endpoint::{decode, encode};
use crate::rpc::server_picker::ServerPicker;
use crate::{RpcError, removal};

pub(crate) const RENEW_PATH: &str = "/renew";
/// Remaining validity at which a certificate is renewed. An agent that was off for months can still
/// connect.
const RENEW_BEFORE_EXPIRY: Duration = Duration::from_hours(24 * 240);
/// Intervals between expiry checks. The first is short, because the certificate may have been issued
/// before the clock was set.
const CHECK_BACKOFF: Backoff = Backoff::new(Duration::from_mins(1), Duration::from_hours(24));
/// Delay after a failed renewal.
const RENEW_RETRY_INTERVAL: Duration = Duration::from_hours(1);
/// Timeout of the renewal RPC.
const RPC_TIMEOUT: Duration = Duration::from_secs(15);

/// Request for a new certificate for an existing key.
#[derive(Serialize, Deserialize)]
struct RenewRequest {
    /// DER, encoded in Base64.
    public_key: String,
    region: String,
}

/// Handles a `RenewRequest`. The new certificate has the caller's current role. `caller_key` is the
/// fingerprint of a client's key. A certificate for another key would outlast the client's removal.
pub(crate) fn handle(
    authority: Option<&CertificateAuthority>,
    role: Role,
    caller_key: Option<&str>,
    body: &[u8],
) -> Result<Vec<u8>, RpcError> {
    let authority = authority.ok_or_else(enroll::no_ca_error)?;
    let request: RenewRequest = decode(body)?;
    let key = STANDARD.decode(&request.public_key);
    let key = key.map_err(|e| RpcError::new(ErrorKind::Invalid, e.to_string()))?;
    if caller_key.is_some_and(|own| own != removal::fingerprint(&key)) {
        let text = "a certificate is renewed only for its own key";
        return Err(RpcError::new(ErrorKind::Denied, text));
    }
    let signed = authority.sign(&key, role, &request.region);
    let signed = signed.map_err(|error| RpcError::new(ErrorKind::Denied, error::chain(&error)))?;
    Ok(encode(&signed)?.into())
}

/// Issuer of the renewed certificate.
#[derive(Debug)]
pub enum Signer {
    /// This agent, which is a server.
    Local(Arc<CertificateAuthority>),
    /// A remote server.
    Server(Box<ServerPicker>),
}

/// Renews this agent's certificate.
#[derive(Debug)]
pub struct CertRenewer {
    pub files: TlsFiles,
    pub region: String,
    pub signer: Signer,
}

impl CertRenewer {
    /// Checks the expiry until `stop`, doubling the interval up to one day.
    pub async fn run(self, stop: CancellationToken) {
        let mut delays = CHECK_BACKOFF.start();
        loop {
            let interval = delays.advance();
            let is_fresh = valid_for(&self.files.cert) > RENEW_BEFORE_EXPIRY;
            let pause = if is_fresh { interval } else { self.renew().await.min(interval) };
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// Renews the certificate and returns the delay until the next check.
    async fn renew(&self) -> Duration {
        let cert = self.files.cert.display();
        match self.signed().await.and_then(|signed| Ok(ca::store_renewed(&self.files, &signed)?)) {
            Ok(()) => {
                tracing::info!(%cert, "renewed this agent's certificate");
                CHECK_BACKOFF.max()
            }
            Err(error) if valid_for(&self.files.cert).is_zero() => {
                tracing::error!(
                    %cert, %error,
                    "this agent's certificate has expired; hint: run `stead operator \
                     join-token` on a server, then start this agent once with `-join-token`"
                );
                RENEW_RETRY_INTERVAL
            }
            Err(error) => {
                tracing::warn!(%cert, %error, "failed to renew this agent's certificate");
                RENEW_RETRY_INTERVAL
            }
        }
    }

    async fn signed(&self) -> Result<String, RpcError> {
        let key = std::fs::read_to_string(&self.files.key).map_err(|error| {
            RpcError::new(
                ErrorKind::Internal,
                format!("failed to read `{}`: {error}", self.files.key.display()),
            )
        })?;
        let key = KeyPair::from_pem(&key).map_err(CaError::from)?;
        match &self.signer {
            Signer::Local(authority) => {
                Ok(authority.sign(key.der_bytes(), Role::Server, &self.region)?)
            }
            Signer::Server(picker) => {
                let public_key = STANDARD.encode(key.der_bytes());
                let request = RenewRequest { public_key, region: self.region.clone() };
                picker.conn().await?.call(RENEW_PATH, &request, RPC_TIMEOUT).await
            }
        }
    }
}

impl From<CaError> for RpcError {
    fn from(error: CaError) -> Self {
        Self::new(ErrorKind::Internal, error::chain(&error))
    }
}

/// Like [`time_left`], but treats an unreadable certificate as expired.
pub fn valid_for(cert: &Path) -> Duration {
    time_left(cert).unwrap_or_default()
}

/// Returns the remaining validity of the certificate in `cert`, or `None` if the file has no valid
/// certificate.
pub fn time_left(cert: &Path) -> Option<Duration> {
    let chain = certificates(cert).ok()?;
    let (_, leaf) = parse_x509_certificate(chain.first()?).ok()?;
    let end = leaf.validity().not_after.timestamp().saturating_mul(1_000_000_000);
    Some(Duration::from_nanos(u64::try_from(end.saturating_sub(clock::unix_nanos())).unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn renewal_reuses_the_key_and_changes_the_serial() {
        let dir = tempfile::tempdir().unwrap();
        let files = TlsFiles::own(dir.path());
        CertificateAuthority::create(&files, "global").unwrap();
        let authority = Arc::new(CertificateAuthority::open(&files).unwrap().unwrap());
        assert!(valid_for(&files.cert) > RENEW_BEFORE_EXPIRY);

        let serial = || {
            let chain = certificates(&files.cert).unwrap();
            parse_x509_certificate(&chain[0]).unwrap().1.raw_serial_as_string()
        };
        let first = serial();
        let secret = std::fs::read(&files.key).unwrap();
        std::fs::write(&files.cert, "corrupt").unwrap();
        assert!(valid_for(&files.cert).is_zero());
        assert_eq!(time_left(&files.cert), None);
        let signer = Signer::Local(authority);
        let renewer = CertRenewer { files: files.clone(), region: "global".to_owned(), signer };
        assert_eq!(renewer.renew().await, CHECK_BACKOFF.max());
        assert!(valid_for(&files.cert) > RENEW_BEFORE_EXPIRY);
        assert_eq!(std::fs::read(&files.key).unwrap(), secret);
        assert_ne!(serial(), first);
        super::super::tls::Tls::load(&files, "global", true).unwrap();
    }
}
