//! The `nomadVar*` functions and the objects that they return. Pure: no I/O, clock or randomness.

use std::rc::Rc;

use stead_model::{Variable, VariableMetadata};

use super::service::field;
use super::time::GoTime;
use super::{Call, Function, Outcome, fixed, variadic};
use crate::data_source::DataResult;
use crate::dependency::{Dependency, DependencyStatus, VariablePath};
use crate::go::Type::{self, Any, Text};
use crate::go::{Key, List, Map, Object, Value};

const ITEM: Type = Type::Object("dependency.NomadVarItem");
const TUPLE: Type = Type::Object("dependency.NomadVarItemTuple");

pub(super) const FUNCTIONS: &[Function] = &[
    fixed(&["nomadVar"], &[Text], |call| {
        let found = read(call, DependencyStatus::Awaited)?;
        items(found.map(Rc::new).as_ref())
    }),
    fixed(&["nomadVarExists"], &[Text], |call| {
        Ok(Value::Bool(read(call, DependencyStatus::Known)?.is_some()))
    }),
    variadic(&["nomadVarList"], &[], Any, |call| list(call, DependencyStatus::Known)),
    variadic(&["nomadVarListSafe"], &[], Any, |call| list(call, DependencyStatus::Awaited)),
];

/// Parses the first argument as `path@namespace.region`.
fn variable_path(call: &Call<'_, '_>, function: &str) -> Result<VariablePath, String> {
    let query = call.text(0)?;
    let settings = call.functions.settings;
    let (path, rest) = query.split_once('@').unwrap_or((query, ""));
    let (namespace, region) = rest.split_once('.').unwrap_or((rest, ""));
    let is_word = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '*');
    if !namespace.chars().chain(region.chars()).all(is_word) {
        return Err(format!("{function}: invalid format: {query:?}"));
    }
    let or = |given: &str, default: &String| {
        if given.is_empty() { default.clone() } else { given.to_owned() }
    };
    Ok(VariablePath {
        path: path.trim_start_matches('/').to_owned(),
        namespace: or(namespace, &settings.namespace),
        region: or(region, &settings.region),
    })
}

/// Reads the variable named by the argument. A missing variable is recorded with `if_missing` as
/// its status.
fn read(call: &mut Call<'_, '_>, if_missing: DependencyStatus) -> Result<Option<Variable>, String> {
    let variable_path = variable_path(call, "nomad.var.get")?;
    let variable_path =
        VariablePath { path: variable_path.path.trim_end_matches('/').to_owned(), ..variable_path };
    if variable_path.path.is_empty() {
        return Ok(None);
    }
    let result = call.functions.source.variable(&variable_path);
    if result == DataResult::Known(None) {
        call.functions.reads.record(Dependency::Variable(variable_path), if_missing);
        return Ok(None);
    }
    let found = call.functions.read(Dependency::Variable(variable_path), result)?.flatten();
    // Each call copies the items.
    let items = found.iter().flat_map(|variable| &variable.items.0);
    call.fuel.spend(items.map(|(key, text)| key.len() + text.len()).sum::<usize>() / 16)?;
    Ok(found)
}

/// Lists the variables under a prefix. An empty result is recorded with `if_empty` as its status.
fn list(call: &mut Call<'_, '_>, if_empty: DependencyStatus) -> Outcome {
    if call.values.len() > 1 {
        return Err("expected at most one argument, the path prefix".to_owned());
    }
    let variable_path = variable_path(call, "nomad.var.list")?;
    let result = call.functions.source.variables(&variable_path);
    let dependency = Dependency::Variables(variable_path);
    let found = call.functions.read(dependency.clone(), result)?.unwrap_or_default();
    call.fuel.spend(8 * found.len())?;
    if found.is_empty() {
        call.functions.reads.record(dependency, if_empty);
    }
    let found = found.into_iter().map(Value::object).collect();
    Ok(Value::List(List::new(&Type::Object("*dependency.NomadVarMeta"), found)?))
}

/// Returns a variable's items as a map with methods. For a missing variable the map is empty and
/// the methods return empty values.
fn items(variable: Option<&Rc<Variable>>) -> Outcome {
    let item = |key: &str, text: &str| {
        let (key, text, variable) = (key.to_owned(), text.to_owned(), variable.cloned());
        Value::object(Item { key, text, variable })
    };
    let map = Map::named(&ITEM, item("", ""), Rc::new(Items(variable.cloned())));
    for (key, text) in variable.iter().flat_map(|variable| &variable.items.0) {
        map.set(Key::text(key), item(key, text))?;
    }
    Ok(Value::Map(map))
}

