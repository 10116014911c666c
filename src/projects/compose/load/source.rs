//! The text of a YAML file, and its syntax errors.
//!
//! Compose's parser accepts some text that YAML 1.2 forbids. Such text gets the missing spaces or
//! quotes here, which changes no value. Locations refer to the original text.

use std::collections::BTreeMap;
use std::sync::Arc;

use saphyr_parser::{Marker, Parser, ScanError};

use super::context::Context;
use crate::{Diagnostic, Location};

/// Spaces that are added to a continuation line that is not indented enough.
const PADDING: usize = 128;
const NO_BREAK_SPACE: char = '\u{a0}';

/// Valid YAML.
pub(super) struct Source {
    pub text: String,
    /// The location of the whole file.
    pub file: Location,
    /// The column and length of each insertion, by line and in the order of insertion.
    insertions: BTreeMap<usize, Vec<(usize, usize)>>,
    /// The first line that was indented.
    first_padded: Option<usize>,
    /// The line and column after the last line, if that has text and no line break.
    unterminated_end: Option<(usize, usize)>,
}

impl Source {
    pub(super) fn new(
        cx: &mut Context<'_>,
        text: &str,
        file: &Location,
    ) -> Result<Self, Diagnostic> {
        // YAML also ends a line at a lone CR. A repair must count lines as the parser does.
        let text = text.replace("\r\n", "\n").replace('\r', "\n");
        if let Some(index) = text.lines().position(has_no_break_separator) {
            let at = Location { line: index + 1, column: 1, ..file.clone() };
            let message = "the line has a no-break space, which YAML reads as text";
            let hint = "replace each U+00A0 in the file with a space";
            cx.report(Diagnostic::warning(&at, message).with_hint(hint));
        }
        let mut source = Self {
            text: text.clone(),
            file: file.clone(),
            insertions: BTreeMap::new(),
            first_padded: None,
            unterminated_end: (text.split('\n').enumerate().last())
                .filter(|(_, line)| !line.trim().is_empty())
                .map(|(index, line)| (index + 1, line.chars().count())),
        };
        loop {
            let Some(error) = Parser::new_from_str(&source.text).find_map(Result::err) else {
                return Ok(source);
            };
            // Each attempt parses the text again, so the limit on memory also bounds the time.
            if cx.spend(source.text.len() * 4, file).is_err() || source.repair(&error).is_none() {
                return Err(source.error(&error));
            }
        }
    }

    pub(super) fn locate(&self, marker: &Marker) -> Location {
        let insertions = self.insertions.get(&marker.line()).into_iter().flatten();
        let column = insertions.rev().fold(marker.col(), |column, (at, length)| {
            column.saturating_sub(*length).max(column.min(*at))
        });
        Location { file: Arc::clone(&self.file.file), line: marker.line(), column: column + 1 }
    }

    /// Whether `marker` is at the end of a last line that has text and no line break.
    pub(super) fn is_unterminated_end(&self, marker: &Marker) -> bool {
        self.unterminated_end == Some((marker.line(), marker.col()))
    }

    pub(super) fn error(&self, error: &ScanError) -> Diagnostic {
        let mut location = self.locate(error.marker());
        let mut lines = self.text.lines().skip(location.line.saturating_sub(1));
        let has_tab = |line: &str| line.trim_start_matches(' ').starts_with('\t');
        let hint = if error.info().contains("tab") {
            // The parser may point to the value before the tab.
            if let Some(offset) = lines.position(has_tab) {
                location = Location { line: location.line + offset, column: 1, ..location };
            }
            "indent with spaces, not tabs".to_owned()
        } else if let Some(line) = self.first_padded {
            format!("check that the quotes and brackets before line {line} are closed")
        } else if error.info().contains("unknown anchor") {
            "define the anchor earlier in the file, or quote a value that starts with `*`"
                .to_owned()
        } else if error.info().contains("escape") {
            "write `\\\\` for a backslash, or use single quotes".to_owned()
        } else if lines.next().is_some_and(|line| line.starts_with("```")) {
            "remove the Markdown code fence".to_owned()
        } else {
            "check the indentation, and quote values that contain `: ` or start with a symbol"
                .to_owned()
        };
        Diagnostic::error(&location, format!("invalid YAML: {}", error.info())).with_hint(hint)
    }

    /// Removes the cause of an error that Compose does not have. Returns `None` for other errors.
    fn repair(&mut self, error: &ScanError) -> Option<()> {
        let (line, column) = (error.marker().line(), error.marker().col());
        match error.info() {
            // A continuation line of brackets or quotes may have any indentation.
            "invalid indentation" | "invalid indentation in flow construct" => self.pad(line),
            "invalid indentation in quoted scalar" => {
                let is_shallow =
                    |text: &str| text.find(|c| c != ' ').is_some_and(|at| at <= column);
                let offset = self.text.lines().skip(line).position(is_shallow)?;
                self.pad(line + offset + 1)
            }
            "comments must be separated from other tokens by whitespace"
            | "':' must be followed by a valid YAML whitespace" => self.insert(line, column, " "),
            // As in `[wget, -O, -, URL]`.
            "plain scalar cannot start with '-' followed by ,[]{}" => {
                let (before, after) = self.text.split_at(self.offset(line, column)?);
                if !after.starts_with('-') {
                    None
                } else if before.trim_end().ends_with(['[', '{', ',', ':']) {
                    self.insert(line, column + 1, "'")?;
                    self.insert(line, column, "'")
                } else {
                    self.insert(line, column + 1, " ")
                }
            }
            _ => None,
        }
    }

    fn pad(&mut self, line: usize) -> Option<()> {
        self.first_padded.get_or_insert(line);
        self.insert(line, 0, &" ".repeat(PADDING))
    }

    fn insert(&mut self, line: usize, column: usize, ascii: &str) -> Option<()> {
        let offset = self.offset(line, column)?;
        self.text.insert_str(offset, ascii);
        self.insertions.entry(line).or_default().push((column, ascii.len()));
        Some(())
    }

    /// Returns the byte offset of a character. Lines start at 1, and columns at 0.
    fn offset(&self, line: usize, column: usize) -> Option<usize> {
        let mut lines = self.text.split_inclusive('\n');
        let start: usize = lines.by_ref().take(line.checked_sub(1)?).map(str::len).sum();
        Some(start + lines.next()?.char_indices().nth(column)?.0)
    }
}

/// Whether a no-break space is in place of the indentation, or of the space after a dash or a key.
fn has_no_break_separator(line: &str) -> bool {
    let text = line.trim_start_matches([' ', '-']);
    let value = text.split_once(':').filter(|(key, _)| !key.contains(['#', '=', '"', '\'']));
    text.starts_with(NO_BREAK_SPACE)
        || value.is_some_and(|(_, rest)| rest.starts_with(NO_BREAK_SPACE))
}
