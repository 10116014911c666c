//! Decodes blocks without a schema, such as a driver's `config` or a scaling `policy`.
//!
//! As in Nomad, a nested block and an object literal both become a list of maps, while an object
//! from any other expression stays a map. A top-level null removes its key, and `dynamic` has no
//! special meaning.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde_json::Value as Out;

use super::Decoder;
use super::attribute::{is_object, value_to_json};
use crate::eval::Scope;
use crate::schema::Object;
use crate::syntax::{Block, Body};

impl Decoder<'_, '_> {
    pub(crate) fn schemaless(&mut self, body: &Body, scope: &Scope<'_>) -> Object {
        let mut object = self.schemaless_object(body, scope);
        object.retain(|_, value| !value.is_null());
        object
    }

    fn schemaless_object(&mut self, body: &Body, scope: &Scope<'_>) -> Object {
        let mut object = Object::new();
        for attribute in &body.attributes {
            let Ok(value) = self.evaluator.evaluate(&attribute.value, scope) else { continue };
            let span = attribute.value.span;
            if self.evaluator.spend(value.reading_cost(1, 64), span).is_err() {
                continue;
            }
            let mut json = value_to_json(&value);
            if is_object(&attribute.value) && !body.from_json {
                json = Out::Array(vec![json]);
            }
            object.insert(attribute.name.text.to_string(), json);
        }
        let mut groups: BTreeMap<&str, Vec<&Block>> = BTreeMap::new();
        for block in &body.blocks {
            groups.entry(&block.kind.text).or_default().push(block);
        }
        for (name, blocks) in groups {
            let list =
                blocks.into_iter().map(|block| self.schemaless_block(block, scope)).collect();
            object.insert(name.to_owned(), Out::Array(list));
        }
        object
    }

    fn schemaless_block(&mut self, block: &Block, scope: &Scope<'_>) -> Out {
        let inner = Out::Object(self.schemaless_object(&block.body, scope));
        block.labels.iter().rev().fold(inner, |inner, label| {
            let mut outer = Object::new();
            outer.insert(label.text.to_string(), Out::Array(vec![inner]));
            Out::Object(outer)
        })
    }
}
