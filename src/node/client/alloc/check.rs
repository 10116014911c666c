//! Resolves a job's `check` block into a concrete probe or script.
//! Pure: no I/O, clock or randomness.

use std::time::Duration;

use sha2::{Digest as _, Sha256};
use stead_model::{CheckStatus, Service, ServiceCheck};

use super::registration::{RegistrationContext, resolve_address};
use crate::checks::Probe;
use crate::checks::probe::{GrpcProbe, HttpProbe};
use crate::checks::state::{CheckConfig, RestartThreshold};
use crate::checks::tls::Tls;
use crate::task::interpolate::Interpolator;

/// A service check with its address resolved and its fields interpolated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResolvedCheck {
    /// Unique in the cluster.
    pub id: String,
    /// Name of the check.
    pub name: String,
    /// Task that `check_restart` restarts. Empty restarts all tasks.
    pub task: String,
    /// Whether this is a readiness check, which deployments ignore.
    pub is_readiness: bool,
    /// Interval and thresholds.
    pub terms: CheckConfig,
    /// Timeout of one probe.
    pub timeout: Duration,
    /// The probe or script to run.
    pub question: CheckKind,
}

/// Kind of a check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CheckKind {
    /// A network probe.
    Probe(Probe),
    /// A command executed in a task. Exit code 0 passes.
    Script {
        /// Name of the task.
        task: String,
        /// Program and arguments.
        command: Vec<String>,
    },
    /// The check cannot run and always fails with this message.
    Impossible(String),
}

/// Resolves a check. `owner` is the task that defines the service, or empty for a group service.
pub(super) fn resolve(
    context: RegistrationContext<'_>,
    interpolator: &Interpolator<'_>,
    owner: &str,
    service: &Service,
    check: &ServiceCheck,
) -> ResolvedCheck {
    let name = interpolator.fill(&check.name);
    let task = [owner, &check.task_name, &service.task_name].into_iter().find(|t| !t.is_empty());
    let task = task.unwrap_or_default();
    let mut hash = Sha256::new();
    let service_key = [context.alloc.id.as_str(), owner, &service.name, &service.port_label, &name];
    for part in service_key {
        hash.update(part);
        hash.update([0_u8]);
    }
    // Unnamed checks share a default name, so hash the whole definition. Serializing strings and
    // numbers cannot fail.
    hash.update(serde_json::to_vec(check).unwrap_or_default());
    let restart = check.check_restart.as_ref();
    ResolvedCheck {
        id: format!("{:x}", hash.finalize()),
        name,
        task: task.to_owned(),
        is_readiness: check.on_update == "ignore",
        terms: CheckConfig {
            interval: check.interval,
            good: check.success_before_passing,
            bad: check.failures_before_critical,
            initial: match check.initial_status.as_str() {
                "passing" | "warning" => CheckStatus::Success,
                "critical" => CheckStatus::Failure,
                _ => CheckStatus::Pending,
            },
            restart: restart.map(|r| RestartThreshold { limit: r.limit, grace: r.grace }),
        },
        timeout: check.timeout.to_std(),
        question: check_kind(context, interpolator, service, check, task)
            .unwrap_or_else(CheckKind::Impossible),
    }
}

fn check_kind(
    context: RegistrationContext<'_>,
    interpolator: &Interpolator<'_>,
    service: &Service,
    check: &ServiceCheck,
    task: &str,
) -> Result<CheckKind, String> {
    if check.kind == "script" {
        if task.is_empty() {
            return Err(
                "script check has no task to run in; hint: set `task` in the check".to_owned()
            );
        }
        let words = std::iter::once(&check.command).chain(&check.args);
        let command = words.map(|word| interpolator.fill(word)).collect();
        return Ok(CheckKind::Script { task: task.to_owned(), command });
    }
    let address = address(context, interpolator, service, check)?;
    let tls = |is_used: bool, protocol| {
        let name = interpolator.fill(&check.tls_server_name);
        is_used.then_some(Tls { skip_verify: check.tls_skip_verify, name, protocol })
    };
    let probe = match check.kind.as_str() {
        "http" => {
            let path = interpolator.fill(&check.path);
            let method = interpolator.fill(&check.method);
            let fill = |(name, values): (&String, &Vec<String>)| {
                let values = values.iter().map(|value| (name.clone(), interpolator.fill(value)));
                values.collect::<Vec<_>>()
            };
            Probe::Http(HttpProbe {
                address,
                tls: tls(interpolator.fill(&check.protocol) == "https", "http/1.1"),
                method: if method.is_empty() { "GET".to_owned() } else { method },
                path: if path.starts_with('/') { path } else { format!("/{path}") },
                headers: check.header.iter().flat_map(fill).collect(),
                body: interpolator.fill(&check.body),
            })
        }
        "grpc" => Probe::Grpc(GrpcProbe {
            address,
            tls: tls(check.grpc_use_tls, "h2"),
            service: interpolator.fill(&check.grpc_service),
        }),
        _ => Probe::Tcp(address),
    };
    Ok(CheckKind::Probe(probe))
}

/// Returns the address to probe. The default is the service's port on the host.
fn address(
    context: RegistrationContext<'_>,
    interpolator: &Interpolator<'_>,
    service: &Service,
    check: &ServiceCheck,
) -> Result<String, String> {
    let label = if check.port_label.is_empty() { &service.port_label } else { &check.port_label };
    let custom = interpolator.fill(&service.address);
    let mode = match check.address_mode.as_str() {
        // As in Nomad, a custom service address also applies to the service's checks.
        "" if !custom.is_empty() => "auto",
        "" => "host",
        mode => mode,
    };
    let custom = if mode == "auto" { custom.as_str() } else { "" };
    let (host, port) = resolve_address(context, mode, custom, &interpolator.fill(label))?;
    match (host.as_str(), port) {
        (_, 0) => Err("check has no port".to_owned()),
        ("", _) => Ok(format!("127.0.0.1:{port}")),
        (host, _) if host.contains(':') => Ok(format!("[{host}]:{port}")),
        (host, _) => Ok(format!("{host}:{port}")),
    }
}
