//! Resolves the `ingress.tls_options` blocks. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use stead_routes::tls_options::{ClientAuth, PemFile, TlsOptions};

use super::error::Result;
use super::ingress::labels;
use super::settings::Settings;

const MAX_BLOCKS: usize = 32;
const MAX_FILES: usize = 16;

pub(super) fn resolve(s: &Settings) -> Result<BTreeMap<String, TlsOptions>> {
    let path = "ingress.tls_options";
    let labels = labels(s, path)?;
    s.reject(labels.len() > MAX_BLOCKS, path, &format!("more than {MAX_BLOCKS} blocks"))?;
    let named = |label: &String| {
        block(s, &format!("{path}.{label}")).map(|it| (label.to_ascii_lowercase(), it))
    };
    labels.iter().map(named).collect()
}

fn block(s: &Settings, block: &str) -> Result<TlsOptions> {
    let [authorities, revocations, auth, version] =
        ["client_ca_files", "client_crl_files", "client_auth", "min_version"]
            .map(|key| format!("{block}.{key}"));
    let mut options = TlsOptions::default();
    options.authorities = files(s, &authorities)?;
    options.revocations = files(s, &revocations)?;
    options.client_auth = match s.text(&auth).as_deref() {
        None if s.get(&authorities).is_none() && options.revocations.is_empty() => ClientAuth::None,
        None | Some("require" | "RequireAndVerifyClientCert") => ClientAuth::Required,
        Some("optional" | "VerifyClientCertIfGiven") => ClientAuth::Optional,
        Some(_) => return Err(s.invalid(&auth, "expected `require` or `optional`")),
    };
    if options.client_auth != ClientAuth::None && options.authorities.is_empty() {
        return Err(s.invalid(&authorities, "expected the PEM file of at least one CA"));
    }
    options.needs_tls13 = match s.text(&version).as_deref() {
        None | Some("1.2" | "VersionTLS12") => false,
        Some("1.3" | "VersionTLS13") => true,
        Some(_) => return Err(s.invalid(&version, "expected \"1.2\" or \"1.3\"")),
    };
    Ok(options)
}

fn files(s: &Settings, path: &str) -> Result<Vec<PemFile>> {
    let files = s.list(path);
    if files.len() > MAX_FILES || files.iter().any(|file| !file.starts_with('/')) {
        return Err(s.invalid(path, &format!("expected absolute paths, at most {MAX_FILES}")));
    }
    Ok(files.into_iter().map(PemFile::new).collect())
}

#[cfg(test)]
mod tests {
    use super::super::tests::resolved;

    #[test]
    fn a_config_that_loses_its_restrictions_has_no_ingress() {
        let text = "ingress {\ntls_options \"default\" { client_ca_files = [\"/ca.pem\"] }\n}";
        let config = resolved(text).unwrap();
        assert!(!config.ingress.enabled && config.warnings.concat().contains("build_extended"));
        assert!(resolved("ingress { http3 = true }").unwrap().ingress.enabled);
    }

    #[test]
    fn options_that_would_check_no_certificate_are_refused() {
        for (line, expected) in [
            ("client_ca_files = []", "at least one CA"),
            ("client_auth = \"require\"", "at least one CA"),
            ("client_auth = \"RequireAnyClientCert\"", "`require` or `optional`"),
            ("client_ca_files = [\"ca.pem\"]", "absolute"),
        ] {
            let text = format!("ingress {{\ntls_options \"a\" {{\n{line}\n}}\n}}");
            let error = resolved(&text).unwrap_err().to_string();
            assert!(error.starts_with("agent.hcl:3:") && error.contains(expected), "{error}");
        }
    }
}
