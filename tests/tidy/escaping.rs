//! Users' text is escaped only by the types of `stead_sys::escape`.

use crate::assert_none;
use crate::source::Source;

/// Code that escapes by hand, and the type to use instead.
const COPIES: [(&str, &str); 6] = [
    (r#""'\''""#, "ShellWord"),
    (r#""'\\''""#, "ShellWord"),
    (r#".replace("${", "#, "HclString"),
    (r#".replace('$', "$$")"#, "ComposeText"),
    (r#""&lt;")"#, "MarkupText"),
    (r":?} {{\n", "HclString"),
];
/// The shared types, Compose's writer of jobs, the functions of Go templates, and test support.
const WRITERS: [&str; 5] = [
    "src/base/sys/escape.rs",
    "src/projects/compose/convert/hcl.rs",
    "src/projects/compose/convert/values.rs",
    "src/jobs/template/",
    "src/base/testkit/",
];

#[test]
fn no_module_has_its_own_escaping() {
    let mut problems = Vec::new();
    for source in Source::production() {
        if WRITERS.iter().any(|path| source.path.starts_with(path)) {
            continue;
        }
        for (number, line) in source.code() {
            for (_, name) in COPIES.iter().filter(|(code, _)| line.contains(code)) {
                problems.push(format!("{}:{number}: use `stead_sys::escape::{name}`", source.path));
            }
        }
    }
    assert_none(&problems);
}
