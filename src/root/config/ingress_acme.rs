//! Resolves the `ingress.acme` block. No message repeats a credential.
//! Pure: no I/O, clock or randomness.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use stead_acme::names;
use stead_model::Nanos;
use stead_routes::acme_settings::{
    AcmeSettings, Api, ChallengeKind, ExternalAccount, LETS_ENCRYPT, LETS_ENCRYPT_STAGING,
    Provider, Secret, Tsig, TsigAlgorithm, Zone,
};

use super::error::{ConfigError, Result};
use super::settings::Settings;

const DNS_PORT: u16 = 53;
const PROPAGATION_TIMEOUT: Duration = Duration::from_mins(5);
const MAX_PROPAGATION_TIMEOUT: Duration = Duration::from_hours(1);
const CLOUDFLARE_API: &str = "https://api.cloudflare.com/client/v4";
const HETZNER_API: &str = "https://api.hetzner.cloud/v1";

/// Resolves the block. A development agent has no default directory.
pub(super) fn resolve(settings: &Settings, is_dev: bool) -> Result<AcmeSettings> {
    let block = Block { settings, path: "ingress.acme".to_owned() };
    let directory = match block.text("directory").as_deref() {
        None => (!is_dev).then(|| LETS_ENCRYPT.to_owned()),
        Some("letsencrypt") => Some(LETS_ENCRYPT.to_owned()),
        Some("letsencrypt-staging") => Some(LETS_ENCRYPT_STAGING.to_owned()),
        Some("local") => None,
        Some(url) if is_url(url, &["https"]) => Some(url.to_owned()),
        Some(_) => {
            let expected = "an https:// URL, `letsencrypt`, `letsencrypt-staging` or `local`";
            return Err(block.expected("directory", expected));
        }
    };
    let email = block.text("email");
    if email.as_ref().is_some_and(|it| !it.contains('@') || it.contains([' ', ',', ':', '?'])) {
        return Err(block.expected("email", "one address, such as `admin@example.com`"));
    }
    let external_account = match (block.text("eab_key_id"), block.secret("eab_hmac_key")?) {
        (Some(key_id), Some(hmac_key)) => Some(ExternalAccount { key_id, hmac_key }),
        (None, None) => None,
        _ => return Err(block.expected("eab_key_id", "both `eab_key_id` and `eab_hmac_key`")),
    };
    let kind = |name: &str| ChallengeKind::ALL.into_iter().find(|kind| kind.as_str() == name);
    let challenges = block.each("challenges", "`dns-01`, `http-01` or `tls-alpn-01`", kind)?;
    let zones = settings.blocks("ingress.acme.dns");
    Ok(AcmeSettings {
        directory,
        email,
        ca_file: block.file("ca_file")?,
        external_account,
        profile: block.text("profile"),
        challenges: if challenges.is_empty() { ChallengeKind::ALL.to_vec() } else { challenges },
        resolvers: block.each("resolvers", "IP addresses with optional ports", dns_server)?,
        local_domains: block.each("local_domains", "domains such as `fritz.box`", domain)?,
        zones: zones.iter().map(|label| zone(settings, label)).collect::<Result<_, _>>()?,
    })
}

