//! Tests of jobs, versions, evaluations and scaling.

use serde_json::json;
use stead_model::JobStatus;
use stead_model::policy::PeriodicConfig;

use super::*;
use crate::RowTable;

fn changed(job: &Job) -> Job {
    Job { priority: job.priority + 1, ..job.clone() }
}

#[test]
fn the_same_specification_makes_no_new_version() {
    let mut harness = Harness::new();
    harness.register(job("a"));
    let applied = harness.register(job("a"));
    assert_eq!(harness.job("a").version, 0);
    assert!(matches!(applied.reply, Reply::Job { job_modify_index: 1, version: 0, .. }));
    let applied = harness.register(changed(&job("a")));
    assert!(matches!(applied.reply, Reply::Job { job_modify_index: 3, version: 1, .. }));
    let now = harness.job("a");
    assert_eq!((now.create_index, now.job_modify_index, now.version), (1, 3, 1));
    assert_eq!(harness.state.job_versions(&key("a")).len(), 2);
}

#[test]
fn enforce_index_fails_with_nomads_error_texts() {
    let mut harness = Harness::new();
    let register = |enforce| Operation::RegisterJob {
        job: Box::new(job("a")),
        submission: None,
        enforce_index: Some(enforce),
        eval: None,
        first_plan: None,
    };
    let error = harness.rejected(register(7));
    let text = "Enforcing job modify index 7: job does not exist";
    assert_eq!(error, ApplyError::Conflict(text.into()));
    harness.ok(register(0));
    let error = harness.rejected(register(0));
    let text = "Enforcing job modify index 0: job already exists";
    assert_eq!(error, ApplyError::Conflict(text.into()));
    let error = harness.rejected(register(9));
    let text = "Enforcing job modify index 9: job exists with conflicting job modify index: 2";
    assert_eq!(error, ApplyError::Conflict(text.into()));
}

#[test]
fn a_status_follows_evaluations_and_allocations() {
    let mut harness = Harness::new();
    harness.ok(Operation::RegisterNode(Box::new(node("n"))));
    harness.register(job("a"));
    assert_eq!(harness.job("a").status, JobStatus::Pending);
    harness.place("a", "n", &["1"]);
    assert_eq!(harness.job("a").status, JobStatus::Running);
    harness.complete("eval-1");
    assert_eq!(harness.job("a").status, JobStatus::Running);
    harness.report_status("1", ClientStatus::Complete);
    assert_eq!(harness.job("a").status, JobStatus::Dead);
}

#[test]
fn system_jobs_and_parents_run_until_they_are_stopped() {
    let mut harness = Harness::new();
    let system = Job { kind: JobType::System, ..job("s") };
    let parent = Job { periodic: Some(PeriodicConfig::default()), ..job("p") };
    for job in [system, parent] {
        let id = job.id.clone();
        harness.register(job);
        assert_eq!(harness.job(&id).status, JobStatus::Running);
        harness.ok(Operation::DeregisterJob {
            key: key(&id),
            purge: false,
            eval: None,
            no_shutdown_delay: false,
        });
        assert_eq!(harness.job(&id).status, JobStatus::Dead);
    }
}

