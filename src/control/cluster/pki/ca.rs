//! Built-in certificate authority (CA) and join tokens. The first server creates the CA and every
//! server holds its key, so operators copy no files.
//!
//! ```text
//! data_dir/tls/  ca.pem  cert.pem  key.pem    every agent
//!                ca-key.pem                   servers: signs certificates and join tokens
//! ```
//!
//! A join token contains the hash of the CA certificate, a role and an expiry time. The hash lets
//! the joining agent verify the server. The token's MAC key is derived from the CA key, so any
//! server can verify a token without storing it.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use data_encoding::BASE64URL_NOPAD;
use hmac::{Hmac, Mac as _};
use rcgen::{
    BasicConstraints, Certificate, CertificateParams, DnType, IsCa, Issuer, KeyPair,
    PKCS_ECDSA_P256_SHA256, PublicKeyData, SignatureAlgorithm,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use sha2::{Digest as _, Sha256};
use stead_model::Timestamp;
use stead_sys::clock;
use stead_sys::fs::write_atomic;

use super::tls::{Role, TlsFiles};

/// File name of the CA's private key, which only servers have.
const CA_KEY_FILE: &str = "ca-key.pem";

/// Validity of an agent certificate. `CertRenewer` renews it well before expiry.
const CERT_VALIDITY: Duration = Duration::from_hours(24 * 365);

/// Failure to load the CA, sign a certificate or verify a join token.
#[derive(Debug, thiserror::Error)]
pub enum CaError {
    /// A file could not be read or written.
    #[error("failed to access certificate file `{}`", .0.display())]
    File(PathBuf, #[source] io::Error),
    /// A key or certificate could not be generated or parsed.
    #[error("failed to generate or parse a certificate")]
    Certificate(#[from] rcgen::Error),
    /// The join token is malformed, expired or from another cluster.
    #[error(
        "the join token {0}; hint: create a new one with `stead operator join-token` on a server"
    )]
    Token(&'static str),
}

/// The CA certificate and its signing key.
pub struct CertificateAuthority {
    issuer: Issuer<'static, KeyPair>,
    certificate: String,
    key: String,
}

stead_sys::redacted_debug!(CertificateAuthority = "CertificateAuthority");

/// Public key of an enrolling agent, in DER.
struct PublicKey<'a>(&'a [u8]);

impl PublicKeyData for PublicKey<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

/// Returns the CA's certificate parameters. They are constant, so signing does not need to parse
/// the CA certificate.
fn params() -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new(Vec::new())?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.distinguished_name.push(DnType::CommonName, "stead cluster");
    Ok(params)
}

fn write(path: &Path, text: &str) -> Result<(), CaError> {
    write_atomic(path, text.as_bytes(), 0o600)
        .map_err(|error| CaError::File(path.to_owned(), error))
}

impl CertificateAuthority {
    /// Loads the CA stored next to `files`. Returns `None` if this agent does not hold the CA key.
    pub fn open(files: &TlsFiles) -> Result<Option<Self>, CaError> {
        let path = files.ca.with_file_name(CA_KEY_FILE);
        let read = |path: &Path| {
            std::fs::read_to_string(path).map_err(|error| CaError::File(path.to_owned(), error))
        };
        if !files.is_own || !path.exists() {
            return Ok(None);
        }
        Ok(Some(Self::from_pem(read(&files.ca)?, read(&path)?)?))
    }

    fn from_pem(certificate: String, key: String) -> Result<Self, CaError> {
        let issuer = Issuer::new(params()?, KeyPair::from_pem(&key)?);
        Ok(Self { issuer, certificate, key })
    }

    /// Creates a new CA and issues this server's certificate.
    pub fn create(files: &TlsFiles, region: &str) -> Result<(), CaError> {
        let key = KeyPair::generate()?;
        let certificate = params()?.self_signed(&key)?.pem();
        let authority = Self::from_pem(certificate, key.serialize_pem())?;
        let own = KeyPair::generate()?;
        let signed = authority.sign(own.der_bytes(), Role::Server, region)?;
        let bundle = PemBundle {
            ca_cert: &authority.certificate,
            ca_key: Some(&authority.key),
            cert: &signed,
            key: &own.serialize_pem(),
        };
        store(files, &bundle)
    }

