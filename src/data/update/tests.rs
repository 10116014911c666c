//! Tests of the policies, from a job's JSON to the decision.

use std::sync::Arc;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};
use stead_model::{Allocation, Deployment, Job, JobKey, JobType, MonotonicTime, Nanos, Timestamp};
use stead_view::{ImageChange, UpdateRun};

use crate::health::{Observer, Verdict, View};
use crate::record::{Journal, Phase, Record};
use crate::status::{self, Check, Subject};
use crate::window::Window;
use crate::{policy, spec, version};

fn job(image: &str, meta: &Value) -> Job {
    let task = json!({ "Name": "t", "Driver": "docker", "Config": { "image": image } });
    let group = json!({ "Name": "g", "Count": 1, "Tasks": [task] });
    serde_json::from_value(json!({ "ID": "j", "Meta": meta, "TaskGroups": [group] })).unwrap()
}

fn time(text: &str) -> Timestamp {
    Timestamp::parse_rfc3339(text).unwrap()
}

#[test]
fn tags_keep_their_form() {
    let tags = "latest 16 17 20240101 16.4 16.10 17.1 18.0-rc1 16.5-alpine 17.0-alpine v1.2.4 \
                v1.3.0 v2.0.0 1.9.9 pg17";
    let tags: Vec<String> = tags.split(' ').map(str::to_owned).collect();
    for (current, follow, expected) in [
        ("16.4", "minor", Some("16.10")),
        ("16.4", "major", Some("17.1")),
        ("16.4", "patch", None),
        ("16.4", "digest", None),
        ("16", "major", Some("17")),
        ("16.4-alpine", "^16", Some("16.5-alpine")),
        ("v1.2.3", "patch", Some("v1.2.4")),
        ("v1.2.3", ">=1.2, <2", Some("v1.3.0")),
        ("v2.0.0", "<2", None),
        ("pg16", "major", Some("pg17")),
        ("latest", "major", None),
    ] {
        let found = version::newest(current, &tags, &follow.parse().unwrap());
        assert_eq!(found, expected, "{current} {follow}");
    }
}

#[test]
fn counters_and_dates_rise_but_variants_stay() {
    for (old, new, expected) in [
        ("5.1.2-r3-ls45", "5.1.2-r3-ls100", true),
        ("5.1.2-r3-ls45", "5.1.3-r0-ls46", true),
        ("1.41.3.9314-a0bfb8370-ls250", "1.41.4.9463-630c9f557-ls256", true),
        ("16.4-alpine3.20", "16.4-alpine3.21", true),
        ("16.4-alpine3.20", "16.9-alpine3.22", true),
        ("2025-11-30", "2025-12-01", true),
        ("RELEASE.2025-04-22T22-12-26Z", "RELEASE.2025-09-07T16-13-09Z", true),
        ("4.3.0-2", "4.3.0-10", true),
        ("1.2-slim-20250101", "1.2-slim-20250301", true),
        ("23.10", "24.04", true),
        ("RELEASE.2025-04-22T22-12-26Z", "RELEASE.2025-09-07T16-13-09Z-cpuv1", false),
        ("2025-11-30", "2025.12.01", false),
        ("5.1.2", "20.04.1", false),
        ("2.17.2-pg16", "2.18.0-pg17", false),
        ("16-3.4", "16-3.5", false),
        ("3.9-temurin-17", "3.9-temurin-21", false),
        ("1.0-arm32v6", "1.1-arm32v7", false),
        ("sha-1abcdef01", "sha-2bcdef012", false),
    ] {
        assert_eq!(version::is_newer(new, old), expected, "{old} to {new}");
        assert!(!version::is_newer(old, new), "{new} to {old}");
    }
}

