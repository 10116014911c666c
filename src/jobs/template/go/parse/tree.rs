//! The template syntax tree. Pure: no I/O, clock or randomness.

use super::super::error::Span;
use super::super::value::Text;
use super::literal::Number;

/// A node of a template.
#[derive(Debug)]
pub(in crate::go) enum Node {
    Text(Span),
    Action(Pipeline),
    If(Branch),
    With(Branch),
    Range(Branch),
    /// Invocation of another template with the value of a pipeline.
    Template(Span, Text, Option<Pipeline>),
    Break,
    Continue,
}

/// `{{if a}}…{{else}}…{{end}}`
#[derive(Debug)]
pub(in crate::go) struct Branch {
    pub pipeline: Pipeline,
    pub body: Vec<Node>,
    pub otherwise: Vec<Node>,
}

/// `$x := a | b c`
#[derive(Debug)]
pub(in crate::go) struct Pipeline {
    pub variables: Vec<String>,
    /// Whether the variables are assigned (`=`) rather than declared (`:=`).
    pub assigns: bool,
    pub commands: Vec<Command>,
}

/// A command such as `f a b`, with at least one operand.
#[derive(Debug)]
pub(in crate::go) struct Command {
    pub span: Span,
    pub first: Operand,
    pub arguments: Vec<Operand>,
}

/// A term with its source span.
#[derive(Debug)]
pub(in crate::go) struct Operand {
    pub span: Span,
    pub term: Term,
}

/// The kind and content of an operand.
#[derive(Debug)]
pub(in crate::go) enum Term {
    Nil,
    Dot,
    Bool(bool),
    Number(Number),
    Text(Text),
    Function(String),
    /// `.a.b`
    Field(Vec<String>),
    /// `$x.a.b`
    Variable(String, Vec<String>),
    /// `(a b)`
    Pipeline(Box<Pipeline>),
    /// `(a b).c.d`
    Chain(Box<Operand>, Vec<String>),
}