    /// Replaces this server's certificate with one for `region`, and keeps its key.
    pub fn reissue(&self, files: &TlsFiles, region: &str) -> Result<(), CaError> {
        let key = std::fs::read_to_string(&files.key);
        let key =
            KeyPair::from_pem(&key.map_err(|error| CaError::File(files.key.clone(), error))?)?;
        store_renewed(files, &self.sign(key.der_bytes(), Role::Server, region)?)
    }

    /// Issues a certificate for `public_key`. Returns it in PEM, followed by the CA certificate.
    pub(crate) fn sign(
        &self,
        public_key: &[u8],
        role: Role,
        region: &str,
    ) -> Result<String, CaError> {
        let name = format!("{}.{region}.nomad", name(role));
        let mut params = CertificateParams::new(vec![name.clone()])?;
        params.distinguished_name.push(DnType::CommonName, name);
        // The default serial is derived from the key, which a renewal reuses. RFC 5280, section
        // 4.1.2.2, requires unique serials.
        params.serial_number = Some(stead_sys::ids::random_u64().into());
        // Valid from the epoch, because hosts without a hardware clock boot in 1970.
        let now = Duration::from_nanos(clock::unix_nanos().unsigned_abs());
        params.not_before = rcgen::date_time_ymd(1970, 1, 1);
        params.not_after = params.not_before + now + CERT_VALIDITY;
        let signed: Certificate = params.signed_by(&PublicKey(public_key), &self.issuer)?;
        Ok(format!("{}{}", signed.pem(), self.certificate))
    }

    pub(crate) fn certificate(&self) -> &str {
        &self.certificate
    }

    /// Returns the CA key in PEM, for sharing with a joining server.
    pub(crate) fn key(&self) -> &str {
        &self.key
    }

    fn hash(&self) -> Result<[u8; 32], CaError> {
        let certificate = CertificateDer::from_pem_slice(self.certificate.as_bytes());
        let unparsable = |_| CaError::Certificate(rcgen::Error::CouldNotParseCertificate);
        certificate.map(|certificate| fingerprint(&certificate)).map_err(unparsable)
    }

    fn mac(&self, signed: &[u8]) -> Hmac<Sha256> {
        let key = Sha256::new().chain_update("join token").chain_update(&self.key).finalize();
        let mac = Hmac::<Sha256>::new_from_slice(&key).expect("HMAC accepts keys of any length");
        mac.chain_update(signed)
    }

    /// Creates a join token for `role` that expires at `until`.
    pub(crate) fn token(&self, role: Role, until: Timestamp) -> Result<String, CaError> {
        let hash = self.hash()?;
        let signed =
            [&hash[..], &until.0.to_be_bytes(), &[u8::from(role == Role::Server)]].concat();
        let mac = self.mac(&signed).finalize().into_bytes();
        Ok(BASE64URL_NOPAD.encode(&[&signed[..], &mac].concat()))
    }

    /// Verifies a join token and returns the role it grants.
    pub(crate) fn check(&self, token: &str, now: Timestamp) -> Result<Role, CaError> {
        let bytes = BASE64URL_NOPAD.decode(token.trim().as_bytes()).unwrap_or_default();
        let (signed, mac) = bytes
            .split_at_checked(41)
            .filter(|(_, mac)| mac.len() == 32)
            .ok_or(CaError::Token("is malformed"))?;
        self.mac(signed)
            .verify_slice(mac)
            .map_err(|_| CaError::Token("was issued by another cluster"))?;
        let until = signed[32..40].iter().fold(0, |number, byte| number << 8 | i64::from(*byte));
        if now.0 >= until {
            return Err(CaError::Token("has expired"));
        }
        Ok(if signed[40] == 1 { Role::Server } else { Role::Client })
    }
}

