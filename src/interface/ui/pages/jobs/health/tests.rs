use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};

use super::*;

const NOW: i64 = 1_000_000 * MINUTE;

fn merged(mut base: Value, changes: Value) -> Value {
    let Value::Object(changes) = changes else { panic!("expected an object") };
    base.as_object_mut().unwrap().extend(changes);
    base
}

/// Returns a service that was submitted an hour ago and runs its one allocation.
fn report(changes: Value) -> Value {
    let base = json!({
        "ID": "web", "Namespace": "default", "Type": "service", "Status": "running",
        "SubmitTime": NOW - 60 * MINUTE, "Desired": 1, "Counts": { "running": 1 },
    });
    merged(base, changes)
}

fn health(changes: Value) -> Health {
    assess(&crate::api::decode(report(changes)).unwrap(), NOW)
}

fn label(changes: Value) -> &'static str {
    health(changes).label
}

fn event(kind: &str, message: &str, minutes_ago: i64) -> Value {
    json!({ "Type": kind, "DisplayMessage": message, "Time": NOW - minutes_ago * MINUTE })
}

fn exit(code: i64, minutes_ago: i64) -> Value {
    merged(event("Terminated", "", minutes_ago), json!({ "ExitCode": code }))
}

fn suspect(status: &str, events: &[Value]) -> Value {
    let state = if status == "failed" { "dead" } else { status };
    let tasks = json!({ "app": { "State": state, "Restarts": 3, "Events": events } });
    let alloc =
        json!({ "ID": "a1", "ClientStatus": status, "ModifyTime": NOW, "TaskStates": tasks });
    json!({ "Current": true, "Alloc": alloc })
}

fn with_events(status: &str, events: &[Value]) -> Health {
    health(json!({ "Suspects": [suspect(status, events)], "Counts": { status: 1 } }))
}

#[test]
fn jobs_without_problems_have_a_state_for_their_type() {
    let periodic = json!({ "Enabled": true });
    for (changes, expected) in [
        (json!({}), "Healthy"),
        (json!({ "Stop": true, "SetAside": "x" }), "Stopped"),
        (json!({ "Desired": 0, "Counts": {} }), "Scaled to 0"),
        (json!({ "Counts": {}, "SubmitTime": NOW }), "Starting"),
        (json!({ "Deployment": { "Status": "running" } }), "Deploying"),
        (json!({ "Type": "system", "Counts": { "running": 3 } }), "Healthy"),
        (json!({ "Type": "system", "Counts": { "running": 2, "pending": 1 } }), "Starting"),
        (json!({ "Type": "batch" }), "Running"),
        (json!({ "Type": "batch", "Status": "dead", "Counts": { "complete": 1 } }), "Completed"),
        (json!({ "Type": "sysbatch", "Counts": { "complete": 2 } }), "Completed"),
        (json!({ "Type": "batch", "Periodic": periodic }), "Scheduled"),
        (json!({ "Type": "batch", "Periodic": {} }), "Disabled"),
        (json!({ "Type": "batch", "Parameterized": true }), "Ready"),
    ] {
        let health = health(changes.clone());
        assert_eq!((health.label, health.problems.len()), (expected, 0), "{changes}");
    }
}

#[test]
fn missing_allocations_become_a_problem_once_the_job_has_settled() {
    assert_eq!(label(json!({ "Desired": 2 })), "Degraded");
    assert_eq!(label(json!({ "Desired": 2, "ChangeTime": NOW })), "Starting");
    assert_eq!(label(json!({ "Type": "system", "Counts": {} })), "Down");
}

#[test]
fn a_crash_loop_is_reported_while_the_task_is_briefly_running() {
    let (restarting, started) = (event("Restarting", "", 0), event("Started", "", 0));
    let events = [exit(3, 2), restarting.clone(), started.clone(), exit(3, 1), restarting, started];
    for health in [with_events("pending", &events[..5]), with_events("running", &events)] {
        assert_eq!((health.tone, health.label), (Tone::Bad, "Crash loop"));
        let problem = &health.problems[0];
        assert_eq!(problem.text, "Task `app` exited with code 3. It was restarted 3 times.");
        assert_eq!(problem.remedies[0].label(), "Logs");
    }
}

