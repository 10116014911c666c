//! Converts a service to a task.

use std::time::Duration;

use stead_model::project::{
    self, COMPLETION_META, CPU_LIMIT_META, DEPENDS_ON_META, HOST_PATHS_META, MAX_ENTRIES,
};

use super::container::{self, given};
use super::hcl::{Block, Value};
use super::mounts::Mounts;
use super::options::PUBLIC_META;
use super::ports::Ports;
use super::services::is_awaited;
use super::values::{MAX_PATH_BYTES, MAX_VARIABLE_BYTES, SECRET_LABEL, Values, require_plain};
use super::{Context, duration, files, maintenance};
use crate::project::{Condition, Project, RestartCondition, Service};

/// Memory in MiB and CPU in MHz that the scheduler counts for a service without reservations.
const DEFAULT_MEMORY_MIB: u64 = 32;
const DEFAULT_CPU_MHZ: u64 = 40;
const MIN_MEMORY_MIB: u64 = 10;
/// The MHz that one reserved core stands for.
const MHZ_PER_CORE: f64 = 1000.0;
const DEFAULT_GRACE_PERIOD: Duration = Duration::from_secs(10);

/// A task, whose `meta` is still open.
#[derive(Debug)]
pub(super) struct Task {
    pub(super) block: Block,
    pub(super) meta: Vec<(String, Value)>,
    /// Disk space of its logs, in MiB.
    pub(super) log_mib: u64,
}

/// Whether the service is meant to finish.
pub(super) fn is_one_shot(project: &Project, service: &Service) -> bool {
    is_awaited(project, service, Condition::CompletedSuccessfully)
        || given(service.deploy.mode.as_ref()).is_some_and(|mode| mode.ends_with("-job"))
}

pub(super) fn grace_period(service: &Service) -> Duration {
    service.stop_grace_period.unwrap_or(DEFAULT_GRACE_PERIOD)
}

/// Converts a service. `owner` is the service whose network it uses.
pub(super) fn convert(
    cx: &mut Context<'_>,
    service: &Service,
    owner: &Service,
    ports: &Ports,
    mut values: Values,
) -> Task {
    let mut block = Block::labelled("task", &service.name);
    if let Some(user) = &service.user {
        require_plain(cx, "user", user);
    }
    block.set("driver", "docker").set_some("user", given(service.user.as_ref()));
    block.set_some("kill_signal", given(service.stop_signal.as_ref()).map(signal_name));
    block.set("kill_timeout", duration(grace_period(service)));
    let env = environment(service, &mut values);
    let mut mounts = Mounts::of(cx, service, &mut values);
    let templates = files::convert(cx, service, &mut values, &mut mounts);
    let reaches_host =
        mounts.reaches_host || container::requests_grant(cx.project, service, ports.mode);
    block.push(container::config(cx, service, owner, ports, &mut values, mounts));
    let lifecycle = super::lifecycle::meta(cx, service, &mut values);
    let maintenance = maintenance::meta(cx, service, &mut values);
    if values.is_referenced {
        let mut secret = Block::labelled("secret", SECRET_LABEL);
        secret.set("provider", "nomad").set("path", values.path.as_str());
        block.comment("The values from `.env`, env files and the shell.").push(secret);
    }
    block.push(env);
    for template in templates {
        block.push(template);
    }
    block.push(resources(service));
    let log_mib = logs(cx, service, &mut block);
    let mut meta = Vec::new();
    let mut put = |key: &str, value: Option<String>| {
        meta.extend(value.filter(|it| !it.is_empty()).map(|it| (key.to_owned(), it.into())));
    };
    put(stead_model::startup::OPTIONAL_META, Some(optional_dependencies(service)));
    put(DEPENDS_ON_META, Some(dependencies(cx, service)));
    put(COMPLETION_META, restart(cx, service, &mut block).map(str::to_owned));
    put(CPU_LIMIT_META, service.resources.cpu_limit.map(|cores| cores.to_string()));
    put(project::HEALTHCHECK_META, Some(super::services::overrides(cx.project, service)));
    let never = given(service.pull_policy.as_ref()).filter(|policy| *policy == "never");
    let built = service.is_only_built().then_some("build");
    put(project::PULL_POLICY_META, built.or(never).map(str::to_owned));
    put(HOST_PATHS_META, reaches_host.then(|| "true".to_owned()));
    put(PUBLIC_META, Some(ports.public_options(cx, service)));
    put(super::DIGEST_META, store(cx, service, &values));
    meta.extend(lifecycle);
    meta.extend(maintenance);
    Task { block, meta, log_mib }
}

