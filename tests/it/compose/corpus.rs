//! Converts real Compose files and our fixtures, with `docker-compose config` as the oracle.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use regex::Regex;
use stead_testkit::{conda_program, require};

use super::oracle::{Outcome, SECRET, compare, compare_without_oracle};

/// Number of real files that the oracle reads by default. Each costs it about 60 ms of CPU time.
const ORACLE_FILES: usize = 20;

fn sorted_entries(directory: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<_> =
        fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

#[test]
fn fixtures_convert_to_what_docker_compose_reads() {
    let Some(oracle) = conda_program("docker-compose") else { return };
    let fixtures =
        sorted_entries(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/compose/fixtures"));
    let mut failures = Vec::new();
    for directory in &fixtures {
        match compare(&oracle, directory) {
            Outcome::Equal => {}
            Outcome::Invalid(reason) | Outcome::Refused(reason) | Outcome::Different(reason) => {
                failures.push(format!("{}:\n{reason}", directory.display()));
            }
        }
    }
    assert!(!fixtures.is_empty() && failures.is_empty(), "{}", failures.join("\n"));
}

/// Returns a `.env` for the variables that have no default, and for all passwords.
pub(super) fn dummy_values(variable: &Regex, text: &str) -> String {
    let mut values = BTreeMap::new();
    for found in variable.captures_iter(text) {
        let name = &found[1];
        let has = |words: &[&str]| words.iter().any(|word| name.contains(word));
        let value = if has(&["PASSWORD", "SECRET"]) {
            format!("{SECRET}{}$x{{{{.}}}}%{{y}}", values.len())
        } else if found.get(2).is_some() {
            continue;
        } else if has(&["PORT"]) {
            (10_000 + values.len()).to_string()
        } else if has(&["_DIR", "_PATH", "_LOCATION", "_FOLDER"]) {
            format!("/srv/{}", name.to_lowercase())
        } else {
            name.to_lowercase()
        };
        values.entry(name.to_owned()).or_insert(value);
    }
    values.iter().map(|(name, value)| [name, "='", value, "'\n"].concat()).collect()
}

/// Returns the real files, and the pattern for [`dummy_values`].
pub(super) fn real_files() -> Option<(Vec<PathBuf>, Regex)> {
    let corpus = std::env::var_os("STEAD_COMPOSE_CORPUS").map_or_else(
        || Path::new(env!("CARGO_MANIFEST_DIR")).join("../shared/compose"),
        PathBuf::from,
    );
    if !require(corpus.is_dir(), "needs real Compose files (STEAD_COMPOSE_CORPUS)") {
        return None;
    }
    let mut files = sorted_entries(&corpus);
    files.retain(|path| stead_sys::text::has_extension(path, &["yml", "yaml"]));
    let variable = Regex::new(r"\$\{?([A-Za-z_][A-Za-z0-9_]*)(:?-)?").unwrap();
    Some((files, variable))
}

#[test]
fn real_files_convert_to_what_docker_compose_reads() {
    let Some((files, variable)) = real_files() else { return };
    let Some(oracle) = conda_program("docker-compose") else { return };
    let root = tempfile::tempdir().unwrap();
    let wanted = std::env::var("STEAD_TEST_COMPOSE_ORACLE_FILES");
    let wanted = wanted.map_or(ORACLE_FILES, |count| count.parse().unwrap());
    let step = files.len().div_ceil(wanted);
    let (mut equal, mut invalid, mut different) = (0, 0, 0);
    for (index, file) in files.iter().enumerate() {
        let name = file.file_stem().unwrap().to_string_lossy().into_owned();
        let (directory, text) = (root.path().join(&name), fs::read_to_string(file).unwrap());
        fs::create_dir(&directory).unwrap();
        fs::write(directory.join(".env"), dummy_values(&variable, &text)).unwrap();
        fs::write(directory.join("compose.yaml"), text).unwrap();
        let outcome = match index % step {
            0 => compare(&oracle, &directory),
            _ => compare_without_oracle(&directory),
        };
        match outcome {
            Outcome::Equal => equal += 1,
            Outcome::Refused(reason) => println!("{name}: refused: {reason}"),
            Outcome::Invalid(reason) => {
                invalid += 1;
                println!("{name}: rejected by docker-compose: {reason}");
            }
            Outcome::Different(reason) => {
                different += 1;
                println!("{name}: DIFFERENT: {reason}");
            }
        }
    }
    let (accepted, asked) = (files.len() - invalid, files.len().div_ceil(step));
    println!("{equal} of {accepted} valid files convert; docker-compose read {asked} files");
    assert_eq!(different, 0, "a file must convert correctly or be refused");
    assert!(invalid * 10 <= asked, "the oracle rejects too many files");
    assert!(equal * 100 >= accepted * 95);
}
