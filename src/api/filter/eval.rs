//! Evaluation of filter expressions. Pure: no I/O, clock or randomness.

use std::cell::Cell;
use std::collections::HashMap;

use serde_json::Value;

use super::schema::{Member, Shape};
use super::{Collection, Expression, Match, Operator, Selector};
use crate::{number, regexp};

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

/// Cost of compiling a regular expression, in steps.
const PATTERN: u64 = 100;

pub(super) fn matches(
    expression: &Expression,
    object: &Value,
    shape: &Shape,
    steps: &Cell<u64>,
) -> Result<bool, EvalError> {
    Scope { object, shape, names: HashMap::new(), steps }.ask(expression)
}

/// The value bound to a name inside `any … { }` or `all … { }`.
#[derive(Clone)]
enum Bound {
    /// A path in the object.
    Path(Vec<String>),
    /// A map key.
    Key(String),
    /// A list index.
    Index(usize),
}

struct Scope<'v> {
    object: &'v Value,
    shape: &'v Shape,
    names: HashMap<String, Bound>,
    steps: &'v Cell<u64>,
}

/// The result of resolving a selector.
enum Found<'v> {
    Value(&'v Value, &'v Shape),
    Key(String),
    Index(usize),
    /// A key that the map does not have.
    Missing,
    /// A struct field that the JSON omits because it is zero.
    LeftOut,
}

impl<'v> Scope<'v> {
    fn ask(&self, expression: &Expression) -> Result<bool, EvalError> {
        let is_pattern = matches!(
            expression,
            Expression::Match(Match { operator: Operator::Matches | Operator::NotMatches, .. })
        );
        let cost = if is_pattern { PATTERN } else { 1 };
        let left = self.steps.get().checked_sub(cost);
        self.steps.set(left.ok_or(EvalError::TooLong)?);
        match expression {
            Expression::Or(terms) => self.any_is(terms, true),
            Expression::And(terms) => self.any_is(terms, false).map(|found| !found),
            Expression::Not(inner) => Ok(!self.ask(inner)?),
            Expression::Match(one) => self.compare(one),
            Expression::Collection(collection) => self.collection(collection),
        }
    }