#[test]
fn a_single_crash_is_a_warning_that_expires() {
    let after =
        |minutes| with_events("running", &[exit(1, minutes), event("Started", "", minutes)]);
    assert_eq!((after(9).tone, after(9).label), (Tone::Warning, "Restarted"));
    assert_eq!(after(11).label, "Healthy");
}

#[test]
fn a_requested_restart_is_no_crash() {
    let events = [event("Restart Signaled", "User requested restart", 0), exit(137, 0)];
    assert_eq!(with_events("pending", &events).label, "Starting");
    let events =
        [event("Restart Signaled", "healthcheck: check \"up\" unhealthy", 0), exit(137, 0)];
    assert_eq!(with_events("pending", &events).label, "Unhealthy");
}

#[test]
fn each_cause_has_its_own_label_and_advice() {
    let killed = merged(exit(137, 0), json!({ "Details": { "oom_killed": "true" } }));
    let variable = "Missing: nomad.var.block(nomad/jobs/web@default.global)";
    let offline = "image `a:2`: registry `docker.io` is not reachable";
    for (events, label, advice) in [
        (vec![event("Secret", "Missing: variable default/a/b", 0)], "Waiting", "`a/b`"),
        (vec![killed], "Out of memory", "Raise `memory`"),
        (vec![exit(0, 0), event("Restarting", "", 0)], "Crashed", "in the foreground"),
        (vec![event("Driver Failure", "image `a:2`: not found", 0)], "Image error", "`a:2`"),
        (vec![event("Driver Failure", offline, 0)], "Image error", "the node's DNS"),
        (vec![event("Setup Failure", "no such user", 0)], "Cannot start", "no such user"),
        (vec![event("Template", variable, 0)], "Waiting", "`nomad/jobs/web`"),
    ] {
        let health = with_events("pending", &events);
        assert_eq!(health.label, label);
        assert!(health.problems[0].text.contains(advice), "{:?}", health.problems);
    }
}

#[test]
fn failing_checks_are_tolerated_only_while_a_new_allocation_starts() {
    let failing = |healthy: Value| {
        let mut suspect = merged(suspect("running", &[]), json!({ "FailingServices": ["web"] }));
        suspect["Alloc"]["DeploymentStatus"] = json!({ "Healthy": healthy });
        label(json!({ "Suspects": [suspect] }))
    };
    assert_eq!([failing(json!(true)), failing(Value::Null)], ["Unhealthy", "Healthy"]);
}

#[test]
fn a_placement_failure_is_an_outage_only_if_nothing_runs() {
    let failures = json!({ "web": { "DimensionExhausted": { "memory": 1 } } });
    let tone = |counts| health(json!({ "FailedTGAllocs": failures, "Counts": counts })).tone;
    assert_eq!([tone(json!({})), tone(json!({ "running": 1 }))], [Tone::Bad, Tone::Warning]);
}

#[test]
fn a_job_that_holds_its_own_port_is_told_to_lower_the_count() {
    for (holder, advice) in [("web", "lower the count"), ("web2", "stop the job that has it")] {
        let key = format!("network: reserved port collision http=80 (held by job `{holder}`)");
        let failures = json!({ "web": { "DimensionExhausted": { key: 1 } } });
        let problems = health(json!({ "FailedTGAllocs": failures })).problems;
        assert!(problems[0].text.contains(advice), "{problems:?}");
    }
}

