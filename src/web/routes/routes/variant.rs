//! Groups the sources that have the same tags, so that each set of tags is parsed once.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use super::share::{Costs, EXCEEDED, Mode};
use super::{Instance, Problem, Source};
use crate::allowance::{charge, within};
use crate::settings::Settings;
use crate::table::Backend;
use crate::tags::Tags;

/// Costs of a byte of the tags, of a router, and of a host name with its claim and certificate.
const TAG_BYTE_COST: usize = 4;
const ROUTER_COST: usize = 1024;
const NAME_COST: usize = 2048;

/// One service of one job, with one set of tags. An update or a canary adds a second variant.
#[derive(Debug)]
pub(super) struct Variant<'a> {
    /// Any of its sources.
    pub source: &'a Source,
    pub tags: Tags,
    /// Whether the tags were not parsed, because they exceed the job's share.
    pub is_omitted: bool,
    /// The lowest and highest [`Source::index`].
    pub oldest: u64,
    pub newest: u64,
    pub instances: Vec<&'a Instance>,
}

/// Returns the variants, sorted by namespace, job, service and tags.
pub(super) fn group<'a>(
    settings: &Settings,
    sources: &'a [Source],
    costs: &mut Costs,
) -> Vec<Variant<'a>> {
    let mut variants = BTreeMap::new();
    for source in sources {
        let key = (&source.namespace, &source.job, &source.name, &source.tags, source.is_stopped);
        let variant = variants.entry(key).or_insert_with(|| Variant {
            source,
            tags: Tags::default(),
            is_omitted: false,
            oldest: u64::MAX,
            newest: 0,
            instances: Vec::new(),
        });
        variant.oldest = variant.oldest.min(source.index);
        variant.newest = variant.newest.max(source.index);
        variant.instances.extend(&source.instance);
    }
    let mut variants: Vec<Variant<'a>> = variants.into_values().collect();
    let mut parsed = Vec::new();
    let stage = |it: &Variant<'a>, mode| parse(settings, it.source, mode);
    for (of_job, tags) in costs.divide(&variants, |it| it.source, stage) {
        let end = parsed.len() + of_job.len();
        parsed.extend(tags.into_iter().flatten().map(Some));
        parsed.resize_with(end, || None);
    }
    for (variant, tags) in variants.iter_mut().zip(parsed) {
        variant.is_omitted = tags.is_none();
        variant.tags = tags.unwrap_or_else(|| Tags::ignored(EXCEEDED));
    }
    variants
}

/// Returns `None` once the job's allowance is spent.
fn parse(settings: &Settings, source: &Source, mode: Mode) -> Option<Tags> {
    charge(TAG_BYTE_COST * source.tags.iter().map(String::len).sum::<usize>())?;
    let read = || Tags::parse(settings, &source.name, &source.tags);
    // Without an allowance, no regular expression is compiled.
    let mut tags = if mode == Mode::Serve { read() } else { within(0, read).0 };
    for router in &mut tags.routers {
        let hosts = router.rule.as_ref().map_or(0, |rule| rule.named_hosts().len());
        charge(ROUTER_COST + NAME_COST * (hosts + router.domains.len()))?;
        if mode == Mode::Refuse {
            router.error = Some(EXCEEDED.to_owned());
        }
    }
    Some(tags)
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
