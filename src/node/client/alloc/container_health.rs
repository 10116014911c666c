//! The health check of a project's container: the image's `HEALTHCHECK`, overridden field by field
//! by the Compose file.
//!
//! The node merges the two, so the check follows the image through updates and rollbacks. The
//! file's `test` is a script check of the job, and its other fields are in `stead_healthcheck`. A
//! task without that key has only the job's checks.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Deserialize;
use sha2::{Digest as _, Sha256};
use stead_image::{Details, Healthcheck, ImageConfig};
use stead_model::bind_mount::bind_mounts;
use stead_model::{CheckStatus, Nanos, Registration, Task, job_meta, named_volume};

use super::check::{CheckKind, ResolvedCheck};
use super::registration::{RegistrationContext, ResolvedService, resolve_address};
use crate::checks::state::{CheckConfig, StartPeriod};

/// Docker's default of `interval` and of `timeout`.
const DEFAULT_INTERVAL: Nanos = Nanos::from_secs(30);
const DEFAULT_START_INTERVAL: Nanos = Nanos::from_secs(5);
const DEFAULT_RETRIES: i64 = 3;
const MAX_RETRIES: i64 = 10_000;
const MIN_INTERVAL: Nanos = Nanos(100_000_000);
const MIN_TIMEOUT: Nanos = Nanos::from_secs(1);
const MAX_TIME: Nanos = Nanos::from_secs(24 * 60 * 60);

/// The image of each task that has `stead_healthcheck`, or `None` before its start.
pub(super) type Images = BTreeMap<String, Option<(Arc<ImageConfig>, Arc<Details>)>>;

/// The value of `stead_healthcheck`.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Overrides {
    #[serde(flatten)]
    fields: Healthcheck,
    /// Whether another service waits for the check.
    awaited: bool,
}

/// The merged fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Timing {
    interval: Nanos,
    timeout: Nanos,
    retries: i64,
    pub(super) start_period: StartPeriod,
}

impl Timing {
    fn merge(file: &Healthcheck, image: &Healthcheck) -> Self {
        let given = |field: fn(&Healthcheck) -> i64| {
            [field(file), field(image)].into_iter().find(|value| *value > 0)
        };
        let time = |value: Option<i64>, default: Nanos| {
            value.map_or(default, |nanos| Nanos(nanos).clamp(MIN_INTERVAL, MAX_TIME))
        };
        let interval = time(given(|it| it.interval), DEFAULT_INTERVAL);
        let start_period = match time(given(|it| it.start_period), Nanos::ZERO).0 {
            // Docker's first probe comes after one interval.
            0 => StartPeriod { length: interval, interval },
            period => {
                let early = time(given(|it| it.start_interval), DEFAULT_START_INTERVAL);
                StartPeriod { length: Nanos(period + early.0), interval: early.min(interval) }
            }
        };
        let timeout = time(given(|it| it.timeout), DEFAULT_INTERVAL).max(MIN_TIMEOUT);
        let retries = given(|it| it.retries).unwrap_or(DEFAULT_RETRIES).min(MAX_RETRIES);
        Self { interval, timeout, retries, start_period }
    }

    /// Returns the longest time for which the container can be starting.
    pub(super) fn time_to_verdict(&self) -> Nanos {
        Nanos(self.start_period.length.0 + (self.interval.0 + self.timeout.0) * (self.retries + 2))
    }
}

/// Whether `check` is the health check of its container.
pub(super) fn is_of_container(check: &ResolvedCheck) -> bool {
    check.name.strip_suffix(" health") == Some(&check.task)
}

