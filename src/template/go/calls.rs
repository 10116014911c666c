//! Finds the functions that a template calls, without executing it.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use super::parse::Template;
use super::parse::tree::{Node, Operand, Pipeline, Term};

impl Template {
    /// Returns the functions that a render calls when its data exists. Calls that depend on a
    /// condition are left out: those in `if` and `else` branches, after the first argument of `and`
    /// and `or`, and in definitions that nothing else invokes.
    pub(crate) fn called_functions(&self) -> BTreeSet<&str> {
        let mut walk = Walk { functions: BTreeSet::new(), invoked: vec![self.name.as_bytes()] };
        let mut visited = BTreeSet::new();
        while let Some(name) = walk.invoked.pop() {
            if let Some(nodes) = self.trees.get(name).filter(|_| visited.insert(name)) {
                walk.nodes(nodes);
            }
        }
        walk.functions
    }
}

/// A traversal. The parser's nesting limit bounds its recursion.
struct Walk<'a> {
    functions: BTreeSet<&'a str>,
    /// Names of the templates that remain to be visited.
    invoked: Vec<&'a [u8]>,
}

impl<'a> Walk<'a> {
    fn nodes(&mut self, nodes: &'a [Node]) {
        for node in nodes {
            match node {
                Node::Text(_) | Node::Break | Node::Continue => {}
                Node::Action(pipeline) => self.pipeline(pipeline),
                Node::If(branch) => self.pipeline(&branch.pipeline),
                Node::With(branch) | Node::Range(branch) => {
                    self.pipeline(&branch.pipeline);
                    self.nodes(&branch.body);
                }
                Node::Template(_, name, argument) => {
                    self.invoked.push(name);
                    if let Some(argument) = argument {
                        self.pipeline(argument);
                    }
                }
            }
        }
    }

    fn pipeline(&mut self, pipeline: &'a Pipeline) {
        for command in &pipeline.commands {
            self.operand(&command.first);
            let function = match &command.first.term {
                Term::Function(name) => name.as_str(),
                _ => "",
            };
            if let ("executeTemplate", Some(Operand { term: Term::Text(name), .. })) =
                (function, command.arguments.first())
            {
                self.invoked.push(name);
            }
            let evaluated = if matches!(function, "and" | "or") { 1 } else { usize::MAX };
            for argument in command.arguments.iter().take(evaluated) {
                self.operand(argument);
            }
        }
    }

    fn operand(&mut self, operand: &'a Operand) {
        match &operand.term {
            Term::Function(name) => {
                self.functions.insert(name);
            }
            Term::Pipeline(pipeline) => self.pipeline(pipeline),
            Term::Chain(operand, _) => self.operand(operand),
            _ => {}
        }
    }
}