#[test]
fn windows_cross_midnight_and_follow_daylight_saving_time() {
    let night = "Sat 23:00-02:00 Europe/Berlin";
    for (window, now, expected) in [
        (night, "2026-01-07T12:00:00Z", "2026-01-10T22:00:00Z"),
        (night, "2026-01-11T00:30:00Z", "2026-01-11T00:30:00Z"),
        (night, "2026-01-11T01:00:00Z", "2026-01-17T22:00:00Z"),
        (night, "2026-07-01T00:00:00Z", "2026-07-04T21:00:00Z"),
        ("Sun 02:00-03:00 Europe/Berlin", "2026-03-28T00:00:00Z", "2026-04-05T00:00:00Z"),
        ("Fri-Mon 00:00-24:00", "2026-01-06T00:00:00Z", "2026-01-09T00:00:00Z"),
    ] {
        let window: Window = window.parse().unwrap();
        assert_eq!(window.next_open(time(now)).rfc3339(), expected, "{now}");
    }
    for text in ["", "Sat", "3-5", "03:00", "25:00-26:00", "03:00-05:00 Mars", "1:00-2:00 UTC x"] {
        assert!(text.parse::<Window>().is_err(), "{text}");
    }
}

#[test]
fn invalid_and_ineffective_settings_are_reported() {
    let meta = json!({ "stead_auto_update": "weekly", "stead_auto_update_minage": "1d" });
    let errors = policy::errors(&job("app", &meta));
    assert!(errors[0].starts_with("job \"j\": invalid meta `stead_auto_update` value `weekly`"));
    assert!(errors[1].contains("unknown meta key") && errors[1].contains("_min_age"));
    let warnings = |image| policy::warnings(&job(image, &json!({ "stead_auto_update": "minor" })));
    assert!(warnings("host:5000/app")[0].contains("not a version"));
    assert!(warnings("app:${TAG}")[0].contains("no effect"));
    assert_eq!(warnings("host:5000/app:1.2"), [""; 0]);
}

#[test]
fn an_update_waits_for_its_age_and_window_and_is_tried_once() {
    let meta = json!({
        "stead_auto_update": "digest",
        "stead_auto_update_min_age": "2d",
        "stead_auto_update_window": "03:00-05:00",
    });
    let (job, first_seen) = (job("app:1", &meta), time("2026-01-01T12:00:00Z"));
    let (running, tag, digest) = ("old".to_owned(), "1".to_owned(), "new".to_owned());
    let check = Check { running, tag, digest, first_seen, ..Check::default() };
    let of = |record: &Record, now| {
        status::of(&job, &Subject::all(&job)[0], Some(&check), record, time(now))
    };
    let mut record = Record::default();
    assert_eq!(of(&record, "2026-01-02T04:00:00Z").apply_after, time("2026-01-04T03:00:00Z"));
    let due = of(&record, "2026-01-04T04:00:00Z");
    assert_eq!((&*due.status, due.apply_after), ("scheduled", time("2026-01-04T04:00:00Z")));
    assert_eq!(status::change(&due).to, "app:1@new");
    record.add_tried("new");
    assert_eq!(of(&record, "2026-01-04T04:00:00Z").status, "rejected");
}

#[test]
fn the_unchanged_job_file_keeps_the_updated_image() {
    let file = |image| job(image, &json!({}));
    let mut updated = file("db:16.4");
    spec::set_image(&mut updated, "g", "t", "db:16.5@sha256:a");
    spec::set_image(&mut updated, "g", "t", "db:16.7@sha256:b");
    let (pins, mut same, mut older) = (spec::pins(&updated), file("db:16.4"), file("db:16.6"));
    assert!(spec::apply_pins(&mut same, &pins)[0].contains("keeps the image"));
    assert!(spec::apply_pins(&mut older, &pins)[0].contains("downgraded"));
    assert_eq!((&same, older), (&updated, file("db:16.6")));
    spec::pause(&mut same);
    spec::pause(&mut same);
    assert_eq!((same.task_groups[0].count, spec::max_count(&same)), (0, 1));
    spec::resume(&mut same, 1);
    assert_eq!(same, updated);
}

