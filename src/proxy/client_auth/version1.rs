//! Client certificates of X.509 version 1, which rustls does not parse. `openssl x509 -req` creates
//! them before OpenSSL 3.2, and Traefik accepts them. A configured CA must be the direct issuer.
//!
//! Pure: no I/O, clock or randomness.

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, Error};
use x509_parser::certificate::X509Certificate;
use x509_parser::x509::X509Version;
use x509_parser::{parse_x509_certificate, parse_x509_crl};

/// The OIDs of RSA and ECDSA with SHA-2, and of Ed25519.
const ALGORITHMS: [&str; 6] = [
    "1.2.840.113549.1.1.11",
    "1.2.840.113549.1.1.12",
    "1.2.840.113549.1.1.13",
    "1.2.840.10045.4.3.2",
    "1.2.840.10045.4.3.3",
    "1.3.101.112",
];

/// A certificate of version 1, which has no extensions.
pub(super) struct Version1<'a>(X509Certificate<'a>);

impl<'a> Version1<'a> {
    pub(super) fn parse(der: &'a [u8]) -> Option<Self> {
        let (rest, certificate) = parse_x509_certificate(der).ok()?;
        let is_plain = rest.is_empty() && certificate.extensions().is_empty();
        (is_plain && certificate.version() == X509Version::V1).then_some(Self(certificate))
    }

    /// Checks the client's signature of a handshake. TLS 1.2 is held to the schemes of TLS 1.3.
    pub(super) fn verify_handshake(
        &self,
        message: &[u8],
        signed: &DigitallySignedStruct,
        algorithms: &WebPkiSupportedAlgorithms,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(
            message,
            &self.0.public_key().raw.into(),
            signed,
            algorithms,
        )
    }

    pub(super) fn verify(
        &self,
        authorities: &[CertificateDer<'_>],
        revocations: &[CertificateRevocationListDer<'_>],
        now: UnixTime,
    ) -> Result<(), CertificateError> {
        let (own, now) = (&self.0, i64::try_from(now.as_secs()).unwrap_or(i64::MAX));
        if !ALGORITHMS.contains(&own.signature_algorithm.algorithm.to_id_string().as_str()) {
            return Err(CertificateError::BadSignature);
        }
        let mut parsed = authorities.iter().filter_map(|der| parse_x509_certificate(der).ok());
        let is_issued = parsed.any(|(_, authority)| {
            authority.subject().as_raw() == own.issuer().as_raw()
                && matches!(authority.name_constraints(), Ok(None))
                && own.verify_signature(Some(authority.public_key())).is_ok()
        });
        if !is_issued {
            return Err(CertificateError::UnknownIssuer);
        }
        for der in revocations {
            let (_, list) =
                parse_x509_crl(der).or(Err(CertificateError::UnknownRevocationStatus))?;
            if list.issuer().as_raw() == own.issuer().as_raw()
                && list.iter_revoked_certificates().any(|it| *it.serial() == own.serial)
            {
                return Err(CertificateError::Revoked);
            }
        }
        if now < own.validity().not_before.timestamp() {
            Err(CertificateError::NotValidYet)
        } else if now > own.validity().not_after.timestamp() {
            Err(CertificateError::Expired)
        } else {
            Ok(())
        }
    }
}
