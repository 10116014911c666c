//! Chooses the certificate for a server name.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use rustls::crypto::ring::{Ticketer, default_provider};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::ResolvesServerCertUsingSni;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{InconsistentKeys, ServerConfig};
use stead_routes::table::{Challenge, KeyPair, Table};

/// The protocol of TLS-ALPN-01.
pub(crate) const ACME_ALPN: &[u8] = b"acme-tls/1";

/// The application protocols that a handshake offers.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Alpn {
    None,
    Http,
    Postgres,
    Acme,
}

/// The certificates of one table.
#[derive(Debug)]
pub(crate) struct Certificates {
    /// Has the keys of session tickets, which outlive a table.
    base: ServerConfig,
    /// A wildcard is stored as its parent with a leading dot.
    by_name: HashMap<String, Arc<CertifiedKey>>,
    challenges: HashMap<String, Arc<CertifiedKey>>,
    /// Spares the next table the parsing.
    parsed: Vec<(KeyPair, Arc<CertifiedKey>)>,
}

impl Certificates {
    /// Returns a set without certificates.
    pub(crate) fn empty() -> Result<Self, rustls::Error> {
        let mut base = ServerConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(ResolvesServerCertUsingSni::new()));
        base.ticketer = Ticketer::new()?;
        Ok(Self::with_base(base))
    }

    fn with_base(base: ServerConfig) -> Self {
        Self { base, by_name: HashMap::new(), challenges: HashMap::new(), parsed: Vec::new() }
    }

    /// Returns the certificates of `table`. Those that cannot be used are added to `problems`.
    pub(crate) fn next(&self, table: &Table, problems: &mut BTreeMap<String, String>) -> Self {
        let mut next = Self::with_base(self.base.clone());
        let challenges = table.challenges.iter().filter_map(|challenge| match challenge {
            Challenge::TlsAlpn(pair) => Some((pair, true)),
            Challenge::Http { .. } => None,
        });
        let ordinary = table.certificates.iter().map(|pair| (pair, false));
        for (pair, is_challenge) in ordinary.chain(challenges) {
            let key = match self.load(pair) {
                Ok(key) => key,
                Err(cause) => {
                    let problem = format!("failed to load the certificate: {cause}");
                    problems.extend(pair.names.iter().map(|name| (name.clone(), problem.clone())));
                    continue;
                }
            };
            let names = if is_challenge { &mut next.challenges } else { &mut next.by_name };
            for name in &pair.names {
                let name = name.trim_start_matches('*').to_owned();
                names.entry(name).or_insert_with(|| Arc::clone(&key));
            }
            next.parsed.push((pair.clone(), key));
        }
        next
    }

    fn load(&self, pair: &KeyPair) -> Result<Arc<CertifiedKey>, String> {
        if let Some((_, key)) = self.parsed.iter().find(|(known, _)| known == pair) {
            return Ok(Arc::clone(key));
        }
        let chain: Result<Vec<_>, _> =
            CertificateDer::pem_slice_iter(pair.chain.as_bytes()).collect();
        let chain = chain.ok().filter(|chain| !chain.is_empty()).ok_or("invalid PEM chain")?;
        let key = PrivateKeyDer::from_pem_slice(pair.key.as_bytes()).or(Err("invalid PEM key"))?;
        let key = self.base.crypto_provider().key_provider.load_private_key(key);
        let certified = CertifiedKey::new(chain, key.map_err(|error| error.to_string())?);
        // Other errors are expected: rustls rejects the critical extension of a challenge.
        match certified.keys_match() {
            Err(rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch)) => {
                Err("the key belongs to another certificate".to_owned())
            }
            _ => Ok(Arc::new(certified)),
        }
    }

    /// Returns the settings of a handshake for `name`, if a certificate covers it.
    pub(crate) fn config(&self, name: &str, alpn: Alpn) -> Option<Arc<ServerConfig>> {
        let key = self.by_name.get(name).or_else(|| self.by_name.get(&name[name.find('.')?..]))?;
        Some(self.with_key(key, alpn))
    }

    /// Returns the settings that answer a pending TLS-ALPN-01 challenge for `name`.
    pub(crate) fn challenge(&self, name: &str) -> Option<Arc<ServerConfig>> {
        Some(self.with_key(self.challenges.get(name)?, Alpn::Acme))
    }

    fn with_key(&self, key: &Arc<CertifiedKey>, alpn: Alpn) -> Arc<ServerConfig> {
        let mut config = self.base.clone();
        config.cert_resolver = Arc::new(SingleCertAndKey::from(Arc::clone(key)));
        config.alpn_protocols = match alpn {
            Alpn::None => Vec::new(),
            Alpn::Http => vec![b"h2".to_vec(), b"http/1.1".to_vec(), b"http/1.0".to_vec()],
            Alpn::Postgres => vec![b"postgresql".to_vec()],
            Alpn::Acme => vec![ACME_ALPN.to_vec()],
        };
        Arc::new(config)
    }
}
