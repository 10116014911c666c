//! Source files, byte spans, and their resolution to lines and columns.
//! Pure: no I/O, clock or randomness.

use std::rc::Rc;

use unicode_segmentation::UnicodeSegmentation as _;

/// A job file or variable file.
#[derive(Debug, Clone)]
pub struct Source {
    /// Name used in errors, usually the path as typed.
    pub name: String,
    /// Raw content.
    pub bytes: Vec<u8>,
}

impl Source {
    /// Creates a source with the given name and content.
    pub fn new(name: impl Into<String>, bytes: impl Into<Vec<u8>>) -> Self {
        Self { name: name.into(), bytes: bytes.into() }
    }
}

/// Index of a file in the `SourceMap`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FileId(u32);

/// Byte range in one source file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Span {
    pub file: FileId,
    pub start: u32,
    /// Exclusive.
    pub end: u32,
}

impl Span {
    /// Returns the span from the start of `self` to the end of `other`.
    #[must_use]
    pub(crate) fn to(self, other: Self) -> Self {
        Self { end: other.end.max(self.start), ..self }
    }

    /// Returns the empty span at the start of `self`.
    #[must_use]
    pub(crate) fn at_start(self) -> Self {
        Self { end: self.start, ..self }
    }
}

/// Line and column in a source file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    /// Line, starting at 1.
    pub line: usize,
    /// Column in grapheme clusters, starting at 1.
    pub column: usize,
}

#[derive(Debug)]
struct SourceFile {
    name: String,
    text: String,
}

/// All source files of one parse, for resolving spans.
#[derive(Debug, Default)]
pub(crate) struct SourceMap(Vec<Rc<SourceFile>>);

impl SourceMap {
    /// Stores a file and returns the ID for its spans.
    pub(crate) fn add(&mut self, name: &str, text: &str) -> FileId {
        let id = FileId(u32::try_from(self.0.len()).unwrap_or(u32::MAX));
        self.0.push(Rc::new(SourceFile { name: name.to_owned(), text: text.to_owned() }));
        id
    }

    fn get(&self, file: FileId) -> Option<&SourceFile> {
        self.0.get(usize::try_from(file.0).ok()?).map(Rc::as_ref)
    }

    /// Resolves a span to its file, line and column.
    pub(crate) fn locate(&self, span: Span) -> SourceLocation {
        let Some(file) = self.get(span.file) else {
            return SourceLocation::unknown();
        };
        let start = position(&file.text, span.start as usize);
        let end = position(&file.text, span.end as usize);
        let line = file.text.lines().nth(start.line - 1).unwrap_or("").to_owned();
        SourceLocation { file: base_name(&file.name).to_owned(), start, end, line }
    }
}

/// Resolved span, with its source line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceLocation {
    /// Base name of the file.
    pub file: String,
    /// Position of the first character.
    pub start: Position,
    /// Position just past the last character.
    pub end: Position,
    /// Full text of the line on which the span starts.
    pub line: String,
}

impl SourceLocation {
    fn unknown() -> Self {
        let none = Position { line: 0, column: 0 };
        Self { file: String::new(), start: none, end: none, line: String::new() }
    }
}

impl std::fmt::Display for SourceLocation {
    /// Uses Nomad's format: `file:line,column-column`, or `file:line,column-line,column` across
    /// lines.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{},{}-", self.file, self.start.line, self.start.column)?;
        if self.end.line != self.start.line {
            write!(f, "{},", self.end.line)?;
        }
        write!(f, "{}", self.end.column)
    }
}

fn base_name(path: &str) -> &str {
    if path.starts_with('<') { path } else { path.rsplit('/').next().unwrap_or(path) }
}

fn position(text: &str, offset: usize) -> Position {
    let mut offset = offset.min(text.len());
    while !text.is_char_boundary(offset) {
        offset -= 1;
    }
    let before = &text[..offset];
    let line_start = before.rfind('\n').map_or(0, |at| at + 1);
    Position {
        line: before.matches('\n').count() + 1,
        column: before[line_start..].graphemes(true).count() + 1,
    }
}
