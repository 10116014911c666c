//! Service identities, and the certificate authority (CA) that signs them.
//!
//! An identity is the SPIFFE URI `spiffe://<trust domain>/ns/<namespace>/svc/<service>`, the only
//! subject alternative name of a leaf certificate. The CA is separate from the one that
//! authenticates agents, so a service's certificate never opens RPC.
//!
//! Consul's libraries accept only `/ns/default/dc/<datacenter>/svc/<service>`, and the proxies of
//! earlier releases only the form above. A service therefore has a second certificate in Consul's
//! form, whose datacenter stands for the namespace.

use std::fmt;
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, SanType,
};
use serde::{Deserialize, Serialize};
use x509_parser::extensions::GeneralName;

/// Validity of a leaf certificate.
pub const LEAF_LIFETIME: Duration = Duration::from_hours(72);
const MAX_REQUEST_BYTES: usize = 8 << 10;
const MAX_NAME_BYTES: usize = 128;
const DEFAULT_NAMESPACE: &str = "default";
const DEFAULT_DATACENTER: &str = "dc1";

/// The identity of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ServiceId {
    /// Namespace of its job.
    pub namespace: String,
    /// Its name in the catalog.
    pub name: String,
}

impl fmt::Display for ServiceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// Failure to create a key or a certificate.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// A key or signature could not be generated.
    #[error("failed to generate a certificate")]
    Generate(#[from] rcgen::Error),
    /// The certificate signing request is malformed or too large, or its signature is wrong.
    #[error("invalid certificate signing request")]
    Request,
    /// The name cannot be a part of a SPIFFE URI.
    #[error("invalid name {0:?}: expected up to 128 letters, digits, `-`, `_` and `.`")]
    Name(String),
}

/// Returns whether `name` is valid as the namespace or the service of an identity.
pub fn is_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    (1..=MAX_NAME_BYTES).contains(&name.len()) && name.bytes().all(is_allowed)
}

/// Returns the SPIFFE URI of a service.
pub fn uri(trust_domain: &str, id: &ServiceId) -> String {
    format!("spiffe://{trust_domain}/ns/{}/svc/{}", id.namespace, id.name)
}

/// Returns the datacenter that stands for `namespace` in Consul's form of a URI.
pub(crate) fn datacenter(namespace: &str) -> String {
    if namespace == DEFAULT_NAMESPACE {
        DEFAULT_DATACENTER.to_owned()
    } else {
        format!("ns-{namespace}")
    }
}

/// Returns the SPIFFE URI of a service in Consul's form.
pub(crate) fn consul_uri(trust_domain: &str, id: &ServiceId) -> String {
    format!("spiffe://{trust_domain}/ns/default/dc/{}/svc/{}", datacenter(&id.namespace), id.name)
}

/// Returns the service that a SPIFFE URI of `trust_domain` names.
pub fn of_uri(uri: &str, trust_domain: &str) -> Option<ServiceId> {
    let path = uri.strip_prefix("spiffe://")?.strip_prefix(trust_domain)?.strip_prefix("/ns/")?;
    let (namespace, name) = path.split_once("/svc/")?;
    let namespace = match namespace.strip_prefix("default/dc/") {
        Some(DEFAULT_DATACENTER) => DEFAULT_NAMESPACE,
        Some(datacenter) => datacenter.strip_prefix("ns-")?,
        None => namespace,
    };
    (is_name(namespace) && is_name(name))
        .then(|| ServiceId { namespace: namespace.to_owned(), name: name.to_owned() })
}

/// Returns the identity in a DER certificate. The caller must have verified its chain.
pub fn of_certificate(der: &[u8], trust_domain: &str) -> Option<ServiceId> {
    let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    let names = certificate.subject_alternative_name().ok()??;
    match names.value.general_names[..] {
        [GeneralName::URI(uri)] => of_uri(uri, trust_domain),
        _ => None,
    }
}

/// Generates a leaf's key. Returns it and its certificate signing request, both as PEM.
pub fn new_request() -> Result<(String, String), IdentityError> {
    let key = KeyPair::generate()?;
    let request = CertificateParams::default().serialize_request(&key)?.pem()?;
    Ok((key.serialize_pem(), request))
}

/// The CA of a cluster, as it is stored.
#[derive(Clone, Serialize, Deserialize)]
pub struct Authority {
    /// The host part of all identities.
    pub trust_domain: String,
    /// The root certificate, as PEM.
    pub certificate: String,
    key: String,
}

stead_sys::redacted_debug!(Authority, trust_domain);

