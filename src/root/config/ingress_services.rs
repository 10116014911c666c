//! Resolves the `ingress.service` blocks. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use stead_routes::external::{Server, Service, check_tags, tls_option_names};
use stead_routes::table::Protocol;

use super::error::Result;
use super::ingress::labels;
use super::settings::Settings;

const MAX_BLOCKS: usize = 256;

pub(super) fn resolve(
    s: &Settings,
    ingress: &stead_routes::Settings,
) -> Result<BTreeMap<String, Service>> {
    let mut services = BTreeMap::new();
    for label in labels(s, "ingress.service")? {
        let path = |key: &str| format!("ingress.service.{label}.{key}");
        let mut server = Server::parse(&s.text(&path("url")).unwrap_or_default())
            .map_err(|reason| s.invalid(&path("url"), reason))?;
        server.host.is_verified = s.flag(&path("tls_verify")) == Some(true);
        if server.host.is_verified && server.protocol != Protocol::Https {
            return Err(s.invalid(&path("tls_verify"), "it needs an https URL"));
        }
        let tags = s.list(&path("tags"));
        if ingress.enabled && !tags.is_empty() {
            check_tags(ingress, &label, &tags).map_err(|why| s.invalid(&path("tags"), &why))?;
            let known = s.blocks("ingress.tls_options");
            for name in tls_option_names(ingress, &label, &tags) {
                if !known.iter().any(|it| it.eq_ignore_ascii_case(&name)) {
                    let reason =
                        format!("unknown TLS options {name:?}; hint: add a `tls_options` block");
                    return Err(s.invalid(&path("tags"), &reason));
                }
            }
        }
        let mut service = Service::new(server, tags);
        service.rewrite_host = s.flag(&path("pass_host_header")) == Some(false);
        services.insert(label.to_ascii_lowercase(), service);
    }
    if services.len() > MAX_BLOCKS {
        return Err(s.invalid("ingress.service", &format!("more than {MAX_BLOCKS} blocks")));
    }
    Ok(services)
}

#[cfg(test)]
mod tests {
    use super::super::tests::resolved;

    #[test]
    fn unknown_tls_options_are_refused() {
        let block = "url = \"http://nas\"\ntags = [\"ingress=a.test client_cert=typo\"]";
        let text = format!("ingress {{\nservice \"nas\" {{\n{block}\n}}\n}}");
        let error = resolved(&text).unwrap_err().to_string();
        assert!(error.starts_with("agent.hcl:4:") && error.contains("\"typo\""), "{error}");
    }
}
