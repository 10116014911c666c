//! Reconstructs a service's dependencies, health check, and policies for restarts and updates.

use serde_json::{Value, json};
use stead_model::container::RESTART_META;
use stead_model::handover::OVERLAP_META;
use stead_model::project::{COMPLETION_META, DEPENDS_ON_META, HEALTHCHECK_META};
use stead_model::startup::OPTIONAL_META;
use stead_model::{Nanos, duration};

use super::{Service, list, set, text, words};

const SECOND: i64 = 1_000_000_000;

/// Formats a number of nanoseconds, unless it is the default.
fn time(value: &Value, default_seconds: i64) -> Option<String> {
    value
        .as_i64()
        .filter(|it| *it != default_seconds * SECOND)
        .map(|it| duration::format(Nanos(it)))
}

impl Service<'_, '_> {
    pub(super) fn lifecycle(&mut self) {
        self.set("stop_signal", self.task["KillSignal"].clone());
        self.set("stop_grace_period", time(&self.task["KillTimeout"], 10));
        self.dependencies();
        self.restart();
        self.healthcheck();
        self.set("deploy.replicas", self.group["Count"].as_u64().filter(|count| *count != 1));
        if self.is_owner() {
            self.update();
        }
    }

    fn dependencies(&mut self) {
        let groups = list(&self.job["TaskGroups"]);
        for (name, state) in words(self.meta(DEPENDS_ON_META)).filter_map(|it| it.split_once(':')) {
            let state = state.replace("completed", "completed_successfully");
            let mut entry = json!({ "condition": format!("service_{state}") });
            if words(self.meta(OPTIONAL_META)).any(|it| it == name) {
                entry["required"] = json!(false);
            }
            let is_followed = |it: &Value| it["Name"] == name && it["ShutdownDelay"] == 10 * SECOND;
            set(&mut entry, "restart", groups.iter().any(is_followed));
            self.keys["depends_on"][name] = entry;
        }
        let (mut tasks, own) =
            (groups.iter().flat_map(|it| list(&it["Tasks"])), format!("{}:completed", self.name));
        let is_awaited =
            tasks.any(|it| words(text(&it["Meta"][DEPENDS_ON_META])).any(|it| it == own));
        if self.meta(COMPLETION_META) == "required" && !is_awaited {
            self.set("deploy.mode", "replicated-job");
        }
    }

    fn restart(&mut self) {
        let (policy, is_endless) =
            (&self.task["RestartPolicy"], self.meta(COMPLETION_META).is_empty());
        if policy["Attempts"] == 0 {
            return;
        }
        let mut long = json!({});
        set(&mut long, "delay", time(&policy["Delay"], 2));
        if policy["Mode"] == "fail" {
            set(&mut long, "max_attempts", policy["Attempts"].clone());
            set(&mut long, "window", time(&policy["Interval"], 30 * 24 * 3600));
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
        let services = list(&group["Services"]).iter().chain(list(&self.task["Services"]));
        let check = services.flat_map(|it| list(&it["Checks"])).find(|it| it["Name"] == name);
        if let Some(check) = check {
            let words = std::iter::once(&check["Command"]).chain(list(&check["Args"]));
            let words = words.map(|word| self.interpolated(text(word)));
            let test: Vec<String> = std::iter::once("CMD".to_owned()).chain(words).collect();
            self.set("healthcheck.test", test);
        }
        let written = serde_json::from_str::<Value>(self.meta(HEALTHCHECK_META)).ok();
        let fields = written.or_else(|| check.map(|it| timing(it, group))).unwrap_or_default();
        self.set("healthcheck.disable", fields["Test"].is_array());
        self.set("healthcheck.interval", time(&fields["Interval"], -1));
        self.set("healthcheck.timeout", time(&fields["Timeout"], -1));
        self.set("healthcheck.start_period", time(&fields["StartPeriod"], -1));
        self.set("healthcheck.start_interval", time(&fields["StartInterval"], -1));
        self.set("healthcheck.retries", fields["Retries"].clone());
    }

    fn update(&mut self) {
        let group = self.group;
        let has_checks = std::iter::once(group)
            .chain(list(&group["Tasks"]))
            .any(|it| !list(&it["Services"]).is_empty());
        let update = &group["Update"];
        self.set(
            "deploy.update_config.monitor",
            time(&update["MinHealthyTime"], if has_checks { 1 } else { 3 }),
        );
        self.set(
            "deploy.update_config.parallelism",
            update["MaxParallel"].as_u64().filter(|it| *it != 1),
        );
        // A service that writes data stops first anyway.
        let writes = list(self.config("volumes")).iter().any(|it| !text(it).contains(":ro"));
        if group["Meta"][OVERLAP_META] == "false" && !writes {
            self.set("deploy.update_config.order", "stop-first");
        }
    }
}

/// Returns the timing of a check in a job of 0.2.0. It has the start period only as a part of the
/// group's deadline, and only if that exceeds its minimum.
fn timing(check: &Value, group: &Value) -> Value {
    let [interval, timeout, retries] = ["Interval", "Timeout", "FailuresBeforeCritical"]
        .map(|key| check[key].as_i64().unwrap_or(0));
    let probes = interval.saturating_add(timeout).saturating_mul(retries.saturating_add(1));
    let deadline =
        group["Update"]["HealthyDeadline"].as_i64().filter(|it| *it > probes.max(300 * SECOND));
    let start = deadline.map(|it| it.saturating_sub(probes));
    json!({ "Interval": interval, "Timeout": timeout, "Retries": retries, "StartPeriod": start })
}
