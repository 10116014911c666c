//! Decides where forward auth connects.
//!
//! The proxy connects from the host's network and returns the server's refusals to the client. A
//! job may therefore name only the services of its own namespace, or a server that proves its name
//! with a certificate. The agent's configuration may name any address, and allow it for tags.
//!
//! Pure: no I/O, clock or randomness.

use std::net::{IpAddr, SocketAddr};

use url::Url;

use super::variant::Variant;
use crate::middleware::ForwardAuth;
use crate::settings::normalize;

/// Completes a middleware of the agent's configuration. A name without a namespace is looked up in
/// `default`, so that the jobs that it protects cannot replace the server.
pub(super) fn of_agent(auth: &mut ForwardAuth, all: &[Variant<'_>]) -> Result<(), String> {
    let url = Url::parse(&auth.address).map_err(|error| error.to_string())?;
    let host = url.host_str().unwrap_or_default();
    let Some((name, namespace)) = service_name(host) else { return Ok(()) };
    let namespace = namespace.unwrap_or("default");
    let found = named(all, namespace, name);
    // The host's resolver may know a bare name.
    if found.is_empty() && host.contains('.') {
        return Err(format!(
            "the namespace {namespace:?} has no service {name:?} for forward auth; hint: run its \
             job, or write the address as SERVICE.NAMESPACE.service.stead"
        ));
    }
    auth.backends = (!found.is_empty()).then(|| addresses(&found, &url));
    Ok(())
}

/// Completes a middleware that the tags of `owner` define.
pub(super) fn of_job(
    auth: &mut ForwardAuth,
    owner: &Variant<'_>,
    all: &[Variant<'_>],
    allowed_origins: &[String],
) -> Result<(), String> {
    let url = Url::parse(&auth.address).map_err(|error| error.to_string())?;
    let origin = url.origin().ascii_serialization();
    if allowed_origins.contains(&origin) {
        return of_agent(auth, all);
    }
    let (host, own) = (url.host_str().unwrap_or_default(), owner.source.namespace.as_str());
    let hint = format!(
        "hint: name a service of this namespace, or add {origin:?} to `forward_auth_servers` in \
         the agent's `ingress` block"
    );
    if let Some((name, namespace)) = service_name(host) {
        if namespace.is_some_and(|namespace| namespace != own) {
            return Err(format!("the server {host:?} is in another namespace; {hint}"));
        }
        let mut found = named(all, own, name);
        if found.is_empty() {
            // Compose projects register their services with the project's name in front.
            found = named(all, own, &normalize(&format!("{}-{name}", owner.source.job)));
        }
        if found.is_empty() && !owner.is_unresolved(host) {
            return Err(format!("the namespace has no service {name:?} for forward auth; {hint}"));
        }
        if found.iter().any(|it| it.source.job == owner.source.job) {
            found.retain(|it| it.source.job == owner.source.job);
        }
        auth.backends = Some(addresses(&found, &url));
        return Ok(());
    }
    let ip = host.trim_matches(['[', ']']).parse::<IpAddr>().ok();
    if ip.is_none() && url.scheme() == "https" && !auth.insecure_skip_verify {
        return Ok(());
    }
    let address = ip.zip(url.port_or_known_default()).map(SocketAddr::from);
    let neighbours = all.iter().filter(|it| it.source.namespace == own);
    let mut backends = neighbours.flat_map(|it| it.backends(None));
    let Some(backend) = backends.find(|it| Some(it.address) == address) else {
        return Err(format!(
            "forward auth from a tag cannot use {:?}, which is neither a healthy service of this \
             namespace nor an https name with a verified certificate; {hint}",
            auth.address
        ));
    };
    auth.backends = Some(vec![backend.address]);
    Ok(())
}

/// Returns the service and the namespace that a name of stead's or Consul's DNS stands for.
fn service_name(host: &str) -> Option<(&str, Option<&str>)> {
    match host.split('.').collect::<Vec<_>>()[..] {
        ["localhost"] => None,
        [name] if !name.starts_with('[') => Some((name, None)),
        [name, namespace, "service", "stead"] => Some((name, Some(namespace))),
        [name, "service", "stead"]
        | [.., name, "service", "consul"]
        | [.., name, "service", _, "consul"] => Some((name, None)),
        _ => None,
    }
}

fn named<'a>(all: &'a [Variant<'a>], namespace: &str, name: &str) -> Vec<&'a Variant<'a>> {
    let is_match = |it: &&Variant<'_>| {
        it.source.namespace == namespace && it.source.name.eq_ignore_ascii_case(name)
    };
    all.iter().filter(is_match).collect()
}

/// The URL's port only selects among the registered ports, because it is often the container's.
fn addresses(variants: &[&Variant<'_>], url: &Url) -> Vec<SocketAddr> {
    let backends = variants.iter().flat_map(|variant| variant.backends(None));
    let mut addresses: Vec<SocketAddr> = backends.map(|backend| backend.address).collect();
    let has_port = |address: &SocketAddr| Some(address.port()) == url.port_or_known_default();
    if addresses.iter().any(has_port) {
        addresses.retain(has_port);
    }
    addresses.sort_unstable();
    addresses.dedup();
    addresses
}