#[test]
fn stop_adds_a_version_and_purge_keeps_referenced_versions() {
    let mut harness = Harness::new();
    harness.ok(Operation::RegisterNode(Box::new(node("n"))));
    harness.register(job("a"));
    harness.place("a", "n", &["1"]);
    let deregister = |purge| Operation::DeregisterJob {
        key: key("a"),
        purge,
        eval: Some(Box::new(eval("stop", &job("a")))),
        no_shutdown_delay: true,
    };
    harness.ok(deregister(false));
    assert!(harness.job("a").stop);
    assert_eq!(harness.job("a").version, 1);
    assert_eq!(harness.alloc("1").desired_transition.no_shutdown_delay, Some(true));
    assert_eq!(harness.state.eval(&"stop".into()).unwrap().job_modify_index, 4);
    harness.ok(deregister(true));
    assert!(harness.state.job(&key("a")).is_none());
    assert!(harness.state.job_summary(&key("a")).is_none());
    assert_eq!(harness.alloc("1").job.as_ref().unwrap().version, 0);
    // Only the referenced version remains, and a new job with the same ID does not affect it.
    assert_eq!(harness.state.versions.len(), 1);
    harness.register(changed(&job("a")));
    assert_eq!(harness.job("a").version, 0);
    assert_eq!(harness.alloc("1").job.as_ref().unwrap().priority, 50);
    assert_eq!(harness.state.versions.len(), 2);
    let error = harness.rejected(Operation::DeregisterJob {
        key: key("nope"),
        purge: true,
        eval: None,
        no_shutdown_delay: false,
    });
    assert_eq!(error, ApplyError::NotFound("job not found".into()));
}

#[test]
fn old_versions_are_pruned_unless_tagged_stable_or_referenced() {
    let mut harness = Harness::new();
    harness.ok(Operation::RegisterNode(Box::new(node("n"))));
    let mut spec = job("a");
    let next = |harness: &mut Harness, spec: &mut Job| {
        *spec = changed(spec);
        harness.register(spec.clone());
    };
    harness.register(spec.clone());
    harness.place("a", "n", &["1"]);
    next(&mut harness, &mut spec);
    harness.ok(Operation::TagJobVersion {
        key: key("a"),
        name: "good".into(),
        tag: Some((1, "it".into())),
    });
    next(&mut harness, &mut spec);
    harness.ok(Operation::SetJobStability { key: key("a"), version: 2, stable: true });
    for _ in 0..8 {
        next(&mut harness, &mut spec);
    }
    let kept = |harness: &Harness| -> Vec<u64> {
        harness.state.job_versions(&key("a")).iter().map(|job| job.version).collect()
    };
    assert_eq!(kept(&harness), [10, 9, 8, 7, 6, 5, 2, 1, 0]);
    harness.report_status("1", ClientStatus::Complete);
    harness.ok(Operation::Collect {
        evals: Vec::new(),
        allocs: vec!["1".into()],
        deployments: Vec::new(),
        jobs: Vec::new(),
        nodes: Vec::new(),
    });
    assert_eq!(kept(&harness), [10, 9, 8, 7, 6, 5, 2, 1]);
    harness.ok(Operation::TagJobVersion { key: key("a"), name: "good".into(), tag: None });
    assert_eq!(kept(&harness), [10, 9, 8, 7, 6, 5, 2]);
    let untag = Operation::TagJobVersion { key: key("a"), name: "good".into(), tag: None };
    let text = "tag \"good\" not found on job \"a\"";
    assert_eq!(harness.rejected(untag), ApplyError::NotFound(text.into()));
}

#[test]
fn a_tag_belongs_to_one_version() {
    let mut harness = Harness::new();
    harness.register(job("a"));
    harness.register(changed(&job("a")));
    let tag = |version| Operation::TagJobVersion {
        key: key("a"),
        name: "good".into(),
        tag: Some((version, String::new())),
    };
    harness.ok(tag(0));
    harness.ok(tag(0));
    let text = "tag \"good\" already exists on a different version of job \"a\"";
    assert_eq!(harness.rejected(tag(1)), ApplyError::Conflict(text.into()));
    let text = "job \"a\" version 99 not found";
    assert_eq!(harness.rejected(tag(99)), ApplyError::NotFound(text.into()));
}