fn zone(settings: &Settings, label: &str) -> Result<Zone> {
    let block = Block { settings, path: format!("ingress.acme.dns.{label}") };
    let invalid = || settings.invalid(&block.path, "expected a zone such as `example.com`");
    let name = domain(label).ok_or_else(invalid)?;
    let provider = match block.text("provider").as_deref() {
        Some("cloudflare") => Provider::Cloudflare(api(&block, CLOUDFLARE_API)?),
        Some("hetzner") => Provider::Hetzner(api(&block, HETZNER_API)?),
        Some("rfc2136") => Provider::Rfc2136(tsig(&block)?),
        Some("script") => {
            let command = settings.list(&block.key("command"));
            if !command.first().is_some_and(|program| program.starts_with('/')) {
                return Err(block.expected("command", "a list that starts with an absolute path"));
            }
            Provider::Script(command)
        }
        _ => {
            return Err(
                block.expected("provider", "`cloudflare`, `hetzner`, `rfc2136` or `script`")
            );
        }
    };
    let timeout = settings.duration(&block.key("propagation_timeout"))?;
    let propagation_timeout = timeout.map_or(PROPAGATION_TIMEOUT, Nanos::to_std);
    if propagation_timeout > MAX_PROPAGATION_TIMEOUT {
        return Err(block.expected("propagation_timeout", "at most 1h"));
    }
    Ok(Zone {
        name,
        provider,
        wildcard: settings.flag(&block.key("wildcard")).unwrap_or_default(),
        namespaces: settings.list(&block.key("namespaces")),
        propagation_timeout,
    })
}

fn api(block: &Block<'_>, default: &str) -> Result<Api> {
    let endpoint = block.settings.text_or(None, &block.key("endpoint"), default);
    if !is_url(&endpoint, &["https", "http"]) {
        return Err(block.expected("endpoint", "a URL without a user name"));
    }
    let token = block.secret("token")?;
    let token = token.ok_or_else(|| block.expected("token", "`token` or `token_file`"))?;
    Ok(Api { endpoint: endpoint.trim_end_matches('/').to_owned(), token })
}

fn tsig(block: &Block<'_>) -> Result<Tsig> {
    let server = block.text("server").map(|server| match dns_server(&server) {
        Some(address) => address.to_string(),
        None if server.contains(':') => server,
        None => format!("{server}:{DNS_PORT}"),
    });
    let algorithm = block.text("tsig_algorithm").map(|name| names::normalize(&name));
    let is_sha1 = algorithm.as_deref() == Some("hmac-sha1");
    let algorithm = match algorithm.as_deref() {
        None | Some("hmac-sha256" | "hmac-sha1") => TsigAlgorithm::Sha256,
        Some("hmac-sha384") => TsigAlgorithm::Sha384,
        Some("hmac-sha512") => TsigAlgorithm::Sha512,
        Some(_) => {
            let expected = "`hmac-sha1`, `hmac-sha256`, `hmac-sha384` or `hmac-sha512`";
            return Err(block.expected("tsig_algorithm", expected));
        }
    };
    let key_name = block.text("tsig_key").as_deref().and_then(domain);
    let no_secret = || block.expected("tsig_secret", "`tsig_secret` or `tsig_secret_file`");
    let tsig = Tsig {
        server: server.ok_or_else(|| block.expected("server", "the primary name server"))?,
        key_name: key_name.ok_or_else(|| block.expected("tsig_key", "the name of the key"))?,
        algorithm,
        secret: block.secret("tsig_secret")?.ok_or_else(no_secret)?,
    };
    Ok(if is_sha1 { tsig.with_sha1() } else { tsig })
}

fn is_url(text: &str, schemes: &[&str]) -> bool {
    text.parse::<http::Uri>().is_ok_and(|url| {
        url.scheme_str().is_some_and(|scheme| schemes.contains(&scheme))
            && url.authority().is_some_and(|authority| !authority.as_str().contains('@'))
    })
}

fn dns_server(text: &str) -> Option<SocketAddr> {
    text.parse().ok().or_else(|| Some((text.parse::<IpAddr>().ok()?, DNS_PORT).into()))
}

fn domain(text: &str) -> Option<String> {
    let name = names::normalize(text.trim_start_matches('.'));
    (names::is_valid(&name) && !names::is_wildcard(&name)).then_some(name)
}

struct Block<'a> {
    settings: &'a Settings,
    path: String,
}

