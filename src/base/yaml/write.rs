//! Writes block-style YAML with go-yaml's layout: two spaces per level, and sequences not indented
//! under their key.

/// One level of a value, as the writer needs it.
#[derive(Debug)]
pub enum Shape<V> {
    /// A scalar that is already formatted and quoted.
    Inline(String),
    /// A string to write as a literal block scalar.
    Literal(String),
    /// The items of a sequence.
    Sequence(Vec<V>),
    /// The entries of a mapping, in output order, with formatted keys.
    Mapping(Vec<(String, V)>),
}

/// The caller's values and its choices of quoting and key order.
pub trait Dialect {
    /// The caller's value type.
    type Value;
    /// The caller's error type.
    type Error;

    /// Whether a literal block in a sequence is indented from the item rather than from the dash.
    const INDENTS_LITERAL_ITEMS: bool;

    /// Describes the top level of `value`.
    fn shape(value: &Self::Value) -> Result<Shape<Self::Value>, Self::Error>;

    /// Fails if the output must not grow to `length` bytes.
    fn check_length(length: usize) -> Result<(), Self::Error>;
}

/// Serializes `value`. The result ends with a newline only if its last literal block does.
pub fn write<D: Dialect>(value: &D::Value) -> Result<String, D::Error> {
    let mut out = String::new();
    block::<D>(D::shape(value)?, 0, &mut out)?;
    Ok(out)
}

/// Writes a value whose first line is already indented.
fn block<D: Dialect>(
    shape: Shape<D::Value>,
    indent: usize,
    out: &mut String,
) -> Result<(), D::Error> {
    match shape {
        Shape::Inline(text) => out.push_str(&text),
        Shape::Literal(text) => literal(&text, indent + 2, out),
        Shape::Sequence(items) if items.is_empty() => out.push_str("[]"),
        Shape::Mapping(entries) if entries.is_empty() => out.push_str("{}"),
        Shape::Sequence(items) => {
            for (index, item) in items.iter().enumerate() {
                if index > 0 {
                    start_line(indent, out);
                }
                out.push_str("- ");
                let item = D::shape(item)?;
                let is_flush = matches!(item, Shape::Literal(_)) && !D::INDENTS_LITERAL_ITEMS;
                block::<D>(item, if is_flush { indent } else { indent + 2 }, out)?;
            }
        }
        Shape::Mapping(entries) => {
            for (index, (key, item)) in entries.iter().enumerate() {
                if index > 0 {
                    start_line(indent, out);
                }
                out.push_str(key);
                out.push(':');
                let item = D::shape(item)?;
                let nested_indent = match &item {
                    Shape::Sequence(items) if !items.is_empty() => Some(indent),
                    Shape::Mapping(entries) if !entries.is_empty() => Some(indent + 2),
                    _ => None,
                };
                match nested_indent {
                    Some(nested_indent) => start_line(nested_indent, out),
                    None => out.push(' '),
                }
                block::<D>(item, nested_indent.unwrap_or(indent), out)?;
            }
        }
    }
    D::check_length(out.len())
}

fn start_line(indent: usize, out: &mut String) {
    if !out.ends_with('\n') {
        out.push('\n');
    }
    out.push_str(&" ".repeat(indent));
}

fn literal(text: &str, indent: usize, out: &mut String) {
    out.push_str(match text.len() - text.trim_end_matches('\n').len() {
        0 => "|-",
        1 => "|",
        _ => "|+",
    });
    for line in text.strip_suffix('\n').unwrap_or(text).split('\n') {
        out.push('\n');
        if !line.is_empty() {
            out.push_str(&" ".repeat(indent));
            out.push_str(line);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Documents, Node, read};

    struct Nodes<const INDENTS: bool>;

    impl<const INDENTS: bool> Dialect for Nodes<INDENTS> {
        type Value = Node;
        type Error = usize;
        const INDENTS_LITERAL_ITEMS: bool = INDENTS;

        fn shape(node: &Node) -> Result<Shape<Node>, usize> {
            Ok(match node {
                Node::Scalar(s) if s.text.contains('\n') => Shape::Literal(s.text.to_string()),
                Node::Scalar(s) => Shape::Inline(s.text.to_string()),
                Node::Sequence(items) => Shape::Sequence(items.to_vec()),
                Node::Mapping(entries) => Shape::Mapping(
                    entries.iter().map(|(k, v)| (k.text.to_string(), v.clone())).collect(),
                ),
            })
        }

        fn check_length(length: usize) -> Result<(), usize> {
            if length > 100 { Err(length) } else { Ok(()) }
        }
    }

    fn rewrite<const INDENTS: bool>(text: &str) -> Result<String, usize> {
        write::<Nodes<INDENTS>>(&read(text, Documents::One, 1_000).unwrap().root)
    }

    #[test]
    fn layout_matches_go_yaml() {
        let text = "a:\n- 1\n- - 2\n  - {}\n- b: []\n  c: |\n    x\nd:\n  e: |-\n    y\n\n    z";
        assert_eq!(rewrite::<false>(text).unwrap(), text);
    }

    #[test]
    fn dialect_sets_the_indent_of_literal_items() {
        assert_eq!(rewrite::<false>(r#"["a\n"]"#).unwrap(), "- |\n  a");
        assert_eq!(rewrite::<true>(r#"["a\n"]"#).unwrap(), "- |\n    a");
    }

    #[test]
    fn stops_as_soon_as_the_output_is_too_long() {
        assert_eq!(rewrite::<false>(&format!("[{}]", "1,".repeat(500))), Err(103));
    }
}
