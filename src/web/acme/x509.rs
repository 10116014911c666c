//! Reads and checks a certificate chain with its key.
//!
//! Pure: no I/O, clock or randomness.

use std::fmt::Write as _;
use std::net::IpAddr;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use stead_routes::table::KeyPair;
use x509_parser::prelude::{GeneralName, X509Certificate, parse_x509_certificate};

use crate::names;
use crate::status::format_time;
use crate::stored::{Certificate, Own, Source};

/// Largest chain or key, in bytes of PEM.
pub const MAX_PEM_BYTES: usize = 24 << 10;
/// Tolerated difference between the clocks of the issuer and this host.
const CLOCK_SKEW: i64 = 5 * crate::MINUTE;

/// An unusable certificate or key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    /// The chain or the key exceeds [`MAX_PEM_BYTES`].
    #[error("the chain and the key may each have at most {MAX_PEM_BYTES} bytes")]
    TooLarge,
    /// There is no readable certificate.
    #[error("invalid certificate: expected X.509 in PEM form, starting with `BEGIN CERTIFICATE`")]
    Chain,
    /// The key has a passphrase.
    #[error("the key is encrypted; hint: decrypt it with `openssl pkey`")]
    EncryptedKey,
    /// The text has no PEM block with a key.
    #[error("found no `PRIVATE KEY` block; hint: name the key's PEM file after the certificate's")]
    NoKey,
    /// The key is damaged, or of an unsupported type.
    #[error("invalid key: expected RSA (2048 to 4096 bits), P-256, P-384 or Ed25519 in PEM form")]
    Key,
    /// No certificate in the chain has the key.
    #[error("the key does not belong to the certificate")]
    Mismatch,
    /// The certificate has no subject alternative name.
    #[error(
        "the certificate names no host; hint: clients ignore the common name, so issue it with a \
         subject alternative name"
    )]
    NoNames,
    /// The certificate has expired.
    #[error("the certificate expired at {}", format_time(*.0))]
    Expired(i64),
    /// The certificate is not valid yet.
    #[error("the certificate is not valid before {}", format_time(*.0))]
    NotYetValid(i64),
}

/// Reads a certificate that the operator supplies, which must be valid at `now`.
pub fn read_own(chain: &str, key: &str, now: i64) -> Result<Own, CertificateError> {
    let certificate = read(chain, key, Source::Own)?;
    if certificate.not_after <= now {
        return Err(CertificateError::Expired(certificate.not_after));
    }
    if certificate.not_before > now + CLOCK_SKEW {
        return Err(CertificateError::NotYetValid(certificate.not_before));
    }
    Ok(Own(certificate))
}

/// Reads a chain in any order. Other PEM blocks and text around the blocks are dropped.
pub(crate) fn read(
    chain: &str,
    key: &str,
    source: Source,
) -> Result<Certificate, CertificateError> {
    if chain.len().max(key.len()) > MAX_PEM_BYTES {
        return Err(CertificateError::TooLarge);
    }
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(chain.as_bytes()).collect();
    let mut chain = chain.map_err(|_| CertificateError::Chain)?;
    if chain.is_empty() || chain.iter().any(|der| parse_x509_certificate(der).is_err()) {
        return Err(CertificateError::Chain);
    }
    if !key.contains("PRIVATE KEY") {
        return Err(CertificateError::NoKey);
    }
    if key.contains("ENCRYPTED") {
        return Err(CertificateError::EncryptedKey);
    }
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_| CertificateError::Key)?;
    let signer =
        rustls::crypto::ring::sign::any_supported_type(&key).map_err(|_| CertificateError::Key)?;
    let has_key = |der: &CertificateDer<'_>| {
        let public = signer.public_key();
        let parsed = parse_x509_certificate(der);
        parsed.is_ok_and(|(_, it)| public.is_some_and(|key| it.public_key().raw == key.as_ref()))
    };
    let position = chain.iter().position(has_key).ok_or(CertificateError::Mismatch)?;
    chain[..=position].rotate_right(1);
    let (_, leaf) = parse_x509_certificate(&chain[0]).map_err(|_| CertificateError::Chain)?;
    let names = alternative_names(&leaf);
    let name = names.first().ok_or(CertificateError::NoNames)?.clone();
    // The proxy's TLS library is stricter than the parser above.
    CertifiedKey::new(chain.clone(), signer).keys_match().map_err(|_| CertificateError::Chain)?;
    let label = match key {
        PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
        PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
        _ => "PRIVATE KEY",
    };
    let issuer = leaf.issuer().iter_common_name().find_map(|name| name.as_str().ok());
    Ok(Certificate {
        name,
        pair: KeyPair {
            names,
            chain: chain.iter().map(|der| pem("CERTIFICATE", der)).collect(),
            key: pem(label, key.secret_der()),
        },
        source,
        directory: String::new(),
        issuer: stead_sys::text::excerpt(issuer.unwrap_or_default()),
        serial: leaf.raw_serial_as_string().replace(':', ""),
        not_before: leaf.validity().not_before.timestamp(),
        not_after: leaf.validity().not_after.timestamp(),
    })
}

fn alternative_names(leaf: &X509Certificate<'_>) -> Vec<String> {
    let Ok(Some(extension)) = leaf.subject_alternative_name() else { return Vec::new() };
    let listed = extension.value.general_names.iter().filter_map(|name| match name {
        GeneralName::DNSName(name) => Some(names::normalize(name)),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            let address = v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
            address.ok().map(|address| address.to_string())
        }
        _ => None,
    });
    listed.filter(|name| names::is_valid(name)).collect()
}

fn pem(label: &str, der: &[u8]) -> String {
    let mut text = format!("-----BEGIN {label}-----\n");
    for line in der.chunks(48) {
        BASE64_STANDARD.encode_string(line, &mut text);
        text.push('\n');
    }
    _ = writeln!(text, "-----END {label}-----");
    text
}