/// The methods of a variable's items.
#[derive(Debug)]
struct Items(Option<Rc<Variable>>);

impl Object for Items {
    fn type_name(&self) -> &'static str {
        "dependency.NomadVarItems"
    }

    fn member(&self, name: &str, arguments: &[Value]) -> Option<Outcome> {
        let pairs = || self.0.iter().flat_map(|variable| &variable.items.0);
        let found = match name {
            "Keys" => Ok(Value::texts(pairs().map(|(key, _)| key))),
            "Values" => Ok(Value::texts(pairs().map(|(_, text)| text))),
            "Tuples" => {
                let tuples =
                    pairs().map(|(key, text)| Value::object(Tuple(key.clone(), text.clone())));
                List::new(&TUPLE, tuples.collect()).map(Value::List)
            }
            "ItemsMap" => Map::of(pairs().map(|(key, text)| (Key::text(key), Value::text(text))))
                .map(Value::Map),
            "Parent" => Ok(parent(self.0.as_ref())),
            "Metadata" => Ok(metadata(self.0.as_ref())),
            _ => return None,
        };
        Some(if arguments.is_empty() { found } else { Err(format!("{name} takes no arguments")) })
    }
}

fn parent(variable: Option<&Rc<Variable>>) -> Value {
    variable.map_or(Value::Nil, |variable| Value::object(Parent(Rc::clone(variable))))
}

fn metadata(variable: Option<&Rc<Variable>>) -> Value {
    variable.map_or(Value::Nil, |variable| Value::object(variable.metadata.clone()))
}

/// One item, which prints as its value.
#[derive(Debug)]
struct Item {
    key: String,
    text: String,
    variable: Option<Rc<Variable>>,
}

impl Object for Item {
    fn type_name(&self) -> &'static str {
        "dependency.NomadVarItem"
    }

    fn member(&self, name: &str, arguments: &[Value]) -> Option<Outcome> {
        match name {
            "String" => Some(Ok(Value::text(&self.text))),
            "Parent" => Some(Ok(parent(self.variable.as_ref()))),
            "Metadata" => Some(Ok(metadata(self.variable.as_ref()))),
            _ => field(self, name, arguments),
        }
    }

    fn fields(&self) -> Vec<(&'static str, Value)> {
        vec![("Key", Value::text(&self.key)), ("Value", Value::text(&self.text))]
    }

    fn text(&self) -> Option<String> {
        Some(self.text.clone())
    }

    fn json(&self) -> Option<Value> {
        Some(Value::text(&self.text))
    }
}

/// A key-value pair.
#[derive(Debug)]
struct Tuple(String, String);

impl Object for Tuple {
    fn type_name(&self) -> &'static str {
        "dependency.NomadVarItemTuple"
    }

    fn member(&self, name: &str, arguments: &[Value]) -> Option<Outcome> {
        field(self, name, arguments)
    }

    fn fields(&self) -> Vec<(&'static str, Value)> {
        vec![("K", Value::text(&self.0)), ("V", Value::text(&self.1))]
    }
}

impl Object for VariableMetadata {
    fn type_name(&self) -> &'static str {
        "*dependency.NomadVarMeta"
    }

    fn member(&self, name: &str, arguments: &[Value]) -> Option<Outcome> {
        field(self, name, arguments)
    }

    fn fields(&self) -> Vec<(&'static str, Value)> {
        vec![
            ("Namespace", Value::text(&*self.key.namespace)),
            ("Path", Value::text(&*self.key.path)),
            ("CreateIndex", Value::Uint64(self.create_index)),
            ("ModifyIndex", Value::Uint64(self.modify_index)),
            ("CreateTime", Value::object(GoTime::from_timestamp(self.create_time))),
            ("ModifyTime", Value::object(GoTime::from_timestamp(self.modify_time))),
        ]
    }

    fn text(&self) -> Option<String> {
        Some(self.key.path.to_string())
    }
}

/// The variable that items belong to.
#[derive(Debug)]
struct Parent(Rc<Variable>);

impl Object for Parent {
    fn type_name(&self) -> &'static str {
        "*dependency.NomadVariable"
    }

    fn member(&self, name: &str, arguments: &[Value]) -> Option<Outcome> {
        match name {
            "Items" => Some(items(Some(&self.0))),
            "Metadata" => Some(Ok(Value::object(self.0.metadata.clone()))),
            _ => field(&self.0.metadata, name, arguments),
        }
    }

    fn fields(&self) -> Vec<(&'static str, Value)> {
        self.0.metadata.fields()
    }
}
