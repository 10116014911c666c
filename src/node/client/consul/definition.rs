//! Converts the services of an allocation to the definitions that Nomad registers in Consul.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use stead_consul::client::agent::{CHECK_PREFIX, CheckDefinition, ServiceDefinition};
use stead_model::consul::{CheckDetails, HealthStatus, ServiceDetails};
use stead_model::{AllocCheck, CheckStatus, Registration};

use crate::alloc::check::{CheckKind, ResolvedCheck};
use crate::checks::Probe;
use crate::checks::tls::Tls;

/// Added to the interval of a script check for its TTL, as in Nomad.
const TTL_MARGIN_MS: u128 = 31_000;

/// A service of an allocation that belongs in Consul.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Service {
    pub(super) id: String,
    pub(super) name: String,
    /// The task that provides it, or any task for a group service.
    pub(super) task: String,
    /// `None` leaves the entry as it is, while a restarted agent has not resolved the service yet.
    pub(super) definition: Option<ServiceDefinition>,
    /// Latest results of the checks that Consul cannot run, by check ID.
    pub(super) reports: BTreeMap<String, Report>,
}

/// Result of a TTL check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Report {
    pub(super) status: HealthStatus,
    pub(super) output: String,
    /// Makes each run differ from the last, so that it renews the TTL.
    timestamp: i64,
}

/// The checks of an allocation.
#[derive(Debug)]
pub(crate) struct Checks<'a> {
    pub(crate) resolved: Vec<&'a ResolvedCheck>,
    /// Latest results, by check ID.
    pub(crate) results: &'a BTreeMap<String, AllocCheck>,
}

impl Service {
    /// `details` is `None` if the service's provider is `nomad`, or is not known yet.
    pub(crate) fn new(
        registration: &Registration,
        details: Option<&ServiceDetails>,
        task: &str,
        checks: &Checks<'_>,
    ) -> Self {
        let (id, name, task) =
            (registration.id.clone(), registration.name.clone(), task.to_owned());
        let mut service = Self { id, name, task, definition: None, reports: BTreeMap::new() };
        let Some(details) = details else { return service };
        let mut definition = definition(registration, details);
        for listed in &details.checks {
            let Some(check) = checks.resolved.iter().find(|check| check.id == listed.id) else {
                return service;
            };
            let converted = check_definition(check, listed);
            let result = checks.results.get(&check.id);
            if let Some(result) = result.filter(|_| converted.fields.contains_key("TTL")) {
                service.reports.insert(converted.id.clone(), report(result));
            }
            definition.checks.push(converted);
        }
        Self { definition: Some(definition), ..service }
    }
}

fn definition(registration: &Registration, details: &ServiceDetails) -> ServiceDefinition {
    let mut meta = details.meta.clone();
    meta.insert("external-source".to_owned(), "nomad".to_owned());
    let mut tagged_addresses = details.tagged_addresses.clone();
    for address in tagged_addresses.values_mut().filter(|address| address.port == 0) {
        address.port = registration.port;
    }
    ServiceDefinition {
        id: registration.id.clone(),
        name: registration.name.clone(),
        tags: registration.tags.clone(),
        address: registration.address.clone(),
        port: registration.port,
        tagged_addresses,
        meta,
        weights: details.weights.clone().filter(|weights| weights.passing > 0),
        enable_tag_override: details.enable_tag_override,
        checks: Vec::new(),
    }
}

/// The ID is a hash of the definition, so a changed check is a new one. The initial status is the
/// one that stead has measured.
fn check_definition(check: &ResolvedCheck, listed: &CheckDetails) -> CheckDefinition {
    let interval = check.terms.interval.to_std().as_millis();
    let mut fields = vec![("Name", json!(check.name)), ("Notes", json!(listed.notes))];
    match &check.question {
        CheckKind::Probe(probe) => {
            fields.extend(probe_fields(probe));
            fields.extend([
                ("Interval", json!(format!("{interval}ms"))),
                ("Timeout", json!(format!("{}ms", check.timeout.as_millis()))),
                ("SuccessBeforePassing", json!(check.terms.good)),
                ("FailuresBeforeCritical", json!(check.terms.bad)),
            ]);
        }
        CheckKind::Script { .. } | CheckKind::Impossible(_) => {
            fields.push(("TTL", json!(format!("{}ms", interval + TTL_MARGIN_MS))));
        }
    }
    let defaults = [json!(""), json!(0), json!(false), json!({})];
    fields.retain(|(_, value)| !defaults.contains(value));
    let mut hash = format!("{:x}", Sha256::digest(json!([check.id, fields]).to_string()));
    hash.truncate(40);
    if listed.status == CheckStatus::Success {
        fields.push(("Status", json!(HealthStatus::Passing)));
    }
    let fields = fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
    CheckDefinition { id: format!("{CHECK_PREFIX}{hash}"), fields }
}

fn probe_fields(probe: &Probe) -> Vec<(&'static str, Value)> {
    let (mut fields, tls) = match probe {
        Probe::Tcp(address) => (vec![("TCP", json!(address))], None),
        Probe::Http(http) => {
            let scheme = if http.tls.is_some() { "https" } else { "http" };
            let mut headers: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
            for (name, value) in &http.headers {
                headers.entry(name).or_default().push(value);
            }
            let fields = vec![
                ("HTTP", json!(format!("{scheme}://{}{}", http.address, http.path))),
                ("Method", json!(http.method)),
                ("Header", json!(headers)),
                ("Body", json!(http.body)),
            ];
            (fields, http.tls.as_ref())
        }
        Probe::Grpc(grpc) => {
            let target = json!(format!("{}/{}", grpc.address, grpc.service));
            (vec![("GRPC", target), ("GRPCUseTLS", json!(grpc.tls.is_some()))], grpc.tls.as_ref())
        }
    };
    if let Some(Tls { skip_verify, name, .. }) = tls {
        fields.extend([("TLSSkipVerify", json!(skip_verify)), ("TLSServerName", json!(name))]);
    }
    fields
}

/// As in Nomad, a script that exits with 1 is a warning.
fn report(result: &AllocCheck) -> Report {
    let status = match (result.status, result.status_code) {
        (CheckStatus::Success, _) => HealthStatus::Passing,
        (CheckStatus::Failure, 1) => HealthStatus::Warning,
        (CheckStatus::Failure | CheckStatus::Pending, _) => HealthStatus::Critical,
    };
    Report { status, output: result.output.clone(), timestamp: result.timestamp }
}
