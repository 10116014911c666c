//! `/v1/ingress/addresses`. No response contains a token.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use futures::future::{join, join_all};
use serde::Deserialize;
use stead_acme::{dns_check, names};
use stead_alert::Event;
use stead_alert::detect::address_subject;
use stead_feature::fail;
use stead_hetzner::DEFAULT_ENDPOINT;
use stead_http::feature_api::FeatureRequest;
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_routes::acme_settings::AcmeSettings;
use stead_sys::error::ErrorKind;
use stead_sys::ids;
use stead_sys::text::excerpt;
use stead_view::{IngressAddress, IngressAddresses, IngressRoute};

use super::leader::{Condition, Prober};
use super::provider::Provider;
use super::record::{self, Entries, Entry, PATH};
use crate::feature::Ingress;
use crate::feature::leader::status;

pub(super) const MAX_ADDRESSES: usize = 50;
const MAX_SETTING_BYTES: usize = 256;
const MAX_LOOKUPS: usize = 50;
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// The body of a PUT.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub(crate) struct Addition {
    name: String,
    hetzner_token: String,
    hetzner_endpoint: String,
    script: bool,
}

fn invalid(text: impl Into<String>) -> NodeApiError {
    fail(ErrorKind::Invalid, text)
}

fn normalize(name: &str) -> String {
    name.parse::<IpAddr>().map_or_else(|_| names::normalize(name), |ip| ip.to_string())
}

impl Addition {
    fn check(&self, name: &str) -> NodeApiResult<()> {
        if !names::is_valid(name) {
            let name = excerpt(name);
            return Err(invalid(format!(
                "invalid address `{name}`: expected a DNS name, or an IP address without a prefix"
            )));
        }
        let longest = self.hetzner_token.len().max(self.hetzner_endpoint.len());
        match name.parse::<IpAddr>() {
            Ok(_) if self.hetzner_token.is_empty() => {
                Err(invalid("a floating IP needs an API token; hint: pass -hetzner-token-file"))
            }
            Ok(_) if longest > MAX_SETTING_BYTES => Err(invalid(format!(
                "invalid Hetzner token or endpoint: expected at most {MAX_SETTING_BYTES} bytes"
            ))),
            Err(_) if longest > 0 => Err(invalid(
                "only a floating IP has a token and an endpoint; hint: a name uses the `dns` block \
                 of its zone",
            )),
            _ => Ok(()),
        }
    }
}

fn describe(it: &Ingress, name: &str, entry: &Entry) -> IngressAddress {
    let condition =
        it.addresses.conditions().get(&entry.id).cloned().unwrap_or_else(|| Condition {
            status: IngressRoute::PENDING,
            explanation: "the leader is checking the nodes and the provider".to_owned(),
            spares: Vec::new(),
        });
    IngressAddress {
        name: name.to_owned(),
        kind: if name.parse::<IpAddr>().is_ok() { "floating-ip" } else { "dns" }.to_owned(),
        node_name: entry.node_name.clone(),
        status: condition.status.to_owned(),
        explanation: condition.explanation,
        spares: condition.spares,
        moved_at: entry.moved_at,
    }
}

/// Stores an address that points to a node or nowhere. Its worker then makes the first change.
pub(crate) async fn add(it: &Ingress, addition: Addition) -> NodeApiResult<IngressAddress> {
    let (store, name) = (it.store()?, normalize(&addition.name));
    addition.check(&name)?;
    let entries = record::read(&store)?;
    let mut entry = entries.get(&name).cloned().unwrap_or_default();
    (entry.id, entry.is_proven, entry.allows_script) = (ids::uuid(), false, addition.script);
    (entry.token, entry.endpoint) = (addition.hetzner_token, addition.hetzner_endpoint);
    if entry.endpoint.is_empty() && !entry.token.is_empty() {
        DEFAULT_ENDPOINT.clone_into(&mut entry.endpoint);
    }
    let provider = Box::pin(Provider::read(it, &name, &entry, &mut None)).await;
    let provider = provider.map_err(invalid)?;
    let _turn = it.addresses.changing.lock().await;
    let mut entries = record::read(&store)?;
    let round = Prober::default().round(it, &store, record::floating_ips(&entries)).await;
    let foreign = entry.ownership.claim(&provider.found, &round.peers);
    if !foreign.is_empty() {
        return Err(invalid(provider.describe_foreign(&name, &foreign)));
    }
    let added = describe(it, &name, &entry);
    entries.insert(name, entry);
    if entries.len() > MAX_ADDRESSES {
        return Err(invalid(format!(
            "at most {MAX_ADDRESSES} addresses can be added; hint: make further names CNAME \
             records of one of them"
        )));
    }
    store.put(PATH, &entries).await?;
    Ok(added)
}

/// Removes an entry, and changes nothing at its provider.
pub(crate) async fn delete(it: &Ingress, name: &str) -> NodeApiResult<IngressAddress> {
    let (store, name) = (it.store()?, normalize(name));
    let _turn = it.addresses.changing.lock().await;
    let mut entries = record::read(&store)?;
    let missing = || fail(ErrorKind::NotFound, format!("address `{}` not found", excerpt(&name)));
    let deleted = describe(it, &name, &entries.remove(&name).ok_or_else(missing)?);
    store.put(PATH, &entries).await?;
    it.addresses.alerts.resolve(Event::NodeLost, &address_subject(&name)).await;
    Ok(deleted)
}

pub(crate) async fn list(
    it: &Ingress,
    request: &FeatureRequest<'_>,
) -> NodeApiResult<IngressAddresses> {
    let store = it.store()?;
    let entries = record::read(&store)?;
    let addresses = entries.iter().map(|(name, entry)| describe(it, name, entry)).collect();
    let is_cluster = store.0.state().nodes().count() > 1;
    if request.param("check") != "true" || !is_cluster {
        return Ok(IngressAddresses { addresses, fixed_names: Vec::new() });
    }
    let routes = status::report(it, request).await?.status.routes;
    let mut hosts: BTreeSet<String> = routes.into_iter().flat_map(|route| route.hosts).collect();
    hosts.retain(|host| !is_listed(&entries, host));
    if !entries.is_empty() {
        let settings = it.settings();
        let lookups: Vec<_> = hosts
            .into_iter()
            .take(MAX_LOOKUPS)
            .map(|host| fixed(&settings.acme, &entries, host))
            .collect();
        hosts = join_all(lookups).await.into_iter().flatten().collect();
    }
    Ok(IngressAddresses { addresses, fixed_names: hosts.into_iter().collect() })
}

fn is_listed(entries: &Entries, host: &str) -> bool {
    entries.keys().any(|name| names::covers(name, host))
}

/// Returns `host`, unless the DNS shows that it leads to an entry.
async fn fixed(settings: &AcmeSettings, entries: &Entries, host: String) -> Option<String> {
    let lookup =
        join(dns_check::canonical_name(settings, &host), dns_check::addresses(settings, &host));
    let (target, found) = tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await.unwrap_or_default();
    let (found, floating) = (found.unwrap_or_default(), record::floating_ips(entries));
    let floats = !found.is_empty() && found.iter().all(|address| floating.contains(address));
    (!floats && !is_listed(entries, &target)).then_some(host)
}
