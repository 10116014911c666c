//! Jobs and filters beyond a limit are rejected with their location and the limit.

use serde_json::{Value, json};
use stead_api::admission::{AdmissionContext, admit};
use stead_api::filter::{EvalError, FieldType, Filter};
use stead_api::job::Job;

const GROUP: &str = "/TaskGroups/0";
const TASK: &str = "/TaskGroups/0/Tasks/0";

/// Admits a minimal job in which the object at `pointer` has `field` set to `value`.
fn admit_with(pointer: &str, field: &str, value: Value) -> Result<(), String> {
    let task = json!({"Name": "t", "Driver": "exec"});
    let mut job = json!({"ID": "j", "TaskGroups": [{"Name": "g", "Tasks": [task]}]});
    job.pointer_mut(pointer).unwrap()[field] = value;
    let (job, dropped) = Job::decode(job).unwrap();
    admit(job, &dropped, &AdmissionContext::default()).map(drop).map_err(|error| error.to_string())
}

fn blocks(count: usize) -> Value {
    json!(vec![json!({}); count])
}

fn patterns(count: usize, pattern: &str) -> Value {
    let one =
        |at| json!({"LTarget": "a", "Operand": "regexp", "RTarget": format!("{pattern}{at}")});
    (0..count).map(one).collect()
}

#[test]
fn each_kind_of_excess_is_named() {
    let long = |bytes: usize| json!("k".repeat(bytes));
    let keys: Value = (0..1_001).map(|key| (key.to_string(), "v")).collect();
    let tags = vec!["${NOMAD_META_a}${NOMAD_META_b}"; 501];
    for (pointer, field, value, expected) in [
        ("", "ID", long(70_000), "Job.ID: the value has 70000 bytes; the limit is 512"),
        ("", "TaskGroups", blocks(1_001), "Job.TaskGroups: there are 1001 entries"),
        ("", "TaskGroups", json!(vec![json!({"Tasks": blocks(250)}); 17]), "4250 Tasks in total"),
        ("", "Meta", keys, "Job.Meta: there are 1001 entries; the limit is 1000"),
        ("", "Meta", json!({"k".repeat(1_025): ""}), "the key has 1025 bytes"),
        ("", "Update", json!({"Canary": 1_000_000_000}), "canary count"),
        ("", "Constraints", patterns(10, r"\pL{100}"), "regular expressions are too large"),
        ("", "Constraints", json!([{"RTarget": long(4_097)}]), "Constraints[0].RTarget"),
        (GROUP, "Name", json!("a\u{1b}[2J"), r#""a\u001b[2J" contains a control character"#),
        (GROUP, "Update", json!({"Canary": 50_001}), "50001 > 50000"),
        (GROUP, "Networks", json!([{"DynamicPorts": blocks(4_097)}]), "DynamicPorts: there are"),
        (GROUP, "Services", json!([{"Name": "s", "Checks": blocks(65)}]), r#"["s"].Checks"#),
        (GROUP, "Services", json!([{"Tags": tags}]), "more than 1000 `${…}` references"),
        (TASK, "Templates", blocks(1_001), r#"Job.TaskGroups["g"].Tasks["t"].Templates"#),
        (TASK, "Resources", json!({"MemoryMB": i64::MAX}), "MemoryMB: the value is"),
        (TASK, "Config", json!({"args": [long(200_000)]}), "Config.args[0]: the value has"),
        (TASK, "Env", json!({"A": "a\0"}), "Env.A: an environment variable cannot contain a NUL"),
    ] {
        let error = admit_with(pointer, field, value).unwrap_err();
        assert!(error.contains(expected), "{expected}: {error}");
        assert!(error.len() < 4_000 && !error.contains('\u{1b}'), "{field}");
    }
}

#[test]
fn large_but_real_jobs_are_admitted() {
    let text = "x".repeat(1 << 20);
    for (pointer, field, value) in [
        ("", "ID", json!("k".repeat(512))),
        ("", "Constraints", patterns(200, "^web-[0-9]+")),
        (GROUP, "Update", json!({"Canary": 1_000})),
        (TASK, "Env", json!({"Name": "a\nb".repeat(1_000), "Tasks": ""})),
        (TASK, "Config", json!({"Cores": 100_000, "labels": {"ID": "a\tb"}})),
        (TASK, "Templates", json!([{"EmbeddedTmpl": text, "DestPath": "local/a"}])),
    ] {
        assert_eq!(admit_with(pointer, field, value), Ok(()), "{field}");
    }
}

#[test]
fn a_filter_compiles_each_pattern_once_and_within_a_budget() {
    let row = json!({"ID": "web"});
    let one = Filter::parse(r"ID matches `\pL{100}`").unwrap();
    for _ in 0..10_000 {
        assert_eq!(one.matches(&row, &FieldType::Noun), Ok(false));
    }
    let terms: Vec<String> = (0..100).map(|at| format!(r"ID matches `\pL{{100}}{at}`")).collect();
    let many = Filter::parse(&terms.join(" or ")).unwrap();
    let error = many.matches(&row, &FieldType::Noun).unwrap_err().to_string();
    assert!(error.contains("too large in total"), "{error}");
}

#[test]
fn a_filter_pays_for_the_size_of_what_it_searches() {
    let row = json!({"A": "a".repeat(1 << 20)});
    let filter = Filter::parse("A matches `(a{30}){30}b`").unwrap();
    let error = (0..100).find_map(|_| filter.matches(&row, &FieldType::Noun).err());
    assert_eq!(error, Some(EvalError::TooLong));
    assert!(
        Filter::parse(&"A == 1 or ".repeat(30_000)).unwrap_err().to_string().contains("longer")
    );
}
