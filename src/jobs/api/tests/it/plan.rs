//! Compares job diffs with `conformance/plan`.

use std::fs;
use std::path::Path;

use serde_json::Value;
use stead_api::admission::{AdmissionContext, admit};
use stead_api::diff;
use stead_api::job::Job;
use stead_model::plan::PlanAnnotations;
use stead_testkit::conformance_path;

use super::refused::parse;

/// Cases that differ on purpose, with the reason.
const DIFFERENT: &[(&str, &str)] = &[];

fn admitted(path: &Path) -> Option<Result<stead_model::Job, String>> {
    let value = parse(path).ok()?;
    let (job, dropped) = Job::decode(value).unwrap();
    let context = AdmissionContext::default();
    Some(admit(job, &dropped, &context).map(|(job, _)| job).map_err(|e| e.to_string()))
}

/// Sorts objects that have the same name, because their order is unspecified.
fn sort(value: &mut Value) {
    match value {
        Value::Object(map) => {
            for (key, value) in map.iter_mut() {
                sort(value);
                if let ("Objects", Some(objects)) = (key.as_str(), value.as_array_mut()) {
                    let names: Vec<String> =
                        objects.iter().map(|o| o["Name"].as_str().unwrap().to_owned()).collect();
                    let position = |o: &Value| names.iter().position(|n| o["Name"] == **n);
                    let mut sorted = objects.clone();
                    sorted.sort_by_key(|o| (position(o), canonical(o)));
                    *objects = sorted;
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(sort),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Formats a value with sorted keys.
fn canonical(value: &Value) -> String {
    match value {
        Value::Object(map) => {
            let mut keys: Vec<&String> = map.keys().collect();
            keys.sort();
            keys.into_iter()
                .map(|key| format!("{key}:{},", canonical(&map[key])))
                .collect::<Vec<_>>()
                .concat()
        }
        Value::Array(items) => items.iter().map(canonical).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}

fn case(dir: &Path) -> Vec<String> {
    let old = dir.join("old.hcl");
    let old = if old.exists() { admitted(&old).unwrap().ok() } else { None };
    let new = admitted(&dir.join("new.hcl"));
    let Ok(recorded) = fs::read_to_string(dir.join("plan.json")) else {
        let ids = |job: &stead_model::Job| job.id.clone();
        let same = match (&old, &new) {
            (Some(old), Some(Ok(new))) => ids(old) == ids(new),
            (_, new) => matches!(new, Some(Ok(_))),
        };
        return if same { vec!["not rejected".to_owned()] } else { Vec::new() };
    };
    let Some(Ok(new)) = new else { return vec![format!("rejected: {new:?}")] };
    let steps = fs::read_to_string(dir.join("steps.txt")).unwrap_or_default();
    let old = old.map(|old| stead_model::Job { stop: steps.contains("stop"), ..old });
    let recorded: Value = serde_json::from_str(&recorded).unwrap();
    let annotations: PlanAnnotations =
        serde_json::from_value(recorded["Annotations"].clone()).unwrap_or_default();
    let mut diff = diff::between(old.as_ref(), Some(&new));
    diff::annotate(&mut diff, Some(&annotations));
    let mut found = Vec::new();
    let (mut ours, mut theirs) = (serde_json::to_value(&diff).unwrap(), recorded["Diff"].clone());
    sort(&mut ours);
    sort(&mut theirs);
    super::jobspec::differ("Diff", &theirs, &ours, &mut found);
    found.extend(text(dir, &diff));
    found
}

/// Compares the diff text with the recording, ignoring line order.
fn text(dir: &Path, diff: &diff::JobDiff) -> Option<String> {
    let recorded = fs::read_to_string(dir.join("plan.txt")).unwrap();
    let recorded = recorded.split("\nScheduler dry-run").next().unwrap().trim_end();
    let ours = diff::text::job(diff, diff::text::Color::Off, false);
    let lines = |text: &str| {
        let mut lines: Vec<String> = text.lines().map(ToOwned::to_owned).collect();
        lines.sort();
        lines
    };
    (lines(&ours) != lines(recorded)).then(|| format!("text:\n{recorded}\n-- became\n{ours}"))
}

#[test]
fn job_diffs_match_nomad() {
    let Some(dir) = conformance_path("plan") else { return };
    let mut dirs: Vec<_> =
        fs::read_dir(dir).unwrap().map(|e| e.unwrap().path()).filter(|p| p.is_dir()).collect();
    dirs.sort();
    let mut differences = Vec::new();
    let mut matched = 0;
    for dir in &dirs {
        let name = dir.file_name().unwrap().to_str().unwrap();
        let found = case(dir);
        let known = DIFFERENT.iter().any(|(case, _)| *case == name);
        if found.is_empty() != known {
            matched += 1;
        } else {
            differences.extend(found.iter().map(|d| format!("{name}: {d}")));
            if known {
                differences.push(format!("{name} no longer differs; remove it from the list"));
            }
        }
    }
    println!("{matched} of {} cases match", dirs.len());
    assert!(differences.is_empty(), "\n{}", differences.join("\n"));
}
