//! Evaluates function calls: checks and converts arguments, and implements `can`, `convert` and
//! `try`. Pure: no I/O, clock or randomness.

use super::{ErrorReported, Evaluator, Scope, UnknownNamePolicy};
use crate::error::RawDiagnostic;
use crate::function::{self, Call, CallError, Function, cost};
use crate::source::Span;
use crate::syntax::{Expression, Name};
use crate::type_expression::read_type;
use crate::value::Value;
use crate::value::convert::convert;

const CALL_ERROR: &str = "Error in function call";
/// Functions that receive unevaluated expressions.
const SPECIAL: [&str; 3] = ["can", "convert", "try"];

/// Unevaluated arguments of a call.
pub(super) struct Arguments<'e> {
    pub(super) list: &'e [Expression],
    pub(super) expand: bool,
    pub(super) close: Span,
}

impl Evaluator<'_> {
    pub(super) fn call(
        &mut self,
        name: &Name,
        arguments: &Arguments<'_>,
        call_expr: &Expression,
        scope: &Scope<'_>,
    ) -> Result<Value, ErrorReported> {
        if self.name_policy == UnknownNamePolicy::Reject {
            let detail = "Functions may not be called here.";
            return self.fail(call_expr.span, "Function calls not allowed", detail);
        }
        match name.text.as_ref() {
            "can" => self.can(arguments, call_expr, scope),
            "try" => self.try_each(arguments, call_expr, scope),
            "convert" => self.convert(arguments, call_expr, scope),
            other => match function::find(other) {
                Some(function) => self.call_function(function, arguments, call_expr, scope),
                None => self.unknown_function(name),
            },
        }
    }

    fn unknown_function(&mut self, name: &Name) -> Result<Value, ErrorReported> {
        const SUMMARY: &str = "Call to unknown function";
        if let Some((namespace, _)) = name.text.rsplit_once("::") {
            let detail = format!("There are no functions in namespace \"{namespace}::\".");
            return self.fail(name.span, SUMMARY, detail);
        }
        let mut detail = format!("There is no function named \"{}\".", name.text);
        let known = function::names().chain(SPECIAL);
        detail += &self.hint(&name.text, function::names().count(), known);
        self.fail(name.span, SUMMARY, detail)
    }

    fn call_function(
        &mut self,
        function: &'static Function,
        arguments: &Arguments<'_>,
        call_expr: &Expression,
        scope: &Scope<'_>,
    ) -> Result<Value, ErrorReported> {
        let given = self.given(arguments, scope)?;
        let name = function.name;
        let expected = function.parameters.len();
        if given.len() < expected {
            let missing = function.parameters.get(given.len()).map_or("", |p| p.name);
            let least = if function.rest.is_some() { "at least " } else { "" };
            let detail = format!(
                "Function \"{name}\" expects {least}{expected} argument(s). Missing value for \"{missing}\"."
            );
            return self.fail(arguments.close, "Not enough function arguments", detail);
        }
        if function.rest.is_none() && given.len() > expected {
            let extra = given.get(expected).map_or(call_expr.span, |(_, span)| *span);
            let detail = format!("Function \"{name}\" expects only {expected} argument(s).");
            return self.fail(extra, "Too many function arguments", detail);
        }
        self.spend(cost::of_call(name, &given), call_expr.span)?;
        let mut values = Vec::with_capacity(given.len());
        for (index, (value, span)) in given.iter().enumerate() {
            self.spend(value.nodes(), *span)?;
            match function.prepare(index, value) {
                Ok(value) => values.push(value),
                Err(reason) => return self.bad_argument(function, index, *span, &reason),
            }
        }
        let steps = (function.cost)(&self.context(&values));
        let in_loops = if cost::is_slow(name) { steps.saturating_mul(self.repeats) } else { steps };
        self.spend(if self.fuel.covers(in_loops) { steps } else { in_loops }, call_expr.span)?;
        let result = (function.run)(&self.context(&values));
        // Fails if the function has used up the fuel.
        self.spend(1, call_expr.span)?;
        match result {
            Ok(value) => {
                self.spend(value.nodes(), call_expr.span)?;
                Ok(value)
            }
            Err(CallError::Argument(index, reason)) => {
                let span = given.get(index).map_or(call_expr.span, |(_, span)| *span);
                self.bad_argument(function, index, span, &reason)
            }
            Err(CallError::Other(reason)) => {
                let detail = format!("Call to function \"{name}\" failed: {reason}.");
                self.fail(call_expr.start(), CALL_ERROR, detail)
            }
        }
    }

    fn context<'a>(&'a self, arguments: &'a [Value]) -> Call<'a> {
        Call { arguments, host: self.host, fuel: &self.fuel }
    }

    fn bad_argument(
        &mut self,
        function: &Function,
        index: usize,
        span: Span,
        reason: &str,
    ) -> Result<Value, ErrorReported> {
        let parameter = function.parameter(index).map_or("", |parameter| parameter.name);
        let detail = format!("Invalid value for \"{parameter}\" parameter: {reason}.");
        self.fail(span, "Invalid function argument", detail)
    }

    /// Evaluates the arguments with their spans, expanding the last one if it is followed by `...`.
    fn given(
        &mut self,
        arguments: &Arguments<'_>,
        scope: &Scope<'_>,
    ) -> Result<Vec<(Value, Span)>, ErrorReported> {
        const SUMMARY: &str = "Invalid expanding argument value";
        let mut given = Vec::with_capacity(arguments.list.len());
        let mut failed = false;
        for (index, argument) in arguments.list.iter().enumerate() {
            let Ok(value) = self.evaluate(argument, scope) else {
                failed = true;
                continue;
            };
            if !arguments.expand || index + 1 < arguments.list.len() {
                given.push((value, argument.start()));
            } else if value.is_null() {
                let detail = "The expanding argument (indicated by ...) must not be null.";
                return self.fail(argument.span, SUMMARY, detail);
            } else if let Some(items) = value.items() {
                self.spend(items.len(), argument.span)?;
                given.extend(items.iter().map(|item| (item.clone(), argument.span)));
            } else {
                let detail = "The expanding argument (indicated by ...) must be of a tuple, list, or set type.";
                return self.fail(argument.span, SUMMARY, detail);
            }
        }
        if failed { Err(ErrorReported) } else { Ok(given) }
    }

    /// Evaluates an expression, returning its diagnostics instead of reporting them.
    fn attempt(
        &mut self,
        expression: &Expression,
        scope: &Scope<'_>,
    ) -> Result<Result<Value, Vec<RawDiagnostic>>, ErrorReported> {
        let mark = self.diagnostics.len();
        match self.evaluate(expression, scope) {
            Ok(value) => Ok(Ok(value)),
            // Fuel exhaustion cannot be caught.
            Err(ErrorReported) if self.out_of_fuel => Err(ErrorReported),
            Err(ErrorReported) => Ok(Err(self.diagnostics.split_off(mark))),
        }
    }

    fn can(
        &mut self,
        arguments: &Arguments<'_>,
        call_expr: &Expression,
        scope: &Scope<'_>,
    ) -> Result<Value, ErrorReported> {
        let [expression] = arguments.list else {
            let detail = "Function \"can\" expects 1 argument(s).";
            return self.fail(call_expr.span, CALL_ERROR, detail);
        };
        Ok(Value::Bool(self.attempt(expression, scope)?.is_ok()))
    }

    fn try_each(
        &mut self,
        arguments: &Arguments<'_>,
        call_expr: &Expression,
        scope: &Scope<'_>,
    ) -> Result<Value, ErrorReported> {
        if arguments.list.is_empty() {
            let detail = "Call to function \"try\" failed: at least one argument is required.";
            return self.fail(call_expr.start(), CALL_ERROR, detail);
        }
        let mut reasons = String::new();
        for (index, expression) in arguments.list.iter().enumerate() {
            let repeats = if index == 0 { self.repeats } else { 1 };
            match self.repeating(repeats, |this| this.attempt(expression, scope))? {
                Ok(value) => return Ok(value),
                Err(diagnostics) => {
                    for diagnostic in diagnostics {
                        let reason = format!("\n- {}\n  {}", diagnostic.summary, diagnostic.detail);
                        reasons += &reason;
                    }
                }
            }
        }
        let detail = format!(
            "Call to function \"try\" failed: no expression succeeded:{reasons}\n\nAt least one expression \
             must produce a successful result."
        );
        self.fail(call_expr.start(), CALL_ERROR, detail)
    }

    fn convert(
        &mut self,
        arguments: &Arguments<'_>,
        call_expr: &Expression,
        scope: &Scope<'_>,
    ) -> Result<Value, ErrorReported> {
        let [expression, kind] = arguments.list else {
            let detail = "Function \"convert\" expects 2 argument(s): a value and a type.";
            return self.fail(call_expr.span, CALL_ERROR, detail);
        };
        let kind = read_type(kind, true, &mut self.diagnostics).ok_or(ErrorReported)?;
        let value = self.evaluate(expression, scope)?;
        self.spend(value.nodes() + value.reading_cost(2, 16), call_expr.span)?;
        convert(&value, &kind).or_else(|reason| {
            let detail = format!("Invalid value for \"value\" parameter: {reason}.");
            self.fail(expression.start(), "Invalid function argument", detail)
        })
    }
}
