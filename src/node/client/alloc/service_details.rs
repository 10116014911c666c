//! Resolves the fields of a service that only Consul's catalog has.
//! Pure: no I/O, clock or randomness.

use stead_model::consul::{CheckDetails, ServiceAddress, ServiceDetails};
use stead_model::{Allocation, CheckStatus, Service, ServiceCheck};

use super::check::ResolvedCheck;
use crate::task::interpolate::Interpolator;

/// Returns the details of a service, or `None` if its provider is `nomad`. As in Nomad, both keys
/// and values are interpolated. The checks are pending.
pub(super) fn resolve(
    alloc: &Allocation,
    interpolator: &Interpolator<'_>,
    service: &Service,
    checks: &[ResolvedCheck],
) -> Option<ServiceDetails> {
    if service.provider == "nomad" {
        return None;
    }
    let fill =
        |(key, value): (&String, &String)| (interpolator.fill(key), interpolator.fill(value));
    let is_canary = alloc.deployment_status.as_ref().is_some_and(|status| status.canary);
    let meta = match &service.canary_meta {
        meta if is_canary && !meta.is_empty() => meta,
        _ => &service.meta,
    };
    let tagged = service.tagged_addresses.iter().map(fill);
    let check = |(check, resolved): (&ServiceCheck, &ResolvedCheck)| CheckDetails {
        id: resolved.id.clone(),
        name: resolved.name.clone(),
        kind: check.kind.clone(),
        notes: check.notes.clone(),
        status: CheckStatus::Pending,
    };
    Some(ServiceDetails {
        meta: meta.iter().map(fill).collect(),
        tagged_addresses: tagged.map(|(tag, text)| (tag, ServiceAddress::parse(&text))).collect(),
        weights: service.weights.clone(),
        enable_tag_override: service.enable_tag_override,
        checks: service.checks.iter().zip(checks).map(check).collect(),
    })
}
