//! Values of HCL expressions.
//!
//! Collections are immutable and shared, so cloning is cheap. Each caches its size and depth, and
//! construction fails beyond a limit: otherwise a chain of locals like `[x, x]` would double in
//! size with every line.
//!
//! Pure: no I/O, clock or randomness.

pub(crate) mod convert;
pub(crate) mod decimal;
pub(crate) mod number;
pub(crate) mod types;

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::rc::Rc;

use stead_sys::sort::Order as _;

pub(crate) use number::Number;
pub(crate) use types::Type;

/// Maximum number of nested values in one value.
const MAX_NODES: usize = 300_000;
/// Maximum total length of the strings in one value.
const MAX_BYTES: usize = 32 << 20;
/// Maximum nesting depth of collections.
const MAX_DEPTH: usize = 100;

/// A value would exceed the size or depth limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the value is too large: more than {MAX_NODES} elements, {MAX_BYTES} bytes or {MAX_DEPTH} levels"
)]
pub(crate) struct TooLarge;

/// Cached size of a value.
#[derive(Debug, Clone, Copy, Default)]
struct Size {
    nodes: usize,
    bytes: usize,
    depth: usize,
    /// Steps of printing the numbers.
    printing: usize,
}

impl Size {
    fn of<'a>(values: impl Iterator<Item = &'a Value>) -> Result<Self, TooLarge> {
        let mut size = Self::default();
        for value in values {
            let inner = value.size();
            size.nodes += inner.nodes;
            size.bytes += inner.bytes;
            size.printing += inner.printing;
            size.depth = size.depth.max(inner.depth);
        }
        size.nodes += 1;
        size.depth += 1;
        if size.nodes > MAX_NODES || size.bytes > MAX_BYTES || size.depth > MAX_DEPTH {
            return Err(TooLarge);
        }
        Ok(size)
    }
}

/// Elements of a list, set or tuple.
#[derive(Debug)]
pub(crate) struct Sequence {
    items: Vec<Value>,
    size: Size,
}

/// Entries of a map or object, sorted by key.
#[derive(Debug)]
pub(crate) struct Entries {
    entries: BTreeMap<Rc<str>, Value>,
    size: Size,
}

/// A value of an expression.
#[derive(Debug, Clone)]
pub(crate) enum Value {
    /// A typed null.
    Null(Type),
    String(Rc<str>),
    Number(Number),
    Bool(bool),
    /// Elements of a single type.
    List(Rc<Type>, Rc<Sequence>),
    /// Sorted, distinct elements of a single type.
    Set(Rc<Type>, Rc<Sequence>),
    /// Entries of a single type.
    Map(Rc<Type>, Rc<Entries>),
    /// Elements of any types.
    Tuple(Rc<Sequence>),
    /// Entries of any types.
    Object(Rc<Entries>),
}

impl Value {
    /// An untyped null.
    pub(crate) const NULL: Self = Self::Null(Type::Any);

    pub(crate) fn string(text: impl Into<Rc<str>>) -> Self {
        Self::String(text.into())
    }

    /// Creates a number from a count or index.
    pub(crate) fn count(value: usize) -> Self {
        Self::Number(Number::from(value))
    }

    pub(crate) fn tuple(items: Vec<Self>) -> Result<Self, TooLarge> {
        Ok(Self::Tuple(sequence(items)?))
    }

    /// Creates a list. The elements must already have type `of`.
    pub(crate) fn list(of: Type, items: Vec<Self>) -> Result<Self, TooLarge> {
        Ok(Self::List(Rc::new(of), sequence(items)?))
    }

    /// Creates a set, sorting and deduplicating the elements. They must already have type `of`.
    pub(crate) fn set(of: Type, mut items: Vec<Self>) -> Result<Self, TooLarge> {
        items.order_by(order);
        items.dedup_by(|a, b| a.equals(b));
        Ok(Self::Set(Rc::new(of), sequence(items)?))
    }

    /// Creates a map. The values must already have type `of`.
    pub(crate) fn map(of: Type, entries: BTreeMap<Rc<str>, Self>) -> Result<Self, TooLarge> {
        Ok(Self::Map(Rc::new(of), table(entries)?))
    }

