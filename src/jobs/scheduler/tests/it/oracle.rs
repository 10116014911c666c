//! Runs tables of recorded results. Every case is run, and known differences are listed with a
//! reason.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde_json::Value;

/// Runs `holds` on every case of a table. `None` means that the case belongs to another module.
///
/// Known failures are listed in `<table>.differences`, one `name: reason` per line. A listed case
/// that passes fails the test.
#[expect(clippy::print_stdout, reason = "prints the counts for the test log")]
pub(crate) fn check(
    table: &str,
    module: &str,
    mut holds: impl FnMut(&Value) -> Option<Result<(), String>>,
) {
    let Some(path) = stead_testkit::conformance_path(&format!("oracle/{table}.json")) else {
        return;
    };
    let text = std::fs::read_to_string(path).expect("the table is readable");
    let document: Value = serde_json::from_str(&text).expect("the table is valid JSON");
    let listed = PathBuf::from(env!("CARGO_MANIFEST_DIR"))
        .join(format!("../{module}/tests/it/{table}.differences"));
    let listed = std::fs::read_to_string(listed).unwrap_or_default();
    let mut listed: BTreeMap<&str, &str> = listed
        .lines()
        .filter(|line| !line.starts_with('#') && !line.is_empty())
        .filter_map(|line| line.split_once(": "))
        .collect();
    let (mut passed, mut elsewhere, mut different, mut wrong) = (0, 0, 0, Vec::new());
    for case in document["cases"].as_array().expect("the table has a `cases` array") {
        let name = case["name"].as_str().expect("every case has a name");
        match (holds(case), listed.remove(name)) {
            (None, _) => elsewhere += 1,
            (Some(Ok(())), None) => passed += 1,
            (Some(Err(_)), Some(_)) => different += 1,
            (Some(Ok(())), Some(_)) => wrong.push(format!("{name}: passes but is still listed")),
            (Some(Err(reason)), None) => wrong.push(format!("{name}: {reason}")),
        }
    }
    wrong.extend(listed.keys().map(|name| format!("{name}: listed but not in the table")));
    println!(
        "{table}: {passed} pass, {different} differ for a listed reason, {elsewhere} belong \
         to other modules"
    );
    assert!(wrong.is_empty(), "{} of {table}:\n{}", wrong.len(), wrong.join("\n"));
}
