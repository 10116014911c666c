//! Converts health checks and routes to `service` blocks.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value as Json, json};

use super::hcl::{Block, Value};
use super::network::Mode;
use super::options::DOMAINS_META;
use super::routes::Route;
use super::values::{Field, Values, digest};
use super::{Context, duration, mounts};
use crate::project::{Condition, HealthTest, Healthcheck, Project, Service};

/// Docker's default of `interval` and of `timeout`.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(30);
const DEFAULT_RETRIES: u32 = 3;
/// The shortest interval and timeout of a check.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
const MAX_NAME_BYTES: usize = 63;

/// Whether another service waits for `condition` of `service`.
pub(super) fn is_awaited(project: &Project, service: &Service, condition: Condition) -> bool {
    let mut all = project.services.iter().flat_map(|other| &other.depends_on);
    all.any(|one| one.service == service.name && one.condition == condition)
}

/// Returns the interval, the timeout and the retries.
fn timing(check: &Healthcheck) -> (Duration, Duration, u32) {
    let time = |time: Option<Duration>| {
        time.filter(|time| !time.is_zero()).unwrap_or(DEFAULT_INTERVAL).max(MIN_INTERVAL)
    };
    let retries = check.retries.filter(|retries| *retries > 0).unwrap_or(DEFAULT_RETRIES);
    (time(check.interval), time(check.timeout), retries)
}

/// Returns the longest time that Docker gives a container to become healthy.
pub(super) fn time_to_health(service: &Service) -> Duration {
    service.healthcheck.as_ref().map_or(Duration::ZERO, |check| {
        let (interval, timeout, retries) = timing(check);
        let probes = interval.saturating_add(timeout).saturating_mul(retries.saturating_add(1));
        check.start_period.unwrap_or_default().saturating_add(probes)
    })
}

/// Returns the fields that the node merges with the `HEALTHCHECK` of the image.
pub(super) fn overrides(project: &Project, service: &Service) -> String {
    let check = service.healthcheck.clone().unwrap_or_default();
    let nanos = |time: Option<Duration>| {
        json!(time.map(|time| i64::try_from(time.as_nanos()).unwrap_or(i64::MAX)))
    };
    let fields = [
        ("Test", json!((check.test == HealthTest::Disabled).then_some(["NONE"]))),
        ("Interval", nanos(check.interval)),
        ("Timeout", nanos(check.timeout)),
        ("StartPeriod", nanos(check.start_period)),
        ("StartInterval", nanos(check.start_interval)),
        ("Retries", json!(check.retries)),
        ("Awaited", json!(is_awaited(project, service, Condition::Healthy).then_some(true))),
    ];
    fields.into_iter().filter(|(_, value)| !value.is_null()).collect::<Json>().to_string()
}

/// Returns the name in the catalog, which all projects of a namespace share.
fn catalog_name(project: &Project, service: &Service, suffix: &str) -> String {
    let full = format!("{}-{}{suffix}", project.name, service.name);
    let name = full.replace(|c: char| !c.is_ascii_alphanumeric(), "-").to_ascii_lowercase();
    let name = name.trim_end_matches('-');
    if name.len() <= MAX_NAME_BYTES {
        return name.to_owned();
    }
    format!("{name:.54}-{:.8}", digest([&*full]))
}

/// Returns the script check of a service. `field` selects whether its block belongs to the task.
fn script_check(
    cx: &Context<'_>,
    service: &Service,
    values: &mut Values,
    field: Field,
) -> Option<Block> {
    let is_gate = is_awaited(cx.project, service, Condition::Healthy);
    let mut word = |text| values.text("healthcheck", text, field);
    let (command, args): (Value, Vec<Value>) = match service.healthcheck.as_ref().map(|it| &it.test)
    {
        Some(HealthTest::Shell(script)) => ("/bin/sh".into(), vec!["-c".into(), word(script)]),
        Some(HealthTest::Command(words)) => {
            let (program, args) = words.split_first()?;
            (word(program), args.iter().map(word).collect())
        }
        Some(HealthTest::Image | HealthTest::Disabled) | None => return None,
    };
    let (interval, timeout, retries) = timing(service.healthcheck.as_ref()?);
    let mut check = Block::new("check");
    check.set("name", format!("{} health", service.name)).set("type", "script");
    check.set_some("task", (field == Field::Env).then_some(service.name.as_str()));
    check.set("command", command).list("args", args);
    check.set("interval", duration(interval)).set("timeout", duration(timeout));
    check.set("failures_before_critical", u64::from(retries));
    if is_gate && mounts::writes_data(service) {
        check.comment("A new database answers briefly while it initializes its volume.");
        check.set("success_before_passing", 2_u64);
    }
    Some(check)
}

/// The `service` blocks of one Compose service.
#[derive(Debug, Default)]
pub(super) struct Blocks {
    pub(super) of_group: Vec<Block>,
    pub(super) of_task: Option<Block>,
}

/// The group of a service.
#[derive(Debug, Clone, Copy)]
pub(super) struct GroupShape {
    pub(super) mode: Mode,
    /// Whether it has several tasks. Its checks then run only while all of them do, so the health
    /// check that one task waits for must belong to the other task.
    pub(super) is_shared: bool,
}

/// Returns a block for each routed port, and one for the health check if none has it.
pub(super) fn convert(
    cx: &Context<'_>,
    service: &Service,
    routes: BTreeMap<u16, Route>,
    values: &mut Values,
    shape: GroupShape,
) -> Blocks {
    let field = if shape.is_shared { Field::TaskCheck } else { Field::Env };
    let mut script = script_check(cx, service, values, field);
    let project = cx.project;
    let named = |suffix: &str| {
        let mut block = Block::new("service");
        block.set("name", catalog_name(project, service, suffix));
        block
    };
    let mut blocks = Blocks::default();
    if let Some(check) = script.take_if(|_| shape.is_shared || routes.is_empty()) {
        let mut block = named(if routes.is_empty() { "" } else { "-health" });
        block.push(check);
        if shape.is_shared { blocks.of_task = Some(block) } else { blocks.of_group.push(block) }
    }
    for (at, (port, route)) in routes.into_iter().enumerate() {
        let mut block = named(&if at == 0 { String::new() } else { format!("-{port}") });
        block.set("port", route.label).list("tags", route.tags);
        if !route.domains.is_empty() {
            let domains = (DOMAINS_META.to_owned(), route.domains.join(" ").into());
            block.push(Block::map("meta", vec![domains]));
        }
        if route.is_used {
            block.comment("Requests arrive only while the port is open.").nest("check", |check| {
                check.set("name", format!("port {port}")).set("type", "tcp");
                check.set_some("address_mode", (shape.mode == Mode::Bridge).then_some("alloc"));
                check.set("interval", "5s").set("timeout", "2s");
                check.set("failures_before_critical", 2_u64);
            });
        }
        if let Some(check) = script.take() {
            block.push(check);
        }
        blocks.of_group.push(block);
    }
    blocks
}