#[test]
fn a_successful_evaluation_cancels_the_blocked_ones() {
    let mut harness = Harness::new();
    harness.register(job("a"));
    let blocked = Evaluation { status: EvalStatus::Blocked, ..eval("blocked", &job("a")) };
    harness.ok(Operation::UpsertEvals(vec![blocked]));
    let mut failed = Evaluation::clone(harness.state.eval(&"eval-0".into()).unwrap());
    failed.status = EvalStatus::Complete;
    failed.failed_tg_allocs.insert("web".into(), stead_model::AllocMetric::default());
    failed.queued_allocations.insert("web".into(), 3);
    harness.ok(Operation::UpsertEvals(vec![failed.clone()]));
    assert_eq!(harness.job("a").status, JobStatus::Pending);
    assert_eq!(harness.state.job_summary(&key("a")).unwrap().summary["web"].queued, 3);
    failed.failed_tg_allocs.clear();
    failed.queued_allocations.insert("web".into(), 0);
    harness.ok(Operation::UpsertEvals(vec![failed]));
    let blocked = harness.state.eval(&"blocked".into()).unwrap();
    assert_eq!(blocked.status, EvalStatus::Canceled);
    assert_eq!(blocked.status_description, "evaluation \"eval-0\" successful");
    assert_eq!(harness.job("a").status, JobStatus::Dead);
}

#[test]
fn children_are_counted_at_their_parent() {
    let mut harness = Harness::new();
    harness.register(Job { periodic: Some(PeriodicConfig::default()), ..job("p") });
    let child = Job { parent_id: "p".into(), kind: JobType::Batch, ..job("p/periodic-1") };
    harness.register(child);
    let counts = |harness: &Harness| {
        let c = harness.state.job_summary(&key("p")).unwrap().children.unwrap();
        (c.pending, c.running, c.dead)
    };
    assert_eq!(counts(&harness), (1, 0, 0));
    assert_eq!(harness.state.children(&key("p")).count(), 1);
    harness.complete("eval-1");
    assert_eq!(counts(&harness), (0, 0, 1));
    harness.ok(Operation::Collect {
        evals: vec!["eval-1".into()],
        allocs: Vec::new(),
        deployments: Vec::new(),
        jobs: vec![key("p/periodic-1"), key("p")],
        nodes: Vec::new(),
    });
    assert!(harness.state.job(&key("p/periodic-1")).is_none());
    assert!(harness.state.job(&key("p")).is_some(), "a parent is not dead");
    assert_eq!(counts(&harness), (0, 0, 1));
}

#[test]
fn scaling_changes_the_count_and_is_recorded() {
    let mut harness = Harness::new();
    let mut spec = job("a");
    spec.task_groups[0].scaling = Some(stead_model::group::ScalingPolicy {
        kind: "horizontal".into(),
        max: 5,
        ..Default::default()
    });
    harness.register(spec);
    let (id, policy) = harness.state.rows(RowTable::ScalingPolicies).next().unwrap();
    assert_eq!(policy.value["ID"], json!(&**id));
    assert_eq!(policy.value["Target"]["Group"], json!("web"));
    let scale = |group: &str, count| Operation::ScaleJob {
        key: key("a"),
        group: group.into(),
        count,
        event: json!({ "Message": "more", "Error": false, "Meta": null, "Time": 5 }),
        enforce_index: None,
        eval: None,
    };
    let mut late = scale("web", Some(9));
    if let Operation::ScaleJob { enforce_index, .. } = &mut late {
        *enforce_index = Some(harness.job("a").job_modify_index + 1);
    }
    assert!(matches!(harness.rejected(late), ApplyError::Conflict(_)));
    harness.ok(scale("web", Some(3)));
    harness.ok(scale("web", None));
    assert_eq!(harness.job("a").task_groups[0].count, 3);
    assert_eq!(harness.job("a").version, 1);
    let row = harness.state.row(RowTable::ScalingEvents, "default/a").unwrap();
    let events = &row.value["ScalingEvents"]["web"];
    assert_eq!((&events[0]["Count"], &events[0]["PreviousCount"]), (&json!(null), &json!(3)));
    assert_eq!((&events[1]["Count"], &events[1]["PreviousCount"]), (&json!(3), &json!(1)));
    assert_eq!(events[1]["CreateIndex"], json!(3));
    let text = "task group \"nope\" specified for scaling does not exist in job";
    assert_eq!(harness.rejected(scale("nope", Some(1))), ApplyError::Invalid(text.into()));
    harness.ok(Operation::DeregisterJob {
        key: key("a"),
        purge: true,
        eval: None,
        no_shutdown_delay: false,
    });
    assert_eq!(harness.state.rows(RowTable::ScalingPolicies).count(), 0);
    assert_eq!(harness.state.rows(RowTable::ScalingEvents).count(), 0);
}