fn environment(service: &Service, values: &mut Values) -> Block {
    const CAPABILITIES: &str = "NVIDIA_DRIVER_CAPABILITIES";
    let entry = |(name, text): (&String, _)| (name.clone(), values.variable(name, text));
    let mut entries: Vec<(String, Value)> = service.environment.iter().map(entry).collect();
    let requested = service.device_requests.iter().flat_map(|request| &request.capabilities);
    let is_driver_part =
        |name: &&str| matches!(*name, "compute" | "utility" | "video" | "graphics" | "display");
    let parts: Vec<&str> = requested.map(String::as_str).filter(is_driver_part).collect();
    if !parts.is_empty() && !service.environment.contains_key(CAPABILITIES) {
        entries.push((CAPABILITIES.to_owned(), parts.join(",").into()));
    }
    Block::map("env", entries)
}

/// Records the task's variable, and returns its digest.
fn store(cx: &mut Context<'_>, service: &Service, values: &Values) -> Option<String> {
    let (items, digest) = values.finish(cx.options);
    if items.0.is_empty() {
        return None;
    }
    if stead_model::meta::size(&items.0) > MAX_VARIABLE_BYTES {
        let message = "the values, secrets and configs of this service exceed 64 KiB";
        cx.error(&service.location, message, "mount the large ones with `volumes`");
    }
    if values.path.len() > MAX_PATH_BYTES {
        let message = format!("the path of variable `{}` exceeds 128 bytes", values.path);
        cx.error(&service.location, message, "shorten the name of the project or the service");
    }
    cx.out.variables.insert(values.path.clone(), items);
    digest
}

fn signal_name(text: &str) -> String {
    let upper = text.to_ascii_uppercase();
    let name = match upper.trim_start_matches("SIG") {
        "1" => "HUP",
        "2" => "INT",
        "3" => "QUIT",
        "9" => "KILL",
        "10" => "USR1",
        "12" => "USR2",
        "15" => "TERM",
        "28" => "WINCH",
        number if number.parse::<u8>().is_ok() => return number.to_owned(),
        name => name,
    };
    format!("SIG{name}")
}

fn optional_dependencies(service: &Service) -> String {
    let optional = service.depends_on.iter().filter(|one| !one.required);
    optional.map(|one| one.service.as_str()).collect::<Vec<_>>().join(",")
}

fn dependencies(cx: &mut Context<'_>, service: &Service) -> String {
    if service.depends_on.len() > MAX_ENTRIES {
        let message = format!("a service can depend on at most {MAX_ENTRIES} others");
        cx.error(service.location_of("depends_on"), message, "remove the indirect dependencies");
    }
    let entries = service.depends_on.iter().map(|one| {
        let condition = match one.condition {
            Condition::Started => project::Condition::Started,
            Condition::Healthy => project::Condition::Healthy,
            Condition::CompletedSuccessfully => project::Condition::Completed,
        };
        format!("{}:{}", one.service, condition.as_str())
    });
    let mut entries: Vec<String> = entries.collect();
    entries.sort();
    entries.join(",")
}

