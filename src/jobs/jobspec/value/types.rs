//! HCL types, their names in errors, and type unification. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::rc::Rc;

/// The type of a value, or a type constraint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Type {
    /// The type of an untyped null. As a constraint, accepts every value.
    Any,
    String,
    Number,
    Bool,
    /// A sequence whose elements have one type.
    List(Rc<Type>),
    /// Sorted, distinct elements of one type.
    Set(Rc<Type>),
    /// String keys with values of one type.
    Map(Rc<Type>),
    /// A sequence with a separate type for each element.
    Tuple(Rc<Vec<Type>>),
    /// Named attributes, each with its own type.
    Object(Rc<BTreeMap<Rc<str>, Type>>),
}

impl Type {
    /// `list(string)`.
    pub(crate) fn string_list() -> Self {
        Self::List(Rc::new(Self::String))
    }

    /// `map(string)`.
    pub(crate) fn string_map() -> Self {
        Self::Map(Rc::new(Self::String))
    }

    /// Returns the name used in errors, such as `list of string`.
    pub(crate) fn name(&self) -> String {
        match self {
            Self::Any => "dynamic".to_owned(),
            Self::String => "string".to_owned(),
            Self::Number => "number".to_owned(),
            Self::Bool => "bool".to_owned(),
            Self::List(of) => format!("list of {}", of.name()),
            Self::Set(of) => format!("set of {}", of.name()),
            Self::Map(of) => format!("map of {}", of.name()),
            Self::Tuple(_) => "tuple".to_owned(),
            Self::Object(_) => "object".to_owned(),
        }
    }
}

/// Returns a type to which all `types` convert, if one exists: `string` for a number and a string,
/// a list for tuples of different length, a map for objects with different keys.
pub(crate) fn unify<'a>(types: impl IntoIterator<Item = &'a Type>) -> Option<Type> {
    let mut types = types.into_iter();
    let mut common = types.next()?.clone();
    for next in types {
        common = unify_two(&common, next)?;
    }
    Some(common)
}

fn unify_two(a: &Type, b: &Type) -> Option<Type> {
    if a == b {
        return Some(a.clone());
    }
    match (a, b) {
        (Type::Any, other) | (other, Type::Any) => Some(other.clone()),
        (Type::List(a), Type::List(b)) => Some(Type::List(Rc::new(unify_two(a, b)?))),
        (Type::Set(a), Type::Set(b)) => Some(Type::Set(Rc::new(unify_two(a, b)?))),
        (Type::Map(a), Type::Map(b)) => Some(Type::Map(Rc::new(unify_two(a, b)?))),
        (Type::Tuple(a), Type::Tuple(b)) if a.len() == b.len() => {
            let elements: Option<Vec<Type>> =
                a.iter().zip(b.iter()).map(|(a, b)| unify_two(a, b)).collect();
            match elements {
                Some(elements) => Some(Type::Tuple(Rc::new(elements))),
                None => Some(Type::List(Rc::new(unify(a.iter().chain(b.iter()))?))),
            }
        }
        (Type::Tuple(a), Type::Tuple(b)) => {
            Some(Type::List(Rc::new(unify(a.iter().chain(b.iter())).unwrap_or(Type::Any))))
        }
        (Type::Tuple(elements), Type::List(of)) | (Type::List(of), Type::Tuple(elements)) => {
            let of = unify(elements.iter().chain([of.as_ref()]))?;
            Some(Type::List(Rc::new(of)))
        }
        (Type::Tuple(_) | Type::List(_), Type::Set(of))
        | (Type::Set(of), Type::Tuple(_) | Type::List(_)) => Some(Type::List(Rc::clone(of))),
        (Type::Object(a), Type::Object(b)) if a.keys().eq(b.keys()) => {
            let mut shape = BTreeMap::new();
            for (name, kind) in a.iter() {
                shape.insert(Rc::clone(name), unify_two(kind, b.get(name)?)?);
            }
            Some(Type::Object(Rc::new(shape)))
        }
        (Type::Object(a), Type::Object(b)) => {
            Some(Type::Map(Rc::new(unify(a.values().chain(b.values()))?)))
        }
        (Type::Object(shape), Type::Map(of)) | (Type::Map(of), Type::Object(shape)) => {
            Some(Type::Map(Rc::new(unify(shape.values().chain([of.as_ref()]))?)))
        }
        (Type::String, Type::Number | Type::Bool) | (Type::Number | Type::Bool, Type::String) => {
            Some(Type::String)
        }
        _ => None,
    }
}
