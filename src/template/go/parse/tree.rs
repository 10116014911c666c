//! ◆ The tree of a template.

use super::super::error::Span;
use super::super::value::Text;
use super::literal::Number;

/// A piece of a template.
#[derive(Debug)]
pub(in crate::go) enum Node {
    Text(Span),
    Action(Pipeline),
    If(Branch),
    With(Branch),
    Range(Branch),
    /// Another template, run with the value of a pipeline.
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
    /// Whether the variables exist already.
    pub assigns: bool,
    pub commands: Vec<Command>,
}

/// `f a b`: at least one operand.
#[derive(Debug)]
pub(in crate::go) struct Command {
    pub span: Span,
    pub first: Operand,
    pub arguments: Vec<Operand>,
}

/// Something with a value.
#[derive(Debug)]
pub(in crate::go) struct Operand {
    pub span: Span,
    pub term: Term,
}

/// What an operand is.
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