#[test]
fn job_meta_cannot_pin_another_repository() {
    for (image, count) in [("db:16@sha256:a", 1), ("x/db:16@sha256:a", 0), ("db@sha256:a", 0)] {
        let mut submitted = job(image, &json!({}));
        submitted.task_groups[0].tasks[0].meta.insert(spec::FROM_META.into(), "db:16".into());
        assert_eq!(spec::pins(&submitted).len(), count, "{image}");
    }
}

#[test]
fn a_snapshot_is_only_rolled_back_into_its_job() {
    let mut journal = Journal::default();
    let (group, task, from) = ("g".into(), "t".into(), "db:1@sha256:a".into());
    journal.run.changes.push(ImageChange { group, task, from, to: "db:2@sha256:b".into() });
    let mut same = job("db:3", &json!({}));
    assert!(journal.can_roll_back(&same));
    assert!(!journal.can_roll_back(&job("other:1", &json!({}))));
    same.create_index = 7;
    assert!(!journal.can_roll_back(&same));
}

#[test]
fn a_rollback_names_the_volumes_that_it_omits() {
    let mut journal = Journal::default();
    journal.volumes.insert(serde_json::from_value(json!("n")).unwrap(), vec!["/srv/a".into()]);
    assert_eq!(journal.describe_rollback(), "the previous images and data were restored");
    journal.shared = ["a", "b", "c", "d", "e", "f"].map(str::to_owned).into();
    let text = journal.describe_rollback();
    assert!(text.ends_with("(a, b, c, d, and 2 more)") && !text.contains("and data"), "{text}");
}

#[test]
fn without_a_deployment_a_restart_resets_the_observation() {
    let job = Arc::new(job("app", &json!({})));
    let at = |secs| MonotonicTime(0).plus(Nanos::from_secs(secs));
    let step = |observer: &mut Observer, status: &str, restarts: i64, secs| {
        let tasks = json!({ "t": { "State": "running", "Restarts": restarts } });
        let alloc = json!({ "TaskGroup": "g", "ClientStatus": status, "TaskStates": tasks });
        let alloc = serde_json::from_value::<Allocation>(alloc).unwrap().attached(Arc::clone(&job));
        observer.step(&View { job: &job, deployment: None, allocs: vec![&alloc] }, at(secs))
    };
    let new = || Observer::new(Nanos::from_secs(30), at(0));
    let mut observer = new();
    assert_eq!(step(&mut observer, "pending", 0, 0), Verdict::Undecided(at(330)));
    assert_eq!(step(&mut observer, "running", 0, 5), Verdict::Undecided(at(35)));
    assert_eq!(step(&mut observer, "running", 1, 35), Verdict::Undecided(at(65)));
    assert_eq!(step(&mut observer, "running", 1, 65), Verdict::Healthy);
    let mut looping = new();
    let last = (0..=17)
        .map(|round| step(&mut looping, "running", round, round * 20))
        .max_by_key(|verdict| matches!(verdict, Verdict::Failed(_) | Verdict::Healthy));
    assert!(matches!(last, Some(Verdict::Failed(_))), "{last:?}");
    assert!(matches!(step(&mut new(), "failed", 0, 1), Verdict::Failed(_)));
}

/// Returns a running allocation of `job`, with `fields` in place of the defaults.
fn alloc(job: &Job, fields: &Value) -> Allocation {
    let tasks = json!({ "t": { "State": "running" } });
    let mut alloc = json!({ "TaskGroup": "g", "ClientStatus": "running", "TaskStates": tasks });
    alloc.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    serde_json::from_value::<Allocation>(alloc).unwrap().attached(Arc::new(job.clone()))
}

fn deployment(status: &str, groups: &Value) -> Deployment {
    serde_json::from_value(json!({ "Status": status, "TaskGroups": groups })).unwrap()
}

