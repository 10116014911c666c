//! Interpolates `${…}` in task fields with node attributes and environment variables.
//!
//! As in Nomad, unknown names are left unchanged, so that a shell's `${HOME}` survives.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use serde_json::{Map, Value};
use stead_model::Node;

/// Number of substituted bytes after which references in one string stay unexpanded. No environment
/// variable or argument can be that long.
const MAX_STRING_BYTES: usize = 256 << 10;
/// The same for all strings of a driver's configuration.
pub(super) const MAX_CONFIG_BYTES: usize = 8 << 20;

/// Variables available to one task on this node.
#[derive(Debug, Clone, Copy)]
pub struct Interpolator<'a> {
    /// The node.
    pub node: &'a Node,
    /// Region of the node.
    pub region: &'a str,
    /// The task's environment so far.
    pub env: &'a BTreeMap<String, String>,
}

impl Interpolator<'_> {
    /// Looks up a variable.
    pub fn value(&self, name: &str) -> Option<&str> {
        let node = self.node;
        match name {
            "node.unique.id" => Some(node.id.as_str()),
            "node.unique.name" => Some(&node.name),
            "node.datacenter" => Some(&node.datacenter),
            "node.class" => Some(&node.node_class),
            "node.pool" => Some(&node.node_pool),
            "node.region" => Some(self.region),
            _ => {
                if let Some(attribute) = name.strip_prefix("attr.") {
                    return node.attributes.get(attribute).map(String::as_str);
                }
                if let Some(key) = name.strip_prefix("meta.") {
                    return node.meta.get(key).map(String::as_str);
                }
                let key = name
                    .strip_prefix("env[\"")
                    .and_then(|rest| rest.strip_suffix("\"]"))
                    .or_else(|| name.strip_prefix("env."))
                    .unwrap_or(name);
                self.env.get(key).map(String::as_str)
            }
        }
    }

    /// Substitutes every known variable in `text`. Substituted values are not expanded again.
    pub fn fill(&self, text: &str) -> String {
        let mut budget = MAX_STRING_BYTES;
        self.fill_within(text, &mut budget)
    }

    /// Substitutes variables until `budget` bytes have been inserted.
    fn fill_within(&self, text: &str, budget: &mut usize) -> String {
        let mut filled = String::with_capacity(text.len());
        let mut rest = text;
        while let Some(at) = rest.find("${").filter(|_| *budget > 0) {
            let (before, from) = rest.split_at(at);
            filled.push_str(before);
            let Some(end) = from.find('}') else {
                rest = from;
                break;
            };
            let (whole, after) = from.split_at(end + 1);
            let name = whole.get(2..end).unwrap_or_default().trim();
            if let Some(value) = self.value(name) {
                filled.push_str(value);
                *budget = budget.saturating_sub(value.len());
                rest = after;
            } else {
                // The unknown name may contain another `${`, so consume only these two characters.
                filled.push_str("${");
                rest = from.get(2..).unwrap_or_default();
            }
        }
        filled.push_str(rest);
        filled
    }

    /// Nomad evaluates the strings of a driver's `config` as HCL a second time, so there `$${` and
    /// `%%{` stand for `${` and `%{`.
    fn fill_config_string(&self, text: &str, budget: &mut usize) -> String {
        let text = text.replace("%%{", "%{");
        let parts: Vec<String> =
            text.split("$${").map(|part| self.fill_within(part, budget)).collect();
        parts.join("${")
    }

    /// Interpolates every string in `value`, a part of a driver's `config`, except for keys.
    pub fn fill_value(&self, value: &Value) -> Value {
        let mut budget = MAX_CONFIG_BYTES;
        self.value_within(value, &mut budget)
    }

    fn value_within(&self, value: &Value, budget: &mut usize) -> Value {
        match value {
            Value::String(text) => Value::String(self.fill_config_string(text, budget)),
            Value::Array(items) => {
                Value::Array(items.iter().map(|item| self.value_within(item, budget)).collect())
            }
            Value::Object(map) => Value::Object(self.map_within(map, budget)),
            Value::Null | Value::Bool(_) | Value::Number(_) => value.clone(),
        }
    }

    /// Interpolates every string in `map`, except for keys.
    pub fn fill_map(&self, map: &Map<String, Value>) -> Map<String, Value> {
        let mut budget = MAX_CONFIG_BYTES;
        self.map_within(map, &mut budget)
    }

    fn map_within(&self, map: &Map<String, Value>, budget: &mut usize) -> Map<String, Value> {
        map.iter().map(|(key, value)| (key.clone(), self.value_within(value, budget))).collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    fn node() -> Node {
        let mut node = Node { name: "box".to_owned(), ..Node::default() };
        node.attributes.insert("kernel.name".to_owned(), "linux".to_owned());
        node.meta.insert("rack".to_owned(), "r1".to_owned());
        node
    }

    fn fill(text: &str) -> String {
        let env = BTreeMap::from([
            ("NOMAD_PORT_http".to_owned(), "8080".to_owned()),
            ("my-var".to_owned(), "${attr.kernel.name}".to_owned()),
        ]);
        Interpolator { node: &node(), region: "global", env: &env }.fill(text)
    }

    #[test]
    fn known_names_are_interpolated_and_unknown_ones_are_kept() {
        let cases = [
            ("${node.unique.name}/${node.region}", "box/global"),
            ("${attr.kernel.name}-${meta.rack}", "linux-r1"),
            ("--port=${NOMAD_PORT_http}", "--port=8080"),
            ("${env[\"my-var\"]}", "${attr.kernel.name}"),
            ("${HOME} ${attr.nope}", "${HOME} ${attr.nope}"),
            ("${a${NOMAD_PORT_http}}", "${a8080}"),
            ("${", "${"),
            ("${}é${", "${}é${"),
        ];
        for (text, filled) in cases {
            assert_eq!(fill(text), filled, "{text}");
        }
    }

    #[test]
    fn nested_config_strings_are_interpolated() {
        let env = BTreeMap::new();
        let node = node();
        let names = Interpolator { node: &node, region: "global", env: &env };
        let config = json!({"args": ["${node.region}", {"x": "${meta.rack}"}], "n": 1});
        assert_eq!(names.fill_value(&config), json!({"args": ["global", {"x": "r1"}], "n": 1}));
    }

    /// The results are those of Nomad 1.11.
    #[test]
    fn escapes_apply_in_config_but_not_in_env() {
        let (env, node) = (BTreeMap::new(), node());
        let names = Interpolator { node: &node, region: "global", env: &env };
        let written = json!(["$${x}", "$${meta.rack} ${meta.rack}", "%%{y}", "$$${x}", "a$$b"]);
        let expected = json!(["${x}", "${meta.rack} r1", "%{y}", "$${x}", "a$$b"]);
        assert_eq!(names.fill_value(&written), expected);
        assert_eq!(fill("$${x} $${meta.rack}"), "$${x} $r1");
    }

    proptest! {
        #[test]
        fn text_without_known_names_is_not_changed(text in "[a-z${}. é]{0,40}") {
            let env = BTreeMap::new();
            let node = Node::default();
            let names = Interpolator { node: &node, region: "", env: &env };
            if !text.contains("node.") {
                prop_assert_eq!(names.fill(&text), text);
            }
        }
    }
}
