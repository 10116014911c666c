//! Checks node scores, spreads, penalties, preemption and reschedule delays against
//! `oracle/scoring.json`.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;
use stead_model::allocation::RescheduleEvent;
use stead_model::node::NodeDevice;
use stead_model::policy::ReschedulePolicy;
use stead_model::*;
use stead_scheduler::{Algorithm, reschedule};

use super::harness::{Harness, group, job, node};
use super::oracle;

fn list<T: serde::de::DeserializeOwned>(value: &Value) -> Vec<T> {
    serde_json::from_value(value.clone()).unwrap_or_default()
}

fn harness_for(case: &Value) -> Harness {
    let mut harness = Harness::new();
    if case["algorithm"] == "spread" {
        harness.config.scheduler_algorithm = Algorithm::Spread;
    }
    if case["input"]["preemption"] == true {
        harness.config.preemption_config.service_scheduler_enabled = true;
        harness.config.preemption_config.batch_scheduler_enabled = true;
    }
    for given in case["nodes"].as_array().expect("well-formed scoring table") {
        let number = |key: &str| given[key].as_i64().unwrap_or(0);
        let mut node = node(
            given["name"].as_str().expect("well-formed scoring table"),
            number("cpu"),
            number("memory_mb"),
        );
        node.reserved_resources.cpu.cpu_shares = number("reserved_cpu");
        node.reserved_resources.memory.memory_mb = number("reserved_memory_mb");
        if let Some(meta) = given["meta"].as_object() {
            for (key, value) in meta {
                node.meta
                    .insert(key.clone(), value.as_str().expect("well-formed scoring table").into());
            }
        }
        for key in ["datacenter", "dc"] {
            if let Some(datacenter) = given[key].as_str() {
                node.datacenter = datacenter.into();
            }
        }
        node.node_resources.devices = list::<NodeDevice>(&given["devices"]);
        harness.add_node(node);
    }
    harness
}

fn job_of(id: &str, given: &Value) -> Job {
    let groups = given["groups"].as_array().expect("well-formed scoring table").iter().map(|g| {
        let number = |key: &str| g[key].as_i64().unwrap_or(0);
        let mut built = group(
            g["name"].as_str().expect("well-formed scoring table"),
            number("count"),
            number("cpu"),
            number("memory_mb"),
        );
        built.affinities = list(&g["affinities"]);
        built.spreads = list(&g["spreads"]);
        built.tasks[0].resources.devices = list(&g["devices"]);
        built
    });
    let kind = match given["type"].as_str().expect("well-formed scoring table") {
        "batch" => JobType::Batch,
        "system" => JobType::System,
        _ => JobType::Service,
    };
    let mut built = job(id, kind, groups.collect());
    built.affinities = list(&given["affinities"]);
    built.spreads = list(&given["spreads"]);
    built.priority = given["priority"].as_i64().unwrap_or(50);
    built
}

fn near(a: f64, b: f64) -> bool {
    (a - b).abs() < 1e-9
}

/// Replays the recorded placements one at a time, and compares the scores of every node that both
/// schedulers scored.
fn placements(case: &Value) -> Result<(), String> {
    let mut harness = harness_for(case);
    for (number, entry) in
        case["jobs"].as_array().expect("well-formed scoring table").iter().enumerate()
    {
        let mut whole = job_of(&format!("job-{number}"), &entry["job"]);
        let counts: Vec<i64> = whole.task_groups.iter().map(|g| g.count).collect();
        if whole.kind != JobType::System {
            whole.task_groups.iter_mut().for_each(|g| g.count = 0);
        }
        let key = whole.key();
        let mut done: BTreeMap<String, i64> = BTreeMap::new();
        let registered = harness.register(whole);
        for placement in entry["placements"].as_array().expect("well-formed scoring table") {
            let name = placement["alloc"].as_str().expect("well-formed scoring table");
            let group = name.split('[').next().expect("well-formed scoring table").to_owned();
            // Scores depend on the desired count, while existing allocations determine which one is
            // placed next.
            let mut now = Job::clone(&registered);
            for (at, g) in now.task_groups.iter_mut().enumerate() {
                g.count = counts[at];
            }
            harness.jobs.insert(key.clone(), vec![Arc::new(now)]);
            let eval = harness.evaluation(&registered);
            let outcome = harness.decide(&eval);
            *done.entry(group.clone()).or_default() += 1;
            compare(&harness, &outcome, placement, &group)?;
            place_as_recorded(&mut harness, &outcome, placement, &group)?;
        }
    }
    Ok(())
}

