//! Resolves the `server` block of the agent configuration. Pure: no I/O, clock or randomness.

use stead_api::admission::JobLimits;
use stead_model::Nanos;
use stead_scheduler::{Algorithm, Preemption};
use stead_server::SchedulerConfig;
use stead_server::leader::gc::Thresholds;
use stead_server::leader::heartbeat::HeartbeatConfig;
use stead_sys::address;

use super::error::Result;
use super::options::Options;
use super::settings::Settings;
use super::{Config, ReplicationConfig};

/// Resolved settings of the server.
#[derive(Debug, Clone)]
pub struct ServerRole {
    /// Number of servers that bootstrap the cluster; 0 to join an existing one.
    pub bootstrap_expect: u64,
    /// RPC addresses (`host:port`) of the servers to join.
    pub join: Vec<String>,
    /// Number of concurrent schedulers; `None` selects the default.
    pub num_schedulers: Option<usize>,
    /// Heartbeat settings for nodes.
    pub pace: HeartbeatConfig,
    /// Retention of terminal objects before garbage collection.
    pub keep: Thresholds,
    /// Garbage collection interval; `None` selects the default.
    pub collect_every: Option<Nanos>,
    /// Root key rotation interval; `None` selects the default.
    pub rotate_every: Option<Nanos>,
    /// Issuer URL for third parties that verify workload identity tokens.
    pub oidc_issuer: Option<String>,
    /// Limits on submitted jobs.
    pub job_limits: JobLimits,
    /// Initial scheduler configuration of a new cluster; `None` selects the default.
    pub scheduler: Option<SchedulerConfig>,
}

impl ServerRole {
    pub(super) fn resolve(s: &Settings, options: &Options) -> Result<Self> {
        let mut join = s.servers(&[
            "server.server_join.retry_join",
            "server.server_join.start_join",
            "server.retry_join",
            "server.start_join",
        ])?;
        join.extend(options.join.iter().map(|server| address::server_rpc_addr(server)));
        let explicit = options.bootstrap_expect.or(s.number("server.bootstrap_expect")?);
        if explicit == Some(0) && join.is_empty() {
            return Err(s.invalid("server.bootstrap_expect", "expected 1 (the default) or 3"));
        }
        let or =
            |path: &str, default: Nanos| s.duration(path).map(|found| found.unwrap_or(default));
        let (pace, keep) = (HeartbeatConfig::default(), Thresholds::default());
        Ok(Self {
            // With join addresses and no `bootstrap_expect`, the server joins an existing cluster.
            bootstrap_expect: explicit.unwrap_or_else(|| u64::from(join.is_empty())),
            join,
            num_schedulers: s.number("server.num_schedulers")?,
            pace: HeartbeatConfig {
                min_ttl: or("server.min_heartbeat_ttl", pace.min_ttl)?,
                grace: or("server.heartbeat_grace", pace.grace)?,
                failover_ttl: or("server.failover_heartbeat_ttl", pace.failover_ttl)?,
                max_per_second: s
                    .number_or("server.max_heartbeats_per_second", pace.max_per_second)?,
            },
            keep: Thresholds {
                eval: or("server.eval_gc_threshold", keep.eval)?,
                batch_eval: or("server.batch_eval_gc_threshold", keep.batch_eval)?,
                job: or("server.job_gc_threshold", keep.job)?,
                node: or("server.node_gc_threshold", keep.node)?,
                deployment: or("server.deployment_gc_threshold", keep.deployment)?,
                token: or("server.acl_token_gc_threshold", keep.token)?,
                root_key: or("server.root_key_gc_threshold", keep.root_key)?,
            },
            collect_every: s.duration("server.job_gc_interval")?,
            rotate_every: s.duration("server.root_key_rotation_threshold")?,
            oidc_issuer: s.text("server.oidc_issuer"),
            job_limits: job_limits(s)?,
            scheduler: scheduler(s)?,
        })
    }

    /// Drops the configured join addresses of a server that bootstraps alone, as it does in Nomad.
    /// Returns the warning. With `-join` or `-join-token`, [`Self::check`] rejects the conflict.
    pub(super) fn ignore_join(&mut self, s: &Settings, options: &Options) -> Option<String> {
        let wants_to_join = !options.join.is_empty() || options.join_token.is_some();
        if self.bootstrap_expect != 1 || self.join.is_empty() || wants_to_join {
            return None;
        }
        self.join.clear();
        let reason = "with 1, the server forms a cluster of its own and ignores the servers to \
            join; hint: remove the setting to join them";
        Some(s.invalid("server.bootstrap_expect", reason).to_string())
    }

