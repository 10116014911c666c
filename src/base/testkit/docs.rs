//! Reads the repository's Markdown pages for the tests that check and run their examples.
//!
//! Understands only the subset that the pages use: `#` headings, fenced code blocks and top-level
//! numbered lists.

use std::path::{Path, PathBuf};

/// A Markdown file, split at its headings.
#[derive(Debug)]
pub struct Page {
    /// Path relative to the repository root.
    pub path: String,
    /// The sections in order. Subsections are separate entries.
    pub sections: Vec<Section>,
}

/// A heading and the content up to the next heading of any level.
#[derive(Debug, Default)]
pub struct Section {
    /// Text of the heading.
    pub heading: String,
    /// The lines outside code blocks.
    pub prose: String,
    /// All code blocks, including those of the steps.
    pub blocks: Vec<Block>,
    /// Items of the numbered list.
    pub steps: Vec<Step>,
}

/// One item of a numbered procedure.
#[derive(Debug)]
pub struct Step {
    /// Hosts named by an opening such as "On `server2` and `server3`,".
    pub hosts: Vec<String>,
    /// Code blocks indented under the item.
    pub blocks: Vec<Block>,
}

/// A fenced code block without its indentation.
#[derive(Debug, Clone)]
pub struct Block {
    /// Info string of the fence, such as `sh`.
    pub language: String,
    /// The content, with a newline after each line.
    pub text: String,
}

/// Returns the repository root.
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..")
}

/// Returns the README, the changelog and every page under `docs/`.
pub fn pages() -> Vec<Page> {
    let mut paths = markdown_files("docs");
    paths.sort();
    paths.extend(["README.md", "CHANGELOG.md"].map(str::to_owned));
    paths.iter().map(|path| Page::read(path)).collect()
}

/// Returns the Markdown files in `dir` and its subdirectories, relative to the repository root.
fn markdown_files(dir: &str) -> Vec<String> {
    let entries = std::fs::read_dir(root().join(dir));
    let mut paths = Vec::new();
    for entry in entries.unwrap_or_else(|error| panic!("failed to read {dir}: {error}")) {
        let entry = entry.unwrap_or_else(|error| panic!("failed to read {dir}: {error}"));
        let path = format!("{dir}/{}", entry.file_name().display());
        if entry.path().is_dir() {
            paths.extend(markdown_files(&path));
        } else if entry.path().extension().is_some_and(|extension| extension == "md") {
            paths.push(path);
        }
    }
    paths
}

/// Returns the contents of the inline code spans in `text`.
pub fn code_spans(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

impl Page {
    /// Reads the page at `path`, relative to the repository root.
    pub fn read(path: &str) -> Self {
        let text = std::fs::read_to_string(root().join(path));
        Self::parse(path, &text.unwrap_or_else(|error| panic!("failed to read {path}: {error}")))
    }

    fn parse(path: &str, text: &str) -> Self {
        let (mut sections, mut section) = (Vec::new(), Section::default());
        let mut lines = text.lines();
        while let Some(line) = lines.next() {
            if let Some((indent, language)) = fence(line) {
                let body = lines.by_ref().take_while(|line| fence(line).is_none());
                let body = body.flat_map(|line| [line.get(indent..).unwrap_or_default(), "\n"]);
                let block = Block { language: language.to_owned(), text: body.collect() };
                if let Some(step) = section.steps.last_mut().filter(|_| indent > 0) {
                    step.blocks.push(block.clone());
                }
                section.blocks.push(block);
            } else if line.starts_with('#') {
                let heading = line.trim_start_matches('#').trim().to_owned();
                let next = Section { heading, ..Section::default() };
                sections.push(std::mem::replace(&mut section, next));
            } else {
                section.steps.extend(step(line));
                section.prose.extend([line, "\n"]);
            }
        }
        sections.push(section);
        Self { path: path.to_owned(), sections }
    }

    /// Returns the section with this heading, and panics if there is none.
    pub fn section(&self, heading: &str) -> &Section {
        let found = self.sections.iter().find(|section| section.heading == heading);
        found.unwrap_or_else(|| panic!("{} has no section {heading:?}", self.path))
    }

    /// Returns the code blocks of all sections.
    pub fn blocks(&self) -> impl Iterator<Item = &Block> {
        self.sections.iter().flat_map(|section| &section.blocks)
    }
}

impl Block {
    /// Returns the comment on the first line. For HCL, that is a file name, "In a task" or "In a
    /// group".
    pub fn title(&self) -> Option<&str> {
        self.text.lines().next()?.strip_prefix("# ")
    }
}

/// Returns the indentation and info string of a fence line.
fn fence(line: &str) -> Option<(usize, &str)> {
    let trimmed = line.trim_start();
    Some((line.len() - trimmed.len(), trimmed.strip_prefix("```")?))
}

fn step(line: &str) -> Option<Step> {
    let (number, text) = line.split_once(". ")?;
    number.parse::<u8>().ok()?;
    let opening = text.strip_prefix("On ").and_then(|rest| rest.split(',').next());
    let hosts = code_spans(opening.unwrap_or_default()).map(str::to_owned).collect();
    Some(Step { hosts, blocks: Vec::new() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_own_the_blocks_indented_under_them() {
        let text = "## Grow\n\n1. On `a` and `b`, run `x`.\n\n   ```sh\n   # note\n\n   x\n   ```\n\n\
                    2. Wait.\n\n```sh\ny\n```\n## Next\n";
        let page = Page::parse("page.md", text);
        let section = page.section("Grow");
        let [first, second] = section.steps.as_slice() else { panic!("{section:?}") };
        assert_eq!(first.hosts, ["a", "b"]);
        assert_eq!(first.blocks[0].text, "# note\n\nx\n");
        assert!(second.hosts.is_empty() && second.blocks.is_empty());
        assert_eq!(section.blocks.len(), 2);
        assert!(page.section("Next").blocks.is_empty());
    }
}
