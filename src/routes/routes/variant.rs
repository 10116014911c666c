//! Groups the sources that have the same tags, so that each set of tags is parsed once.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use super::{Instance, Problem, Source};
use crate::settings::Settings;
use crate::table::Backend;
use crate::tags::Tags;

/// One service of one job, with one set of tags. An update or a canary adds a second variant.
#[derive(Debug)]
pub(super) struct Variant<'a> {
    /// Any of its sources.
    pub source: &'a Source,
    pub tags: Tags,
    /// The lowest and highest [`Source::index`].
    pub oldest: u64,
    pub newest: u64,
    pub instances: Vec<&'a Instance>,
}

/// Returns the variants, sorted by namespace, job, service and tags.
pub(super) fn group<'a>(settings: &Settings, sources: &'a [Source]) -> Vec<Variant<'a>> {
    let mut variants = BTreeMap::new();
    for source in sources {
        let key = (&source.namespace, &source.job, &source.name, &source.tags, source.is_stopped);
        let variant = variants.entry(key).or_insert_with(|| Variant {
            source,
            tags: Tags::parse(settings, &source.name, &source.tags),
            oldest: u64::MAX,
            newest: 0,
            instances: Vec::new(),
        });
        variant.oldest = variant.oldest.min(source.index);
        variant.newest = variant.newest.max(source.index);
        variant.instances.extend(&source.instance);
    }
    variants.into_values().collect()
}

/// Whether a job may direct the proxy to `address`. Link-local addresses include the metadata
/// services of cloud providers.
pub(super) fn is_dialable(address: IpAddr) -> bool {
    let address = address.to_canonical();
    let is_link_local = match address {
        IpAddr::V4(ip) => ip.is_link_local() || ip.is_broadcast(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    !(is_link_local || address.is_unspecified() || address.is_multicast())
}

impl Variant<'_> {
    pub(super) fn is_live(&self) -> bool {
        self.instances.iter().any(|instance| instance.healthy)
    }

    pub(super) fn is_same_service(&self, other: &Variant<'_>) -> bool {
        let (a, b) = (self.source, other.source);
        a.namespace == b.namespace && a.job == b.job && a.name == b.name
    }

    /// Whether `text` comes from a `service` block, and is interpolated only in an allocation.
    pub(super) fn is_unresolved(&self, text: &str) -> bool {
        self.instances.is_empty() && (text.contains("${") || text.contains("$%7B"))
    }

    /// Returns the healthy instances, on `port` if that is set.
    pub(super) fn backends(&self, port: Option<u16>) -> Vec<Backend> {
        let backend = |instance: &&Instance| Backend {
            address: SocketAddr::new(
                instance.address.ip(),
                port.unwrap_or_else(|| instance.address.port()),
            ),
            alloc: instance.alloc.clone(),
        };
        let healthy = self.instances.iter().filter(|instance| instance.healthy).map(backend);
        healthy.filter(|it| it.address.port() != 0 && is_dialable(it.address.ip())).collect()
    }

    pub(super) fn problem(&self, route: &str, message: String) -> Problem {
        Problem {
            namespace: self.source.namespace.clone(),
            job: self.source.job.clone(),
            service: self.source.name.clone(),
            route: route.to_owned(),
            message,
        }
    }
}
