//! Reads a policy from a job or a file. Pure: no I/O, clock or randomness.

use std::cmp::Ordering;

use serde_json::Value;
use stead_model::group::ScalingPolicy;
use stead_model::{JobKey, Nanos, duration};
use stead_sys::text::excerpt;

use super::block::Block;
use super::check::{CheckReader, OnError};
use super::{Check, Policy, Query, Schedule};
use crate::settings::{Plugin, Settings, TargetKind};
use crate::strategy::{Change, Strategy};
use crate::target::{GroupTarget, NodeTarget, Pool, Target};

const MAX_CHECKS: usize = 32;
const MAX_WARNINGS: usize = 20;
/// Applies unless the agent's default is shorter.
const MIN_EVALUATION_INTERVAL: Nanos = Nanos::from_secs(1);

/// The parts of a policy outside its `policy` block.
struct Header {
    name: String,
    file: String,
    enabled: bool,
    min: i64,
    max: i64,
    /// The group that has the `scaling` block.
    owner: Option<GroupTarget>,
    warnings: Vec<String>,
}

/// Returns whether a group's `scaling` block has a policy, rather than only limits.
pub fn is_for_autoscaler(scaling: &ScalingPolicy) -> bool {
    matches!(scaling.kind.as_str(), "" | "horizontal")
        && scaling.policy.as_ref().is_some_and(|policy| !policy.is_empty())
}

/// Reads the `scaling` block of `owner`. It can scale only that group, and read the usage only of
/// jobs in the same namespace.
pub fn from_job(
    owner: &GroupTarget,
    scaling: &ScalingPolicy,
    settings: &Settings,
) -> Result<Policy, String> {
    let header = Header {
        name: format!("{}/{}", owner.job.id, owner.group),
        file: String::new(),
        enabled: scaling.enabled,
        min: scaling.min,
        max: scaling.max,
        owner: Some(owner.clone()),
        warnings: Vec::new(),
    };
    let policy = read(header, Block::new(String::new(), scaling.policy.as_ref()), settings)?;
    if policy.checks.is_empty() {
        return Err("the policy has no `check` block".to_owned());
    }
    let is_foreign = |check: &&Check| match &check.query {
        Some(Query::Usage(usage)) => usage.of.job.namespace != owner.job.namespace,
        Some(_) | None => false,
    };
    if let Some(check) = policy.checks.iter().find(is_foreign) {
        let name = excerpt(&check.name);
        return Err(format!("check \"{name}\": only a policy file can query another namespace"));
    }
    Ok(policy)
}

/// Reads the `scaling` blocks of the file at `path`. Each error starts with the path.
pub fn from_file(path: &str, content: &Value, settings: &Settings) -> Vec<Result<Policy, String>> {
    let mut file = Block::new(format!("{path}: "), content.as_object());
    let blocks = match file.labelled("scaling") {
        Ok(blocks) => blocks,
        Err(error) => return vec![Err(error)],
    };
    let read_block = |(name, block)| from_block(path, name, block, settings);
    let mut policies: Vec<_> = blocks.into_iter().map(read_block).collect();
    let stray = file.unknown_keys().next();
    policies.extend(
        stray.map(|it| Err(format!("{it}; hint: put each policy in `scaling \"<name>\" {{ … }}`"))),
    );
    policies
}

fn from_block(
    path: &str,
    name: &str,
    mut block: Block<'_>,
    settings: &Settings,
) -> Result<Policy, String> {
    let is_known = |kind: &str| matches!(kind, "cluster" | "horizontal").then_some(());
    block.parse("type", "`cluster` or `horizontal`", is_known)?;
    let document = block.block("policy")?.ok_or_else(|| block.missing("policy"))?;
    let header = Header {
        name: name.to_owned(),
        file: path.to_owned(),
        // As in nomad-autoscaler, and unlike in a job.
        enabled: block.flag("enabled")?.unwrap_or(false),
        min: block.count("min")?.unwrap_or(0),
        max: block.count("max")?.ok_or_else(|| block.missing("max"))?,
        owner: None,
        warnings: block.unknown_keys().collect(),
    };
    read(header, document, settings)
}