/// Adds or completes the check of each container, and returns their timings by check ID.
pub(super) fn apply(
    services: &mut Vec<ResolvedService>,
    context: RegistrationContext<'_>,
    images: &Images,
) -> BTreeMap<String, Timing> {
    let mut timings = BTreeMap::new();
    for task in context.alloc.group().into_iter().flat_map(|group| &group.tasks) {
        let Some(Some((config, details))) = images.get(&task.name) else { continue };
        let file = job_meta::healthcheck(task).text.map(stead_sys::json::from_str);
        let Some(Ok(Overrides { fields, awaited })) = file else { continue };
        let is_own = |check: &ResolvedCheck| check.task == task.name && is_of_container(check);
        let has_test = services.iter().flat_map(|service| &service.checks).any(is_own);
        if !has_test && fields.test != ["NONE"] && !details.health_command.is_empty() {
            add(services, context, &task.name, details.health_command.clone());
        }
        let mut checks = services.iter_mut().flat_map(|service| &mut service.checks);
        let Some(check) = checks.find(|check| is_own(check)) else { continue };
        let timing = Timing::merge(&fields, &details.healthcheck);
        (check.terms.interval, check.terms.bad) = (timing.interval, timing.retries);
        check.timeout = timing.timeout.to_std();
        // A new database answers briefly while it initializes its volume.
        if awaited && (!config.volumes.is_empty() || writes_data(task)) {
            check.terms.good = 2;
        }
        timings.insert(check.id.clone(), timing);
    }
    timings
}

fn writes_data(task: &Task) -> bool {
    named_volume::of_task(task).iter().any(|mount| !mount.read_only)
        || task.config.iter().flat_map(bind_mounts).any(|mount| !mount.read_only)
}

/// Adds the image's check where the conversion puts that of a file: to the first route of a group
/// with one task, or else to a service of its own.
fn add(
    services: &mut Vec<ResolvedService>,
    context: RegistrationContext<'_>,
    task: &str,
    command: Vec<String>,
) {
    let (alloc, initial) = (context.alloc, CheckStatus::Pending);
    let check = ResolvedCheck {
        id: format!("{:x}", Sha256::digest(format!("{}\0{task}", alloc.id))),
        name: format!("{task} health"),
        task: task.to_owned(),
        is_readiness: false,
        terms: CheckConfig { interval: DEFAULT_INTERVAL, good: 1, bad: 1, initial, restart: None },
        timeout: DEFAULT_INTERVAL.to_std(),
        question: CheckKind::Script { task: task.to_owned(), command },
    };
    let is_alone = alloc.group().is_some_and(|group| group.tasks.len() == 1);
    if let Some(first) = services.first_mut().filter(|_| is_alone) {
        return first.checks.push(check);
    }
    let stem =
        format!("{}-{task}", alloc.job_id).replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    let name = format!("{stem:.56}-health").to_ascii_lowercase();
    let registration = Registration {
        id: format!("_nomad-task-{}-{task}-{name}-", alloc.id),
        name,
        address: resolve_address(context, "host", "", "").unwrap_or_default().0,
        datacenter: context.node.datacenter.clone(),
        task: task.to_owned(),
        ..Registration::default()
    };
    services.push(ResolvedService { registration, checks: vec![check] });
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;

    fn merge(file: Value, image: Value) -> Timing {
        let file: Overrides = serde_json::from_value(file).unwrap();
        Timing::merge(&file.fields, &serde_json::from_value(image).unwrap())
    }

    #[test]
    fn each_field_comes_from_the_file_the_image_or_the_default() {
        let image = json!({"Retries": 9, "Interval": 2_000_000_000});
        let timing = merge(json!({"Retries": 1, "Interval": 0}), image);
        let expected = (1, Nanos::from_secs(2), DEFAULT_INTERVAL);
        assert_eq!((timing.retries, timing.interval, timing.timeout), expected);
    }

    proptest! {
        #[test]
        fn no_image_causes_a_busy_loop_or_an_overflow(values: [i64; 5]) {
            let names = ["Interval", "Timeout", "StartPeriod", "StartInterval", "Retries"];
            let timing = merge(json!({}), names.into_iter().zip(values).collect());
            prop_assert!(timing.interval.min(timing.start_period.interval) >= MIN_INTERVAL);
            prop_assert!(timing.time_to_verdict() > timing.start_period.length);
        }
    }
}
