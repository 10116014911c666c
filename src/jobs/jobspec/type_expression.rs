//! Parses type expressions such as `list(string)` and `object({ a = number })`.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::error::Diagnostics;
use super::syntax::{Expression, Node, ObjectKey};
use super::value::{Type, Value};

const SUMMARY: &str = "Invalid type specification";

/// Returns the type that `expression` denotes, or `None` after reporting an error. The `any`
/// keyword is accepted only if `any` is true; as in Nomad, variables cannot use it.
pub(crate) fn read_type(
    expression: &Expression,
    any: bool,
    diagnostics: &mut Diagnostics,
) -> Option<Type> {
    match &expression.node {
        Node::Traversal { root, steps, .. } if steps.is_empty() => match root.text.as_ref() {
            "string" => Some(Type::String),
            "number" => Some(Type::Number),
            "bool" => Some(Type::Bool),
            "any" if any => Some(Type::Any),
            "any" => {
                let detail = "The keyword \"any\" cannot be used in this type specification: an exact type is \
                              required.";
                reject(expression, detail, diagnostics)
            }
            name @ ("list" | "map" | "set") => {
                let detail = format!(
                    "The {name} type constructor requires one argument specifying the element type."
                );
                reject(expression, detail, diagnostics)
            }
            "object" => {
                let detail = "The object type constructor requires one argument specifying the attribute \
                              types and values as a map.";
                reject(expression, detail, diagnostics)
            }
            "tuple" => {
                let detail = "The tuple type constructor requires one argument specifying the element types as a list.";
                reject(expression, detail, diagnostics)
            }
            name => {
                let detail = format!("The keyword \"{name}\" is not a valid type specification.");
                reject(expression, detail, diagnostics)
            }
        },
        Node::Call { name, arguments, .. } => {
            constructed(expression, &name.text, arguments, any, diagnostics)
        }
        // String literals include the quoted types of JSON files.
        Node::Literal(Value::String(_) | _)
        | Node::Template(_)
        | Node::Wrapped(_)
        | Node::Traversal { .. }
        | Node::Relative { .. }
        | Node::Index { .. }
        | Node::Splat { .. }
        | Node::Element
        | Node::Negate(..)
        | Node::Not(..)
        | Node::Binary(..)
        | Node::Conditional(..)
        | Node::Tuple(_)
        | Node::Object(_)
        | Node::For(_)
        | Node::Parenthesis(_) => {
            let detail = "A type specification is either a primitive type keyword (bool, number, string) or a \
                          complex type constructor call, like list(string).";
            reject(expression, detail, diagnostics)
        }
    }
}

fn reject(
    at: &Expression,
    detail: impl Into<String>,
    diagnostics: &mut Diagnostics,
) -> Option<Type> {
    diagnostics.add(at.span, SUMMARY, detail);
    None
}

fn constructed(
    call: &Expression,
    name: &str,
    arguments: &[Expression],
    any: bool,
    diagnostics: &mut Diagnostics,
) -> Option<Type> {
    match (name, arguments) {
        ("list", [of]) => Some(Type::List(Rc::new(read_type(of, any, diagnostics)?))),
        ("set", [of]) => Some(Type::Set(Rc::new(read_type(of, any, diagnostics)?))),
        ("map", [of]) => Some(Type::Map(Rc::new(read_type(of, any, diagnostics)?))),
        ("tuple", [of]) => match &of.node {
            Node::Tuple(elements) => {
                let elements: Option<Vec<Type>> =
                    elements.iter().map(|element| read_type(element, any, diagnostics)).collect();
                Some(Type::Tuple(Rc::new(elements?)))
            }
            _ => {
                reject(of, "Tuple type constructor requires a list of element types.", diagnostics)
            }
        },
        ("object", [of]) => {
            if let Node::Object(items) = &of.node {
                shape(items, any, diagnostics)
            } else {
                let detail = "Object type constructor requires a map whose keys are attribute names and whose \
                          values are the corresponding attribute types.";
                reject(of, detail, diagnostics)
            }
        }
        ("optional", _) => {
            let detail =
                "Optional attribute modifier is only for type constraints, not for exact types.";
            reject(call, detail, diagnostics)
        }
        ("list" | "set" | "map" | "tuple" | "object", _) => {
            let detail = format!("The {name} type constructor requires exactly one argument.");
            reject(call, detail, diagnostics)
        }
        ("string" | "number" | "bool" | "any", _) => {
            let detail = format!("Primitive type keyword \"{name}\" does not expect arguments.");
            reject(call, detail, diagnostics)
        }
        _ => {
            let detail = format!("Keyword \"{name}\" is not a valid type constructor.");
            reject(call, detail, diagnostics)
        }
    }
}

fn shape(
    items: &[(ObjectKey, Expression)],
    any: bool,
    diagnostics: &mut Diagnostics,
) -> Option<Type> {
    let mut shape = BTreeMap::new();
    for (key, kind) in items {
        let ObjectKey::Name(name) = key else {
            let detail = "Object constructor map keys must be attribute names.";
            return reject(kind, detail, diagnostics);
        };
        // As in Nomad, the error points at the function name only.
        if let Node::Call { name, .. } = &kind.node
            && name.text.as_ref() == "optional"
        {
            let detail =
                "Optional attribute modifier is only for type constraints, not for exact types.";
            diagnostics.add(name.span, SUMMARY, detail);
            return None;
        }
        shape.insert(Rc::clone(&name.text), read_type(kind, any, diagnostics)?);
    }
    Some(Type::Object(Rc::new(shape)))
}
