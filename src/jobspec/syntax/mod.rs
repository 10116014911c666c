//! Parses HCL's native syntax into a syntax tree. It has no knowledge of jobs and evaluates
//! nothing. Pure: no I/O, clock or randomness.

pub(crate) mod ast;
mod expression;
mod literal;
mod parser;
pub(crate) mod scan;
mod template;
pub(crate) mod token;
pub(crate) mod walk;

pub(crate) use ast::{
    Attribute, Block, Body, Expression, Name, Node, ObjectKey, Operator, Part, Step,
};
use parser::Parser;
pub(crate) use scan::Input;

use super::error::Diagnostics;

/// Parses a file. Returns `None` after reporting an error that leaves no tree.
pub(crate) fn file(input: Input<'_>, diagnostics: &mut Diagnostics) -> Option<Body> {
    let tokens = scan::code(input, diagnostics)?;
    Parser::new(input, &tokens, diagnostics).file().ok()
}

/// Parses a single expression.
pub(crate) fn expression(input: Input<'_>, diagnostics: &mut Diagnostics) -> Option<Expression> {
    let tokens = scan::code(input, diagnostics)?;
    Parser::new(input, &tokens, diagnostics).whole_expression().ok()
}

/// Parses a template without surrounding quotes.
pub(crate) fn template(input: Input<'_>, diagnostics: &mut Diagnostics) -> Option<Expression> {
    let tokens = scan::template(input, diagnostics)?;
    Parser::new(input, &tokens, diagnostics).bare_template().ok()
}

/// Returns whether `text` is a valid identifier.
pub(crate) fn is_name(text: &str) -> bool {
    text.starts_with(scan::starts_name) && text.chars().all(scan::continues_name)
}
