//! Finds the functions that a template calls, without executing it.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use super::parse::Template;
use super::parse::tree::{Command, Node, Operand, Pipeline, Term};

/// A function call in a template's text.
#[derive(Debug)]
pub(crate) struct CallSite<'a> {
    pub function: &'a str,
    /// The arguments, including a piped one.
    pub arguments: Vec<Argument<'a>>,
    /// Whether the call is in an `if` or `else` branch, or after the first argument of `and` or
    /// `or`.
    pub is_conditional: bool,
}

/// An argument, as far as the text shows it.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Argument<'a> {
    /// A string constant.
    Literal(&'a [u8]),
    /// Any other value, with the bytes that it is known to start with.
    Computed(&'a [u8]),
}

impl Template {
    /// Returns the functions that a render calls when its data exists. Conditional calls are left
    /// out.
    pub(crate) fn called_functions(&self) -> BTreeSet<&str> {
        let calls = self.calls().into_iter().filter(|call| !call.is_conditional);
        calls.map(|call| call.function).collect()
    }

    /// Returns all calls, except those in definitions that nothing invokes.
    pub(crate) fn calls(&self) -> Vec<CallSite<'_>> {
        let mut walk = Walk { calls: Vec::new(), invoked: vec![(self.name.as_bytes(), false)] };
        let mut visited = BTreeSet::new();
        while let Some((name, is_conditional)) = walk.invoked.pop() {
            if let Some(nodes) = self.trees.get(name)
                && visited.insert((name, is_conditional))
            {
                walk.nodes(nodes, is_conditional);
            }
        }
        walk.calls
    }
}

/// A traversal. The parser's nesting limit bounds its recursion.
struct Walk<'a> {
    calls: Vec<CallSite<'a>>,
    /// Names of the templates that remain to be visited, and whether their use is conditional.
    invoked: Vec<(&'a [u8], bool)>,
}

impl<'a> Walk<'a> {
    fn nodes(&mut self, nodes: &'a [Node], is_conditional: bool) {
        for node in nodes {
            match node {
                Node::Text(_) | Node::Break | Node::Continue => {}
                Node::Action(pipeline) => {
                    self.pipeline(pipeline, is_conditional);
                }
                Node::If(branch) | Node::With(branch) | Node::Range(branch) => {
                    self.pipeline(&branch.pipeline, is_conditional);
                    self.nodes(&branch.body, is_conditional || matches!(node, Node::If(_)));
                    self.nodes(&branch.otherwise, true);
                }
                Node::Template(_, name, argument) => {
                    self.invoked.push((&name[..], is_conditional));
                    if let Some(argument) = argument {
                        self.pipeline(argument, is_conditional);
                    }
                }
            }
        }
    }

    /// Visits a pipeline and returns its result.
    fn pipeline(&mut self, pipeline: &'a Pipeline, is_conditional: bool) -> Argument<'a> {
        let mut piped = None;
        for command in &pipeline.commands {
            piped = Some(self.command(command, piped, is_conditional));
        }
        piped.unwrap_or(Argument::Computed(&[]))
    }

    fn command(
        &mut self,
        command: &'a Command,
        piped: Option<Argument<'a>>,
        is_conditional: bool,
    ) -> Argument<'a> {
        let Term::Function(function) = &command.first.term else {
            for argument in &command.arguments {
                self.operand(argument, is_conditional);
            }
            return self.operand(&command.first, is_conditional);
        };
        let is_lazy = matches!(function.as_str(), "and" | "or");
        let mut arguments = Vec::new();
        for (at, argument) in command.arguments.iter().enumerate() {
            arguments.push(self.operand(argument, is_conditional || (is_lazy && at > 0)));
        }
        arguments.extend(piped);
        let mut prefix: &[u8] = &[];
        if let Some(Argument::Literal(first)) = arguments.first().copied() {
            match function.as_str() {
                "executeTemplate" => self.invoked.push((first, is_conditional)),
                "print" => prefix = first,
                "printf" => prefix = first.split(|byte| *byte == b'%').next().unwrap_or_default(),
                _ => {}
            }
        }
        self.calls.push(CallSite { function, arguments, is_conditional });
        Argument::Computed(prefix)
    }

    fn operand(&mut self, operand: &'a Operand, is_conditional: bool) -> Argument<'a> {
        match &operand.term {
            Term::Text(text) => return Argument::Literal(text),
            Term::Pipeline(pipeline) => return self.pipeline(pipeline, is_conditional),
            Term::Function(function) => {
                self.calls.push(CallSite { function, arguments: Vec::new(), is_conditional });
            }
            Term::Chain(operand, _) => {
                self.operand(operand, is_conditional);
            }
            _ => {}
        }
        Argument::Computed(&[])
    }
}