#[test]
fn deployments_that_need_the_operator_are_problems() {
    let canary = |healthy: u8, is_automatic: bool| {
        let group =
            json!({ "DesiredCanaries": 1, "HealthyAllocs": healthy, "AutoPromote": is_automatic });
        label(json!({ "Deployment": { "Status": "running", "TaskGroups": { "web": group } } }))
    };
    let labels = [canary(1, false), canary(0, false), canary(1, true)];
    assert_eq!(labels, ["Needs promotion", "Deploying", "Deploying"]);
    assert_eq!(label(json!({ "Deployment": { "Status": "paused" } })), "Paused");

    let failed = |version: u8, outdated: u8, minutes_ago: i64| {
        let time = NOW - minutes_ago * MINUTE;
        let deployment = json!({ "Status": "failed", "JobVersion": 1, "ModifyTime": time });
        label(json!({ "Deployment": deployment, "Version": version, "Outdated": outdated }))
    };
    let labels = [failed(1, 1, 90), failed(1, 0, 0), failed(2, 0, 5), failed(2, 0, 90)];
    assert_eq!(labels, ["Deploy failed", "Healthy", "Rolled back", "Healthy"]);
}

#[test]
fn a_failed_run_is_reported_until_a_later_one_succeeds() {
    let run = |changes| report(merged(json!({ "Type": "batch", "Status": "dead" }), changes));
    let failed = run(json!({ "Suspects": [suspect("failed", &[exit(2, 60)])], "Counts": {} }));
    let (complete, active) = (run(json!({ "Counts": {} })), run(json!({ "Status": "running" })));
    let parent = |runs: &[&Value], launch: i64| {
        let periodic = json!({ "Enabled": true });
        label(json!({ "Type": "batch", "Periodic": periodic, "Runs": runs, "LastLaunch": launch }))
    };
    let launch = NOW - 60 * MINUTE;
    assert_eq!(parent(&[&failed, &complete], launch), "Last run failed");
    assert_eq!(parent(&[&active, &failed], launch), "Last run failed");
    assert_eq!(parent(&[&complete, &failed], launch), "Scheduled");
    // The later run was successful, and has been garbage-collected.
    assert_eq!(parent(&[&failed], NOW), "Scheduled");
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_failed_allocation_is_always_an_error_with_a_remedy(
        kinds in prop::collection::vec(prop::sample::select(&[
            "Started", "Terminated", "Killing", "Restarting", "Restart Signaled", "Driver Failure",
            "Alloc Unhealthy", "Sibling Task Failed", "Template",
        ][..]), 0..10),
        code in 0..3_i64,
    ) {
        let one = |kind: &&str| merged(event(kind, "x", 1), json!({ "ExitCode": code }));
        let health = with_events("failed", &kinds.iter().map(one).collect::<Vec<_>>());
        prop_assert_eq!(health.tone, Tone::Bad);
        prop_assert!(health.problems.iter().all(|problem| !problem.remedies.is_empty()));
    }
}

#[test]
fn an_app_does_not_count_a_finished_service_as_missing() {
    for (status, expected) in [("complete", "1 running"), ("failed", "1 of 2 running")] {
        let job = report(json!({ "Desired": 2, "Counts": { "running": 1, status: 1 } }));
        let mut one =
            crate::pages::jobs::report::Assessed::new(crate::api::decode(job).unwrap(), NOW);
        assert_eq!(one.progress(), "1 of 2 running");
        one.mark_as_project(NOW);
        assert_eq!(one.progress(), expected);
    }
}

#[test]
fn a_project_may_have_finished_services_and_quotes_no_job_version() {
    let project = |changes| assess_as(&crate::api::decode(report(changes)).unwrap(), true, NOW);
    let finished = json!({ "Desired": 2, "Counts": { "running": 1, "complete": 1 } });
    assert_eq!([label(finished.clone()), project(finished).label], ["Degraded", "Healthy"]);
    let failed = json!({ "Deployment": { "Status": "failed" }, "Outdated": 1 });
    assert_eq!(project(failed).problems[0].predicate, "failed to deploy a change");
}