#[test]
fn only_a_wanted_allocation_with_running_tasks_and_passing_checks_is_up() {
    let mut job = job("app", &json!({}));
    for (name, hook) in [("before", "prestart"), ("after", "poststop")] {
        let task = json!({ "Name": name, "Lifecycle": { "Hook": hook } });
        job.task_groups[0].tasks.push(serde_json::from_value(task).unwrap());
    }
    for (fields, expected) in [
        (json!({}), true),
        (json!({ "TaskStates": { "before": { "State": "dead" } } }), true),
        (json!({ "TaskStates": { "after": { "State": "pending" } } }), true),
        (json!({ "TaskStates": { "before": { "State": "pending" } } }), false),
        (json!({ "TaskStates": { "t": { "State": "pending" } } }), false),
        (json!({ "Services": [{ "Status": "success" }] }), true),
        (json!({ "Services": [{ "Status": "failure" }] }), false),
        (json!({ "ClientStatus": "pending" }), false),
        (json!({ "DesiredStatus": "stop" }), false),
        (json!({ "NextAllocation": "b" }), false),
        (json!({ "TaskGroup": "other" }), false),
    ] {
        let alloc = alloc(&job, &fields);
        let view = View { job: &job, deployment: None, allocs: vec![&alloc] };
        assert_eq!(view.is_up(), expected, "{fields}");
    }
}

#[test]
fn a_job_is_up_only_with_all_allocations_on_its_current_groups() {
    let is_up = |job: &Job, allocs: &[&Allocation]| {
        View { job, deployment: None, allocs: allocs.to_vec() }.is_up()
    };
    let old = alloc(&job("app:1", &json!({})), &json!({}));
    assert!(is_up(&Job { version: 1, ..job("app:1", &json!({})) }, &[&old]));
    let mut new = Job { version: 1, ..job("app:2", &json!({})) };
    new.task_groups[0].count = 2;
    let (up, lost) = (alloc(&new, &json!({})), alloc(&new, &json!({ "ClientStatus": "lost" })));
    assert!(is_up(&new, &[&up, &up]) && !is_up(&new, &[&up]) && !is_up(&new, &[&up, &old]));
    // A system job has no count.
    new.kind = JobType::System;
    assert!(is_up(&new, &[&up]) && is_up(&new, &[&up, &lost]));
    assert!(!is_up(&new, &[&up, &old]) && !is_up(&new, &[&lost]) && !is_up(&new, &[]));
}

#[test]
fn canaries_await_promotion_once_all_are_healthy() {
    let job = job("app", &json!({}));
    let group = |healthy, promoted| json!({ "DesiredCanaries": 2, "HealthyAllocs": healthy, "Promoted": promoted });
    for (status, groups, expected) in [
        ("running", json!({ "g": group(2, false) }), true),
        ("running", json!({ "g": group(2, false), "h": group(0, true) }), true),
        ("running", json!({ "g": group(2, false), "h": group(1, false) }), false),
        ("running", json!({ "g": group(2, true) }), false),
        ("paused", json!({ "g": group(2, false) }), false),
    ] {
        let deployment = deployment(status, &groups);
        let view = View { job: &job, deployment: Some(&deployment), allocs: Vec::new() };
        assert_eq!(view.awaits_promotion(), expected, "{status} {groups}");
    }
}

#[test]
fn the_verdict_follows_the_deployment_and_the_healthy_deadline() {
    let at = |secs| MonotonicTime(0).plus(Nanos::from_secs(secs));
    let verdict = |status, deadline_secs, fields: Value| {
        let mut job = job("app", &json!({}));
        job.task_groups[0].update.get_or_insert_default().healthy_deadline =
            Nanos::from_secs(deadline_secs);
        let (alloc, deployment) = (alloc(&job, &fields), deployment(status, &json!({})));
        let view = View { job: &job, deployment: Some(&deployment), allocs: vec![&alloc] };
        Observer::new(Nanos::ZERO, at(0)).step(&view, at(0))
    };
    let health = |healthy| json!({ "DeploymentStatus": { "Healthy": healthy } });
    assert_eq!(verdict("successful", 60, health(true)), Verdict::Healthy);
    assert_eq!(verdict("running", 60, health(true)), Verdict::Undecided(at(6 * 3600)));
    assert!(matches!(verdict("failed", 60, health(true)), Verdict::Failed(_)));
    assert!(matches!(verdict("running", 60, health(false)), Verdict::Failed(_)));
    let pending = || json!({ "ClientStatus": "pending" });
    assert_eq!(verdict("successful", 60, pending()), Verdict::Undecided(at(60)));
    assert_eq!(verdict("successful", 0, pending()), Verdict::Undecided(at(300)));
}

