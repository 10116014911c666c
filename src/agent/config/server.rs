//! ◆ What a server is to be.

use stead_api::admission::JobLimits;
use stead_model::Nanos;
use stead_scheduler::{Algorithm, Preemption};
use stead_server::SchedulerConfig;
use stead_server::leader::gc::Thresholds;
use stead_server::leader::heartbeat::Pace;
use stead_sys::address;

use super::Config;
use super::error::ConfigError;
use super::options::Options;
use super::settings::Settings;

/// What a server is to be.
#[derive(Debug, Clone)]
pub struct ServerRole {
    /// How many servers found the cluster; 0 for one that joins another's.
    pub bootstrap_expect: u64,
    /// Where others are looked for, as host:port of their RPC.
    pub join: Vec<String>,
    /// How many schedulers work at once; none for the usual number.
    pub num_schedulers: Option<usize>,
    /// How often nodes must be heard of.
    pub pace: Pace,
    /// For how long things that are over are kept.
    pub keep: Thresholds,
    /// How often the server looks for what is over; none for the usual.
    pub collect_every: Option<Nanos>,
    /// For how long a root key is active.
    pub rotate_every: Option<Nanos>,
    /// The URL by which others know the servers, who check tokens of tasks.
    pub oidc_issuer: Option<String>,
    /// What a job may be.
    pub job_limits: JobLimits,
    /// The scheduler's settings in a new cluster, where they are not the usual ones.
    pub scheduler: Option<SchedulerConfig>,
}

impl ServerRole {
    pub(super) fn settle(s: &Settings, options: &Options) -> Result<Self, ConfigError> {
        let mut join = s.servers(&[
            "server.server_join.retry_join",
            "server.server_join.start_join",
            "server.retry_join",
            "server.start_join",
        ])?;
        join.extend(options.join.iter().map(|server| address::of_server(server)));
        let said = options.bootstrap_expect.or(s.number("server.bootstrap_expect")?);
        if said == Some(0) {
            return Err(s.refuse("server.bootstrap_expect", "it must be 1 or 3; 1 is the default"));
        }
        let or = |path: &str, usual: Nanos| s.duration(path).map(|found| found.unwrap_or(usual));
        let (pace, keep) = (Pace::default(), Thresholds::default());
        Ok(Self {
            // One that names others and no number joins theirs.
            bootstrap_expect: said.unwrap_or_else(|| u64::from(join.is_empty())),
            join,
            num_schedulers: s.number("server.num_schedulers")?,
            pace: Pace {
                min_ttl: or("server.min_heartbeat_ttl", pace.min_ttl)?,
                grace: or("server.heartbeat_grace", pace.grace)?,
                failover_ttl: or("server.failover_heartbeat_ttl", pace.failover_ttl)?,
                max_per_second: s
                    .number("server.max_heartbeats_per_second")?
                    .unwrap_or(pace.max_per_second),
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

    /// Whether a server that is to be one of several can be, in an agent that is so configured.
    pub(super) fn check(&self, s: &Settings, agent: &Config) -> Result<(), ConfigError> {
        let reason = if self.bootstrap_expect == 1 && self.join.is_empty() {
            return Ok(());
        } else if agent.ephemeral {
            "with -dev a server keeps nothing, so it cannot take part in a cluster: what it agreed to would be forgotten; give it a place to keep it with -data-dir"
        } else if self.bootstrap_expect == 1 {
            "with `bootstrap_expect = 1` a server is a cluster of its own; leave that out to join the one that is there, or say 3 on each of three to found one"
        } else if agent.tls.is_none() {
            "servers speak to each other with certificates only: it needs `tls { rpc = true }`, and ca_file, cert_file and key_file unless stead is to make them"
        } else {
            return Ok(());
        };
        let is_told = self.join.is_empty();
        let path = if is_told { "server.bootstrap_expect" } else { "server.server_join" };
        Err(s.refuse(path, reason))
    }

    /// What somebody should know who makes such a server.
    pub(super) fn warnings(&self, is_joinable: bool) -> Vec<String> {
        let mut warnings = Vec::new();
        let expect = self.bootstrap_expect;
        if expect > 0 && expect.is_multiple_of(2) {
            warnings.push(format!(
                "`server.bootstrap_expect` = {expect}: {expect} servers bear the loss of no more than {} do",
                expect - 1
            ));
        }
        if !is_joinable {
            let text = "a server without a client of its own and without `tls { rpc = true }` runs nothing: no client can join it";
            warnings.push(text.to_owned());
        }
        warnings
    }
}

/// Nomad: the same bounds; 0 is the usual, and no limit of the count.
fn job_limits(s: &Settings) -> Result<JobLimits, ConfigError> {
    let (priority, highest) = ("server.job_default_priority", "server.job_max_priority");
    let usual = JobLimits::default();
    let number = |path| Ok(s.number(path)?.filter(|number| *number != 0));
    let limits = JobLimits {
        default_priority: number(priority)?.unwrap_or(usual.default_priority),
        max_priority: number(highest)?.unwrap_or(usual.max_priority),
        max_count: s.number("server.job_max_count")?.unwrap_or(usual.max_count),
    };
    if !(100..=32_766).contains(&limits.max_priority) {
        return Err(s.refuse(highest, "it must be from 100 to 32766"));
    }
    if !(50..limits.max_priority).contains(&limits.default_priority) {
        return Err(s.refuse(priority, "it must be from 50 to below job_max_priority"));
    }
    Ok(limits)
}

/// Nomad: `default_scheduler_config`, which counts when a cluster is founded; from then on the API changes it.
fn scheduler(s: &Settings) -> Result<Option<SchedulerConfig>, ConfigError> {
    const BLOCK: &str = "server.default_scheduler_config";
    if s.blocks(BLOCK).is_empty() {
        return Ok(None);
    }
    let usual = SchedulerConfig::default();
    let flag = |name: &str, usual| s.flag(&format!("{BLOCK}.{name}")).unwrap_or(usual);
    let preempts =
        |kind: &str, usual| flag(&format!("preemption_config.{kind}_scheduler_enabled"), usual);
    let algorithm = format!("{BLOCK}.scheduler_algorithm");
    let preemption = &usual.preemption_config;
    Ok(Some(SchedulerConfig {
        scheduler_algorithm: match s.text(&algorithm).as_deref() {
            None | Some("" | "binpack") => Algorithm::Binpack,
            Some("spread") => Algorithm::Spread,
            Some(_) => return Err(s.refuse(&algorithm, "it must be `binpack` or `spread`")),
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
        ..usual
    }))
}