    /// Returns whether any term evaluates to `expected`. Short-circuits.
    fn any_is(&self, terms: &[Expression], wanted: bool) -> Result<bool, EvalError> {
        for term in terms {
            if self.ask(term)? == wanted {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the selector's path with bound names substituted, or as `Err` the key or index that
    /// it names.
    fn resolve(&self, selector: &Selector) -> Result<Vec<String>, Found<'v>> {
        let (Some(first), false) = (selector.parts.first(), selector.pointer) else {
            return Ok(selector.parts.clone());
        };
        match self.names.get(first) {
            None => Ok(selector.parts.clone()),
            Some(Bound::Path(path)) => Ok([path, &selector.parts[1..]].concat()),
            Some(Bound::Key(key)) => Err(Found::Key(key.clone())),
            Some(Bound::Index(index)) => Err(Found::Index(*index)),
        }
    }

    fn find(&self, path: &[String]) -> Result<Found<'v>, EvalError> {
        let (mut value, mut shape) = (self.object, self.shape);
        let place = || format!("/{}", path.join("/"));
        for (at, part) in path.iter().enumerate() {
            let wrong = |why: &str| EvalError::Path(format!("{} at part {at}: {why}", place()));
            let kind = shape.kind(value);
            match kind {
                "slice" => {
                    let items = value.as_array().map_or(&[][..], Vec::as_slice);
                    let index: usize = part.parse().map_err(|_| {
                        wrong(&format!("couldn't convert value \"{part}\" to type int"))
                    })?;
                    value = items.get(index).ok_or_else(|| {
                        let length = items.len();
                        wrong(&format!("index {index} is out of range (length = {length})"))
                    })?;
                    shape = shape.element();
                }
                "map" | "struct" => match shape.member(value, part) {
                    Member::Found(inner, of) => (value, shape) = (inner, of),
                    Member::NoKey if at + 1 == path.len() => return Ok(Found::Missing),
                    Member::NoKey => return Err(wrong(&format!("couldn't find key \"{part}\""))),
                    Member::LeftOut => return Ok(Found::LeftOut),
                    Member::NoField => {
                        let why = format!("couldn't find key: struct field with name \"{part}\"");
                        return Err(wrong(&why));
                    }
                },
                _ => {
                    let why = format!("{}: at part {at}, invalid value kind: {kind}", place());
                    return Err(EvalError::Path(why));
                }
            }
        }
        Ok(Found::Value(value, shape))
    }

    fn compare(&self, one: &Match) -> Result<bool, EvalError> {
        let found = match self.resolve(&one.selector) {
            Ok(path) => self.find(&path)?,
            Err(found) => found,
        };
        match found {
            Found::Missing => Ok(one.operator.of_nothing()),
            Found::LeftOut => left_out(one),
            Found::Value(value, shape) => apply(one, value, shape),
            Found::Key(key) => apply(one, &Value::String(key), &Shape::Text),
            Found::Index(index) => apply(one, &Value::from(index), &Shape::Int),
        }
    }

    fn collection(&self, collection: &Collection) -> Result<bool, EvalError> {
        let Ok(path) = self.resolve(&collection.selector) else {
            return Err(not_a_collection(collection));
        };
        let (value, shape) = match self.find(&path)? {
            Found::Value(value, shape) => (value, shape),
            Found::Missing | Found::LeftOut => return Ok(collection.all),
            Found::Key(_) | Found::Index(_) => return Err(not_a_collection(collection)),
        };
        let below = |part: String| Bound::Path([path.clone(), vec![part]].concat());
        let elements: Vec<(Bound, Bound)> = match value {
            Value::Array(items) => {
                let pair = |at: usize| (Bound::Index(at), below(at.to_string()));
                (0..items.len()).map(pair).collect()
            }
            Value::Object(map) if shape.is_map() => {
                map.keys().map(|key| (Bound::Key(key.clone()), below(key.clone()))).collect()
            }
            Value::Null => Vec::new(),
            _ => return Err(not_a_collection(collection)),
        };
        let is_map = value.is_object();
        for (key, element) in elements {
            let mut names = self.names.clone();
            if let Some(second) = &collection.second {
                names.insert(collection.first.clone(), key);
                names.insert(second.clone(), element);
            } else {
                let bound = if is_map { key } else { element };
                names.insert(collection.first.clone(), bound);
            }
            let inner = Scope { names, ..*self };
            if inner.ask(&collection.inner)? != collection.all {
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
fn left_out(one: &Match) -> Result<bool, EvalError> {
    let zero = ["", "0", "false"].contains(&one.value.as_str());
    Ok(match one.operator {
        Operator::Equal => zero,
        Operator::NotEqual => !zero,
        Operator::Matches => compile(&one.value)?.is_match(""),
        Operator::NotMatches => !compile(&one.value)?.is_match(""),
        Operator::In
        | Operator::NotIn
        | Operator::IsEmpty
        | Operator::IsNotEmpty
        | Operator::IsNil
        | Operator::IsNotNil => one.operator.of_nothing(),
    })
}

fn apply(one: &Match, value: &Value, shape: &Shape) -> Result<bool, EvalError> {
    match one.operator {
        Operator::Equal => equal(one, value, shape),
        Operator::NotEqual => equal(one, value, shape).map(|is| !is),
        Operator::In => contains(one, value, shape),
        Operator::NotIn => contains(one, value, shape).map(|is| !is),
        Operator::Matches => matches_pattern(one, value, shape),
        Operator::NotMatches => matches_pattern(one, value, shape).map(|is| !is),
        Operator::IsEmpty => is_empty(one, value, shape),
        Operator::IsNotEmpty => is_empty(one, value, shape).map(|is| !is),
        Operator::IsNil => is_nil(one, value, shape),
        Operator::IsNotNil => is_nil(one, value, shape).map(|is| !is),
    }
}

/// Compares a primitive with a literal. Returns `None` if `value` is not a primitive.
#[expect(clippy::float_cmp, reason = "go-bexpr compares floats exactly")]
fn primitive(literal: &str, value: &Value, shape: &Shape) -> Option<Result<bool, EvalError>> {
    let wrong = |error: number::ParseError| EvalError::Literal(error.to_string());
    Some(match shape.kind(value) {
        "bool" => number::parse_bool(literal)
            .map(|literal| value.as_bool().unwrap_or_default() == literal)
            .map_err(wrong),
        "int" => number::parse_int(literal)
            .map(|literal| value.as_i64().unwrap_or_default() == literal)
            .map_err(wrong),
        "uint64" => number::parse_uint(literal)
            .map(|literal| value.as_u64().unwrap_or_default() == literal)
            .map_err(wrong),
        "float64" => {
            if let Ok(literal) = literal.parse::<f64>() {
                Ok(value.as_f64().unwrap_or_default() == literal)
            } else {
                let literal = number::quote(literal);
                let why = format!("strconv.ParseFloat: parsing {literal}: invalid syntax");
                Err(EvalError::Literal(why))
            }
        }
        "string" => Ok(value.as_str().unwrap_or_default() == literal),
        _ => return None,
    })
}

fn equal(one: &Match, value: &Value, shape: &Shape) -> Result<bool, EvalError> {
    primitive(&one.value, value, shape).unwrap_or_else(|| {
        let why = "unable to find suitable primitive comparison function for matching";
        Err(EvalError::Operator(why.to_owned()))
    })
}

fn contains(one: &Match, value: &Value, shape: &Shape) -> Result<bool, EvalError> {
    let kind = shape.kind(value);
    match (kind, value) {
        ("string", _) => Ok(value.as_str().unwrap_or_default().contains(&one.value)),
        ("slice", Value::Array(items)) => {
            for item in items {
                let found = primitive(&one.value, item, shape.element()).unwrap_or_else(|| {
                    let why = "unable to find suitable primitive comparison function for \"in\" comparison";
                    Err(EvalError::Operator(why.to_owned()))
                });
                if found? {
                    return Ok(true);
                }
            }
            Ok(false)
        }
        ("map" | "struct", Value::Object(map)) if shape.is_map() => {
            Ok(map.contains_key(&one.value))
        }
        ("slice" | "map", _) => Ok(false),
        ("invalid", _) if *shape == Shape::Noun || *shape == Shape::Free => Ok(false),
        _ => {
            primitive(&one.value, value, shape).transpose()?;
            let selector = one.selector.text();
            Err(EvalError::Operator(format!(
                "cannot perform in/contains operations on type {kind} for selector: \"{selector}\""
            )))
        }
    }
}

fn compile(pattern: &str) -> Result<regex::Regex, EvalError> {
    regexp::compile(pattern).map_err(|why| {
        let pattern = number::quote(pattern);
        EvalError::Operator(format!("failed to compile regular expression {pattern}: {why}"))
    })
}

fn matches_pattern(one: &Match, value: &Value, shape: &Shape) -> Result<bool, EvalError> {
    let pattern = compile(&one.value)?;
    if shape.kind(value) != "string" {
        let name = shape.type_name(value);
        let why = format!("value of type {name} is not convertible to []byte");
        return Err(EvalError::Operator(why));
    }
    Ok(pattern.is_match(value.as_str().unwrap_or_default()))
}

fn is_empty(one: &Match, value: &Value, shape: &Shape) -> Result<bool, EvalError> {
    let kind = shape.kind(value);
    match kind {
        "string" => Ok(value.as_str().unwrap_or_default().is_empty()),
        "slice" => Ok(value.as_array().is_none_or(Vec::is_empty)),
        "map" => Ok(value.as_object().is_none_or(serde_json::Map::is_empty)),
        "invalid" if *shape == Shape::Noun || *shape == Shape::Free => Ok(true),
        _ => {
            let selector = one.selector.text();
            Err(EvalError::Operator(format!(
                "cannot perform is-empty operations on type {kind} for selector: \"{selector}\""
            )))
        }
    }
}

fn is_nil(one: &Match, value: &Value, shape: &Shape) -> Result<bool, EvalError> {
    let kind = shape.kind(value);
    match kind {
        "slice" | "map" | "struct" | "invalid" => Ok(value.is_null()),
        _ => {
            let selector = one.selector.text();
            Err(EvalError::Operator(format!(
                "cannot perform is-nil operations on type {kind} for selector: \"{selector}\""
            )))
        }
    }
}
