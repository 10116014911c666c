//! Filter expressions of list queries, compatible with `go-bexpr`:
//! `Status == "running" and "ops" in Meta`.
//!
//! [`Filter::parse`] parses an expression once and [`Filter::matches`] evaluates it for each JSON
//! object. A [`FieldType`] supplies the type information that JSON lacks: the type of a `null`, and
//! whether an object is a struct (an unknown field is an error) or a map (a missing key is not).
//!
//! Pure: no I/O, clock or randomness.

mod budget;
mod eval;
mod parse;
mod schema;

use budget::Budget;
pub use eval::EvalError;
pub use parse::ParseError;
pub use schema::FieldType;
use serde_json::Value;

/// A parsed filter expression.
#[derive(Debug)]
pub struct Filter {
    expression: Expression,
    budget: Budget,
}

impl Filter {
    /// Parses an expression.
    pub fn parse(text: &str) -> Result<Self, ParseError> {
        Ok(Self { expression: parse::parse(text)?, budget: Budget::default() })
    }

    /// Returns whether `object` matches. Each call uses up part of the filter's evaluation budget.
    pub fn matches(&self, object: &Value, shape: &FieldType) -> Result<bool, EvalError> {
        eval::matches(&self.expression, object, shape, &self.budget)
    }
}

#[derive(Debug, Clone, PartialEq)]
enum Expression {
    Or(Vec<Expression>),
    And(Vec<Expression>),
    Not(Box<Expression>),
    Match(Match),
    Collection(Collection),
}

/// `selector operator value`. The value is empty for unary operators.
#[derive(Debug, Clone, PartialEq)]
struct Match {
    selector: Selector,
    operator: Operator,
    value: String,
}

/// `any selector as key, value { … }`.
#[derive(Debug, Clone, PartialEq)]
struct Collection {
    all: bool,
    selector: Selector,
    /// Without a second name, this is bound to the element of a list or the key of a map.
    first: String,
    second: Option<String>,
    inner: Box<Expression>,
}

/// `Meta.owner`, `Meta["owner"]` or `"/Meta/owner"`.
#[derive(Debug, Clone, Default, PartialEq)]
struct Selector {
    parts: Vec<String>,
    pointer: bool,
}

impl Selector {
    /// Formats the selector for error messages.
    fn text(&self) -> String {
        if self.pointer { format!("/{}", self.parts.join("/")) } else { self.parts.join(".") }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operator {
    Equal,
    NotEqual,
    In,
    NotIn,
    Matches,
    NotMatches,
    IsEmpty,
    IsNotEmpty,
    IsNil,
    IsNotNil,
}

impl Operator {
    /// Returns the result of the operator for a missing value.
    fn result_for_missing(self) -> bool {
        match self {
            Self::NotEqual | Self::NotIn | Self::NotMatches | Self::IsEmpty | Self::IsNil => true,
            Self::Equal | Self::In | Self::Matches | Self::IsNotEmpty | Self::IsNotNil => false,
        }
    }
}
