//! Expression evaluation.
//!
//! An undeclared name is not an error: it evaluates to the text `${name}`, which the client
//! interpolates at run time. After an error, evaluation continues with sibling expressions so that
//! more errors are found.
//!
//! Every step consumes fuel, which bounds the cost of inputs such as nested `for` expressions over
//! ranges.
//!
//! Pure: no I/O, clock or randomness.

mod call;
mod for_expr;
mod fuel;
mod operation;
pub(crate) mod scope;
mod template;
pub(crate) mod traversal;

use std::collections::BTreeMap;
use std::rc::Rc;

pub(crate) use fuel::Fuel;
pub(crate) use scope::Scope;
pub(crate) use traversal::did_you_mean;

use super::error::Diagnostics;
use super::host::Host;
use super::source::Span;
use super::syntax::{Expression, Node, ObjectKey};
use super::value::convert::convert;
use super::value::types::unify;
use super::value::{TooLarge, Type, Value};

/// Maximum number of names that the hints of one file compare.
const MAX_HINT_NAMES: usize = 10_000;
/// Steps of a diagnostic, without its text.
const ERROR_STEPS: usize = 2;
/// Steps of an object, whose smallest allocation has space for 11 entries.
const OBJECT_STEPS: usize = 10;

/// Evaluation failed, and a diagnostic has been reported.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ErrorReported;

/// Evaluation state: host, diagnostics and remaining fuel.
pub(crate) struct Evaluator<'h> {
    /// Source of files and randomness.
    pub host: &'h dyn Host,
    pub diagnostics: Diagnostics,
    fuel: Fuel,
    /// The rest of [`MAX_HINT_NAMES`].
    hint_names: usize,
    /// Lower bound of the remaining evaluations of the current expression.
    repeats: usize,
    out_of_fuel: bool,
    name_policy: UnknownNamePolicy,
}

stead_sys::redacted_debug!(Evaluator<'_>, fuel);

/// Treatment of undeclared names and function calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UnknownNamePolicy {
    /// Undeclared names stay as text and functions are allowed. Used in jobs.
    Defer,
    /// Names and function calls are errors. Used in variable values.
    Reject,
}

impl<'h> Evaluator<'h> {
    pub(crate) fn new(host: &'h dyn Host, diagnostics: Diagnostics) -> Self {
        Self {
            host,
            diagnostics,
            fuel: Fuel::full(),
            hint_names: MAX_HINT_NAMES,
            repeats: 1,
            out_of_fuel: false,
            name_policy: UnknownNamePolicy::Defer,
        }
    }

    /// Evaluates an expression under a different name policy.
    pub(crate) fn evaluate_with(
        &mut self,
        name_policy: UnknownNamePolicy,
        expression: &Expression,
        scope: &Scope<'_>,
    ) -> Result<Value, ErrorReported> {
        let before = std::mem::replace(&mut self.name_policy, name_policy);
        let value = self.evaluate(expression, scope);
        self.name_policy = before;
        value
    }

    pub(crate) fn evaluate(
        &mut self,
        expression: &Expression,
        scope: &Scope<'_>,
    ) -> Result<Value, ErrorReported> {
        self.spend(1, expression.span)?;
        match &expression.node {
            Node::Literal(value) => Ok(value.clone()),
            Node::Template(parts) => self.template(parts, expression.span, scope),
            Node::Wrapped(inner) | Node::Parenthesis(inner) => self.evaluate(inner, scope),
            Node::Traversal { root, steps, text } => self.traversal(root, steps, text, scope),
            Node::Relative { source, steps } => {
                let source = self.evaluate(source, scope)?;
                self.walk(source, steps)
            }
            Node::Index { collection, key, brackets } => {
                let collection = self.evaluate(collection, scope);
                let key = self.evaluate(key, scope)?;
                self.index(&collection?, &key, *brackets)
            }
            Node::Splat { source, each, marker } => self.splat(source, each, *marker, scope),
            Node::Element => scope.element().cloned().ok_or(ErrorReported),
            Node::Call { name, arguments, expand, close, .. } => {
                let arguments = call::Arguments { list: arguments, expand: *expand, close: *close };
                self.call(name, &arguments, expression, scope)
            }
            Node::Negate(operand, _) => self.negate(operand, scope),
            Node::Not(operand, _) => self.not(operand, scope),
            Node::Binary(left, operator, right) => {
                self.binary(left, *operator, right, expression.span, scope)
            }
            Node::Conditional(condition, yes, no) => self.conditional(condition, yes, no, scope),
            Node::Tuple(items) => {
                let items: Vec<_> = items.iter().map(|item| self.evaluate(item, scope)).collect();
                let items: Result<Vec<Value>, ErrorReported> = items.into_iter().collect();
                self.sized(Value::tuple(items?), expression.span)
            }
            Node::Object(items) => self.object(items, expression.span, scope),
            Node::For(parts) => self.for_expr(parts, expression.span, scope),
        }
    }

    /// Reports a diagnostic and returns the error marker.
    pub(crate) fn fail<T>(
        &mut self,
        span: Span,
        summary: &str,
        detail: impl Into<String>,
    ) -> Result<T, ErrorReported> {
        let detail = detail.into();
        self.spend(ERROR_STEPS + detail.len() / 16, span)?;
        self.diagnostics.add(span, summary, detail);
        Err(ErrorReported)
    }

