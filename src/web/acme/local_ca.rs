//! The cluster's own CA, for names that cannot be public. It is separate from the CA that
//! authenticates agents.

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose,
};
use stead_routes::table;
use time::{Duration, OffsetDateTime};

use crate::stored::{Certificate, LocalCa, Source};
use crate::x509::{self, CertificateError};

/// The name under which the root is stored.
pub const ROOT: &str = "root";
const LIFETIME: Duration = Duration::days(90);
/// Allows for a clock that is set to the local time of any zone, here or on a client.
const BACKDATING: Duration = Duration::hours(15);
const MAX_COMMON_NAME_BYTES: usize = 64;

/// Failure to create a certificate.
#[derive(Debug, thiserror::Error)]
pub enum LocalCaError {
    /// A key or signature could not be generated.
    #[error("failed to generate a certificate: {0}")]
    Generate(#[from] rcgen::Error),
    /// The result is unusable.
    #[error("failed to read a generated certificate: {0}")]
    Read(#[from] CertificateError),
}

impl LocalCa {
    /// Creates a root. Its dates are fixed, because a host without a hardware clock boots in 1970.
    pub fn generate() -> Result<Self, LocalCaError> {
        let key = KeyPair::generate()?;
        let mut params = CertificateParams::default();
        let id = stead_sys::ids::random_u64() >> 32;
        params.distinguished_name = subject(&format!("stead local CA {id:08x}"));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.not_before = rcgen::date_time_ymd(2020, 1, 1);
        params.not_after = rcgen::date_time_ymd(2080, 1, 1);
        let chain = params.self_signed(&key)?.pem();
        let pair = table::KeyPair { names: Vec::new(), chain, key: key.serialize_pem() };
        Ok(Self { name: ROOT.to_owned(), pair })
    }

    /// Issues a certificate for `name` with a new key.
    pub(crate) fn issue(&self, name: &str, now: i64) -> Result<Certificate, LocalCaError> {
        let issuer =
            Issuer::from_ca_cert_pem(&self.pair.chain, KeyPair::from_pem(&self.pair.key)?)?;
        let mut params = CertificateParams::new([name.to_owned()])?;
        params.distinguished_name =
            subject(if name.len() <= MAX_COMMON_NAME_BYTES { name } else { "stead ingress" });
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        params.not_before = OffsetDateTime::UNIX_EPOCH + Duration::seconds(now) - BACKDATING;
        params.not_after = params.not_before + LIFETIME;
        let key = KeyPair::generate()?;
        let chain = params.signed_by(&key, &issuer)?.pem();
        let certificate = x509::read(&chain, &key.serialize_pem(), Source::Local)?;
        Ok(Certificate { name: name.to_owned(), ..certificate })
    }
}

fn subject(common_name: &str) -> DistinguishedName {
    let mut subject = DistinguishedName::new();
    subject.push(DnType::CommonName, common_name);
    subject
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::DAY;
    use crate::status::State;
    use crate::stored::{Record as _, Stored};

    const NOW: i64 = 1_800_000_000;

    #[test]
    fn own_certificates_are_checked_and_put_in_order() {
        let ca = LocalCa::generate().unwrap();
        let table::KeyPair { chain, key, .. } = ca.issue("nas.lan", NOW).unwrap().pair;
        let bundle = format!("Bag Attributes\n{}{key}{chain}", ca.pair.chain).replace('\n', "\r\n");
        let own = x509::read_own(&bundle, &bundle, NOW).unwrap().0;
        assert_eq!(own.pair.chain, format!("{chain}{}", ca.pair.chain));
        assert_eq!(own.pair.names, ["nas.lan"]);
        assert_eq!(ca.issue("fd00::1", NOW).unwrap().pair.names, ["fd00::1"]);
        let damaged = chain.replace("CERTIFICATE", "PRIVATE KEY");
        let encrypted = key.replace("PRIVATE", "ENCRYPTED PRIVATE");
        for (chain, key, now, expected) in [
            (&key, &key, NOW, CertificateError::Chain),
            (&chain, &chain, NOW, CertificateError::NoKey),
            (&chain, &damaged, NOW, CertificateError::Key),
            (&chain, &encrypted, NOW, CertificateError::EncryptedKey),
            (&chain, &ca.pair.key, NOW, CertificateError::Mismatch),
            (&ca.pair.chain, &ca.pair.key, NOW, CertificateError::NoNames),
            (&chain.repeat(100), &key, NOW, CertificateError::TooLarge),
            (&chain, &key, NOW + 90 * DAY, CertificateError::Expired(own.not_after)),
            (&chain, &key, NOW - DAY, CertificateError::NotYetValid(own.not_before)),
        ] {
            assert_eq!(x509::read_own(chain, key, now), Err(expected));
        }
    }

    #[test]
    fn of_two_own_certificates_the_one_that_expires_last_is_preferred() {
        let ca = LocalCa::generate().unwrap();
        let mut stored = Stored::default();
        for (stored_as, now) in [("a.lan", NOW), ("b.lan", NOW + DAY)] {
            let pair = ca.issue("nas.lan", now).unwrap().pair;
            let own = x509::read_own(&pair.chain, &pair.key, now).unwrap();
            stored.own.insert(stored_as.to_owned(), own);
        }
        assert_eq!(stored.key_pairs(NOW + DAY)[0], stored.own["b.lan"].0.pair);
    }

    #[test]
    fn an_own_certificate_is_preferred_until_it_expires() {
        let ca = LocalCa::generate().unwrap();
        let wildcard = ca.issue("*.a.lan", NOW).unwrap().pair;
        let own = x509::read_own(&wildcard.chain, &wildcard.key, NOW).unwrap();
        let variables = [own.encode(), ca.issue("b.a.lan", NOW + 50 * DAY).unwrap().encode()];
        let stored = Stored::read(variables.iter().map(|(path, items)| (path.as_str(), items)));
        assert_eq!(stored.key_pairs(NOW), [wildcard]);
        for (day, state, source) in [
            (55, State::Valid, Source::Own),
            (65, State::Expiring, Source::Own),
            (95, State::Valid, Source::Local),
        ] {
            let status = stored.status("b.a.lan", NOW + day * DAY);
            assert_eq!((status.state, status.source), (state, Some(source)), "day {day}");
        }
        assert_eq!(stored.status("c.a.lan", NOW + 95 * DAY).state, State::Expired);
        assert_eq!(stored.status("a.lan", NOW).state, State::Pending);
    }
}