impl Authority {
    /// Creates a root. Its dates are fixed, because a host without a hardware clock boots in 1970.
    pub fn generate() -> Result<Self, IdentityError> {
        let trust_domain = format!("{:016x}.stead", stead_sys::ids::random_u64());
        let key = KeyPair::generate()?;
        let mut params = CertificateParams::default();
        params.distinguished_name = subject(&format!("Connect CA of {trust_domain}"));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.not_before = rcgen::date_time_ymd(1970, 1, 1);
        params.not_after = rcgen::date_time_ymd(2100, 1, 1);
        let certificate = params.self_signed(&key)?.pem();
        Ok(Self { trust_domain, certificate, key: key.serialize_pem() })
    }

    /// Issues a leaf for `id`, and returns it as PEM with its expiry. Only the public key is taken
    /// from `request`. Times are Unix seconds.
    pub fn sign(
        &self,
        request: &str,
        id: &ServiceId,
        now: i64,
    ) -> Result<(String, i64), IdentityError> {
        self.sign_as(uri, request, id, now)
    }

    /// Like [`Self::sign`], with the URI that `form` returns.
    pub(crate) fn sign_as(
        &self,
        form: fn(&str, &ServiceId) -> String,
        request: &str,
        id: &ServiceId,
        now: i64,
    ) -> Result<(String, i64), IdentityError> {
        if let Some(name) = [&id.namespace, &id.name].into_iter().find(|name| !is_name(name)) {
            return Err(IdentityError::Name(name.clone()));
        }
        let request = Some(request).filter(|request| request.len() <= MAX_REQUEST_BYTES);
        let request = request.and_then(|pem| CertificateSigningRequestParams::from_pem(pem).ok());
        let public_key = request.ok_or(IdentityError::Request)?.public_key;
        let not_after = Duration::from_secs(now.max(0).unsigned_abs()) + LEAF_LIFETIME;
        let mut params = CertificateParams::default();
        params.distinguished_name = subject("Connect service");
        params.subject_alt_names = vec![SanType::URI(form(&self.trust_domain, id).try_into()?)];
        params.serial_number = Some(stead_sys::ids::random_u64().into());
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        params.not_before = rcgen::date_time_ymd(1970, 1, 1);
        params.not_after = params.not_before + not_after;
        let issuer = Issuer::from_ca_cert_pem(&self.certificate, KeyPair::from_pem(&self.key)?)?;
        Ok((params.signed_by(&public_key, &issuer)?.pem(), params.not_after.unix_timestamp()))
    }
}

fn subject(common_name: &str) -> DistinguishedName {
    let mut subject = DistinguishedName::new();
    subject.push(DnType::CommonName, common_name);
    subject
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::CertificateDer;
    use rustls::pki_types::pem::PemObject as _;

    use super::*;

    const NOW: i64 = 1_800_000_000;

    fn id(namespace: &str, name: &str) -> ServiceId {
        ServiceId { namespace: namespace.to_owned(), name: name.to_owned() }
    }

    #[test]
    fn a_leaf_has_only_the_identity_that_the_signer_chose() {
        let ca = Authority::generate().unwrap();
        let mut wanted = CertificateParams::new(["server.global.nomad".to_owned()]).unwrap();
        wanted.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let greedy = wanted.serialize_request(&KeyPair::generate().unwrap()).unwrap();
        for request in [new_request().unwrap().1, greedy.pem().unwrap()] {
            let (pem, not_after) = ca.sign(&request, &id("apps", "web"), NOW).unwrap();
            let der = CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
            assert_eq!(of_certificate(&der, &ca.trust_domain), Some(id("apps", "web")));
            assert_eq!(of_certificate(&der, "other.stead"), None);
            assert!(!x509_parser::parse_x509_certificate(&der).unwrap().1.is_ca());
            assert_eq!(not_after, NOW + 72 * 3600);
        }
    }

    #[test]
    fn both_forms_of_a_uri_keep_the_namespace() {
        for namespace in ["default", "apps", "dc1", "ns-default", "svc", "dc"] {
            let id = id(namespace, "svc");
            for text in [uri("a.stead", &id), consul_uri("a.stead", &id)] {
                assert_eq!(of_uri(&text, "a.stead").as_ref(), Some(&id), "{text}");
            }
        }
        assert_eq!(of_uri("spiffe://a.stead/ns/apps/dc/dc1/svc/b", "a.stead"), None);
    }

    #[test]
    fn invalid_requests_and_names_are_rejected() {
        let (ca, (key, request)) = (Authority::generate().unwrap(), new_request().unwrap());
        for invalid in [key, String::new(), request.repeat(100)] {
            assert!(matches!(ca.sign(&invalid, &id("a", "b"), NOW), Err(IdentityError::Request)));
        }
        for name in ["", "*", "a/svc/b", "${meta.name}"] {
            assert!(matches!(ca.sign(&request, &id("a", name), NOW), Err(IdentityError::Name(_))));
        }
        assert_eq!(of_uri("spiffe://a.stead.example/ns/a/svc/b", "a.stead"), None);
        assert!(!format!("{ca:?}").contains("KEY"));
    }
}
