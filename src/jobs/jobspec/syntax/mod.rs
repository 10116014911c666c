//! Parses HCL's native syntax with `hcl-rs`, and lowers its tree into the one in `ast`.
//!
//! ```text
//! source ──prepass──▶ rewritten text ──hcl::edit──▶ its tree ──lower──▶ our tree
//! ```
//!
//! The pre-pass enforces limits and works around the forms that `hcl-rs` gets wrong. Lowering maps
//! spans back to the source and re-reads literals from there. This module has no knowledge of jobs
//! and evaluates nothing. Parsing stops at the first syntax error.
//!
//! Pure: no I/O, clock or randomness.

pub(super) mod ast;
mod errors;
pub(super) mod hcl1;
pub(super) mod lexeme;
mod lower;
mod prepass;
mod rewritten;
pub(super) mod walk;

use hcl::edit::parser;

pub(super) use ast::{
    Attribute, Block, Body, Expression, Name, Node, ObjectKey, Operator, Part, Step,
};

use super::error::{Diagnostics, RawDiagnostic};
use super::source::{FileId, Span};
use lexeme::Lexeme;
use lower::Lowerer;
use prepass::Root;

type ParseResult<T> = Result<T, RawDiagnostic>;

/// Text to parse, and its position in a source file.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Input<'a> {
    pub text: &'a str,
    pub file: FileId,
    /// Offset of `text` in the file.
    pub base: u32,
}

impl<'a> Input<'a> {
    /// Returns the span of a byte range of the text.
    pub(crate) fn span(&self, start: usize, end: usize) -> Span {
        let at = |offset| self.base.saturating_add(u32::try_from(offset).unwrap_or(u32::MAX));
        Span { file: self.file, start: at(start), end: at(end) }
    }

    /// Returns the text of a span.
    pub(crate) fn slice(&self, span: Span) -> &'a str {
        let at = |offset: u32| offset.saturating_sub(self.base) as usize;
        self.text.get(at(span.start)..at(span.end)).unwrap_or("")
    }
}

/// Parses a file. Returns `None` after reporting an error.
pub(super) fn file(input: Input<'_>, diagnostics: &mut Diagnostics) -> Option<Body> {
    let lower = |lowerer: &Lowerer<'_>, body: &_| lowerer.body(body, input.span(0, 0));
    parse(input, Root::Body, parser::parse_body, lower).map_err(|e| diagnostics.push(e)).ok()
}

/// Parses a single expression, in which newlines are insignificant.
pub(super) fn expression(input: Input<'_>, diagnostics: &mut Diagnostics) -> Option<Expression> {
    let lower = |lowerer: &Lowerer<'_>, expression: &_| lowerer.root_expression(expression);
    parse(input, Root::Expression, parser::parse_expr, lower).map_err(|e| diagnostics.push(e)).ok()
}

/// Parses a template without surrounding quotes: a string of HCL's JSON syntax.
pub(super) fn template(input: Input<'_>, diagnostics: &mut Diagnostics) -> Option<Expression> {
    let lower = |lowerer: &Lowerer<'_>, template: &_| lowerer.bare_template(template);
    parse(input, Root::Template, parser::parse_template, lower)
        .map_err(|e| diagnostics.push(e))
        .ok()
}

/// Returns the lexemes of a file, comments included, for the formatter.
pub(super) fn lexemes(input: Input<'_>, diagnostics: &mut Diagnostics) -> Option<Vec<Lexeme>> {
    let prepared = prepass::run(input, Root::Body).map_err(|e| diagnostics.push(e)).ok()?;
    Some(prepared.lexemes)
}

/// Returns whether `text` is a valid identifier.
pub(super) fn is_name(text: &str) -> bool {
    hcl::edit::Ident::try_new(text).is_ok()
}

fn parse<Tree, Lowered>(
    input: Input<'_>,
    root: Root,
    parser: fn(&str) -> Result<Tree, parser::Error>,
    lower: impl FnOnce(&Lowerer<'_>, &Tree) -> ParseResult<Lowered>,
) -> ParseResult<Lowered> {
    let prepared = prepass::run(input, root)?;
    let tree = parser(prepared.rewritten.text())
        .map_err(|error| errors::from_parser(&error, input, &prepared))?;
    // Reported last: a missing brace usually shows earlier, as another syntax error near its cause.
    if let Some(open) = prepared.unclosed_block {
        return Err(errors::UNCLOSED_BLOCK.at(open));
    }
    lower(&Lowerer { input, rewritten: &prepared.rewritten }, &tree)
}
