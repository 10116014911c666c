//! Lowers the tree of `hcl-rs` into the syntax tree that the evaluator and the decoder use.
//!
//! The spans of `hcl-rs` refer to the text that the pre-pass rewrote, so names, numbers and literal
//! text are read from the source. Recursion is bounded by the limits of `hcl-rs`: 64 levels of
//! nesting and 128 chained operators.
//!
//! Pure: no I/O, clock or randomness.

mod expression;
mod template;
mod traversal;

use std::ops::Range;

use hcl::edit::structure::{self, BlockLabel, Structure};

use super::ast::{Attribute, Block, Body, Expression, Name, Node};
use super::rewritten::Rewritten;
use super::{Input, ParseResult, errors};
use crate::source::Span;

/// Maximum height of an expression, which bounds the recursion of evaluating and dropping it.
const MAX_HEIGHT: u16 = 250;

#[derive(Debug)]
pub(super) struct Lowerer<'a> {
    pub input: Input<'a>,
    pub rewritten: &'a Rewritten,
}

/// Returns a node's range in the rewritten text. Every parsed node has one.
fn range(node: &impl hcl::edit::Span) -> Range<usize> {
    node.span().unwrap_or_default()
}

/// Builds an expression, unless the tree would become too high.
fn build(span: Span, node: Node) -> ParseResult<Expression> {
    let height = 1 + node.child_height();
    if height > MAX_HEIGHT {
        return Err(errors::TOO_HIGH.at(span));
    }
    Ok(Expression { node, span, height })
}

impl Lowerer<'_> {
    /// Maps a range of the rewritten text to the source.
    fn map(&self, range: Range<usize>) -> Span {
        let source = |offset| self.rewritten.source_offset(offset);
        self.input.span(source(range.start), source(range.end))
    }

    fn span(&self, node: &impl hcl::edit::Span) -> Span {
        self.map(range(node))
    }

    fn name(&self, node: &impl hcl::edit::Span) -> Name {
        let span = self.span(node);
        Name { text: self.input.slice(span).into(), span }
    }

    /// Returns the span of the first `bracket` from a rewritten offset on. `hcl-rs` has no spans
    /// for brackets, but strings and comments are blanked, so a search finds the right one.
    fn bracket_after(&self, offset: usize, bracket: char) -> Span {
        let rest = self.rewritten.text().get(offset..).unwrap_or_default();
        let at = offset + rest.find(bracket).unwrap_or(0);
        self.map(at..at + 1)
    }

    /// Lowers a body. `missing` is the location at which missing items are reported.
    pub(super) fn body(&self, body: &structure::Body, missing: Span) -> ParseResult<Body> {
        let mut lowered = Body::empty(missing);
        for structure in body {
            match structure {
                Structure::Attribute(attribute) => lowered.attributes.push(Attribute {
                    name: self.name(&attribute.key),
                    value: self.expression(&attribute.value)?,
                }),
                Structure::Block(block) => lowered.blocks.push(self.block(block)?),
            }
        }
        Ok(lowered)
    }

    fn block(&self, block: &structure::Block) -> ParseResult<Block> {
        let labels = block.labels.iter().map(|label| self.label(label));
        let open = self.bracket_after(range(&block.ident).end, '{');
        Ok(Block {
            kind: self.name(&block.ident),
            labels: labels.collect::<ParseResult<_>>()?,
            open,
            body: self.body(&block.body, open.at_start())?,
        })
    }

    fn label(&self, label: &BlockLabel) -> ParseResult<Name> {
        match label {
            BlockLabel::Ident(_) => Ok(self.name(label)),
            BlockLabel::String(_) => {
                let span = self.span(label);
                Ok(Name { text: self.plain_string(span)?.into(), span })
            }
        }
    }
}
