//! Evaluation of filter expressions. Pure: no I/O, clock or randomness.

use std::collections::HashMap;

use serde_json::Value;

use super::budget::Budget;
use super::schema::{FieldType, Member};
use super::{Collection, Expression, Match, Operator, Selector};
use crate::number;

/// An evaluation error. The messages are those of `go-bexpr`, except for `TooLong`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EvalError {
    /// A selector does not resolve.
    #[error("error finding value in datum: {0}")]
    Path(String),
    /// A literal does not have the type of the value that it is compared with.
    #[error("error getting match value in expression: {0}")]
    Literal(String),
    /// The evaluation budget is exhausted.
    #[error(
        "the filter takes too long for this list; narrow it with `prefix` or `namespace`, or compare with `==` instead of `matches`"
    )]
    TooLong,
    /// The operator does not apply to the value's type.
    #[error("{0}")]
    Operator(String),
}

pub(super) fn matches(
    expression: &Expression,
    object: &Value,
    shape: &FieldType,
    budget: &Budget,
) -> Result<bool, EvalError> {
    Scope { object, shape, names: HashMap::new(), budget }.evaluate(expression)
}

/// The value bound to a name inside `any … { }` or `all … { }`.
#[derive(Clone)]
enum Binding {
    /// A path in the object.
    Path(Vec<String>),
    /// A map key.
    Key(String),
    /// A list index.
    Index(usize),
}

struct Scope<'v> {
    object: &'v Value,
    shape: &'v FieldType,
    names: HashMap<String, Binding>,
    budget: &'v Budget,
}

/// The result of resolving a selector.
enum Resolved<'v> {
    Value(&'v Value, &'v FieldType),
    Key(String),
    Index(usize),
    /// A key that the map does not have.
    Missing,
    /// A struct field that the JSON omits because it is zero.
    Omitted,
}

impl<'v> Scope<'v> {
    fn evaluate(&self, expression: &Expression) -> Result<bool, EvalError> {
        self.budget.spend(1)?;
        match expression {
            Expression::Or(terms) => self.any_is(terms, true),
            Expression::And(terms) => self.any_is(terms, false).map(|found| !found),
            Expression::Not(inner) => Ok(!self.evaluate(inner)?),
            Expression::Match(condition) => self.compare(condition),
            Expression::Collection(collection) => self.collection(collection),
        }
    }

