//! Reports the valid keys that stead cannot honour.

use super::context::Context;
use super::node::{Node, Value};
use super::schema::{PROJECT, Shape, Support};
use crate::Diagnostic;

/// Checks the enabled services and the resources that they use.
pub(super) fn report(cx: &mut Context<'_>, root: &Node) {
    keys(cx, root, &PROJECT);
    for (_, network) in root.entries_of("networks") {
        let Some(driver) = network.get("driver") else { continue };
        // On one node, an overlay network works like a bridge.
        let known = ["", "bridge", "default", "macvlan", "ipvlan", "overlay"];
        if !known.contains(&driver.as_str().unwrap_or_default()) {
            let message = "only the network drivers `bridge`, `macvlan` and `ipvlan` are supported";
            let hint = "remove `driver` to use the node's bridge";
            cx.report(Diagnostic::error(&driver.key, message).with_hint(hint));
        }
    }
}

fn keys(cx: &mut Context<'_>, node: &Node, shape: &Shape) {
    match shape.long_form() {
        Shape::List(shape) => node.items().iter().for_each(|item| keys(cx, item, shape)),
        Shape::Named(shape) => node.entries().for_each(|(_, child)| keys(cx, child, shape)),
        Shape::Object(fields) => {
            for field in *fields {
                let name = field.name;
                let Some(child) = node.get(name).filter(|child| has_effect(name, child)) else {
                    continue;
                };
                match field.support {
                    Support::Full => keys(cx, child, &field.shape),
                    Support::Ignored(hint) => cx.report(
                        Diagnostic::warning(&child.key, format!("`{name}` is ignored"))
                            .with_hint(hint),
                    ),
                    Support::Refused(hint) => cx.report(
                        Diagnostic::error(&child.key, format!("`{name}` is not supported"))
                            .with_hint(hint),
                    ),
                }
            }
        }
        _ => {}
    }
}

/// Whether a value differs from leaving its key out.
fn has_effect(name: &str, node: &Node) -> bool {
    match &node.value {
        Value::Null => false,
        // Swarm's roles do not select a host.
        Value::Map(_) if name == "placement" => {
            let mut all = node.get("constraints").into_iter().flat_map(Node::items);
            all.any(|it| !it.as_str().unwrap_or_default().starts_with("node.role"))
        }
        Value::Bool(value) => *value != (name == "enable_ipv4"),
        Value::List(items) => !items.is_empty(),
        Value::Map(map) => !map.is_empty(),
        _ => true,
    }
}
