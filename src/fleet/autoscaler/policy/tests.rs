use proptest::prelude::*;
use serde_json::Value;
use stead_jobspec::{NoFiles, Source, parse_plain};
use stead_model::JobKey;
use stead_model::group::ScalingPolicy;

use super::*;
use crate::settings::{Plugin, Settings};
use crate::strategy::{Step, Strategy};
use crate::target::{GroupTarget, Pool};

const CHECK: &str = "check \"a\" {\nquery = \"avg_cpu\"\nstrategy \"pass-through\" {}\n}";

const FILE: &str = r#"
scaling "workers" {
  enabled = true
  max     = 3
  policy {
    cooldown = "10m"
    check "memory" {
      query = "percentage-allocated_memory"
      strategy "target-value" {
        target       = "70"
        max_scale_up = 1
      }
    }
    check "queue" {
      source       = "metrics"
      query        = "sum(queue{name=\"a\"})"
      query_window = "instant"
      strategy "pass-through" {}
    }
    target "hcloud-server" {
      dry-run         = "true"
      node_class      = "worker"
      hcloud_ssh_keys = ["a", "b"]
      hcloud_labels   = { role = "worker" }
    }
  }
}"#;

fn settings() -> Settings {
    let plugin = Plugin { driver: "prometheus".to_owned(), ..Plugin::default() };
    Settings { sources: [("metrics".to_owned(), plugin)].into(), ..Settings::default() }
}

fn json(text: &str) -> Value {
    parse_plain(&Source { name: "p.hcl".to_owned(), bytes: text.into() }, &NoFiles).unwrap()
}

pub(crate) fn owner() -> GroupTarget {
    GroupTarget { job: JobKey::new("apps", "web"), group: "front".to_owned() }
}

/// Reads the body of a job's `policy` block, with the limits 1 and 10.
pub(crate) fn of_job(text: &str) -> Result<Policy, String> {
    let policy = json(text).as_object().cloned();
    let scaling = ScalingPolicy { policy, min: 1, max: 10, enabled: true, ..Default::default() };
    from_job(&owner(), &scaling, &settings())
}

fn of_file(text: &str) -> Result<Policy, String> {
    from_file("p.hcl", &json(text), &settings()).remove(0)
}

#[test]
fn a_file_is_read_with_its_defaults_in_both_syntaxes() {
    let policy = of_file(FILE).unwrap();
    assert_eq!((policy.min, policy.max, policy.enabled, policy.is_dry_run), (0, 3, true, true));
    let periods = [policy.evaluation_interval, policy.cooldown, policy.cooldown_on_scale_up];
    assert_eq!(periods, [10, 600, 600].map(Nanos::from_secs));
    assert_eq!(policy.warnings, [""; 0]);
    let pool = Pool { node_class: Some("worker".to_owned()), ..Pool::default() };
    assert_eq!(policy.checks[0].query, Some(Query::Allocated(pool, Resource::Memory)));
    let step = Step { up: Some(1), down: None };
    let strategy = Strategy::TargetValue { target: 70.0, tolerance: 0.01, step };
    assert_eq!(policy.checks[0].strategy, strategy);
    assert!(matches!(&policy.checks[1].query, Some(Query::Prometheus(it)) if it.window.is_none()));
    let Target::Nodes(target) = &policy.target else { panic!("{policy:?}") };
    assert_eq!(target.config.values().collect::<Vec<_>>(), ["role=worker", "a,b", "worker"]);
    assert_eq!(of_file(&json(FILE).to_string()).unwrap(), policy);
    assert!(!of_file(&FILE.replace("enabled = true", "")).unwrap().enabled);
}

#[test]
fn a_json_file_may_nest_objects_instead_of_lists() {
    let policy = of_file(
        r#"{"scaling": {"web": {"//": "note", "min": 0, "max": 4.0, "policy": {
            "check": {"cpu": {"query": "avg_cpu-allocated", "strategy": {"pass-through": {}}}},
            "target": {"nomad": {"Job": "web", "Group": "front", "Namespace": "apps"}}}}}}"#,
    )
    .unwrap();
    assert_eq!((policy.min, policy.max, policy.target), (1, 4, Target::Group(owner())));
    assert!(matches!(&policy.warnings[..], [only] if only.contains("`min` is raised to 1")));
}

