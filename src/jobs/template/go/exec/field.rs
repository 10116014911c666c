//! Evaluates field chains such as `.a.b`: fields, methods and map keys.
//! Pure: no I/O, clock or randomness.

use super::super::MissingKey;
use super::super::error::{Span, TemplateError};
use super::super::value::{Key, Map, Value};
use super::Run;
use super::call::weight;

impl Run<'_> {
    /// Follows a chain of names. The arguments are passed to the last one.
    pub(super) fn fields(
        &mut self,
        span: Span,
        value: Value,
        names: &[String],
        arguments: &[Value],
    ) -> Result<Value, TemplateError> {
        let mut value = value;
        for (at, name) in names.iter().enumerate() {
            let arguments = if at + 1 == names.len() { arguments } else { &[] };
            let is_method = match &value {
                Value::Map(map) => map.methods().is_some(),
                other => matches!(other, Value::Object(_)),
            };
            // A lookup copies the name, whether or not it exists.
            self.spend(span, name.len() / 64)?;
            value = self.field(&value, name, arguments).map_err(|cause| self.error(span, cause))?;
            // Methods copy their keys and results, except for the values in `scratch`.
            let result = if is_method && name != "Get" { weight(&value) } else { 0 };
            let keys = arguments.iter().filter(|argument| matches!(argument, Value::Text(_)));
            self.spend(span, result + keys.map(weight).sum::<usize>() + usize::from(at > 0))?;
        }
        Ok(value)
    }

    fn field(&self, value: &Value, name: &str, arguments: &[Value]) -> Result<Value, String> {
        let found = match value {
            Value::Absent if self.options.missing_key == MissingKey::Error => {
                return Err(format!("nil data; no entry for key {name:?}"));
            }
            Value::Absent => return Ok(Value::Absent),
            Value::Nil => return Err(format!("nil has no field {name}")),
            Value::Object(object) => object.member(name, arguments),
            Value::Map(map) => match map.methods().and_then(|own| own.member(name, arguments)) {
                None if map.key().accepts(&Value::text(name)) => {
                    Some(self.entry(map, name, arguments))
                }
                found => found,
            },
            _ => None,
        };
        let type_of = value.type_of();
        found.unwrap_or_else(|| Err(format!("can't evaluate field {name} in type {type_of}")))
    }

    fn entry(&self, map: &Map, name: &str, arguments: &[Value]) -> Result<Value, String> {
        if !arguments.is_empty() {
            return Err(format!("{name} is not a method but has arguments"));
        }
        match (map.get(&Key::text(name)), self.options.missing_key) {
            (Some(value), _) => Ok(value),
            (None, MissingKey::Absent) => Ok(Value::Absent),
            (None, MissingKey::Zero) => Ok(map.zero()),
            (None, MissingKey::Error) => Err(format!("map has no entry for key {name:?}")),
        }
    }
}
