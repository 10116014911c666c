//! Evaluates arguments and checks them against a function's signature.
//! Pure: no I/O, clock or randomness.

use super::super::error::TemplateError;
use super::super::parse::tree::{Operand, Term};
use super::super::value::{Type, Value};
use super::Run;

impl<'t> Run<'t> {
    /// Evaluates the arguments of a method, which validates them itself.
    pub(super) fn any_arguments(
        &mut self,
        dot: &Value,
        operands: &'t [Operand],
        piped: Option<Value>,
    ) -> Result<Vec<Value>, TemplateError> {
        let mut arguments = Vec::with_capacity(operands.len() + 1);
        for operand in operands {
            arguments.push(self.argument(dot, operand, Type::Any)?);
        }
        arguments.extend(piped);
        Ok(arguments)
    }

    /// Evaluates an argument. A literal converts to any type that can represent it, while other
    /// values must already have the type.
    pub(super) fn argument(
        &mut self,
        dot: &Value,
        operand: &'t Operand,
        expected: Type,
    ) -> Result<Value, TemplateError> {
        let literal = match (&operand.term, expected) {
            (Term::Nil, _) => expected.nil(),
            (Term::Number(number), Type::Int) => number.int.map(Value::Int),
            (Term::Number(number), Type::Int64) => number.int.map(Value::Int64),
            (Term::Number(number), Type::Float) => number.float.map(Value::Float),
            _ => {
                let value = self.operand(dot, operand)?;
                return convert(value, expected).map_err(|cause| self.error(operand.span, cause));
            }
        };
        literal.ok_or_else(|| self.error(operand.span, format!("expected {expected}")))
    }
}

/// Checks that `value` has the required type. An absent value becomes nil.
pub(super) fn convert(value: Value, expected: Type) -> Result<Value, String> {
    if matches!(value, Value::Absent) {
        return expected.nil().ok_or_else(|| format!("no value; expected {expected}"));
    }
    if expected.accepts(&value) {
        return Ok(value);
    }
    let found = value.type_of();
    Err(format!("wrong type for value; expected {expected}; got {found}"))
}
