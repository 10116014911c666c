//! `scratch`: a key-value store that lasts for one render. Pure: no I/O, clock or randomness.

use super::{Function, Outcome, fixed};
use crate::go::{Key, List, Map, Object, Type, Value};

pub(super) const FUNCTIONS: &[Function] =
    &[fixed(&["scratch"], &[], |call| Ok(Value::object(Scratch(call.functions.scratch.clone()))))];

#[derive(Debug)]
struct Scratch(Map);

impl Object for Scratch {
    fn type_name(&self) -> &'static str {
        "*template.Scratch"
    }

    /// Reports the maximum nesting height, so that the scratch pad cannot be stored inside itself.
    fn height(&self) -> u8 {
        u8::MAX - 1
    }

    fn member(&self, name: &str, arguments: &[Value]) -> Option<Outcome> {
        Some(match (name, arguments) {
            ("Key", [Value::Text(key)]) => Ok(Value::Bool(self.0.get(&Key::text(key)).is_some())),
            ("Get", [Value::Text(key)]) => Ok(self.0.get(&Key::text(key)).unwrap_or(Value::Nil)),
            ("Set", [Value::Text(key), value]) => set(&self.0, key, value),
            ("SetX", [Value::Text(key), value]) => set_new(&self.0, key, value),
            ("MapSet", [Value::Text(map), Value::Text(key), value]) => {
                self.map(map).and_then(|map| set(&map, key, value))
            }
            ("MapSetX", [Value::Text(map), Value::Text(key), value]) => {
                self.map(map).and_then(|map| set_new(&map, key, value))
            }
            ("MapValues", [Value::Text(key)]) => {
                let entries = match self.0.get(&Key::text(key)) {
                    Some(Value::Map(map)) => map.entries(),
                    _ => Vec::new(),
                };
                let values = entries.into_iter().map(|(_, value)| value).collect();
                List::new(&Type::Any, values).map(Value::List)
            }
            ("Key" | "Get" | "Set" | "SetX" | "MapSet" | "MapSetX" | "MapValues", _) => {
                Err(format!("wrong number of args for {name}, or the key is not a string"))
            }
            _ => return None,
        })
    }
}

impl Scratch {
    /// Returns the map under `key`, creating it if needed.
    fn map(&self, key: &[u8]) -> Result<Map, String> {
        match self.0.get(&Key::text(key)) {
            Some(Value::Map(map)) => Ok(map),
            Some(_) => Err("the value under this key is not a map".to_owned()),
            None => {
                let map = Map::new(&Type::Text, &Type::Any);
                self.0.set(Key::text(key), Value::Map(map.clone()))?;
                Ok(map)
            }
        }
    }
}

/// Sets a value and returns an empty string, so that nothing is output.
fn set(map: &Map, key: &[u8], value: &Value) -> Outcome {
    map.set(Key::text(key), value.clone())?;
    Ok(Value::text(""))
}

/// Sets a value unless the key exists.
fn set_new(map: &Map, key: &[u8], value: &Value) -> Outcome {
    if map.get(&Key::text(key)).is_some() { Ok(Value::text("")) } else { set(map, key, value) }
}
