//! Pure code takes time, randomness and input as arguments and returns its effects as values.

use crate::assert_none;
use crate::source::Source;

/// Marks a file as pure when its module header contains it.
const MARKER: &str = "Pure: no I/O, clock or randomness.";

/// Folders in which every file is pure, with or without the marker.
const PURE_DIRS: &[&str] = &[
    "src/jobs/api/",
    "src/jobs/jobspec/",
    "src/base/model/",
    "src/jobs/scheduler/",
    "src/control/state/",
    "src/jobs/template/",
];

/// Files in [`PURE_DIRS`] that perform I/O or synchronize.
const EXCEPTIONS: &[&str] =
    &["src/jobs/jobspec/host.rs", "src/control/state/disk.rs", "src/control/state/watch.rs"];

/// Text that must not occur in pure code.
const EFFECTS: &[&str] = &[
    "tokio::",
    "std::fs",
    "std::net::Tcp",
    "std::net::Udp",
    "Instant",
    "SystemTime",
    "rand::",
    "Mutex",
    "async fn",
    ".await",
    "std::process",
    "std::thread",
    "stead_sys::clock",
    "stead_sys::ids",
    "stead_sys::{",
];

fn is_pure(source: &Source) -> bool {
    let header = source.text.lines().map_while(|line| line.strip_prefix("//!")).collect::<String>();
    header.contains(MARKER)
        || (PURE_DIRS.iter().any(|dir| source.path.starts_with(dir))
            && !EXCEPTIONS.contains(&source.path.as_str()))
}

#[test]
fn pure_files_have_no_effects() {
    let mut problems = Vec::new();
    for source in Source::production().iter().filter(|source| is_pure(source)) {
        for (number, line) in source.code() {
            for effect in EFFECTS.iter().filter(|effect| line.contains(*effect)) {
                problems.push(format!("{}:{number}: pure code uses `{effect}`", source.path));
            }
        }
    }
    assert_none(&problems);
}
