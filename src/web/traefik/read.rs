//! Reads Traefik's settings from arguments, environment variables, tags, TOML and YAML.
//!
//! Pure: no I/O, clock or randomness.

use serde_json::Value;
use stead_model::{Task, TaskGroup};
use stead_yaml::{Documents, Node};

use super::Traefik;

/// Stands for a value that is known only in an allocation. No address or name is valid with it.
const UNKNOWN: &str = "FILL_IN";
const MAX_SETTINGS: usize = 20_000;
const MAX_PATH_BYTES: usize = 256;
const MAX_VALUE_BYTES: usize = 4096;

/// Replaces the expressions between the delimiters with static ports or [`UNKNOWN`], and removes
/// those that only control a template.
fn fill(text: &str, group: &TaskGroup, (open, close): (&str, &str)) -> String {
    let mut parts = text.split(open);
    let mut filled = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (expression, rest) = part.split_once(close).unwrap_or(("", part));
        let expression = expression.trim_matches(['-', ' ', '"']);
        let word = expression.split(' ').next().unwrap_or_default();
        let label = expression.split_once("_PORT_").map(|(_, label)| label);
        let mut ports = group.networks.iter().flat_map(|network| &network.reserved_ports);
        if let Some(port) = ports.find(|port| Some(port.label.as_str()) == label) {
            filled.push_str(&port.value.to_string());
        } else if !["if", "else", "end", "with", "range", "/*"].contains(&word)
            && !expression.contains(":=")
        {
            filled.push_str(UNKNOWN);
        }
        filled.push_str(rest);
    }
    filled
}

impl Traefik {
    pub(super) fn read_task(&mut self, group: &TaskGroup, task: &Task) {
        let option = |key: &str| task.config.as_ref()?.get(key);
        let lists = ["entrypoint", "command", "args"].into_iter().filter_map(option);
        let words = lists
            .flat_map(|it| it.as_array().map_or_else(|| std::slice::from_ref(it), Vec::as_slice));
        let line: String = words.filter_map(Value::as_str).flat_map(|word| [" ", word]).collect();
        self.read_flags(&fill(&line, group, ("${", "}")));
        for (name, value) in &task.env {
            self.read_variable(name, &fill(value, group, ("${", "}")));
        }
        for tag in group.all_services().flat_map(|service| &service.tags) {
            if let Some((path, value)) =
                tag.strip_prefix("traefik.").and_then(|it| it.split_once('='))
            {
                self.set(path, value);
            }
        }
        for template in &task.templates {
            let open = if template.left_delim.is_empty() { "{{" } else { &template.left_delim };
            let close = if template.right_delim.is_empty() { "}}" } else { &template.right_delim };
            self.read_file(&fill(&template.embedded_tmpl, group, (open, close)));
        }
    }

    pub(super) fn read_flags(&mut self, line: &str) {
        for flag in line.split(" --").skip(1) {
            let (path, value) = flag.split_once(['=', ' ']).unwrap_or((flag, ""));
            self.set(path, value.trim_matches(['"', '\'', '\\', ' ', '\n']));
        }
    }

    pub(super) fn read_variable(&mut self, name: &str, value: &str) {
        if let Some(path) = name.strip_prefix("TRAEFIK_") {
            self.set(&path.replace('_', "."), value.trim().trim_matches(['"', '\'']));
        }
    }

    pub(super) fn read_file(&mut self, text: &str) {
        let text = text.trim_start_matches('\u{feff}');
        if text.lines().any(|line| line.trim_start().starts_with("TRAEFIK_")) {
            for (name, value) in text.lines().filter_map(|line| line.split_once('=')) {
                self.read_variable(name.trim(), value);
            }
        } else if let Ok(root) = toml::from_str::<Value>(text) {
            self.read_toml("", &root);
        } else if let Ok(tree) = stead_yaml::read(text, Documents::First, MAX_SETTINGS)
            && matches!(tree.root, Node::Mapping(_))
        {
            self.read_yaml("", &tree.root);
        } else {
            self.is_incomplete |= text.to_ascii_lowercase().contains("entrypoints");
        }
    }

    fn read_toml(&mut self, path: &str, value: &Value) {
        match value {
            Value::Object(fields) if !fields.is_empty() && path.len() <= MAX_PATH_BYTES => {
                for (key, field) in fields {
                    self.read_toml(&format!("{path}.{key}"), field);
                }
            }
            Value::Object(_) => self.set(path, ""),
            Value::Array(items) => items.iter().for_each(|item| self.read_toml(path, item)),
            Value::String(text) => self.set(path, text),
            _ => self.set(path, &value.to_string()),
        }
    }

    fn read_yaml(&mut self, path: &str, node: &Node) {
        match node {
            Node::Mapping(fields) if !fields.is_empty() && path.len() <= MAX_PATH_BYTES => {
                for (key, field) in fields.iter() {
                    self.read_yaml(&format!("{path}.{:.MAX_PATH_BYTES$}", key.text), field);
                }
            }
            Node::Mapping(_) => self.set(path, ""),
            Node::Sequence(items) => items.iter().for_each(|item| self.read_yaml(path, item)),
            Node::Scalar(scalar) => self.set(path, &scalar.text),
        }
    }

    pub(super) fn set(&mut self, path: &str, value: &str) {
        let is_long = path.len() > MAX_PATH_BYTES || value.len() > MAX_VALUE_BYTES;
        if is_long || self.values.len() >= MAX_SETTINGS {
            self.is_incomplete = true;
            return;
        }
        let path = path.split('[').next().unwrap_or_default().trim_matches(['.', ' ']);
        let items = self.values.entry(path.to_ascii_lowercase()).or_default();
        if items.last().is_none_or(|last| last != value.trim()) {
            items.push(value.trim().to_owned());
        }
    }
}