#[test]
fn an_error_names_the_blocks_and_the_value() {
    for (old, new, error) in [
        ("\"70\"", "\"70%\"", "check \"memory\": strategy \"target-value\": invalid target `70%`"),
        ("\"10m\"", "600", "policy: invalid cooldown `600`: expected a duration"),
        ("max     = 3", "", "`max` is required"),
        ("max     = 3", "max = 3\nmin = 4", "invalid min 4"),
        ("\"metrics\"", "\"datadog\"", "check \"queue\": unknown source `datadog`"),
        ("\"hcloud-server\"", "\"aws-asg\"", "target \"aws-asg\": unknown target"),
        ("check \"queue\"", "check", "expected `check \"<name>\" { … }`"),
        ("-allocated_memory", "-allocated_disk", "invalid query `percentage-allocated_disk`"),
        ("\"pass-through\" {}", "\"threshold\" { delta = 1 }", "`lower_bound` or `upper_bound`"),
        (
            "\"pass-through\" {}",
            "\"threshold\" {\nupper_bound = 1\ndelta = 1\n}",
            "an instant query",
        ),
    ] {
        let found = of_file(&FILE.replace(old, new)).unwrap_err();
        assert!(found.starts_with("p.hcl: scaling \"workers\": "), "{found}");
        assert!(found.contains(error), "{found}");
    }
    assert!(of_file("min = 1").unwrap_err().contains("hint: put each policy in `scaling"));
}

#[test]
fn unknown_keys_and_adjusted_values_are_warnings() {
    let text = "cooldwon = \"1m\"\non_check_error = \"error\"\nevaluation_interval = \"1ms\"";
    let policy = of_job(&format!("{text}\n{CHECK}")).unwrap();
    assert_eq!(policy.evaluation_interval, Nanos::from_secs(1));
    assert_eq!(policy.warnings.len(), 3, "{:?}", policy.warnings);
    assert_eq!(policy.warnings[2], "unknown key `cooldwon` is ignored");
}

#[test]
fn thresholds_that_never_lower_the_count_are_a_warning() {
    let check = |(delta, group): (i32, &str)| {
        let strategy = format!("strategy \"threshold\" {{\nlower_bound = 1\ndelta = {delta}\n}}");
        format!("check \"{delta}\" {{\nquery = \"avg_cpu\"\ngroup = \"{group}\"\n{strategy}\n}}\n")
    };
    for (up, down, warnings) in [("", "", 1), ("a", "b", 1), ("a", "a", 0)] {
        let policy = of_job(&[(1, up), (-1, down)].map(check).concat()).unwrap();
        assert_eq!(policy.warnings.len(), warnings, "{:?}", policy.warnings);
    }
}

#[test]
fn a_job_reaches_only_its_own_group_and_namespace() {
    let with = |more: &str| of_job(&format!("{CHECK}\n{more}"));
    assert!(with("target \"nomad-target\" { dry-run = true }").unwrap().is_dry_run);
    assert!(with("target \"nomad\" { Job = \"db\" }").unwrap_err().contains("only its own group"));
    assert!(with("target \"hcloud-server\" {}").unwrap_err().contains("cannot scale servers"));
    let query = |text: &str| of_job(&CHECK.replace("avg_cpu", text));
    assert!(query("taskgroup_max_cpu/a/b@other").unwrap_err().contains("another namespace"));
    let of = GroupTarget { job: JobKey::new("apps", "b/c"), group: "a".to_owned() };
    let usage =
        UsageQuery { of, aggregate: Aggregate::Max, resource: Resource::Cpu, is_relative: false };
    assert_eq!(
        query("taskgroup_max_cpu/a/b/c").unwrap().checks[0].query,
        Some(Query::Usage(usage))
    );
    let pool = Pool { node_class: Some("a b".to_owned()), ..Pool::default() };
    for subject in ["node_class=a%20b", "a b/class"] {
        let policy = query(&format!("node_percentage-allocated_cpu/{subject}")).unwrap();
        assert_eq!(policy.checks[0].query, Some(Query::Allocated(pool.clone(), Resource::Cpu)));
    }
}

#[test]
fn a_schedule_includes_its_start_and_excludes_its_end() {
    for end in ["end = \"0 2 * * *\"", "duration = \"4h\""] {
        let text = format!("{CHECK}\nschedule {{\nstart = \"0 22 * * 1-5\"\n{end}\n}}");
        let policy = of_job(&text).unwrap();
        // 1 May 2026 is a Friday.
        for (time, is_active) in [
            ("01T21:59:59", false),
            ("01T22:00:00", true),
            ("02T01:59:59", true),
            ("02T02:00:00", false),
            ("02T23:00:00", false),
            ("04T22:00:01", true),
        ] {
            let now = Timestamp::parse_rfc3339(&format!("2026-05-{time}Z")).unwrap();
            assert_eq!(policy.pause(now).is_none(), is_active, "{end} at {time}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_damaged_document_causes_no_panic(
        at in any::<prop::sample::Index>(),
        value in prop::sample::select(vec![
            "null", "[]", "{}", "[[]]", "-1", "1e308", "9223372036854775807", "\"\"", "\"NaN\"",
        ]),
    ) {
        let text = json(FILE).to_string();
        let keys: Vec<_> = text.match_indices("\":").map(|(start, _)| start + 2).collect();
        let (before, after) = text.split_at(*at.get(&keys));
        crate::fuzz(&format!("{before}{value},\"other\":{after}"));
    }
}