    /// Returns whether any term evaluates to `expected`. Short-circuits.
    fn any_is(&self, terms: &[Expression], expected: bool) -> Result<bool, EvalError> {
        for term in terms {
            if self.evaluate(term)? == expected {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the selector's path with bound names substituted, or as `Err` the key or index that
    /// it names.
    fn resolve(&self, selector: &Selector) -> Result<Vec<String>, Resolved<'v>> {
        let (Some(first), false) = (selector.parts.first(), selector.pointer) else {
            return Ok(selector.parts.clone());
        };
        match self.names.get(first) {
            None => Ok(selector.parts.clone()),
            Some(Binding::Path(path)) => Ok([path, &selector.parts[1..]].concat()),
            Some(Binding::Key(key)) => Err(Resolved::Key(key.clone())),
            Some(Binding::Index(index)) => Err(Resolved::Index(*index)),
        }
    }

    fn find(&self, path: &[String]) -> Result<Resolved<'v>, EvalError> {
        self.budget.spend(path.iter().map(String::len).sum::<usize>() / 64)?;
        let (mut value, mut shape) = (self.object, self.shape);
        let pointer = || format!("/{}", path.join("/"));
        for (at, part) in path.iter().enumerate() {
            let to_error =
                |reason: &str| EvalError::Path(format!("{} at part {at}: {reason}", pointer()));
            let kind = shape.kind(value);
            match kind {
                "slice" => {
                    let items = value.as_array().map_or(&[][..], Vec::as_slice);
                    let index: usize = part.parse().map_err(|_| {
                        to_error(&format!("couldn't convert value \"{part}\" to type int"))
                    })?;
                    value = items.get(index).ok_or_else(|| {
                        let length = items.len();
                        to_error(&format!("index {index} is out of range (length = {length})"))
                    })?;
                    shape = shape.element();
                }
                "map" | "struct" => match shape.member(value, part) {
                    Member::Found(inner, of) => (value, shape) = (inner, of),
                    Member::NoKey if at + 1 == path.len() => return Ok(Resolved::Missing),
                    Member::NoKey => {
                        return Err(to_error(&format!("couldn't find key \"{part}\"")));
                    }
                    Member::Omitted => return Ok(Resolved::Omitted),
                    Member::NoField => {
                        let reason =
                            format!("couldn't find key: struct field with name \"{part}\"");
                        return Err(to_error(&reason));
                    }
                },
                _ => {
                    let reason = format!("{}: at part {at}, invalid value kind: {kind}", pointer());
                    return Err(EvalError::Path(reason));
                }
            }
        }
        Ok(Resolved::Value(value, shape))
    }

    fn compare(&self, condition: &Match) -> Result<bool, EvalError> {
        let found = match self.resolve(&condition.selector) {
            Ok(path) => self.find(&path)?,
            Err(found) => found,
        };
        match found {
            Resolved::Missing => Ok(condition.operator.result_for_missing()),
            Resolved::Omitted => match_omitted(condition, self.budget),
            Resolved::Value(value, shape) => apply(condition, value, shape, self.budget),
            Resolved::Key(key) => {
                apply(condition, &Value::String(key), &FieldType::Text, self.budget)
            }
            Resolved::Index(index) => {
                apply(condition, &Value::from(index), &FieldType::Int, self.budget)
            }
        }
    }

    fn collection(&self, collection: &Collection) -> Result<bool, EvalError> {
        let Ok(path) = self.resolve(&collection.selector) else {
            return Err(not_a_collection(collection));
        };
        let (value, shape) = match self.find(&path)? {
            Resolved::Value(value, shape) => (value, shape),
            Resolved::Missing | Resolved::Omitted => return Ok(collection.all),
            Resolved::Key(_) | Resolved::Index(_) => return Err(not_a_collection(collection)),
        };
        let child = |part: String| Binding::Path([path.clone(), vec![part]].concat());
        let elements: Vec<(Binding, Binding)> = match value {
            Value::Array(items) => {
                let pair = |at: usize| (Binding::Index(at), child(at.to_string()));
                (0..items.len()).map(pair).collect()
            }
            Value::Object(map) if shape.is_map() => {
                map.keys().map(|key| (Binding::Key(key.clone()), child(key.clone()))).collect()
            }
            Value::Null => Vec::new(),
            _ => return Err(not_a_collection(collection)),
        };
        self.budget.spend(elements.len() * path.len())?;
        let is_map = value.is_object();
        let names_cost: usize = self.names.keys().map(|name| 2 + name.len() / 64).sum();
        for (key, element) in elements {
            self.budget.spend(names_cost + collection.first.len() / 64)?;
            let mut names = self.names.clone();
            if let Some(second) = &collection.second {
                names.insert(collection.first.clone(), key);
                names.insert(second.clone(), element);
            } else {
                let bound = if is_map { key } else { element };
                names.insert(collection.first.clone(), bound);
            }
            let inner = Scope { names, ..*self };
            if inner.evaluate(&collection.inner)? != collection.all {
                return Ok(!collection.all);
            }
        }
        Ok(collection.all)
    }
}

fn not_a_collection(collection: &Collection) -> EvalError {
    EvalError::Operator(format!("{} is not a list or a map", collection.selector.text()))
}

/// Evaluates a match against a field that the JSON omits because it is zero.
fn match_omitted(condition: &Match, budget: &Budget) -> Result<bool, EvalError> {
    let zero = ["", "0", "false"].contains(&condition.value.as_str());
    Ok(match condition.operator {
        Operator::Equal => zero,
        Operator::NotEqual => !zero,
        Operator::Matches => budget.is_match(&condition.value, "")?,
        Operator::NotMatches => !budget.is_match(&condition.value, "")?,
        Operator::In
        | Operator::NotIn
        | Operator::IsEmpty
        | Operator::IsNotEmpty
        | Operator::IsNil
        | Operator::IsNotNil => condition.operator.result_for_missing(),
    })
}

fn apply(
    condition: &Match,
    value: &Value,
    shape: &FieldType,
    budget: &Budget,
) -> Result<bool, EvalError> {
    let searched = value.as_array().map_or(0, Vec::len) + value.as_str().map_or(0, str::len) / 256;
    budget.spend((1 + searched) * (1 + condition.value.len() / 256) - 1)?;
    match condition.operator {
        Operator::Equal => equal(condition, value, shape),
        Operator::NotEqual => equal(condition, value, shape).map(|is| !is),
        Operator::In => contains(condition, value, shape),
        Operator::NotIn => contains(condition, value, shape).map(|is| !is),
        Operator::Matches => matches_pattern(condition, value, shape, budget),
        Operator::NotMatches => matches_pattern(condition, value, shape, budget).map(|is| !is),
        Operator::IsEmpty => is_empty(condition, value, shape),
        Operator::IsNotEmpty => is_empty(condition, value, shape).map(|is| !is),
        Operator::IsNil => is_nil(condition, value, shape),
        Operator::IsNotNil => is_nil(condition, value, shape).map(|is| !is),
    }
}

/// Compares a primitive with a literal. Returns `None` if `value` is not a primitive.
#[expect(clippy::float_cmp, reason = "go-bexpr compares floats exactly")]
fn primitive(literal: &str, value: &Value, shape: &FieldType) -> Option<Result<bool, EvalError>> {
    let to_error = |error: number::ParseError| EvalError::Literal(error.to_string());
    Some(match shape.kind(value) {
        "bool" => number::parse_bool(literal)
            .map(|literal| value.as_bool().unwrap_or_default() == literal)
            .map_err(to_error),
        "int" => number::parse_int(literal)
            .map(|literal| value.as_i64().unwrap_or_default() == literal)
            .map_err(to_error),
        "uint64" => number::parse_uint(literal)
            .map(|literal| value.as_u64().unwrap_or_default() == literal)
            .map_err(to_error),
        "float64" => {
            if let Ok(literal) = literal.parse::<f64>() {
                Ok(value.as_f64().unwrap_or_default() == literal)
            } else {
                let literal = number::quote(literal);
                let reason = format!("strconv.ParseFloat: parsing {literal}: invalid syntax");
                Err(EvalError::Literal(reason))
            }
        }
        "string" => Ok(value.as_str().unwrap_or_default() == literal),
        _ => return None,
    })
}

fn equal(condition: &Match, value: &Value, shape: &FieldType) -> Result<bool, EvalError> {
    primitive(&condition.value, value, shape).unwrap_or_else(|| {
        let reason = "unable to find suitable primitive comparison function for matching";
        Err(EvalError::Operator(reason.to_owned()))
    })
}

fn contains(condition: &Match, value: &Value, shape: &FieldType) -> Result<bool, EvalError> {
    let kind = shape.kind(value);
    match (kind, value) {
        ("string", _) => Ok(value.as_str().unwrap_or_default().contains(&condition.value)),
        ("slice", Value::Array(items)) => {
            for item in items {
                let found = primitive(&condition.value, item, shape.element()).unwrap_or_else(|| {
                    let reason = "unable to find suitable primitive comparison function for \"in\" comparison";
                    Err(EvalError::Operator(reason.to_owned()))
                });
                if found? {
                    return Ok(true);
                }
            }
            Ok(false)
        }
        ("map" | "struct", Value::Object(map)) if shape.is_map() => {
            Ok(map.contains_key(&condition.value))
        }
        ("slice" | "map", _) => Ok(false),
        ("invalid", _) if *shape == FieldType::Noun || *shape == FieldType::Free => Ok(false),
        _ => {
            primitive(&condition.value, value, shape).transpose()?;
            let selector = condition.selector.text();
            Err(EvalError::Operator(format!(
                "cannot perform in/contains operations on type {kind} for selector: \"{selector}\""
            )))
        }
    }
}

fn matches_pattern(
    condition: &Match,
    value: &Value,
    shape: &FieldType,
    budget: &Budget,
) -> Result<bool, EvalError> {
    // As in Nomad, an invalid pattern is reported before an invalid type.
    let is_match = budget.is_match(&condition.value, value.as_str().unwrap_or_default())?;
    if shape.kind(value) != "string" {
        let name = shape.type_name(value);
        let reason = format!("value of type {name} is not convertible to []byte");
        return Err(EvalError::Operator(reason));
    }
    Ok(is_match)
}

fn is_empty(condition: &Match, value: &Value, shape: &FieldType) -> Result<bool, EvalError> {
    let kind = shape.kind(value);
    match kind {
        "string" => Ok(value.as_str().unwrap_or_default().is_empty()),
        "slice" => Ok(value.as_array().is_none_or(Vec::is_empty)),
        "map" => Ok(value.as_object().is_none_or(serde_json::Map::is_empty)),
        "invalid" if *shape == FieldType::Noun || *shape == FieldType::Free => Ok(true),
        _ => {
            let selector = condition.selector.text();
            Err(EvalError::Operator(format!(
                "cannot perform is-empty operations on type {kind} for selector: \"{selector}\""
            )))
        }
    }
}

fn is_nil(condition: &Match, value: &Value, shape: &FieldType) -> Result<bool, EvalError> {
    let kind = shape.kind(value);
    match kind {
        "slice" | "map" | "struct" | "invalid" => Ok(value.is_null()),
        _ => {
            let selector = condition.selector.text();
            Err(EvalError::Operator(format!(
                "cannot perform is-nil operations on type {kind} for selector: \"{selector}\""
            )))
        }
    }
}