    /// Consumes fuel, and fails once it is exhausted.
    pub(crate) fn spend(&mut self, steps: usize, span: Span) -> Result<(), ErrorReported> {
        self.fuel.spend(steps).map_err(|reason| {
            if !std::mem::replace(&mut self.out_of_fuel, true) {
                self.diagnostics.add(span, "Evaluation takes too long", reason.to_string());
            }
            ErrorReported
        })
    }

    /// Like [`did_you_mean`] for `count` names. Errors may be discarded, as by `try`, so hints have
    /// a budget of their own and are omitted beyond it.
    fn hint<'a>(
        &mut self,
        name: &str,
        count: usize,
        known: impl IntoIterator<Item = &'a str>,
    ) -> String {
        let Some(left) = self.hint_names.checked_sub(count) else { return String::new() };
        self.hint_names = left;
        did_you_mean(name, known)
    }

    /// Runs `work`, which the enclosing loops are certain to run `repeats` times from now on.
    fn repeating<T>(&mut self, repeats: usize, work: impl FnOnce(&mut Self) -> T) -> T {
        let outer = std::mem::replace(&mut self.repeats, repeats);
        let result = work(self);
        self.repeats = outer;
        result
    }

    /// Turns a size limit error into a diagnostic.
    pub(crate) fn sized(
        &mut self,
        value: Result<Value, TooLarge>,
        span: Span,
    ) -> Result<Value, ErrorReported> {
        match value {
            Ok(value) => Ok(value),
            Err(too_large) => self.fail(span, "Value too large", format!("{too_large}.")),
        }
    }

    fn object(
        &mut self,
        items: &[(ObjectKey, Expression)],
        span: Span,
        scope: &Scope<'_>,
    ) -> Result<Value, ErrorReported> {
        self.spend(OBJECT_STEPS + items.len(), span)?;
        let mut entries = BTreeMap::new();
        let mut failed = false;
        for (key, value) in items {
            let key = self.object_key(key, value.span, scope);
            match (key, self.evaluate(value, scope)) {
                (Ok(key), Ok(value)) => {
                    entries.insert(key, value);
                }
                _ => failed = true,
            }
        }
        if failed { Err(ErrorReported) } else { self.sized(Value::object(entries), span) }
    }

    fn object_key(
        &mut self,
        key: &ObjectKey,
        value: Span,
        scope: &Scope<'_>,
    ) -> Result<Rc<str>, ErrorReported> {
        match key {
            ObjectKey::Name(name) => Ok(Rc::clone(&name.text)),
            ObjectKey::Ambiguous(span) => self.fail(
                *span,
                "Ambiguous attribute key",
                "If this expression is intended to be a reference, wrap it in parentheses. If it's instead \
                 intended as a literal name containing periods, wrap it in quotes to create a string literal.",
            ),
            ObjectKey::Expression(expression) => {
                let name = self.evaluate(expression, scope)?;
                if name.is_null() {
                    // As in Nomad, the error points at the value and not at the key.
                    return self.fail(value, "Null value as key", "Can't use a null value as a key.");
                }
                self.spend(name.conversion_cost(&Type::String), expression.span)?;
                match convert(&name, &Type::String) {
                    Ok(Value::String(text)) => Ok(text),
                    Ok(_) => Err(ErrorReported),
                    Err(reason) => self.fail(
                        expression.span,
                        "Incorrect key type",
                        format!("Can't use this value as a key: {reason}."),
                    ),
                }
            }
        }
    }

    fn conditional(
        &mut self,
        condition: &Expression,
        yes: &Expression,
        no: &Expression,
        scope: &Scope<'_>,
    ) -> Result<Value, ErrorReported> {
        let chosen = self.condition(condition, scope);
        // Evaluate both branches, because the result type depends on both.
        let mark = self.diagnostics.len();
        let (yes_value, no_value) = (self.evaluate(yes, scope), self.evaluate(no, scope));
        let chosen = chosen?;
        let (taken, other) = if chosen { (yes_value, no_value) } else { (no_value, yes_value) };
        let Ok(other) = other else {
            // Discard errors from the branch not taken.
            if taken.is_ok() && !self.out_of_fuel {
                self.diagnostics.split_off(mark);
            }
            return taken;
        };
        let taken = taken?;
        self.spend(taken.nodes() + other.nodes(), condition.span)?;
        let (taken_type, other_type) = (taken.kind(), other.kind());
        if taken_type == other_type {
            return Ok(taken);
        }
        self.spend(taken.reading_cost(1, 64), condition.span)?;
        let common = if other.is_null() && other_type == Type::Any {
            Some(taken_type)
        } else {
            unify([&taken_type, &other_type])
        };
        if let Some(Ok(value)) = common.map(|common| convert(&taken, &common)) {
            Ok(value)
        } else {
            let (t, f) = if chosen { (&taken, &other) } else { (&other, &taken) };
            let detail = format!(
                "The true and false result expressions must have consistent types. The 'true' value is {}, \
                 but the 'false' value is {}.",
                t.kind_name(),
                f.kind_name()
            );
            let span = yes.span.to(no.span);
            self.fail(span, "Inconsistent conditional result types", detail)
        }
    }

    fn condition(
        &mut self,
        condition: &Expression,
        scope: &Scope<'_>,
    ) -> Result<bool, ErrorReported> {
        let value = self.evaluate(condition, scope)?;
        if value.is_null() {
            return self.fail(
                condition.span,
                "Null condition",
                "The condition value is null. Conditions must either be true or false.",
            );
        }
        match convert(&value, &Type::Bool) {
            Ok(Value::Bool(flag)) => Ok(flag),
            _ => self.fail(
                condition.span,
                "Incorrect condition type",
                "The condition expression must be of type bool.",
            ),
        }
    }
}
