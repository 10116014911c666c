//! File length, the places of features, and files that exist but are never compiled or run.

use crate::assert_none;
use crate::source::Source;

/// Production lines per file. A file whose first line contains `(table)` is exempt.
const MAX_LINES: usize = 600;
/// Lines of the root package, with its unit tests. It compiles last, so every change waits for it.
const MAX_ROOT_LINES: usize = 15_000;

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
fn root_package_only_assembles() {
    let manifests = Source::below("src", "/Cargo.toml");
    let crates: Vec<_> =
        manifests.iter().map(|it| it.path.trim_end_matches("Cargo.toml")).collect();
    let mut root = Source::below("src", ".rs");
    root.retain(|source| !crates.iter().any(|dir| source.path.starts_with(dir)));
    let lines: usize = root.iter().map(|source| source.text.lines().count()).sum();
    assert!((1..MAX_ROOT_LINES).contains(&lines), "the root package has {lines} lines");
}

#[test]
fn every_feature_has_the_same_layout() {
    let sources = Source::production();
    let exists = |path: String| sources.iter().any(|source| source.path == path);
    let mut features: Vec<_> =
        sources.iter().filter(|it| it.text.contains("impl Feature for ")).collect();
    // These are routes and rules of the agent itself, with no settings of their own.
    let own = [
        "src/root/agent/node_removal.rs",
        "src/root/agent/joining/mod.rs",
        "src/jobs/preflight/feature/canaries.rs",
        "src/root/agent/region_name.rs",
    ];
    features.retain(|source| !own.contains(&source.path.as_str()));
    assert!(features.len() >= 8, "failed to find the features");
    let mut problems = Vec::new();
    for Source { path, .. } in features {
        let dir = path.strip_suffix("/mod.rs").filter(|dir| dir.ends_with("/feature"));
        let has = |file: &str| dir.is_some_and(|dir| exists(format!("{dir}/{file}")));
        if !has("routes.rs") || !(has("leader.rs") || has("leader/mod.rs")) {
            problems.push(format!("{path}: expected feature/mod.rs, with `routes` and `leader`"));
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
