//! Serves `GET /v1/ingress/dns`: whether a host name of a route points to the cluster.

use std::collections::BTreeSet;
use std::net::IpAddr;

use stead_acme::dns_check;
use stead_http::feature_api::FeatureRequest;
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_sys::error::ErrorKind;
use stead_view::{DnsCheck, DnsState};

use super::{certificates, status};
use crate::feature::{Ingress, address};

/// Maximum length of each list in the response.
const MAX_ADDRESSES: usize = 8;

/// Checks `?name=`. Only the names of the caller's routes are looked up.
pub(crate) async fn check(
    ingress: &Ingress,
    request: &FeatureRequest<'_>,
) -> NodeApiResult<DnsCheck> {
    let (name, settings) = (request.param("name").to_ascii_lowercase(), ingress.settings());
    let routes = status::report(ingress, request).await?.status.routes;
    if !routes.iter().any(|route| route.hosts.contains(&name)) {
        let text = "no route has this host name".to_owned();
        return Err(NodeApiError { kind: ErrorKind::NotFound, text });
    }
    // Without a CA, every certificate is local, but the names can still be public.
    let mut with_ca = settings.acme.clone();
    with_ca.directory.get_or_insert_default();
    if with_ca.is_local(&name) {
        return Ok(DnsCheck { state: DnsState::Local, ..DnsCheck::default() });
    }
    let mut own = certificates::listeners(&ingress.reports(0).await).addresses;
    own.extend(address::stored_floating_ips(&ingress.store()?)?);
    let found = dns_check::addresses(&settings.acme, &name).await;
    Ok(found.map(|found| compare(&found, &own)).unwrap_or_default())
}

fn compare(found: &BTreeSet<IpAddr>, own: &BTreeSet<IpAddr>) -> DnsCheck {
    let list = |all: &BTreeSet<IpAddr>| -> Vec<String> {
        all.iter().take(MAX_ADDRESSES).map(ToString::to_string).collect()
    };
    let foreign: BTreeSet<IpAddr> =
        found.iter().copied().filter(|it| it.is_loopback() || !own.contains(it)).collect();
    let (state, addresses) = match (found.is_empty(), foreign.is_empty()) {
        (true, _) => (DnsState::Missing, Vec::new()),
        (false, true) => (DnsState::Here, list(found)),
        (false, false) => (DnsState::Elsewhere, list(&foreign)),
    };
    DnsCheck { state, addresses, expected: list(&dns_check::public(own)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_record_must_point_to_a_node() {
        let set = |text: &str| -> BTreeSet<IpAddr> {
            text.split_whitespace().map(|it| it.parse().unwrap()).collect()
        };
        let check = |found| compare(&set(found), &set("203.0.113.1 10.0.0.1 127.0.0.1"));
        assert_eq!(check("").state, DnsState::Missing);
        assert_eq!(check("").expected, ["203.0.113.1"]);
        assert_eq!(check("10.0.0.1").state, DnsState::Here);
        assert_eq!(check("127.0.0.1").state, DnsState::Elsewhere);
        assert_eq!(check("203.0.113.1 2001:db8::1").addresses, ["2001:db8::1"]);
    }
}
