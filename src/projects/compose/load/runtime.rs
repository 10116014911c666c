//! Reads the health check, restart policy, replicas, resources and devices of a resolved service.

use super::context::Context;
use super::node::{Node, Value};
use super::typed::text_map;
use crate::project::{
    Deploy, Device, DeviceRequest, HealthTest, Healthcheck, Resources, Restart, RestartCondition,
    Ulimit, UpdateConfig,
};
use crate::{Diagnostic, Text};

/// The kernel's default period for `cpu_quota`, in microseconds.
const DEFAULT_CPU_PERIOD: u32 = 100_000;

pub(super) fn healthcheck(node: &Node) -> Healthcheck {
    let words: Vec<Text> = node.list("test").iter().filter_map(Node::scalar).collect();
    let test = match words.split_first().map(|(kind, rest)| (kind.as_str(), rest)) {
        _ if node.flag("disable") => HealthTest::Disabled,
        None => HealthTest::Image,
        Some(("CMD", words)) => HealthTest::Command(words.to_vec()),
        Some(("CMD-SHELL", [script])) => HealthTest::Shell(script.clone()),
        // Docker passes the further words to the shell as `$0` and its arguments.
        Some(("CMD-SHELL", words)) => {
            let shell = ["/bin/sh", "-c"].map(|word| Text::literal(word, &node.key));
            HealthTest::Command([&shell[..], words].concat())
        }
        Some(_) => HealthTest::Disabled,
    };
    let duration = |key: &str| node.duration(key).filter(|duration| !duration.is_zero());
    Healthcheck {
        location: node.key.clone(),
        test,
        interval: duration("interval"),
        timeout: duration("timeout"),
        start_period: duration("start_period"),
        start_interval: duration("start_interval"),
        retries: node.int("retries").filter(|retries: &u32| *retries > 0),
    }
}

pub(super) fn restart(cx: &mut Context<'_>, service: &Node) -> Option<Restart> {
    let policy = service.get("deploy.restart_policy");
    let node = policy.or_else(|| service.get("restart"))?;
    let written = node.get("condition").unwrap_or(node);
    let text = written.as_str().unwrap_or("any");
    let attempts = text.strip_prefix("on-failure:").and_then(|count| count.parse::<u32>().ok());
    let condition =
        match text {
            "" => return None,
            "no" | "none" | "false" => RestartCondition::No,
            "always" | "any" => RestartCondition::Always,
            "unless-stopped" => RestartCondition::UnlessStopped,
            _ if text == "on-failure" || attempts.is_some() => RestartCondition::OnFailure,
            _ => {
                cx.report(written.invalid(
                    "restart policy",
                    "`no`, `always`, `unless-stopped` or `on-failure[:N]`",
                ));
                return None;
            }
        };
    Some(Restart {
        location: node.key.clone(),
        condition,
        max_attempts: attempts.or_else(|| node.int("max_attempts")).filter(|count| *count > 0),
        delay: node.duration("delay"),
        window: node.duration("window"),
    })
}

/// Reads a setting that has an old and a new key. If both are set, they must agree.
fn either<T: PartialEq>(
    cx: &mut Context<'_>,
    service: &Node,
    [old, new]: [&str; 2],
    read: fn(&Node, &str) -> Option<T>,
) -> Option<T> {
    let (first, second) = (read(service, old), read(service, new));
    if first.is_some() && second.is_some() && first != second {
        let message = format!("`{old}` and `{new}` have different values");
        cx.fail(
            Diagnostic::error(&service.get(old)?.key, message).with_hint("remove one of the two"),
        );
    }
    second.or(first)
}

pub(super) fn deploy(cx: &mut Context<'_>, service: &Node) -> Deploy {
    Deploy {
        replicas: either(cx, service, ["scale", "deploy.replicas"], Node::int),
        mode: service.text("deploy.mode"),
        labels: text_map(service, "deploy.labels"),
        update_config: service.get("deploy.update_config").map(|node| UpdateConfig {
            location: node.key.clone(),
            parallelism: node.int("parallelism"),
            delay: node.duration("delay"),
            monitor: node.duration("monitor"),
            failure_action: node.str("failure_action").map(str::to_owned),
            order: node.str("order").map(str::to_owned),
        }),
    }
}

fn amount(node: &Node, key: &str) -> Option<u64> {
    node.int(key).filter(|amount: &u64| *amount > 0)
}

fn cores(node: &Node, key: &str) -> Option<f64> {
    node.float(key).filter(|cores| *cores > 0.0)
}

pub(super) fn resources(cx: &mut Context<'_>, service: &Node) -> Resources {
    let micros = |key: &str| service.int(key).filter(|micros: &u32| *micros > 0);
    let period = f64::from(micros("cpu_period").unwrap_or(DEFAULT_CPU_PERIOD));
    let quota = micros("cpu_quota").map(|quota| f64::from(quota) / period);
    let reservation = ["mem_reservation", "deploy.resources.reservations.memory"];
    Resources {
        memory_limit: either(cx, service, ["mem_limit", "deploy.resources.limits.memory"], amount),
        memory_reservation: either(cx, service, reservation, amount),
        cpu_limit: either(cx, service, ["cpus", "deploy.resources.limits.cpus"], cores).or(quota),
        cpu_reservation: cores(service, "deploy.resources.reservations.cpus"),
        cpu_shares: amount(service, "cpu_shares"),
        cpuset: service.str("cpuset").map(str::to_owned),
        pids_limit: either(cx, service, ["pids_limit", "deploy.resources.limits.pids"], amount),
    }
}

pub(super) fn device(node: &Node) -> Device {
    let source = node.str("source").unwrap_or_default();
    Device {
        location: node.location.clone(),
        source: source.to_owned(),
        target: node.str("target").unwrap_or(source).to_owned(),
        permissions: node.str("permissions").unwrap_or("rwm").to_owned(),
    }
}

pub(super) fn device_requests(service: &Node) -> Vec<DeviceRequest> {
    let request = |node: &Node| {
        let strings = |key: &str| -> Vec<String> {
            node.list(key).iter().filter_map(Node::as_str).map(str::to_owned).collect()
        };
        DeviceRequest {
            location: node.location.clone(),
            driver: node.str("driver").map(str::to_owned),
            count: node.int("count"),
            device_ids: strings("device_ids"),
            capabilities: strings("capabilities"),
        }
    };
    let mut requests: Vec<_> = service.list("gpus").iter().map(request).collect();
    for request in &mut requests {
        if !request.capabilities.iter().any(|capability| capability == "gpu") {
            request.capabilities.push("gpu".to_owned());
        }
    }
    requests.extend(service.list("deploy.resources.reservations.devices").iter().map(request));
    requests
}

pub(super) fn ulimit(node: &Node) -> Ulimit {
    let both = if let Value::Int(limit) = node.value { limit } else { -1 };
    Ulimit { soft: node.int("soft").unwrap_or(both), hard: node.int("hard").unwrap_or(both) }
}
