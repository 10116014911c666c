//! File length, and files that exist but are never compiled or run.

use crate::assert_none;
use crate::source::Source;

/// Production lines per file. A file whose first line contains `(table)` is exempt.
const MAX_LINES: usize = 600;

#[test]
fn no_file_is_too_long() {
    let mut problems = Vec::new();
    for source in Source::production() {
        let lines = source.production_lines().count();
        let is_table = source.text.lines().next().is_some_and(|line| line.contains("(table)"));
        if lines > MAX_LINES && !is_table {
            problems.push(format!("{}: {lines} lines, the limit is {MAX_LINES}", source.path));
        }
    }
    assert_none(&problems);
}

#[test]
fn every_integration_test_file_is_a_declared_module() {
    let mut tests = Source::below("src", ".rs");
    tests.extend(Source::below("tests", ".rs"));
    tests.retain(|source| source.path.contains("tests/it/"));
    let mut problems = Vec::new();
    for test in tests.iter().filter(|test| !test.path.ends_with("/main.rs")) {
        let module = test.path.trim_end_matches(".rs").trim_end_matches("/mod");
        let (dir, name) = module.rsplit_once('/').unwrap();
        let parents = [format!("{dir}/mod.rs"), format!("{dir}/main.rs")];
        let declares = |parent: &Source| {
            parents.contains(&parent.path) && parent.text.contains(&format!("mod {name};"))
        };
        if !tests.iter().any(declares) {
            problems.push(format!("{}: its parent has no `mod {name};`", test.path));
        }
    }
    assert_none(&problems);
}

#[test]
fn every_example_is_used_by_a_test() {
    let files = |dir, suffixes: [&str; 2]| suffixes.map(|suffix| Source::below(dir, suffix));
    let tests = files("tests", [".rs", ".sh"]);
    let mut problems = Vec::new();
    for example in files("examples", [".hcl", ".sh"]).iter().flatten() {
        let (_, name) = example.path.rsplit_once('/').unwrap();
        if !tests.iter().flatten().any(|test| test.text.contains(name)) {
            problems.push(format!("{}: no test names this file", example.path));
        }
    }
    assert_none(&problems);
}
