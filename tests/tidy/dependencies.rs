//! Every declared dependency is used.

use crate::assert_none;
use crate::source::{Source, uses_crate};

/// Returns the keys of one table of a manifest that has one dependency per line.
fn keys<'a>(manifest: &'a Source, table: &'a str) -> impl Iterator<Item = &'a str> {
    (manifest.text.lines().skip_while(move |line| *line != table).skip(1))
        .take_while(|line| !line.starts_with('['))
        .filter(|line| line.starts_with(char::is_alphabetic))
        .filter_map(|line| line.split(['.', ' ']).next())
}

fn library_name(package: &str) -> String {
    match package {
        "hcl-rs" => "hcl".to_owned(),
        "md-5" => "md5".to_owned(),
        _ => package.replace('-', "_"),
    }
}

fn manifests() -> Vec<Source> {
    let mut manifests = Source::below("src", "/Cargo.toml");
    manifests.extend(["tests/fuzz/Cargo.toml", "Cargo.toml"].map(Source::read));
    manifests
}

fn package_dir(manifest: &Source) -> &str {
    manifest.path.trim_end_matches("Cargo.toml")
}

/// Returns the files that `source` includes with `#[path]`, possibly from another crate.
fn included_files(source: &Source) -> impl Iterator<Item = Source> {
    let (dir, _) = source.path.rsplit_once('/').unwrap();
    let paths = source
        .text
        .lines()
        .filter_map(|line| line.strip_prefix("#[path = \"")?.strip_suffix("\"]"));
    paths.map(move |path| Source::read(&format!("{dir}/{path}")))
}

#[test]
fn every_dependency_is_used_by_its_crate() {
    let manifests = manifests();
    let sources = ["src", "tests", "benches"].map(|dir| Source::below(dir, ".rs"));
    // The root manifest is last, so it gets the files that no member claims.
    let owner = |source: &Source| {
        manifests.iter().position(|manifest| source.path.starts_with(package_dir(manifest)))
    };
    let mut problems = Vec::new();
    for (index, manifest) in manifests.iter().enumerate() {
        let (mut production, mut all) = (String::new(), String::new());
        for source in sources.iter().flatten().filter(|source| owner(source) == Some(index)) {
            all.push_str(&source.text);
            all.extend(included_files(source).map(|file| file.text));
            if !source.is_test() || source.path.starts_with("tests/fuzz/") {
                production.extend(source.code().flat_map(|(_, line)| [line, "\n"]));
            }
        }
        for (table, code) in [("[dependencies]", production), ("[dev-dependencies]", all)] {
            for unused in keys(manifest, table).filter(|key| !uses_crate(&code, &library_name(key)))
            {
                problems.push(format!("{}: `{unused}` in {table} is unused", manifest.path));
            }
        }
    }
    assert_none(&problems);
}

#[test]
fn every_workspace_dependency_is_inherited() {
    let manifests = manifests();
    let inherited: Vec<&str> = (manifests.iter())
        .flat_map(|it| keys(it, "[dependencies]").chain(keys(it, "[dev-dependencies]")))
        .collect();
    let root = Source::read("Cargo.toml");
    let declared: Vec<&str> = keys(&root, "[workspace.dependencies]").collect();
    assert!(declared.contains(&"tokio"), "failed to read the workspace dependencies");
    let problems: Vec<String> = (declared.iter().filter(|key| !inherited.contains(key)))
        .map(|key| format!("Cargo.toml: no crate uses the workspace dependency `{key}`"))
        .collect();
    assert_none(&problems);
}