    /// Checks that the agent's configuration allows this server to be part of a multi-server
    /// cluster.
    pub(super) fn check(&self, s: &Settings, agent: &Config) -> Result<()> {
        let reason = if self.bootstrap_expect == 1 && self.join.is_empty() {
            return Ok(());
        } else if agent.ephemeral {
            "a -dev server does not persist its Raft state, so it cannot be part of a cluster\nhint: add -data-dir"
        } else if self.bootstrap_expect == 1 {
            "with `bootstrap_expect = 1` the server forms a cluster of its own and cannot join another\nhint: remove the setting to join an existing cluster, or set it to 3 on each of three servers to bootstrap a new one"
        } else if agent.tls.is_none() {
            "servers require mutual TLS to communicate\nhint: add `tls { rpc = true }`; stead generates certificates unless ca_file, cert_file and key_file are set"
        } else {
            return Ok(());
        };
        let lists = ["server.server_join", "server.retry_join", "server.start_join"];
        let list = lists.into_iter().find(|path| s.get(path).is_some() || !s.map(path).is_empty());
        let list = list.filter(|_| self.bootstrap_expect != 1);
        Err(s.invalid(list.unwrap_or("server.bootstrap_expect"), reason))
    }

    /// Returns warnings about a valid but probably unintended configuration.
    pub(super) fn warnings(&self, is_joinable: bool) -> Vec<String> {
        let mut warnings = Vec::new();
        let expect = self.bootstrap_expect;
        if expect > 0 && expect.is_multiple_of(2) {
            warnings.push(format!(
                "`server.bootstrap_expect` = {expect}: {expect} servers tolerate no more \
                 failures than {} do",
                expect - 1
            ));
        }
        if !is_joinable {
            let text = "this agent has no client and no client can join it without `tls { rpc = true }`, \
             so no job can run";
            warnings.push(text.to_owned());
        }
        warnings
    }
}

/// Resolves the factor of Raft's timeouts, with Nomad's bounds. 0 selects the default.
pub(super) fn raft_multiplier(s: &Settings) -> Result<Option<u8>> {
    const PATH: &str = "server.raft_multiplier";
    let factor = s.number::<u8>(PATH)?.filter(|factor| *factor != 0);
    s.reject(factor > Some(10), PATH, "expected a value from 1 to 10").map(|()| factor)
}

/// Resolves the settings of the replication between regions.
pub(super) fn replication(s: &Settings) -> ReplicationConfig {
    let text = |path| s.text(path).filter(|text| !text.is_empty());
    ReplicationConfig {
        authoritative_region: text("server.authoritative_region"),
        token: text("acl.replication_token").map(Into::into),
    }
}

/// Resolves the job limits, with Nomad's bounds. 0 selects the default for a priority, and means
/// unlimited for the count.
fn job_limits(s: &Settings) -> Result<JobLimits> {
    let (priority, highest) = ("server.job_default_priority", "server.job_max_priority");
    let default = JobLimits::default();
    let number = |path| Ok(s.number(path)?.filter(|number| *number != 0));
    let limits = JobLimits {
        default_priority: number(priority)?.unwrap_or(default.default_priority),
        max_priority: number(highest)?.unwrap_or(default.max_priority),
        max_count: s.number_or("server.job_max_count", default.max_count)?,
    };
    if !(100..=32_766).contains(&limits.max_priority) {
        return Err(s.invalid(highest, "expected a value from 100 to 32766"));
    }
    if !(50..limits.max_priority).contains(&limits.default_priority) {
        return Err(
            s.invalid(priority, "expected a value of at least 50 and below job_max_priority")
        );
    }
    Ok(limits)
}

/// Resolves `default_scheduler_config`. As in Nomad, it applies only at bootstrap; later changes go
/// through the API.
fn scheduler(s: &Settings) -> Result<Option<SchedulerConfig>> {
    const BLOCK: &str = "server.default_scheduler_config";
    if s.blocks(BLOCK).is_empty() {
        return Ok(None);
    }
    let default = SchedulerConfig::default();
    let flag = |name: &str, default| s.flag(&format!("{BLOCK}.{name}")).unwrap_or(default);
    let preempts =
        |kind: &str, default| flag(&format!("preemption_config.{kind}_scheduler_enabled"), default);
    let algorithm = format!("{BLOCK}.scheduler_algorithm");
    let preemption = &default.preemption_config;
    Ok(Some(SchedulerConfig {
        scheduler_algorithm: match s.text(&algorithm).as_deref() {
            None | Some("" | "binpack") => Algorithm::Binpack,
            Some("spread") => Algorithm::Spread,
            Some(_) => return Err(s.invalid(&algorithm, "expected `binpack` or `spread`")),
        },
        preemption_config: Preemption {
            system_scheduler_enabled: preempts("system", preemption.system_scheduler_enabled),
            sys_batch_scheduler_enabled: preempts(
                "sysbatch",
                preemption.sys_batch_scheduler_enabled,
            ),
            batch_scheduler_enabled: preempts("batch", preemption.batch_scheduler_enabled),
            service_scheduler_enabled: preempts("service", preemption.service_scheduler_enabled),
        },
        memory_oversubscription_enabled: flag("memory_oversubscription_enabled", false),
        reject_job_registration: flag("reject_job_registration", false),
        pause_eval_broker: flag("pause_eval_broker", false),
        ..default
    }))
}
