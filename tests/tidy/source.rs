//! Reads the repository's files and separates production code from test code.

use std::fs;
use std::path::Path;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

/// A file of the repository.
pub(crate) struct Source {
    /// Relative to the repository root.
    pub(crate) path: String,
    pub(crate) text: String,
}

impl Source {
    pub(crate) fn read(path: &str) -> Self {
        let text = fs::read_to_string(Path::new(ROOT).join(path)).unwrap();
        Self { path: path.to_owned(), text }
    }

    /// Returns the files below `dir` whose names end with `suffix`, sorted by path.
    pub(crate) fn below(dir: &str, suffix: &str) -> Vec<Self> {
        let mut found = Vec::new();
        for entry in fs::read_dir(Path::new(ROOT).join(dir)).unwrap().map(Result::unwrap) {
            let path = format!("{dir}/{}", entry.file_name().to_string_lossy());
            if entry.path().is_dir() && entry.file_name() != "node_modules" {
                found.extend(Self::below(&path, suffix));
            } else if path.ends_with(suffix) {
                found.push(Self::read(&path));
            }
        }
        found.sort_by(|a, b| a.path.cmp(&b.path));
        found
    }

    /// Returns the Rust files below `src/` that are not test files.
    pub(crate) fn production() -> Vec<Self> {
        Self::below("src", ".rs").into_iter().filter(|source| !source.is_test()).collect()
    }

    pub(crate) fn is_test(&self) -> bool {
        !self.path.starts_with("src/")
            || self.path.ends_with("/tests.rs")
            || self.path.contains("/tests/")
    }

    /// Returns the numbered lines outside `#[cfg(test)]` items. Relies on rustfmt's layout: an
    /// item ends on a line with the indentation of its attribute.
    pub(crate) fn production_lines(&self) -> impl Iterator<Item = (usize, &str)> {
        let (mut test_item_indent, mut in_raw_string) = (None, false);
        (1..).zip(self.text.lines()).filter(move |(_, line)| {
            let indent = line.len() - line.trim_start().len();
            let ends_item = !in_raw_string
                && !line.trim_start().starts_with("//")
                && line.ends_with([';', '}', ',']);
            if line.contains("r#\"") != line.contains("\"#") {
                in_raw_string = line.contains("r#\"");
            }
            match test_item_indent {
                None if line.trim() == "#[cfg(test)]" => test_item_indent = Some(indent),
                None => return true,
                Some(start) if start == indent && ends_item => test_item_indent = None,
                Some(_) => {}
            }
            false
        })
    }

    /// Returns the numbered production lines without comments.
    pub(crate) fn code(&self) -> impl Iterator<Item = (usize, &str)> {
        self.production_lines()
            .filter(|(_, line)| !line.trim_start().starts_with("//"))
            .map(|(number, line)| (number, line.split(" // ").next().unwrap_or(line)))
    }
}

/// Whether `code` uses `name` as the first segment of a path, or as a macro.
pub(crate) fn uses_crate(code: &str, name: &str) -> bool {
    code.match_indices(name).any(|(at, _)| {
        let before = code[..at].strip_suffix(" ::").unwrap_or(&code[..at]).chars().next_back();
        let after = &code[at + name.len()..];
        !before.is_some_and(|c| c.is_alphanumeric() || "_:\"".contains(c))
            && ["::", ";", "!"].iter().any(|next| after.starts_with(next))
    })
}

#[test]
fn code_after_a_test_item_is_production_code() {
    let text = "#[cfg(test)]\nmod tests;\nfn a() {\n    #[cfg(test)]\n    if x {\n        y();\n    \
                }\n    z();\n}\n#[cfg(test)]\nfn b(\n    c: u8,\n) {\n}\nfn d() {}\n";
    let source = Source { path: "src/x.rs".to_owned(), text: text.to_owned() };
    let numbers: Vec<usize> = source.code().map(|(number, _)| number).collect();
    assert_eq!(numbers, [3, 8, 9, 15]);
}