/// Returns the role's name in certificates.
pub(crate) fn name(role: Role) -> &'static str {
    match role {
        Role::Server => "server",
        Role::Client => "client",
    }
}

pub(crate) fn fingerprint(certificate: &CertificateDer<'_>) -> [u8; 32] {
    Sha256::digest(certificate).into()
}

/// Returns the CA hash in a join token, or `None` if the token is malformed.
pub fn token_ca_hash(token: &str) -> Option<[u8; 32]> {
    let bytes = BASE64URL_NOPAD.decode(token.trim().as_bytes()).ok()?;
    bytes.get(..32)?.try_into().ok()
}

/// Returns whether the token was issued by a different CA than the one in `files`.
pub fn is_from_another_ca(token: &str, files: &TlsFiles) -> bool {
    let known = CertificateDer::from_pem_file(&files.ca).ok().map(|known| fingerprint(&known));
    known.is_some() && token_ca_hash(token).is_some_and(|hash| Some(hash) != known)
}

/// An agent's certificates and keys, in PEM.
pub(crate) struct PemBundle<'a> {
    pub ca_cert: &'a str,
    /// Present only on servers.
    pub ca_key: Option<&'a str>,
    pub cert: &'a str,
    pub key: &'a str,
}

/// Stores `bundle` in `files`. The agent's certificate is removed first and written last, so its
/// presence means that the set is complete.
pub(crate) fn store(files: &TlsFiles, bundle: &PemBundle<'_>) -> Result<(), CaError> {
    let dir = files.ca.parent().unwrap_or_else(|| Path::new("/"));
    std::fs::create_dir_all(dir).map_err(|error| CaError::File(dir.to_owned(), error))?;
    match std::fs::remove_file(&files.cert) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            return Err(CaError::File(files.cert.clone(), error));
        }
        Ok(()) | Err(_) => {}
    }
    if let Some(ca_key) = bundle.ca_key {
        write(&files.ca.with_file_name(CA_KEY_FILE), ca_key)?;
    }
    write(&files.ca, bundle.ca_cert)?;
    write(&files.key, bundle.key)?;
    write(&files.cert, bundle.cert)
}

/// Replaces the agent's certificate with a renewed one for the same key.
pub(crate) fn store_renewed(files: &TlsFiles, own: &str) -> Result<(), CaError> {
    write(&files.cert, own)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn authority(dir: &Path) -> CertificateAuthority {
        let files = TlsFiles::own(dir);
        CertificateAuthority::create(&files, "global").unwrap();
        CertificateAuthority::open(&files).unwrap().unwrap()
    }

    #[test]
    fn join_token_is_bound_to_role_expiry_and_cluster() {
        let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
        let [own, other] = [&dirs[0], &dirs[1]].map(|dir| authority(dir.path()));
        for role in [Role::Server, Role::Client] {
            let token = own.token(role, Timestamp(1_000)).unwrap();
            assert_eq!(token_ca_hash(&token), Some(own.hash().unwrap()));
            assert_eq!(own.check(&token, Timestamp(999)).unwrap(), role);
            let message = |result: Result<Role, CaError>| result.unwrap_err().to_string();
            assert!(message(own.check(&token, Timestamp(1_000))).contains("has expired"));
            assert!(message(other.check(&token, Timestamp(1))).contains("another cluster"));
            let mut bytes = BASE64URL_NOPAD.decode(token.as_bytes()).unwrap();
            for at in 0..bytes.len() {
                bytes[at] ^= 1;
                assert!(own.check(&BASE64URL_NOPAD.encode(&bytes), Timestamp(1)).is_err(), "{at}");
                bytes[at] ^= 1;
            }
        }
        for text in ["", "x", "AAAA", "ä"] {
            assert!(own.check(text, Timestamp(1)).is_err());
        }
    }
}