fn first_of<'a>(
    outcome: &'a stead_scheduler::Outcome,
    group: &str,
    node: Option<&str>,
) -> Option<&'a Allocation> {
    let mut all: Vec<&Allocation> = outcome
        .plan
        .node_allocation
        .values()
        .flatten()
        .filter(|a| a.task_group == group && node.is_none_or(|n| a.node_id.as_str() == n))
        .collect();
    all.sort_by_key(|a| a.index());
    all.first().copied()
}

fn compare(
    harness: &Harness,
    outcome: &stead_scheduler::Outcome,
    placement: &Value,
    group: &str,
) -> Result<(), String> {
    let is_system = outcome.plan.job.as_ref().expect("the plan has a job").kind == JobType::System;
    let node = is_system.then(|| placement["node"].as_str().expect("well-formed scoring table"));
    let Some(ours) = first_of(outcome, group, node) else {
        return Err(format!("{}: not placed: {:?}", placement["alloc"], outcome.failed));
    };
    let mut compared = 0;
    for theirs in placement["scores"].as_array().expect("well-formed scoring table") {
        let id = theirs["node"].as_str().expect("well-formed scoring table");
        let seen = ours.metrics.score_meta_data.iter().find(|s| s.node_id.as_str() == id);
        let Some(seen) = seen else { continue };
        compared += 1;
        let parts = theirs["scores"].as_object().expect("well-formed scoring table");
        for (part, value) in parts {
            let value = value.as_f64().expect("well-formed scoring table");
            let have = seen.scores.get(part.as_str()).copied().unwrap_or(0.0);
            if !near(have, value) {
                return Err(format!(
                    "{} on {id}: {part} is {have}, not {value}",
                    placement["alloc"]
                ));
            }
        }
        let norm = theirs["norm_score"].as_f64().expect("well-formed scoring table");
        if !near(seen.norm_score, norm) {
            return Err(format!(
                "{} on {id}: score is {}, not {norm}",
                placement["alloc"], seen.norm_score
            ));
        }
    }
    let recorded = placement["scores"].as_array().expect("well-formed scoring table").len();
    if compared == 0 && recorded > 0 && harness.nodes.len() <= 5 {
        return Err(format!("{}: no node was scored by both schedulers", placement["alloc"]));
    }
    Ok(())
}

/// Applies the placement on the recorded node, because the recorded scheduler broke ties randomly.
fn place_as_recorded(
    harness: &mut Harness,
    outcome: &stead_scheduler::Outcome,
    placement: &Value,
    group: &str,
) -> Result<(), String> {
    let node = placement["node"].as_str().expect("well-formed scoring table");
    let Some(ours) = first_of(outcome, group, None) else { return Err("nothing placed".into()) };
    let mut alloc = ours.clone();
    alloc.node_id = NodeId::from(node);
    alloc.name = format!(
        "{}.{}",
        alloc.job_id,
        placement["alloc"].as_str().expect("well-formed scoring table")
    );
    alloc.id = AllocId::from(format!("{}-{}", alloc.id, alloc.name));
    let mut one = outcome.clone();
    one.plan.deployment = None;
    one.plan.node_allocation.clear();
    let is_for = |preempted: &Allocation| ours.preempted_allocations.contains(&preempted.id);
    for preempted in one.plan.node_preemptions.values_mut() {
        preempted.retain(is_for);
    }
    one.plan.node_allocation.insert(alloc.node_id.clone(), vec![alloc]);
    harness.apply(&one);
    Ok(())
}

/// Checks the reschedule delays of a series of immediate failures.
fn reschedule_delays(case: &Value) -> Result<(), String> {
    let number = |key: &str| case["input"][key].as_i64().expect("well-formed scoring table");
    let policy = ReschedulePolicy {
        delay: Nanos::from_secs(number("delay_s")),
        max_delay: Nanos::from_secs(number("max_delay_s")),
        delay_function: case["input"]["delay_function"]
            .as_str()
            .expect("well-formed scoring table")
            .into(),
        unlimited: true,
        ..ReschedulePolicy::default()
    };
    let mut events: Vec<RescheduleEvent> = Vec::new();
    let mut now = Timestamp(1_700_000_000_000_000_000);
    for expected in case["output"]["delays_s"].as_array().expect("well-formed scoring table") {
        let delay = reschedule::delay(&policy, &events, now);
        if Some(delay.0 / 1_000_000_000) != expected.as_i64() {
            return Err(format!("delay {} is {delay:?}, not {expected} s", events.len()));
        }
        now = now.plus(delay);
        events.push(RescheduleEvent { reschedule_time: now, delay, ..RescheduleEvent::default() });
    }
    Ok(())
}

#[test]
fn scores_are_as_recorded() {
    oracle::check("scoring", "scheduler", |case| {
        match case["kind"].as_str().expect("well-formed scoring table") {
            "placement" => Some(placements(case)),
            "reschedule" => Some(reschedule_delays(case)),
            _ => None,
        }
    });
}