impl Block<'_> {
    fn key(&self, name: &str) -> String {
        format!("{}.{name}", self.path)
    }

    fn text(&self, name: &str) -> Option<String> {
        self.settings.text(&self.key(name)).filter(|text| !text.is_empty())
    }

    fn expected(&self, name: &str, expected: &str) -> ConfigError {
        self.settings.invalid(&self.key(name), &format!("expected {expected}"))
    }

    fn file(&self, name: &str) -> Result<Option<PathBuf>> {
        match self.text(name).map(PathBuf::from) {
            Some(path) if path.is_relative() => Err(self.expected(name, "an absolute path")),
            path => Ok(path),
        }
    }

    /// Reads the setting `name`, or its alternative `name_file`.
    fn secret(&self, name: &str) -> Result<Option<Secret>> {
        match (self.text(name), self.file(&format!("{name}_file"))?) {
            (Some(_), Some(_)) => {
                Err(self.expected(name, &format!("only one of `{name}` and `{name}_file`")))
            }
            (text, file) => Ok(text.map(Secret::Text).or_else(|| file.map(Secret::File))),
        }
    }

    fn each<T>(
        &self,
        name: &str,
        expected: &str,
        convert: impl Fn(&str) -> Option<T>,
    ) -> Result<Vec<T>> {
        let list = self.settings.list(&self.key(name));
        let converted: Option<_> = list.iter().map(|text| convert(text)).collect();
        converted.ok_or_else(|| self.expected(name, expected))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolved(body: &str, is_dev: bool) -> Result<AcmeSettings> {
        let text = format!("ingress {{\nacme {{\n{body}\n}}\n}}\n");
        resolve(&super::super::changes::merge(&[("a.hcl".to_owned(), text)])?, is_dev)
    }

    #[test]
    fn only_a_development_agent_has_no_default_directory() {
        assert_eq!(resolved("", false).unwrap().directory.as_deref(), Some(LETS_ENCRYPT));
        assert_eq!(resolved("", true).unwrap().directory, None);
        assert_eq!(resolved("directory = \"local\"", false).unwrap().directory, None);
    }

    #[test]
    fn zones_are_read_and_hide_their_credentials() {
        let body = r#"
            resolvers = ["10.0.0.1", "[::1]:5353"]
            dns "Example.com." {
              provider = "hetzner"
              token = "s3cret"
            }
            dns "lab.example.com" {
              provider = "rfc2136"
              server = "ns.example.com"
              tsig_key = "acme."
              tsig_secret = "s3cret"
            }"#;
        let settings = resolved(body, false).unwrap();
        assert_eq!(settings.resolvers[0].port(), DNS_PORT);
        assert_eq!(settings.zone_of("a.example.com").unwrap().name, "example.com");
        let Provider::Rfc2136(tsig) = &settings.zone_of("a.lab.example.com").unwrap().provider
        else {
            panic!("{settings:?}")
        };
        assert_eq!((tsig.server.as_str(), tsig.key_name.as_str()), ("ns.example.com:53", "acme"));
        assert!(!format!("{settings:?}").contains("s3cret"));
    }

    #[test]
    fn invalid_settings_are_reported_with_their_location() {
        for (body, expected) in [
            ("directory = \"http://ca.test\"", "https://"),
            ("directory = \"https://a:s3cret@ca.test\"", "https://"),
            ("eab_hmac_key = \"s3cret\"", "both"),
            ("challenges = [\"http\"]", "`http-01`"),
            ("dns \"a.com\" {\ntoken = \"s3cret\"\n}", "`cloudflare`"),
            ("dns \"a.com\" {\nprovider = \"cloudflare\"\n}", "`token_file`"),
            ("dns \"*.a.com\" {\nprovider = \"script\"\n}", "a zone"),
            ("dns \"a.com\" {\nprovider = \"script\"\ncommand = [\"x\"]\n}", "absolute"),
        ] {
            let error = resolved(body, false).unwrap_err().to_string();
            assert!(error.contains(expected) && error.contains("a.hcl"), "{error}");
            assert!(!error.contains("s3cret"), "{error}");
        }
    }
}
