//! Shows the outline of a Compose file to a caller who may not read its secrets.
//!
//! The outline is written from the parsed file, so it has no comments. It has the values of a fixed
//! list of keys, and the names of environment variables.

use serde_json::{Value as Json, json};

use super::context::Context;
use super::node::{Node, Value};
use super::{LoadOptions, MemoryFiles, output, yaml};
use crate::Location;

const HIDDEN: &str = "(hidden)";
const HEADER: &str = "# Parts of this file are hidden, because they may contain passwords.\n";
const SECTIONS: [&str; 5] = ["services", "volumes", "networks", "configs", "secrets"];
/// The keys of a service whose values are shown.
const SHOWN: &str = "cap_add cap_drop configs container_name cpus depends_on devices expose \
                     hostname image init mem_limit network_mode platform ports privileged profiles \
                     pull_policy read_only restart scale secrets shm_size stop_grace_period \
                     stop_signal tmpfs user volumes volumes_from working_dir";

/// Returns the outline of a Compose file. Any other text is hidden entirely.
pub fn mask(text: &str) -> String {
    let (files, options) = (MemoryFiles::default(), LoadOptions::default());
    let text = stead_sys::text::normalize(text.as_bytes()).unwrap_or_default();
    let parsed = yaml::parse(&mut Context::new(&files, &options), &text, &Location::default());
    let documents = parsed.unwrap_or_default();
    let outlines = documents.iter().filter(|root| root.map().is_some()).map(outline);
    HEADER.to_owned() + &outlines.map(|it| output::yaml(&it)).collect::<Vec<_>>().join("---\n")
}

/// Converts a mapping without its extensions, and hides any other value.
fn mapping(node: &Node, convert: &dyn Fn(&str, &Node) -> Json) -> Json {
    let Some(map) = node.map() else {
        return if node.is_null() { json!({}) } else { json!(HIDDEN) };
    };
    let entries = map.iter().filter(|(key, _)| is_name(key) && !key.starts_with("x-"));
    Json::Object(entries.map(|(key, child)| (key.clone(), convert(key, child))).collect())
}

fn outline(root: &Node) -> Json {
    mapping(root, &|section, node| {
        if !SECTIONS.contains(&section) {
            return json!(HIDDEN);
        }
        mapping(node, &|_, member| {
            mapping(member, &|key, value| match (section, key) {
                ("services", "environment") => environment(value),
                ("services", _) if SHOWN.split(' ').any(|it| it == key) => shown(value),
                (_, "external" | "name") => shown(value),
                _ => json!(HIDDEN),
            })
        })
    })
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "_.-".contains(c))
}

fn shown(node: &Node) -> Json {
    match &node.value {
        Value::List(items) => items.iter().map(shown).collect(),
        Value::Map(_) => mapping(node, &|_, child| shown(child)),
        _ => json!(node.as_str().filter(|text| !text.contains("://")).unwrap_or(HIDDEN)),
    }
}

fn environment(node: &Node) -> Json {
    let listed = node.items().iter().filter_map(|item| item.as_str()?.split_once('='));
    let mapped = node.entries().filter_map(|(name, value)| Some((name.as_str(), value.as_str()?)));
    let entries = listed.chain(mapped).filter(|(name, _)| is_name(name)).map(|(name, value)| {
        let inner = value.strip_prefix("${").and_then(|rest| rest.strip_suffix('}'));
        let is_reference = inner.is_some_and(|name| is_name(name) && !name.contains('-'));
        (name.to_owned(), json!(if is_reference { value } else { HIDDEN }))
    });
    Json::Object(entries.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_outline_is_shown() {
        let masked = mask(
            "# hunter2\nx-env: &env {A: hunter2, hunter2}\nservices:\n  web:\n    image: nginx # hunter2\n    \
             environment: {<<: *env, B: '${B}', C: '${C-hunter2}', D: '${D:-hunter2}'}\n  db:\n    \
             environment: [URL=pg://u:hunter2@db, hunter2]\n    command: [db, -p, hunter2]\n    \
             labels: {hunter2: hunter2}\n    ports: [{target: 80, x-note: hunter2}]\n\
             configs: {a: {content: hunter2}}\nvolumes: {v: {driver_opts: {o: password=hunter2}}}\n",
        );
        assert!(!masked.contains("hunter2"), "{masked}");
        assert!(["nginx", "${B}", "URL", "80"].iter().all(|it| masked.contains(it)), "{masked}");
        for other in ["hunter2", "A=hunter2", "a: [hunter2"] {
            assert_eq!(mask(other), HEADER);
        }
    }
}
