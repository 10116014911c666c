//! Lists and maps.
//!
//! Maps are mutable, so a template could try to build a cycle or a chain too deep to traverse. To
//! prevent both, every value has a *height*, and a map may contain only values lower than itself. A
//! map's height grows with its content until the map is stored in another value. The height is then
//! frozen, with headroom so that the map can still be filled. No traversal is therefore deeper than
//! [`MAX_HEIGHT`].
//!
//! Pure: no I/O, clock or randomness.

use std::cell::{Cell, RefCell};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::Deref;
use std::rc::Rc;

use super::{Object, Text, Type, Value};

const MAX_HEIGHT: u8 = 100;
/// Height at which a map is frozen, unless its container is already frozen lower.
const FROZEN_HEIGHT: u8 = 50;

/// Returns the height of a container for a value of the given height.
fn above(height: u8) -> Result<u8, String> {
    match height.checked_add(1) {
        Some(above) if above <= MAX_HEIGHT => Ok(above),
        _ => Err("values are nested too deeply".to_owned()),
    }
}

/// An immutable list.
#[derive(Debug, Clone)]
pub struct List(Rc<Items>);

#[derive(Debug)]
struct Items {
    item: &'static Type,
    values: Vec<Value>,
    height: u8,
}

impl List {
    /// Creates a list of values, which must have type `item`.
    pub fn new(item: &'static Type, values: Vec<Value>) -> Result<Self, String> {
        let height = above(
            values.iter().map(|value| value.freeze_height(FROZEN_HEIGHT)).max().unwrap_or(0),
        )?;
        Ok(Self(Rc::new(Items { item, values, height })))
    }

    /// Creates a list of scalar values.
    pub fn flat(item: &'static Type, values: Vec<Value>) -> Self {
        Self(Rc::new(Items { item, values, height: 1 }))
    }

    /// Returns the sublist `from..to`.
    #[must_use]
    pub fn part(&self, from: usize, to: usize) -> Self {
        let values = self.get(from..to).unwrap_or_default().to_vec();
        Self(Rc::new(Items { item: self.0.item, values, height: self.0.height }))
    }

    /// Returns the element type.
    pub fn item(&self) -> &'static Type {
        self.0.item
    }

    /// Returns the list's type.
    pub fn type_of(&self) -> Type {
        Type::List(self.0.item)
    }

    pub(super) fn height(&self) -> u8 {
        self.0.height
    }
}

impl Deref for List {
    type Target = [Value];

    fn deref(&self) -> &[Value] {
        &self.0.values
    }
}

/// A map key, ordered as Go prints maps.
#[derive(Debug, Clone)]
pub enum Key {
    /// Go's nil.
    Nil,
    /// An integer.
    Int(i64),
    /// A float.
    Float(f64),
    /// A boolean.
    Bool(bool),
    /// A string.
    Text(Text),
}

impl Key {
    /// Creates a string key.
    pub fn text(text: impl AsRef<[u8]>) -> Self {
        Self::Text(Rc::from(text.as_ref()))
    }

    /// Converts a value to a key, if its type allows that.
    pub fn of(value: &Value) -> Option<Self> {
        match value {
            Value::Nil | Value::Absent => Some(Self::Nil),
            Value::Bool(value) => Some(Self::Bool(*value)),
            Value::Float(value) => Some(Self::Float(*value)),
            Value::Text(text) => Some(Self::Text(Rc::clone(text))),
            _ => value.whole().map(Self::Int),
        }
    }

    /// Converts the key to a value.
    pub fn value(&self) -> Value {
        match self {
            Self::Nil => Value::Nil,
            Self::Int(value) => Value::Int(*value),
            Self::Float(value) => Value::Float(*value),
            Self::Bool(value) => Value::Bool(*value),
            Self::Text(text) => Value::Text(Rc::clone(text)),
        }
    }

    fn rank(&self) -> u8 {
        match self {
            Self::Nil => 0,
            Self::Int(_) => 1,
            Self::Float(_) => 2,
            Self::Bool(_) => 3,
            Self::Text(_) => 4,
        }
    }
}