    pub(crate) fn object(entries: BTreeMap<Rc<str>, Self>) -> Result<Self, TooLarge> {
        Ok(Self::Object(table(entries)?))
    }

    /// Returns the value's type.
    pub(crate) fn kind(&self) -> Type {
        match self {
            Self::Null(kind) => kind.clone(),
            Self::String(_) => Type::String,
            Self::Number(_) => Type::Number,
            Self::Bool(_) => Type::Bool,
            Self::List(of, _) => Type::List(Rc::clone(of)),
            Self::Set(of, _) => Type::Set(Rc::clone(of)),
            Self::Map(of, _) => Type::Map(Rc::clone(of)),
            Self::Tuple(items) => {
                Type::Tuple(Rc::new(items.items.iter().map(Self::kind).collect()))
            }
            Self::Object(table) => Type::Object(Rc::new(
                table.entries.iter().map(|(name, v)| (Rc::clone(name), v.kind())).collect(),
            )),
        }
    }

    /// Returns the type name used in errors.
    pub(crate) fn kind_name(&self) -> String {
        match self {
            Self::Tuple(_) => "tuple".to_owned(),
            Self::Object(_) => "object".to_owned(),
            Self::Null(_)
            | Self::String(_)
            | Self::Number(_)
            | Self::Bool(_)
            | Self::List(..)
            | Self::Set(..)
            | Self::Map(..) => self.kind().name(),
        }
    }

    pub(crate) fn is_null(&self) -> bool {
        matches!(self, Self::Null(_))
    }

    pub(crate) fn as_str(&self) -> Option<&str> {
        match self {
            Self::String(text) => Some(text),
            _ => None,
        }
    }

    pub(crate) fn as_number(&self) -> Option<&Number> {
        match self {
            Self::Number(number) => Some(number),
            _ => None,
        }
    }

    pub(crate) fn as_bool(&self) -> Option<bool> {
        match self {
            Self::Bool(value) => Some(*value),
            _ => None,
        }
    }

    /// Returns the elements of a list, set or tuple.
    pub(crate) fn items(&self) -> Option<&[Self]> {
        match self {
            Self::List(_, items) | Self::Set(_, items) | Self::Tuple(items) => Some(&items.items),
            _ => None,
        }
    }

    /// Returns the entries of a map or object.
    pub(crate) fn entries(&self) -> Option<&BTreeMap<Rc<str>, Self>> {
        match self {
            Self::Map(_, table) | Self::Object(table) => Some(&table.entries),
            _ => None,
        }
    }

    /// Returns the key-value pairs for iteration, or `None` for a non-collection. Keys are indexes
    /// for lists and tuples, names for maps and objects, and the elements themselves for sets.
    pub(crate) fn pairs(&self) -> Option<Vec<(Self, Self)>> {
        match self {
            Self::List(_, items) | Self::Tuple(items) => Some(
                items.items.iter().enumerate().map(|(i, v)| (Self::count(i), v.clone())).collect(),
            ),
            Self::Set(_, items) => {
                Some(items.items.iter().map(|v| (v.clone(), v.clone())).collect())
            }
            Self::Map(_, table) | Self::Object(table) => Some(
                table
                    .entries
                    .iter()
                    .map(|(name, v)| (Self::String(Rc::clone(name)), v.clone()))
                    .collect(),
            ),
            Self::Null(_) | Self::String(_) | Self::Number(_) | Self::Bool(_) => None,
        }
    }

    /// Returns the fuel cost of traversing the value: one per node and one per 64 bytes of text.
    pub(crate) fn nodes(&self) -> usize {
        let size = self.size();
        size.nodes + size.bytes / 64
    }

    /// Returns the fuel cost of processing all elements and all text, including numbers as text.
    pub(crate) fn reading_cost(&self, per_element: usize, bytes_per_step: usize) -> usize {
        let size = self.size();
        size.nodes * per_element + size.bytes / bytes_per_step + size.printing
    }

