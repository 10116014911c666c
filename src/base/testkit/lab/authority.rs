//! A certificate authority for the RPC certificates of test agents.

use std::path::Path;

use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};

/// A test CA.
#[derive(Debug)]
pub struct TestCa {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
}

impl TestCa {
    /// Generates a key and a self-signed certificate.
    pub fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let pem = params.self_signed(&key).unwrap().pem();
        Self { issuer: Issuer::new(params, key), pem }
    }

    /// Writes the CA certificate, and a certificate and key for `name`. Returns the `tls` block
    /// that uses them.
    pub fn certify(&self, dir: &Path, name: &str) -> String {
        self.certify_for(dir, name, &self.pem)
    }

    /// Like `certify`, for an agent that trusts `other` instead.
    pub fn certify_trusting(&self, dir: &Path, name: &str, other: &Self) -> String {
        self.certify_for(dir, name, &other.pem)
    }

    fn certify_for(&self, dir: &Path, name: &str, trusted: &str) -> String {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(vec![name.to_owned()]).unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        std::fs::create_dir_all(dir).unwrap();
        std::fs::write(dir.join("ca.pem"), trusted).unwrap();
        std::fs::write(dir.join("cert.pem"), certificate.pem()).unwrap();
        std::fs::write(dir.join("key.pem"), key.serialize_pem()).unwrap();
        let at = |file: &str| dir.join(file).display().to_string();
        format!(
            "tls {{\n  rpc = true\n  ca_file = \"{}\"\n  cert_file = \"{}\"\n  key_file = \"{}\"\n}}\n",
            at("ca.pem"),
            at("cert.pem"),
            at("key.pem")
        )
    }
}
