//! A struct that has only fields. Pure: no I/O, clock or randomness.

use super::{Object, Value};

/// Height at which the maps of a record are frozen. It is low, so that a map that is already part
/// of another value can hold records.
const FROZEN_HEIGHT: u8 = 10;

/// A Go struct without methods.
#[derive(Debug)]
pub(crate) struct Record {
    type_name: &'static str,
    fields: Vec<(&'static str, Value)>,
    /// Lists and maps that are nil in Go when they are empty.
    nullable: &'static [&'static str],
    height: u8,
}

impl Record {
    pub(crate) fn new(type_name: &'static str, fields: Vec<(&'static str, Value)>) -> Self {
        let heights = fields.iter().map(|(_, value)| value.freeze_height(FROZEN_HEIGHT));
        let height = heights.max().unwrap_or(0).saturating_add(1);
        Self { type_name, fields, nullable: &[], height }
    }

    /// Names the fields that are `null` in JSON when they are empty.
    pub(crate) fn with_nullable(self, nullable: &'static [&'static str]) -> Self {
        Self { nullable, ..self }
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Value> {
        self.fields.iter().find(|(known, _)| *known == name).map(|(_, value)| value)
    }
}

impl From<Record> for Value {
    fn from(record: Record) -> Self {
        Self::object(record)
    }
}

impl Object for Record {
    fn type_name(&self) -> &'static str {
        self.type_name
    }

    fn member(&self, name: &str, arguments: &[Value]) -> Option<Result<Value, String>> {
        let value = self.get(name)?;
        Some(if arguments.is_empty() {
            Ok(value.clone())
        } else {
            Err(format!("{name} has arguments but cannot be invoked as function"))
        })
    }

    fn fields(&self) -> Vec<(&'static str, Value)> {
        self.fields.clone()
    }

    fn json_fields(&self) -> Vec<(&'static str, Value)> {
        let mut fields = self.fields();
        for (name, value) in &mut fields {
            if self.nullable.contains(name) && !value.is_true() {
                *value = Value::Nil;
            }
        }
        fields
    }

    fn height(&self) -> u8 {
        self.height
    }
}