fn read(header: Header, mut block: Block<'_>, settings: &Settings) -> Result<Policy, String> {
    let Header { name, file, enabled, mut min, max, owner, mut warnings } = header;
    if !(0..=max).contains(&min) {
        return Err(
            block.error(format_args!("invalid min {min}: expected 0 to max, which is {max}"))
        );
    }
    let (target, is_dry_run) = read_target(&mut block, owner, settings, &mut warnings)?;
    let mut period = |key: &str, default: Nanos| match block.duration(key)? {
        Some(Nanos::ZERO) => {
            let text = format!("a `{key}` of 0 means the default, {}", duration::format(default));
            warnings.push(block.error(text));
            Ok(default)
        }
        other => Ok::<_, String>(other.unwrap_or(default)),
    };
    let interval = period("evaluation_interval", settings.default_evaluation_interval)?;
    let cooldown = period("cooldown", settings.default_cooldown)?;
    let cooldown_on_scale_up = period("cooldown_on_scale_up", cooldown)?;
    let shortest = MIN_EVALUATION_INTERVAL.min(settings.default_evaluation_interval);
    if interval < shortest {
        let text = format!("`evaluation_interval` is raised to {}", duration::format(shortest));
        warnings.push(block.error(text));
    }
    let schedule = Schedule::read(&mut block, &mut warnings)?;
    let on_error = OnError::PreventDecrease.or_read(&mut block, "on_check_error", &mut warnings)?;
    let blocks = block.labelled("check")?;
    if blocks.len() > MAX_CHECKS {
        return Err(block.error(format_args!("a policy may have at most {MAX_CHECKS} checks")));
    }
    let mut reader = CheckReader { settings, target: &target, on_error, warnings: &mut warnings };
    let checks = blocks.into_iter().map(|(name, block)| reader.read(name, block));
    let checks = checks.collect::<Result<Vec<_>, _>>()?;
    if min == 0 && max > 0 && checks.iter().any(|check| measures(check, &target)) {
        min = 1;
        let text = "`min` is raised to 1, because a group without allocations has no usage";
        warnings.push(block.error(text));
    }
    warnings.extend(overruled_threshold(&checks).map(|text| block.error(text)));
    warnings.extend(block.unknown_keys());
    warnings.truncate(MAX_WARNINGS);
    Ok(Policy {
        name,
        file,
        enabled,
        min,
        max,
        target,
        is_dry_run,
        evaluation_interval: interval.max(shortest),
        cooldown,
        cooldown_on_scale_up,
        schedule,
        checks,
        warnings,
    })
}

/// Describes a threshold that can never lower the count, because one that only raises it is always
/// evaluated and in no group with a decrease.
fn overruled_threshold(checks: &[Check]) -> Option<String> {
    let direction = |check: &Check| match check.strategy {
        Strategy::Threshold { change: Change::Delta(delta), .. } => Some(delta.cmp(&0)),
        Strategy::Threshold { change: Change::Percentage(part), .. } => part.partial_cmp(&0.0),
        _ => None,
    };
    let raises = |check: &Check| direction(check) == Some(Ordering::Greater);
    let lowering = checks.iter().find(|check| direction(check) == Some(Ordering::Less))?;
    let blocking = checks.iter().find(|check| {
        let is_partner = |other: &Check| other.group == check.group && !raises(other);
        let is_alone = check.group.is_empty() || !checks.iter().any(is_partner);
        raises(check) && check.schedule.is_none() && is_alone
    })?;
    let (lowering, blocking) = (excerpt(&lowering.name), excerpt(&blocking.name));
    Some(format!(
        "check \"{lowering}\" cannot lower the count, because check \"{blocking}\" overrules it; \
         hint: give both the same `group`"
    ))
}

/// Returns whether `check` queries the usage of the scaled group.
fn measures(check: &Check, target: &Target) -> bool {
    matches!((&check.query, target), (Some(Query::Usage(it)), Target::Group(own)) if it.of == *own)
}

/// Returns the target, and the value of its `dry-run`.
fn read_target(
    policy: &mut Block<'_>,
    owner: Option<GroupTarget>,
    settings: &Settings,
    warnings: &mut Vec<String>,
) -> Result<(Target, bool), String> {
    let Some((label, mut block)) = policy.one_labelled("target")? else {
        return owner
            .map(|own| (Target::Group(own), false))
            .ok_or_else(|| policy.missing("target"));
    };
    let is_dry_run = block.flag("dry-run")?.unwrap_or(false);
    let default = || Plugin { driver: label.to_owned(), ..Plugin::default() };
    let plugin = settings.targets.get(label).cloned().unwrap_or_else(default);
    let target = match TargetKind::of(&plugin.driver) {
        Some(TargetKind::Group) => Target::Group(read_group(&mut block, owner)?),
        Some(TargetKind::Hetzner) if owner.is_none() => {
            let config = block.strings();
            Target::Nodes(NodeTarget { pool: Pool::from_config(&config), config, plugin })
        }
        Some(TargetKind::Hetzner) => {
            let text =
                "a job cannot scale servers; hint: move the policy to a file in `policy_dir`";
            return Err(block.error(text));
        }
        None => {
            return Err(block.error("unknown target: expected `nomad-target` or `hcloud-server`"));
        }
    };
    warnings.extend(block.unknown_keys());
    Ok((target, is_dry_run))
}

fn read_group(block: &mut Block<'_>, owner: Option<GroupTarget>) -> Result<GroupTarget, String> {
    let own = owner.as_ref();
    let mut part = |key: &str, default: Option<&str>| {
        let text = block.text(key)?.or_else(|| default.map(str::to_owned));
        text.ok_or_else(|| block.missing(key))
    };
    let namespace = part("Namespace", Some(own.map_or("default", |it| &*it.job.namespace)))?;
    let job = JobKey::new(namespace, part("Job", own.map(|it| &*it.job.id))?);
    let target = GroupTarget { job, group: part("Group", own.map(|it| it.group.as_str()))? };
    if owner.is_some_and(|own| own != target) {
        return Err(block.error("a `scaling` block in a job can scale only its own group"));
    }
    Ok(target)
}
