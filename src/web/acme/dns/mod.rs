//! DNS-01: the record's name, its creation and removal at a provider, and the propagation check.
//! `addresses` changes address records through the same providers.

pub(crate) mod addresses;
mod http_addresses;
mod http_api;
mod lookup;
mod rfc2136;
mod script;
mod tsig_sha1;

use std::time::Duration;

pub(crate) use lookup::Resolver;
use stead_routes::acme_settings::{AcmeSettings, Provider, Zone};
use stead_sys::backoff::Backoff;
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use crate::names;
use crate::stored::Failure;

/// TTL of the records in seconds, which is the least that Cloudflare and Hetzner accept.
const TTL: u32 = 60;
/// Intervals of the propagation check.
const POLL_BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
/// Further wait for public name servers, whose other anycast sites cannot be queried.
const ANYCAST_DELAY: Duration = Duration::from_secs(10);

/// Returns the name of the TXT record for `name`. A CNAME is followed if it leads into a configured
/// zone. Any other is usually a wildcard record, which the new record overrides.
pub(crate) async fn record_name(
    resolver: &Resolver,
    settings: &AcmeSettings,
    name: &str,
) -> String {
    let record = format!("_acme-challenge.{}", names::base(name));
    if settings.zones.is_empty() {
        return record;
    }
    let target = resolver.canonical_name(&record).await;
    if names::is_valid(&target) && settings.zone_of(&target).is_some() { target } else { record }
}

/// Returns the names that the zone of a `dns` block can have at its provider, the longest first.
fn zone_candidates(label: &str) -> Vec<&str> {
    let all = std::iter::successors(Some(label), |name| {
        names::parent(name).filter(|it| it.contains('.'))
    });
    all.collect()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    Add,
    Remove,
}

/// One value of a TXT record. Other values of the record are never touched.
#[derive(Debug)]
pub(crate) struct Txt<'a> {
    pub(crate) zone: &'a Zone,
    pub(crate) record: &'a str,
    pub(crate) value: &'a str,
}

impl Txt<'_> {
    /// Waits until every name server that responds has the value.
    pub(crate) async fn await_propagation(&self, resolver: &Resolver) -> Result<(), Failure> {
        let mut is_certain = false;
        let poll = async {
            let mut delays = POLL_BACKOFF.start();
            loop {
                let answers = resolver.texts(self.record).await;
                if answers.all_have(self.value) {
                    return answers.is_public_view;
                }
                is_certain = answers.is_authoritative;
                delays.sleep().await;
            }
        };
        let limit = self.zone.propagation_timeout;
        let result = timeout(limit, poll).await;
        match result {
            Ok(true) => sleep(ANYCAST_DELAY).await,
            Err(_) if is_certain => {
                let (record, seconds) = (self.record, limit.as_secs());
                return Err(Failure::new(
                    format!(
                        "the name servers do not have the TXT record {record} after {seconds} s"
                    ),
                    "check that the zone's NS records name the configured provider, or raise \
                     `propagation_timeout`; with split-horizon DNS set `ingress.acme.resolvers`",
                ));
            }
            // A resolver may have cached the record's absence, so the CA decides.
            Ok(false) | Err(_) => {}
        }
        Ok(())
    }
}

/// Makes changes one at a time, because providers and scripts may reject concurrent ones.
#[derive(Debug, Default)]
pub(crate) struct Providers(Mutex<()>);

impl Providers {
    pub(crate) async fn change(
        &self,
        txt: &Txt<'_>,
        change: Change,
        http: &reqwest::Client,
    ) -> Result<(), Failure> {
        let _turn = self.0.lock().await;
        let result = match &txt.zone.provider {
            Provider::Cloudflare(api) => http_api::cloudflare(http, api, txt, change).await,
            Provider::Hetzner(api) => http_api::hetzner(http, api, txt, change).await,
            Provider::Rfc2136(tsig) => rfc2136::update(tsig, txt, change).await,
            Provider::Script(command) => script::update(command, txt, change).await,
        };
        let hint = hint(&txt.zone.provider);
        let verb = if change == Change::Add { "create" } else { "remove" };
        result.map_err(|cause| {
            Failure::new(format!("failed to {verb} the TXT record {}: {cause}", txt.record), hint)
        })
    }
}

/// Returns the usual fix for a failure of `provider`.
fn hint(provider: &Provider) -> &'static str {
    match provider {
        Provider::Cloudflare(_) => {
            "check that the Cloudflare token has the permissions Zone Read and DNS Edit"
        }
        Provider::Hetzner(_) => {
            "check that the token is a read-write token of the Hetzner Console project that has \
             the zone"
        }
        Provider::Rfc2136(_) => {
            "check `server`, the TSIG key and `tsig_algorithm`, and that the key may update the zone"
        }
        Provider::Script(_) => "see the script's output in the leader's log",
    }
}