#[test]
fn an_update_is_scheduled_only_after_opt_in_and_needs_no_running_digest() {
    let status = |meta: &Value, running: &str| {
        let job = job("app:1", meta);
        let check = Check { running: running.into(), digest: "new".into(), ..Check::default() };
        status::of(&job, &Subject::all(&job)[0], Some(&check), &Record::default(), Timestamp(1))
            .status
    };
    let automatic = json!({ "stead_auto_update": "digest" });
    assert_eq!(
        ["old", "new", ""].map(|it| status(&automatic, it)),
        ["scheduled", "current", "scheduled"]
    );
    assert_eq!(status(&json!({}), "old"), "available");
}

#[test]
fn a_scheduled_update_names_its_task_and_the_reason_for_its_delay() {
    let meta = json!({
        "stead_auto_update": "digest",
        "stead_auto_update_min_age": "1h",
        "stead_auto_update_window": "03:00-05:00",
    });
    let at = |clock| time(&format!("2026-01-01T{clock}:00Z"));
    let job = Job { namespace: "n".into(), ..job("app:1@old", &meta) };
    let subject = &Subject::all(&job)[0];
    assert_eq!(subject.key(), ["g", "t", "app:1@old", "digest"]);
    let (running, digest) = ("old".to_owned(), "new".to_owned());
    let check = Check { running, digest, first_seen: at("00:00"), ..Check::default() };
    let record = Record { retry_at: at("02:00"), ..Record::default() };
    for (now, reason) in
        [("00:59", "minimum age"), ("01:00", "retry"), ("02:00", "window"), ("03:00", "healthy")]
    {
        let status = status::of(&job, subject, Some(&check), &record, at(now));
        assert!(status.explanation.contains(reason), "{now}: {}", status.explanation);
    }
    let it = status::of(&job, subject, None, &record, at("00:00"));
    assert_eq!([&it.namespace, &it.job_id, &it.group, &it.task], ["n", "j", "g", "t"]);
    assert_eq!([&it.mode, &it.follows, &it.status], ["auto", "digest", "unchecked"]);
    assert_eq!(status::change(&it).from, "app:1@old");
}

#[test]
fn images_without_a_tag_in_a_registry_are_not_followed() {
    for text in ["", "oci:/srv/app", "localhost/app:1", "app@sha256:a", &"a".repeat(513)] {
        assert_eq!(spec::ImageName::parse(text), None, "{text}");
    }
    assert!(spec::ImageName::parse(&"a".repeat(512)).is_some());
}

#[test]
fn an_update_records_the_image_of_the_job_file() {
    // A newer tag stays once its digest has given way.
    for (image, recorded, written) in [
        ("db:16@sha256:a", "", "db:16@sha256:a"),
        ("db:16", "db:15", "db:15"),
        ("db:16", "other:1", "db:16"),
    ] {
        let mut job = job(image, &json!({}));
        job.task_groups[0].tasks[0].meta.insert(spec::FROM_META.into(), recorded.into());
        spec::set_image(&mut job, "g", "t", "db:17@sha256:b");
        assert_eq!(spec::pins(&job)[0].written, written);
    }
}

#[test]
fn stopped_dispatched_and_one_off_jobs_are_not_updated() {
    for (fields, expected) in [
        (json!({ "Type": "service" }), true),
        (json!({ "Type": "batch", "Periodic": {} }), true),
        (json!({ "Type": "batch" }), false),
        (json!({ "Type": "service", "Stop": true }), false),
        (json!({ "Type": "service", "ParentID": "p" }), false),
    ] {
        let job = serde_json::from_value(fields.clone()).unwrap();
        assert_eq!(spec::is_updatable(&job), expected, "{fields}");
    }
}

