//! Locates the recorded Nomad responses and reports how stead's responses compare.
#![expect(clippy::print_stdout, reason = "test reports go to standard output")]

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::skip::require;

/// Returns the directory of recorded Nomad responses. If it is missing, records a skip.
pub fn conformance() -> Option<PathBuf> {
    let dir = std::env::var_os("STEAD_CONFORMANCE").map_or_else(
        || Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../../shared/conformance"),
        PathBuf::from,
    );
    require(dir.is_dir(), "needs the recorded Nomad responses (STEAD_CONFORMANCE)").then_some(dir)
}

/// Returns a file or directory within [`conformance`]. If it is missing, records a skip.
pub fn conformance_path(relative: &str) -> Option<PathBuf> {
    let path = conformance()?.join(relative);
    let reason = format!("needs `{relative}` in the recorded Nomad responses");
    require(path.exists(), reason).then_some(path)
}

/// Results of one table of cases. A listed difference that no longer occurs is also a failure.
#[derive(Debug)]
pub struct Report {
    table: &'static str,
    known: BTreeMap<String, String>,
    matches: usize,
    differs: usize,
    problems: Vec<String>,
}

impl Report {
    /// Creates a report. `differences` lists the known differences as lines of
    /// `table name: reason`.
    pub fn new(table: &'static str, differences: &str) -> Self {
        let known = differences
            .lines()
            .filter(|line| !line.starts_with('#'))
            .filter_map(|line| line.split_once(": "))
            .filter_map(|(name, reason)| Some((name.split_once(' ')?, reason)))
            .filter(|((of, _), _)| *of == table)
            .map(|((_, name), reason)| (name.to_owned(), reason.to_owned()))
            .collect();
        Self { table, known, matches: 0, differs: 0, problems: Vec::new() }
    }

    pub fn add(&mut self, name: &str, problem: Option<String>) {
        match (problem, self.known.remove(name)) {
            (None, None) => self.matches += 1,
            (None, Some(_)) => {
                self.problems.push(format!("{name}: is listed as a known difference but matches"));
            }
            (Some(_), Some(_)) => self.differs += 1,
            (Some(problem), None) => self.problems.push(format!("{name}: {problem}")),
        }
    }

    pub fn finish(mut self) {
        for name in self.known.keys() {
            self.problems
                .push(format!("{name}: is listed as a known difference but does not exist"));
        }
        println!("{}: {} match, {} differ as listed", self.table, self.matches, self.differs);
        let shown: Vec<&str> = self.problems.iter().take(40).map(String::as_str).collect();
        assert!(
            self.problems.is_empty(),
            "{}: {} match, {} do not:\n{}",
            self.table,
            self.matches,
            self.problems.len(),
            shown.join("\n")
        );
    }
}