impl Ord for Key {
    fn cmp(&self, other: &Self) -> Ordering {
        match (self, other) {
            (Self::Int(a), Self::Int(b)) => a.cmp(b),
            (Self::Float(a), Self::Float(b)) => a.total_cmp(b),
            (Self::Bool(a), Self::Bool(b)) => a.cmp(b),
            (Self::Text(a), Self::Text(b)) => a.cmp(b),
            _ => self.rank().cmp(&other.rank()),
        }
    }
}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Key {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Key {}

/// A mutable map. Clones share their entries.
#[derive(Debug, Clone)]
pub struct Map(Rc<Content>);

#[derive(Debug)]
struct Content {
    key: &'static Type,
    item: &'static Type,
    /// The zero value for missing keys.
    zero: Value,
    /// Go's named map types can have methods.
    methods: Option<Rc<dyn Object>>,
    entries: RefCell<BTreeMap<Key, Value>>,
    height: Cell<u8>,
    is_frozen: Cell<bool>,
}

impl Map {
    /// Creates an empty map.
    pub fn new(key: &'static Type, item: &'static Type) -> Self {
        Self::with(key, item, item.zero(), None)
    }

    /// Creates an empty map of a named type, with methods and a custom zero value.
    pub fn named(item: &'static Type, zero: Value, methods: Rc<dyn Object>) -> Self {
        Self::with(&Type::Text, item, zero, Some(methods))
    }

    fn with(
        key: &'static Type,
        item: &'static Type,
        zero: Value,
        methods: Option<Rc<dyn Object>>,
    ) -> Self {
        let (entries, height, is_frozen) = (RefCell::default(), Cell::new(1), Cell::new(false));
        Self(Rc::new(Content { key, item, zero, methods, entries, height, is_frozen }))
    }

    /// Creates a `map[string]interface {}` from entries.
    pub fn of(entries: impl IntoIterator<Item = (Key, Value)>) -> Result<Self, String> {
        let map = Self::new(&Type::Text, &Type::Any);
        for (key, value) in entries {
            map.set(key, value)?;
        }
        Ok(map)
    }

    /// Inserts a value. Fails if that would create a cycle or nest too deeply.
    pub fn set(&self, key: Key, value: Value) -> Result<(), String> {
        let content = &self.0;
        let min_height = if content.is_frozen.get() {
            content.height.get().saturating_sub(1)
        } else {
            FROZEN_HEIGHT
        };
        let height = above(value.freeze_height(min_height))?;
        if height > content.height.get() {
            if content.is_frozen.get() {
                return Err(
                    "values are nested too deeply, or a map would contain itself".to_owned()
                );
            }
            content.height.set(height);
        }
        content.entries.borrow_mut().insert(key, value);
        Ok(())
    }

    /// Removes a key.
    pub fn remove(&self, key: &Key) {
        let removed = self.0.entries.borrow_mut().remove(key);
        drop(removed);
    }

    /// Returns the value of a key.
    pub fn get(&self, key: &Key) -> Option<Value> {
        self.0.entries.borrow().get(key).cloned()
    }

    /// Returns the zero value for missing keys.
    pub fn zero(&self) -> Value {
        self.0.zero.clone()
    }

    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        self.0.entries.borrow().len()
    }

    /// Whether the map has no entries.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns a snapshot of the entries, sorted by key.
    pub fn entries(&self) -> Vec<(Key, Value)> {
        self.0.entries.borrow().iter().map(|(key, value)| (key.clone(), value.clone())).collect()
    }

    /// Returns the key type.
    pub fn key(&self) -> &'static Type {
        self.0.key
    }

    /// Returns the element type.
    pub fn item(&self) -> &'static Type {
        self.0.item
    }

    /// Returns the map's type.
    pub fn type_of(&self) -> Type {
        Type::Map(self.0.key, self.0.item)
    }

    /// Returns the methods of a named map type.
    pub fn methods(&self) -> Option<&Rc<dyn Object>> {
        self.0.methods.as_ref()
    }

    /// Freezes and returns the height, first raising it to the given minimum.
    pub(super) fn freeze_height(&self, min_height: u8) -> u8 {
        let content = &self.0;
        if !content.is_frozen.replace(true) {
            content.height.set(content.height.get().max(min_height));
        }
        content.height.get()
    }
}