#[test]
fn a_version_without_its_scaling_policy_removes_that_and_no_other() {
    let mut harness = Harness::new();
    for mut spec in [job("a"), job("b")] {
        let policy = stead_model::group::ScalingPolicy { max: 5, ..Default::default() };
        spec.task_groups[0].scaling = Some(policy);
        harness.register(spec);
    }
    harness.register(job("a"));
    let left = harness.state.rows(RowTable::ScalingPolicies);
    assert_eq!(left.map(|(_, row)| &row.value["Target"]["Job"]).collect::<Vec<_>>(), ["b"]);
}

#[test]
fn events_are_named_by_the_command() {
    let mut harness = Harness::new();
    let applied = harness.register(job("a"));
    let events: Vec<_> = applied.events.iter().map(|e| (e.topic(), e.kind, e.key())).collect();
    assert_eq!(events, [("Job", "JobRegistered", "a"), ("Evaluation", "JobRegistered", "eval-0")]);
    let event = applied.events[1].to_model();
    assert_eq!(event.filter_keys, ["a", ""]);
    assert_eq!(event.payload["Evaluation"]["JobModifyIndex"], json!(1));
    harness.ok(Operation::RegisterNode(Box::new(node("n"))));
    let applied = harness.place("a", "n", &["1"]);
    let alloc = applied.events.iter().find(|e| e.topic() == "Allocation").unwrap();
    assert_eq!(alloc.kind, "PlanResult");
    assert!(alloc.to_model().payload["Allocation"].get("Job").is_none());
}

#[test]
fn plain_rows_enforce_the_check_index() {
    let mut harness = Harness::new();
    let put = |check| Operation::PutRow {
        table: RowTable::SchedulerConfig,
        key: "config".into(),
        row: json!({ "SchedulerAlgorithm": "spread" }),
        check_index: check,
    };
    harness.ok(put(Some(0)));
    assert!(matches!(harness.rejected(put(Some(0))), ApplyError::Conflict(_)));
    harness.ok(put(Some(1)));
    let row = harness.state.row(RowTable::SchedulerConfig, "config").unwrap();
    assert_eq!((row.create_index, row.modify_index), (1, 3));
    assert_eq!(row.value["ModifyIndex"], json!(3));
    let bad = Operation::PutRow {
        table: RowTable::Namespaces,
        key: "x".into(),
        row: json!([]),
        check_index: None,
    };
    assert!(matches!(harness.rejected(bad), ApplyError::Invalid(_)));
    let absent = Operation::DeleteRow { table: RowTable::Namespaces, key: "x".into() };
    assert!(matches!(harness.rejected(absent), ApplyError::NotFound(_)));
    harness.ok(Operation::SetClusterId("one".into()));
    harness.ok(Operation::SetClusterId("two".into()));
    assert_eq!(harness.state.cluster_id(), Some("one"));
}

#[test]
fn prefix_selects_jobs_in_every_namespace() {
    let mut state = State::new();
    let keys = [("a", "web"), ("a", "x"), ("ab", "db"), ("b", "api"), ("b", "web"), ("b", "web/1")];
    for (namespace, id) in keys {
        state.insert_job(Job { namespace: namespace.into(), ..job(id) });
    }
    let found = |prefix: &str| -> Vec<String> {
        state.jobs_by_prefix(prefix).map(|job| format!("{}:{}", job.namespace, job.id)).collect()
    };
    assert_eq!(found("we"), ["a:web", "b:web", "b:web/1"]);
    assert_eq!(found("").len(), keys.len());
}
