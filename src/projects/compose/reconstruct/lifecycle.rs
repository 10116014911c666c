//! Reconstructs a service's dependencies, health check, and policies for restarts and updates.

use serde::Deserialize;
use serde_json::json;
use stead_model::container::RESTART_META;
use stead_model::handover::OVERLAP_META;
use stead_model::project::{COMPLETION_META, DEPENDS_ON_META, HEALTHCHECK_META};
use stead_model::startup::OPTIONAL_META;
use stead_model::{Nanos, ServiceCheck, TaskGroup, duration};

use super::{Service, list, other, set, text, words};

/// The value of [`HEALTHCHECK_META`].
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Timing {
    /// Set only to disable the check.
    test: Option<Vec<String>>,
    interval: Option<Nanos>,
    timeout: Option<Nanos>,
    start_period: Option<Nanos>,
    start_interval: Option<Nanos>,
    retries: Option<i64>,
}

/// Formats a duration, unless it is the default.
fn time(value: impl Into<Option<Nanos>>, default_seconds: i64) -> Option<String> {
    value.into().filter(|it| *it != Nanos::from_secs(default_seconds)).map(duration::format)
}

impl Service<'_, '_> {
    pub(super) fn lifecycle(&mut self) {
        self.set("stop_signal", self.task.kill_signal.as_str());
        self.set("stop_grace_period", time(self.task.kill_timeout, 10));
        self.dependencies();
        self.restart();
        self.healthcheck();
        self.set("deploy.replicas", other(self.group.count, 1));
        if self.is_owner() {
            self.update();
        }
    }

    fn dependencies(&mut self) {
        for (name, state) in words(self.meta(DEPENDS_ON_META)).filter_map(|it| it.split_once(':')) {
            let state = state.replace("completed", "completed_successfully");
            let mut entry = json!({ "condition": format!("service_{state}") });
            if words(self.meta(OPTIONAL_META)).any(|it| it == name) {
                entry["required"] = json!(false);
            }
            let delay = self.job.group(name).and_then(|group| group.shutdown_delay);
            set(&mut entry, "restart", delay == Some(Nanos::from_secs(10)));
            self.keys["depends_on"][name] = entry;
        }
        let tasks = self.job.task_groups.iter().flat_map(|group| &group.tasks);
        let mut all = tasks.filter_map(|it| it.meta.get(DEPENDS_ON_META)).flat_map(|it| words(it));
        let is_awaited = all.any(|it| it.strip_suffix(":completed") == Some(self.name));
        if self.meta(COMPLETION_META) == "required" && !is_awaited {
            self.set("deploy.mode", "replicated-job");
        }
    }

    fn restart(&mut self) {
        let (policy, is_endless) =
            (&self.task.restart_policy, self.meta(COMPLETION_META).is_empty());
        if policy.attempts == 0 {
            return;
        }
        let mut long = json!({});
        set(&mut long, "delay", time(policy.delay, 2));
        if policy.mode == "fail" {
            set(&mut long, "max_attempts", policy.attempts);
            set(&mut long, "window", time(policy.interval, 30 * 24 * 3600));
        }
        if long == json!({}) {
            self.set("restart", if is_endless { "unless-stopped" } else { "on-failure" });
            self.set("restart", self.meta(RESTART_META));
        } else {
            set(&mut long, "condition", if is_endless { "any" } else { "on-failure" });
            self.set("deploy.restart_policy", long);
        }
    }

    fn healthcheck(&mut self) {
        let (group, name) = (self.group, format!("{} health", self.name));
        let services = group.services.iter().chain(&self.task.services);
        let check = services.flat_map(|it| &it.checks).find(|it| it.name == name);
        if let Some(check) = check {
            let words = std::iter::once(&check.command).chain(&check.args);
            let words = words.map(|word| self.interpolated(word));
            let test: Vec<String> = std::iter::once("CMD".to_owned()).chain(words).collect();
            self.set("healthcheck.test", test);
        }
        let written = stead_sys::json::from_str(self.meta(HEALTHCHECK_META)).ok();
        let fields = written.or_else(|| check.map(|it| timing(it, group))).unwrap_or_default();
        self.set("healthcheck.disable", fields.test.is_some());
        self.set("healthcheck.interval", time(fields.interval, -1));
        self.set("healthcheck.timeout", time(fields.timeout, -1));
        self.set("healthcheck.start_period", time(fields.start_period, -1));
        self.set("healthcheck.start_interval", time(fields.start_interval, -1));
        self.set("healthcheck.retries", fields.retries);
    }

    fn update(&mut self) {
        let TaskGroup { services, tasks, update, .. } = self.group;
        let has_checks = !services.is_empty() || tasks.iter().any(|it| !it.services.is_empty());
        if let Some(update) = update {
            let monitor = time(update.min_healthy_time, if has_checks { 1 } else { 3 });
            self.set("deploy.update_config.monitor", monitor);
            self.set("deploy.update_config.parallelism", other(update.max_parallel, 1));
        }
        // A service that writes data stops first anyway.
        let writes = list(self.config("volumes")).iter().any(|it| !text(it).contains(":ro"));
        if self.group_meta(OVERLAP_META) == "false" && !writes {
            self.set("deploy.update_config.order", "stop-first");
        }
    }
}

/// Returns the timing of a check in a job of 0.2.0. It has the start period only as a part of the
/// group's deadline, and only if that exceeds its minimum.
fn timing(check: &ServiceCheck, group: &TaskGroup) -> Timing {
    let ServiceCheck { interval, timeout, failures_before_critical: retries, .. } = *check;
    let probes = interval.0.saturating_add(timeout.0).saturating_mul(retries.saturating_add(1));
    let deadline = group.update.as_ref().map_or(0, |it| it.healthy_deadline.0);
    let is_extended = deadline > probes.max(Nanos::from_secs(300).0);
    let start_period = is_extended.then(|| Nanos(deadline.saturating_sub(probes)));
    let (interval, timeout, retries) = (Some(interval), Some(timeout), Some(retries));
    Timing { interval, timeout, start_period, retries, ..Timing::default() }
}
