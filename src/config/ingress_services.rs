//! Resolves the `ingress.service` blocks. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use stead_routes::external::{Server, Service, check_tags};
use stead_routes::table::Protocol;

use super::error::ConfigError;
use super::ingress::labels;
use super::settings::Settings;

const MAX_BLOCKS: usize = 256;

pub(super) fn resolve(
    s: &Settings,
    ingress: &stead_routes::Settings,
) -> Result<BTreeMap<String, Service>, ConfigError> {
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