    /// Returns the fuel cost of using the value as the primitive type `to`.
    pub(crate) fn conversion_cost(&self, to: &Type) -> usize {
        match (self, to) {
            (Self::Number(number), Type::String) => number.printing_cost(),
            (Self::String(text), Type::Number) => 8 + text.len() / 4,
            (Self::String(text), _) => text.len() / 64,
            _ => 0,
        }
    }

    fn size(&self) -> Size {
        match self {
            Self::List(_, items) | Self::Set(_, items) | Self::Tuple(items) => items.size,
            Self::Map(_, table) | Self::Object(table) => table.size,
            Self::String(text) => Size { nodes: 1, bytes: text.len(), ..Size::default() },
            Self::Number(number) => {
                Size { nodes: number.weight(), printing: number.printing_cost(), ..Size::default() }
            }
            Self::Null(_) | Self::Bool(_) => Size { nodes: 1, ..Size::default() },
        }
    }

    /// Compares type and content. All nulls are equal to each other, regardless of type.
    pub(crate) fn equals(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Null(_), Self::Null(_)) => true,
            (Self::String(a), Self::String(b)) => a == b,
            (Self::Number(a), Self::Number(b)) => a == b,
            (Self::Bool(a), Self::Bool(b)) => a == b,
            (Self::Tuple(a), Self::Tuple(b)) => a.equals(b),
            (Self::Object(a), Self::Object(b)) => a.equals(b),
            (Self::List(t1, a), Self::List(t2, b)) | (Self::Set(t1, a), Self::Set(t2, b)) => {
                t1 == t2 && a.equals(b)
            }
            (Self::Map(t1, a), Self::Map(t2, b)) => t1 == t2 && a.equals(b),
            _ => false,
        }
    }
}

impl Sequence {
    fn equals(&self, other: &Self) -> bool {
        self.items.len() == other.items.len()
            && self.items.iter().zip(&other.items).all(|(a, b)| a.equals(b))
    }
}

impl Entries {
    fn equals(&self, other: &Self) -> bool {
        self.entries.keys().eq(other.entries.keys())
            && self.entries.values().zip(other.entries.values()).all(|(a, b)| a.equals(b))
    }
}

fn sequence(items: Vec<Value>) -> Result<Rc<Sequence>, TooLarge> {
    let size = Size::of(items.iter())?;
    Ok(Rc::new(Sequence { items, size }))
}

fn table(entries: BTreeMap<Rc<str>, Value>) -> Result<Rc<Entries>, TooLarge> {
    let mut size = Size::of(entries.values())?;
    size.bytes += entries.keys().map(|name| name.len()).sum::<usize>();
    if size.bytes > MAX_BYTES {
        return Err(TooLarge);
    }
    Ok(Rc::new(Entries { entries, size }))
}

/// Total order of set elements: strings by bytes, numbers by value, collections lexicographically.
pub(crate) fn order(a: &Value, b: &Value) -> Ordering {
    let rank = |value: &Value| match value {
        Value::Bool(_) => 0,
        Value::Number(_) => 1,
        Value::String(_) => 2,
        Value::List(..) | Value::Set(..) | Value::Tuple(_) => 3,
        Value::Map(..) | Value::Object(_) => 4,
        Value::Null(_) => 5,
    };
    rank(a).cmp(&rank(b)).then_with(|| match (a, b) {
        (Value::Bool(a), Value::Bool(b)) => a.cmp(b),
        (Value::Number(a), Value::Number(b)) => a.cmp(b),
        (Value::String(a), Value::String(b)) => a.cmp(b),
        _ => order_inside(a, b),
    })
}

fn order_inside(a: &Value, b: &Value) -> Ordering {
    if let (Some(a), Some(b)) = (a.items(), b.items()) {
        let first = a.iter().zip(b).map(|(a, b)| order(a, b)).find(|o| o.is_ne());
        return first.unwrap_or_else(|| a.len().cmp(&b.len()));
    }
    if let (Some(a), Some(b)) = (a.entries(), b.entries()) {
        let first = a
            .iter()
            .zip(b)
            .map(|((k1, v1), (k2, v2))| k1.cmp(k2).then_with(|| order(v1, v2)))
            .find(|o| o.is_ne());
        return first.unwrap_or_else(|| a.len().cmp(&b.len()));
    }
    Ordering::Equal
}
