//! Built-in functions of job files, one submodule per topic.
//!
//! Each function declares its parameters in a table and receives converted arguments. Files,
//! randomness and paths come from the `Host`. Results are limited to a few megabytes, and running
//! time is proportional to the size of the arguments.
//!
//! Pure: no I/O, clock or randomness.

mod collection;
pub(crate) mod cost;
mod crypto;
mod date;
mod encoding;
mod file;
mod format;
pub(crate) mod json;
mod network;
mod number;
mod set;
mod string;
mod yaml;

use std::rc::Rc;

use super::eval::Fuel;
use super::host::Host;
use super::value::convert::convert;
use super::value::{Number, TooLarge, Type, Value};

/// Maximum length of a string result, in bytes.
const MAX_STRING_BYTES: usize = 4 << 20;

/// Failure of a function call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum CallError {
    /// The argument at this index is invalid.
    Argument(usize, String),
    /// The failure is not tied to one argument.
    Other(String),
}

impl CallError {
    fn other(text: impl Into<String>) -> Self {
        Self::Other(text.into())
    }
}

impl From<TooLarge> for CallError {
    fn from(too_large: TooLarge) -> Self {
        Self::Other(too_large.to_string())
    }
}

type Outcome = Result<Value, CallError>;

/// Context of one call.
pub(crate) struct Call<'a> {
    /// Arguments, already converted to the parameter types.
    pub arguments: &'a [Value],
    /// Source of files, randomness and paths.
    pub host: &'a dyn Host,
    /// Remaining evaluation steps of the job file.
    pub fuel: &'a Fuel,
}

stead_sys::redacted_debug!(Call<'_>, arguments);

impl Call<'_> {
    /// Charges work that depends on more than the size of the arguments.
    fn spend(&self, steps: usize) -> Result<(), CallError> {
        self.fuel.spend(steps).map_err(|_| CallError::other("the step limit is exceeded"))
    }

    fn value(&self, index: usize) -> &Value {
        self.arguments.get(index).unwrap_or(&Value::NULL)
    }

    fn text(&self, index: usize) -> &str {
        self.value(index).as_str().unwrap_or("")
    }

    fn number(&self, index: usize) -> Number {
        self.value(index).as_number().cloned().unwrap_or_else(Number::zero)
    }

    /// Returns the argument as an `i64`, or an error if it is fractional or out of range.
    fn integer(&self, index: usize) -> Result<i64, CallError> {
        self.number(index).to_i64().ok_or_else(|| {
            CallError::Other(format!(
                "value must be a whole number, between {} and {}",
                i64::MIN,
                i64::MAX
            ))
        })
    }

    fn items(&self, index: usize) -> &[Value] {
        self.value(index).items().unwrap_or_default()
    }
}

/// Type that a parameter accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ParamType {
    /// Any value. Null is accepted only by a nullable parameter.
    Any,
    /// A string, or a value convertible to one.
    Text,
    /// A number, or a numeric string.
    Number,
    /// A sequence of values with a common type.
    List,
    /// A sequence of strings.
    Texts,
    /// A set of values with a common type.
    Set,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Parameter {
    /// Name used in errors.
    pub name: &'static str,
    accepts: ParamType,
    null: bool,
}

const fn parameter(name: &'static str, accepts: ParamType) -> Parameter {
    Parameter { name, accepts, null: false }
}

const fn any(name: &'static str) -> Parameter {
    parameter(name, ParamType::Any)
}

const fn nullable(name: &'static str) -> Parameter {
    Parameter { name, accepts: ParamType::Any, null: true }
}

const fn text(name: &'static str) -> Parameter {
    parameter(name, ParamType::Text)
}

const fn number(name: &'static str) -> Parameter {
    parameter(name, ParamType::Number)
}

const fn list(name: &'static str) -> Parameter {
    parameter(name, ParamType::List)
}

const fn texts(name: &'static str) -> Parameter {
    parameter(name, ParamType::Texts)
}

const fn set_of(name: &'static str) -> Parameter {
    parameter(name, ParamType::Set)
}

/// Signature and implementation of a function.
#[derive(Debug)]
pub(crate) struct Function {
    pub name: &'static str,
    /// Required parameters.
    pub parameters: &'static [Parameter],
    /// Variadic parameter, if any.
    pub rest: Option<Parameter>,
    pub run: fn(&Call<'_>) -> Outcome,
    /// Fuel cost in addition to [`cost::of_call`] and the size of the result.
    pub cost: fn(&Call<'_>) -> usize,
}

const fn fixed(
    name: &'static str,
    parameters: &'static [Parameter],
    run: fn(&Call<'_>) -> Outcome,
) -> Function {
    Function { name, parameters, rest: None, run, cost: |_| 0 }
}

const fn variadic(
    name: &'static str,
    parameters: &'static [Parameter],
    rest: Parameter,
    run: fn(&Call<'_>) -> Outcome,
) -> Function {
    Function { name, parameters, rest: Some(rest), run, cost: |_| 0 }
}

impl Function {
    /// Sets the fuel cost.
    const fn with_cost(mut self, cost: fn(&Call<'_>) -> usize) -> Self {
        self.cost = cost;
        self
    }

    /// Returns the parameter for the argument at `index`.
    pub(crate) fn parameter(&self, index: usize) -> Option<&Parameter> {
        self.parameters.get(index).or(self.rest.as_ref())
    }

    /// Converts an argument to its parameter's type.
    pub(crate) fn prepare(&self, index: usize, value: &Value) -> Result<Value, String> {
        let Some(parameter) = self.parameter(index) else { return Ok(value.clone()) };
        if value.is_null() {
            return if parameter.null {
                Ok(value.clone())
            } else {
                Err("argument must not be null".to_owned())
            };
        }
        let target = match parameter.accepts {
            ParamType::Any => return Ok(value.clone()),
            ParamType::Text => Type::String,
            ParamType::Number => Type::Number,
            ParamType::List => Type::List(Rc::new(Type::Any)),
            ParamType::Texts => Type::string_list(),
            ParamType::Set => Type::Set(Rc::new(Type::Any)),
        };
        convert(value, &target)
    }
}

/// Function tables of all submodules.
const TABLES: &[&[Function]] = &[
    number::FUNCTIONS,
    string::FUNCTIONS,
    format::FUNCTIONS,
    collection::FUNCTIONS,
    set::FUNCTIONS,
    encoding::FUNCTIONS,
    crypto::FUNCTIONS,
    date::FUNCTIONS,
    network::FUNCTIONS,
    file::FUNCTIONS,
];

pub(crate) fn find(name: &str) -> Option<&'static Function> {
    TABLES.iter().flat_map(|table| table.iter()).find(|function| function.name == name)
}

/// Returns the names of all functions.
pub fn names() -> impl Iterator<Item = &'static str> {
    TABLES.iter().flat_map(|table| table.iter()).map(|function| function.name)
}

/// Wraps a string result after checking its length.
fn string_result(text: String) -> Outcome {
    check_length(text.len())?;
    Ok(Value::string(text))
}

fn check_length(length: usize) -> Result<(), CallError> {
    if length > MAX_STRING_BYTES {
        return Err(CallError::Other(format!(
            "the result would be longer than {MAX_STRING_BYTES} bytes"
        )));
    }
    Ok(())
}