#[test]
fn a_group_that_was_scaled_during_a_pause_keeps_its_count() {
    let mut job = job("app", &json!({}));
    job.task_groups[0].count = 3;
    spec::pause(&mut job);
    assert_eq!((spec::is_paused(&job), spec::max_count(&job)), (true, 3));
    job.task_groups[0].count = 2;
    spec::resume(&mut job, 3);
    assert_eq!((spec::is_paused(&job), job.task_groups[0].count), (false, 2));
}

#[test]
fn a_journal_recognizes_only_its_own_job_versions() {
    let mut journal =
        Journal { create_index: 7, version: 3, since: Timestamp(50), ..Journal::default() };
    for (create_index, version, submitted, expected) in [
        (7, 3, 50, [true, false]),
        (7, 4, 50, [false, true]),
        (7, 4, 51, [false, false]),
        (8, 3, 50, [false, false]),
        (8, 4, 50, [false, false]),
    ] {
        let job =
            Job { create_index, version, submit_time: Timestamp(submitted), ..Job::default() };
        assert_eq!([journal.is_unchanged(&job), journal.has_registered(&job)], expected);
    }
    assert_eq!(journal.conclude(UpdateRun::FAILED, "reason"), Phase::Finish);
    assert_eq!([journal.run.status, journal.run.explanation], [UpdateRun::FAILED, "reason"]);
}

#[test]
fn a_record_keeps_each_digest_and_original_once() {
    let key = JobKey::new("n", "j");
    let mut record = Record::new(&key);
    assert_eq!(record.key(), key);
    for digest in ["a", "b", "a"] {
        record.add_tried(digest);
    }
    assert_eq!(record.tried, ["b", "a"]);
    let pin = spec::Pin { image: "app:1@old".into(), ..spec::Pin::default() };
    record.add_original(Timestamp(10), pin.clone());
    record.add_original(Timestamp(10), pin.clone());
    let of = |time| record.originals_of(&Job { submit_time: Timestamp(time), ..Job::default() });
    assert_eq!([9, 10, 11].map(of), [vec![pin], vec![], vec![]]);
}

#[test]
fn the_history_replaces_a_run_and_limits_the_changes() {
    let mut record = Record::default();
    let mut add = |id: &str, changes| {
        let changes = vec![ImageChange::default(); changes];
        record.add_run(UpdateRun { id: id.into(), changes, ..UpdateRun::default() });
        record.history.iter().map(|run| run.id.as_str()).collect::<String>()
    };
    let runs = [("a", 1), ("b", spec::MAX_TASKS), ("a", spec::MAX_TASKS), ("c", 1)];
    assert_eq!(runs.map(|(id, changes)| add(id, changes)), ["a", "ba", "ab", "ca"]);
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn no_text_causes_a_panic(text in "[0-9a-dSun:@.,/<^ é-]{0,24}") {
        crate::fuzz(&text);
    }

    #[test]
    fn the_newest_tag_has_no_successor(
        current in "v?[0-3]\\.[0-3](-a|-ls[0-3])?",
        tags in proptest::collection::vec("v?[0-3](\\.[0-3]){0,2}(-a|-ls[0-3])?", 0..40),
    ) {
        if let Some(newest) = version::newest(&current, &tags, &version::Follow::Minor) {
            prop_assert!(version::is_newer(newest, &current));
            prop_assert_eq!(newest.split('.').next(), current.split('.').next());
            prop_assert_eq!(version::newest(newest, &tags, &version::Follow::Minor), None);
        }
    }

    #[test]
    fn a_window_is_open_when_it_opens(
        text in "(Sun|Fri-Mon) [01][0-9]:[03]0-[01][0-9]:[03]0 (UTC|America/New_York)",
        secs in 1_700_000_000_i64..1_900_000_000,
    ) {
        let (window, now) = (text.parse::<Window>().unwrap(), Timestamp(secs * 1_000_000_000));
        let open = window.next_open(now);
        prop_assert!(open >= now && open.since(now) < Nanos::from_secs(15 * 86_400));
        prop_assert_eq!(window.next_open(open), open);
    }
}
