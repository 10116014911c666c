//! Lexical scopes of expressions. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::rc::Rc;

use crate::value::Value;

/// Names visible to an expression. An inner scope shadows the outer ones.
#[derive(Debug, Clone, Default)]
pub(crate) struct Scope<'p> {
    parent: Option<&'p Scope<'p>>,
    names: BTreeMap<Rc<str>, Value>,
    element: Option<Value>,
}

impl<'p> Scope<'p> {
    /// Returns an empty scope nested in this one.
    pub(crate) fn child(&'p self) -> Self {
        Scope { parent: Some(self), names: BTreeMap::new(), element: None }
    }

    pub(crate) fn set(&mut self, name: impl Into<Rc<str>>, value: Value) {
        self.names.insert(name.into(), value);
    }

    /// Sets the current element of the innermost splat.
    pub(crate) fn set_element(&mut self, value: Value) {
        self.element = Some(value);
    }

    /// Looks up a name, innermost scope first.
    pub(crate) fn get(&self, name: &str) -> Option<&Value> {
        self.names.get(name).or_else(|| self.parent.and_then(|parent| parent.get(name)))
    }

    /// Returns the current element of the innermost splat.
    pub(crate) fn element(&self) -> Option<&Value> {
        self.element.as_ref().or_else(|| self.parent.and_then(Self::element))
    }
}
