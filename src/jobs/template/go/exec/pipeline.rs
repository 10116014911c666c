//! Evaluates pipelines, commands, operands and variables. Pure: no I/O, clock or randomness.

use std::rc::Rc;

use super::super::error::{Span, TemplateError};
use super::super::parse::tree::{Command, Operand, Pipeline, Term};
use super::super::value::Value;
use super::Run;
use super::call::CallSpans;

impl<'t> Run<'t> {
    /// Evaluates a pipeline. The variables that it declares stay in scope until their block ends.
    pub(super) fn pipeline(
        &mut self,
        dot: &Value,
        pipeline: &'t Pipeline,
    ) -> Result<Value, TemplateError> {
        let mut value = None;
        for command in &pipeline.commands {
            let given = self.command(dot, command, value)?;
            value = Some(if given.is_nil() { Value::Absent } else { given });
        }
        let value = value.unwrap_or(Value::Absent);
        for name in &pipeline.variables {
            if pipeline.assigns {
                self.assign(pipeline.span(), name, value.clone())?;
            } else {
                self.variables.push((name, value.clone()));
            }
        }
        Ok(value)
    }

    pub(super) fn assign(
        &mut self,
        span: Span,
        name: &str,
        value: Value,
    ) -> Result<(), TemplateError> {
        match self.variables.iter_mut().rev().find(|(known, _)| *known == name) {
            Some((_, held)) => {
                *held = value;
                Ok(())
            }
            None => Err(self.error(span, format!("undefined variable: {name}"))),
        }
    }

    fn variable(&self, span: Span, name: &str) -> Result<Value, TemplateError> {
        let found = self.variables.iter().rev().find(|(known, _)| *known == name);
        let found = found.map(|(_, value)| value.clone());
        found.ok_or_else(|| self.error(span, format!("undefined variable: {name}")))
    }

    /// Evaluates a command, with the previous command's value as its last argument.
    fn command(
        &mut self,
        dot: &Value,
        command: &'t Command,
        piped: Option<Value>,
    ) -> Result<Value, TemplateError> {
        let Command { span, first, arguments } = command;
        self.spend(*span, 1)?;
        match &first.term {
            Term::Function(name) => {
                let spans = CallSpans { call: command.span, name: first.span };
                return self.call(dot, spans, name, arguments, piped);
            }
            Term::Field(names) => {
                let given = self.any_arguments(dot, arguments, piped)?;
                return self.fields(first.span, dot.clone(), names, &given);
            }
            Term::Variable(name, names) if !names.is_empty() => {
                let value = self.variable(first.span, name)?;
                let given = self.any_arguments(dot, arguments, piped)?;
                return self.fields(first.span, value, names, &given);
            }
            Term::Chain(base, names) => {
                let value = self.operand(dot, base)?;
                let given = self.any_arguments(dot, arguments, piped)?;
                return self.fields(first.span, value, names, &given);
            }
            Term::Nil => return Err(self.error(first.span, "nil is not a command")),
            Term::Dot
            | Term::Bool(_)
            | Term::Number(_)
            | Term::Text(_)
            | Term::Pipeline(_)
            | Term::Variable(..) => {}
        }
        if !arguments.is_empty() || piped.is_some() {
            return Err(self.error(first.span, "can't give argument to non-function"));
        }
        self.operand(dot, first)
    }

    /// Evaluates an operand without arguments.
    pub(super) fn operand(
        &mut self,
        dot: &Value,
        operand: &'t Operand,
    ) -> Result<Value, TemplateError> {
        let span = operand.span;
        match &operand.term {
            Term::Nil => Ok(Value::Nil),
            Term::Dot => Ok(dot.clone()),
            Term::Bool(value) => Ok(Value::Bool(*value)),
            Term::Number(number) => number.value().ok_or_else(|| self.error(span, "overflows int")),
            Term::Text(text) => Ok(Value::Text(Rc::clone(text))),
            Term::Function(name) => {
                self.call(dot, CallSpans { call: span, name: span }, name, &[], None)
            }
            Term::Field(names) => self.fields(span, dot.clone(), names, &[]),
            Term::Variable(name, names) => {
                let value = self.variable(span, name)?;
                self.fields(span, value, names, &[])
            }
            Term::Pipeline(pipeline) => self.deeper(span, |run| run.pipeline(dot, pipeline)),
            Term::Chain(base, names) => {
                let value = self.operand(dot, base)?;
                self.fields(span, value, names, &[])
            }
        }
    }
}

impl Pipeline {
    pub(super) fn span(&self) -> Span {
        let first = self.commands.first().map_or(Span { start: 0, end: 0 }, |command| command.span);
        let end = self.commands.last().map_or(first.end, |command| command.span.end);
        Span { end, ..first }
    }
}
