//! Function calls: arity and type checks, and the short-circuiting built-ins.
//! Pure: no I/O, clock or randomness.

use super::super::builtin;
use super::super::error::{Span, TemplateError};
use super::super::parse::tree::Operand;
use super::super::value::{Type, Value};
use super::argument::convert;
use super::cost::{elements, of_call};
use super::{Run, Signature};

/// Returns the fuel cost of passing or returning `value`.
pub(super) fn weight(value: &Value) -> usize {
    match value {
        Value::Text(text) => text.len() / 16,
        Value::List(list) => list.len() / 4,
        Value::Map(map) => map.len() / 4,
        _ => 0,
    }
}

/// Returns the fuel cost of the elements of a list or map that a function has created. Each is an
/// allocation, so this bounds the memory of a render.
fn growth(arguments: &[Value], result: &Value) -> usize {
    // A lookup in a container returns elements that already exist.
    if arguments.iter().any(|argument| elements(argument) > 0) { 0 } else { 2 * elements(result) }
}

/// Source locations for the errors of a call.
#[derive(Debug, Clone, Copy)]
pub(super) struct CallSpans {
    /// The function's name with its arguments.
    pub call: Span,
    /// The function's name.
    pub name: Span,
}

impl<'t> Run<'t> {
    /// Calls a function.
    pub(super) fn call(
        &mut self,
        dot: &Value,
        spans: CallSpans,
        name: &str,
        operands: &'t [Operand],
        piped: Option<Value>,
    ) -> Result<Value, TemplateError> {
        let own = builtin::signature(name);
        let Some(signature) = own.or_else(|| self.library.signature(name)) else {
            return Err(self.error(spans.name, format!("function {name:?} not defined")));
        };
        let count = operands.len() + usize::from(piped.is_some());
        signature.check(name, count).map_err(|cause| self.error(spans.name, cause))?;
        if let "and" | "or" = name {
            return self.short_circuit(dot, name == "or", operands, piped);
        }
        let mut arguments = Vec::with_capacity(count);
        for (at, operand) in operands.iter().enumerate() {
            arguments.push(self.argument(dot, operand, signature.param_type(at))?);
        }
        if let Some(piped) = piped {
            let expected = signature.param_type(arguments.len());
            arguments
                .push(convert(piped, expected).map_err(|cause| self.error(spans.name, cause))?);
        }
        let cost: usize = arguments.iter().map(weight).sum();
        self.spend(spans.call, cost + arguments.len() / 4 + of_call(name, &arguments))?;
        let result = match (own, name) {
            (Some(_), "executeTemplate") => return self.execute(spans.call, &arguments),
            (Some(_), _) => builtin::call(name, &arguments, &mut self.fuel),
            (None, _) => self.library.call(name, &arguments, &mut self.fuel),
        };
        let result = result.map_err(|cause| {
            let cause = self.redact(name, &arguments, cause);
            self.error(spans.call, format!("error calling {name}: {cause}"))
        })?;
        self.spend(spans.call, weight(&result) + growth(&arguments, &result))?;
        Ok(result)
    }

    /// Evaluates `and` or `or`, returning the first argument that decides the result.
    fn short_circuit(
        &mut self,
        dot: &Value,
        decides: bool,
        operands: &'t [Operand],
        piped: Option<Value>,
    ) -> Result<Value, TemplateError> {
        let mut value = Value::Absent;
        for operand in operands {
            value = self.argument(dot, operand, Type::Any)?;
            if value.is_true() == decides {
                return Ok(value);
            }
        }
        Ok(piped.unwrap_or(value))
    }

    /// Implements `executeTemplate "name" dot`, which returns another template's output as a value.
    fn execute(&mut self, span: Span, arguments: &[Value]) -> Result<Value, TemplateError> {
        if !self.options.execute_template {
            return Err(self.error(span, "error calling executeTemplate: function is disabled"));
        }
        let (name, dot) = match arguments {
            [Value::Text(name)] => (name, &Value::Absent),
            [Value::Text(name), dot] => (name, dot),
            _ => return Err(self.error(span, "executeTemplate takes a name and at most one value")),
        };
        let outer_output = std::mem::take(&mut self.output);
        self.template(span, name, dot).map_err(|error| {
            let message = self.redact("executeTemplate", &arguments[..1], error.message);
            TemplateError { message, ..error }
        })?;
        let written = std::mem::replace(&mut self.output, outer_output);
        Ok(Value::Text(written.into()))
    }
}

impl Signature {
    fn check(&self, name: &str, count: usize) -> Result<(), String> {
        let expected = self.takes.len();
        let qualifier = match self.rest {
            Some(_) if count >= expected => return Ok(()),
            Some(_) => "at least ",
            None if count == expected => return Ok(()),
            None => "",
        };
        Err(format!("wrong number of args for {name}: want {qualifier}{expected} got {count}"))
    }

    /// Returns the type of the parameter at index `at`.
    fn param_type(&self, at: usize) -> Type {
        self.takes.get(at).copied().or(self.rest).unwrap_or(Type::Any)
    }
}
