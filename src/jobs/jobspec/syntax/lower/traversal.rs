//! Lowers attribute access, indexing and splats.
//!
//! `hcl-rs` returns a flat list of operators of any length, so this module does not recurse on it.
//!
//! Pure: no I/O, clock or randomness.

use hcl::edit::expr::{Traversal, TraversalOperator};

use super::{Lowerer, build};
use crate::source::Span;
use crate::syntax::ast::{Expression, Name, Node, Step};
use crate::syntax::{ParseResult, errors};
use crate::value::Value;

/// A splat whose per-element expression is still being built.
struct OpenSplat {
    source: Expression,
    marker: Span,
    /// `.*` applies only to the dotted steps that follow it, and `[*]` to all steps.
    is_attribute_only: bool,
}

impl Lowerer<'_> {
    pub(super) fn traversal(&self, traversal: &Traversal) -> ParseResult<Expression> {
        let mut current = self.expression(&traversal.expr)?;
        let mut splats: Vec<OpenSplat> = Vec::new();
        for operator in &traversal.operators {
            let span = self.span(operator);
            let is_dotted = self.input.slice(span).starts_with('.');
            if let Some(splat) = splats.pop_if(|splat| splat.is_attribute_only && !is_dotted) {
                current = close(splat, current)?;
            }
            current = match operator.value() {
                TraversalOperator::GetAttr(name) => {
                    let name = Name { text: name.as_str().into(), span };
                    step(current, Step::Attribute(name), span)?
                }
                TraversalOperator::LegacyIndex(_) => {
                    let text = self.input.slice(span);
                    let digits = text.rsplit(|c: char| !c.is_ascii_digit()).next().unwrap_or(text);
                    let index = digits.parse().map_err(|_| errors::LEGACY_INDEX.at(span))?;
                    step(current, Step::Index(Value::count(index), span), span)?
                }
                TraversalOperator::Index(key) => {
                    self.index(current, self.expression(key)?, span)?
                }
                TraversalOperator::AttrSplat(_) | TraversalOperator::FullSplat(_) => {
                    if splats.last().is_some_and(|splat| splat.is_attribute_only) {
                        return Err(errors::NESTED_SPLAT.at(span));
                    }
                    let source = self.with_text(current);
                    splats.push(OpenSplat { source, marker: span, is_attribute_only: is_dotted });
                    build(span, Node::Element)?
                }
            };
        }
        splats.into_iter().try_rfold(self.with_text(current), |each, splat| close(splat, each))
    }

    fn index(
        &self,
        source: Expression,
        key: Expression,
        brackets: Span,
    ) -> ParseResult<Expression> {
        if let Node::Literal(value @ (Value::Number(_) | Value::String(_))) = key.node {
            return step(source, Step::Index(value, brackets), brackets);
        }
        let span = source.span.to(brackets);
        let (collection, key) = (Box::new(self.with_text(source)), Box::new(key));
        build(span, Node::Index { collection, key, brackets })
    }

    /// Sets the source text of a traversal that has all its steps. Doing so at each step would take
    /// quadratic time.
    fn with_text(&self, mut expression: Expression) -> Expression {
        if let Node::Traversal { text, .. } = &mut expression.node {
            *text = self.input.slice(expression.span).into();
        }
        expression
    }
}

/// Appends a step with a literal key, which ends at `end`.
fn step(mut source: Expression, step: Step, end: Span) -> ParseResult<Expression> {
    let span = source.span.to(end);
    if let Node::Traversal { steps, .. } | Node::Relative { steps, .. } = &mut source.node {
        steps.push(step);
        return Ok(Expression { span, ..source });
    }
    build(span, Node::Relative { source: Box::new(source), steps: vec![step] })
}

fn close(OpenSplat { source, marker, .. }: OpenSplat, each: Expression) -> ParseResult<Expression> {
    let span = source.span.to(each.span);
    build(span, Node::Splat { source: Box::new(source), each: Box::new(each), marker })
}