/// Adds the `restart` block, and returns the value of [`COMPLETION_META`].
fn restart(cx: &Context<'_>, service: &Service, task: &mut Block) -> Option<&'static str> {
    const DELAY: Duration = Duration::from_secs(2);
    const MIN_WINDOW: Duration = Duration::from_secs(5);
    const LONG_WINDOW: Duration = Duration::from_hours(30 * 24);
    let policy = service.restart.clone().unwrap_or_default();
    let (attempts, is_endless) = match policy.condition {
        RestartCondition::No => (Some(0), false),
        RestartCondition::OnFailure => (policy.max_attempts.filter(|it| *it > 0), false),
        RestartCondition::Always | RestartCondition::UnlessStopped => {
            (policy.max_attempts.filter(|it| *it > 0), true)
        }
    };
    if attempts == Some(0) {
        task.comment(
            "Without `restart` in the Compose file, the service stays down after an exit.",
        );
    }
    task.nest("restart", |block| {
        block.set("attempts", u64::from(attempts.unwrap_or(10)));
        if attempts != Some(0) {
            let window = policy.window.unwrap_or(LONG_WINDOW).max(MIN_WINDOW);
            block.set(
                "interval",
                if attempts.is_some() { duration(window) } else { "1m".to_owned() },
            );
            block.set("delay", duration(policy.delay.unwrap_or(DELAY)));
        }
        block.set("mode", if attempts.is_some() { "fail" } else { "delay" });
    });
    if is_one_shot(cx.project, service) {
        Some("required")
    } else {
        (!is_endless).then_some("optional")
    }
}

fn resources(service: &Service) -> Block {
    let wanted = &service.resources;
    let mib = |bytes: u64| bytes.div_ceil(1 << 20).max(MIN_MEMORY_MIB);
    let limit = wanted.memory_limit.map(mib);
    let memory = wanted.memory_reservation.map_or(DEFAULT_MEMORY_MIB, mib);
    let reserved = wanted.cpu_reservation.map(|cores| format!("{:.0}", cores * MHZ_PER_CORE));
    let weighted = wanted.cpu_shares.map(|shares| shares.saturating_mul(DEFAULT_CPU_MHZ) / 1024);
    let cpu = reserved.and_then(|mhz| mhz.parse().ok()).or(weighted).unwrap_or(DEFAULT_CPU_MHZ);
    let mut block = Block::new("resources");
    block.comment("`cpu` (MHz) and `memory` (MiB) are reservations, not limits.");
    block.set("cpu", cpu.max(1)).set("memory", memory.min(limit.unwrap_or(memory)));
    match limit {
        Some(limit) => block.set("memory_max", limit),
        None => {
            block.comment("The service may use all memory of the node.").set("memory_max", -1_i64)
        }
    };
    block
}

/// Adds the `logs` block, and returns the disk space to reserve in MiB. A higher limit than the
/// default reserves no more, because files often name one that they never reach.
fn logs(cx: &mut Context<'_>, service: &Service, task: &mut Block) -> u64 {
    const DEFAULT: u64 = 10;
    let Some(logging) = &service.logging else { return DEFAULT * DEFAULT };

    let driver = given(logging.driver.as_ref());
    let is_local = matches!(driver, None | Some("json-file" | "local" | "none"));
    if !is_local {
        let hint = "remove `logging`, and collect the logs through the Docker socket";
        cx.warn(&logging.location, "this logging driver receives no logs", hint);
    }
    let (mut files, mut size) = (None, None);
    for (key, text) in logging.options.iter().filter(|_| is_local) {
        let value = text.as_str().to_ascii_lowercase();
        let (digits, unit) = value.split_at(value.find(char::is_alphabetic).unwrap_or(value.len()));
        let number = digits.trim().parse::<u32>().ok().filter(|it| *it > 0).map(u64::from);
        match (key.as_str(), number, unit.trim_end_matches('b')) {
            ("max-file", Some(count), "") => files = Some(count),
            ("max-size", Some(bytes), "") => size = Some(bytes.div_ceil(1 << 20)),
            ("max-size", Some(kib), "k") => size = Some(kib.div_ceil(1024)),
            ("max-size", Some(mib), "m") => size = Some(mib),
            ("max-size", Some(gib), "g") => size = Some(gib * 1024),
            ("max-file" | "max-size", ..) => {
                let hint = "write a whole number, as in `max-file: 3` or `max-size: 10m`";
                cx.warn(&text.location, format!("logging option `{key}` is ignored"), hint);
            }
            _ => {}
        }
    }
    // Docker keeps one file by default, but then loses the whole log at each rotation.
    let files = files.or_else(|| size.map(|_| 2));
    task.nest("logs", |block| {
        block.set_some("max_files", files).set_some("max_file_size", size);
        block.set_some("disabled", (driver == Some("none")).then_some(true));
    });
    files.unwrap_or(DEFAULT).saturating_mul(size.unwrap_or(DEFAULT)).min(DEFAULT * DEFAULT)
}
