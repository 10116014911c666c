//! Parses YAML into a tree, with aliases and merge keys resolved.

use std::collections::BTreeMap;
use std::rc::Rc;

use saphyr_parser::{Event, Parser, ScalarStyle, StrInput};

use crate::scalar::Scalar;

/// Maximum nesting in the source text.
const MAX_DEPTH: usize = 60;
/// Maximum nesting once aliases are expanded. Bounds the recursion of every consumer.
const MAX_HEIGHT: usize = 100;

/// Invalid or oversized YAML. The messages are go-yaml's where it has one, and never quote the
/// input, which may be secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// A syntax error, with its position.
    #[error("{0}")]
    Syntax(String),
    /// The text contains no document.
    #[error("on line 1, column 1: missing start of document")]
    NoDocument,
    /// The text contains more than one document.
    #[error("unexpected extra content after value")]
    ExtraDocument,
    /// An alias refers to a node that contains it.
    #[error("alias refers to an undefined anchor")]
    UndefinedAnchor,
    /// A key is a sequence or a mapping.
    #[error("mapping keys must be scalars")]
    ComplexKey,
    /// The value of `<<` is neither a mapping nor a sequence of mappings.
    #[error("map merge requires map or sequence of maps as the value")]
    InvalidMerge,
    /// The nesting limit is exceeded.
    #[error("document is nested too deeply")]
    TooDeep,
    /// The caller's node limit is exceeded.
    #[error("document is too long: more than {0} values after expanding aliases")]
    TooLarge(usize),
}

/// Treatment of documents after the first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Documents {
    /// Reject them.
    One,
    /// Ignore them without parsing them.
    First,
}

/// A YAML value. Cheap to clone; an alias shares the content of its anchor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Node {
    /// A scalar.
    Scalar(Scalar),
    /// A sequence.
    Sequence(Rc<[Node]>),
    /// A mapping. Keys may repeat, and the last one wins: entries from merge keys come first.
    Mapping(Rc<[(Scalar, Node)]>),
}

/// A node with its dimensions after expanding aliases.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tree {
    /// The root node.
    pub root: Node,
    /// Number of values, excluding keys. A traversal visits at most this many.
    pub size: usize,
    height: usize,
}

/// Parses a document that expands to at most `max_nodes` values.
pub fn read(text: &str, documents: Documents, max_nodes: usize) -> Result<Tree, ReadError> {
    let mut reader =
        Reader { parser: Parser::new_from_str(text), anchors: BTreeMap::new(), size: 0, max_nodes };
    loop {
        match reader.next()? {
            Event::StreamStart | Event::Nothing => {}
            Event::DocumentStart(_) => break,
            _ => return Err(ReadError::NoDocument),
        }
    }
    let event = reader.next()?;
    let tree = reader.tree(event, 0)?;
    if documents == Documents::First {
        return Ok(tree);
    }
    loop {
        match reader.next()? {
            Event::DocumentEnd | Event::Nothing => {}
            Event::StreamEnd => return Ok(tree),
            _ => return Err(ReadError::ExtraDocument),
        }
    }
}

struct Reader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    anchors: BTreeMap<usize, Tree>,
    /// Number of values so far, with aliases expanded.
    size: usize,
    max_nodes: usize,
}

impl<'a> Reader<'a> {
    fn next(&mut self) -> Result<Event<'a>, ReadError> {
        match self.parser.next_event() {
            Some(Ok((event, _))) => Ok(event),
            Some(Err(error)) => Err(ReadError::Syntax(error.to_string())),
            None => Ok(Event::StreamEnd),
        }
    }

    fn count(&mut self, nodes: usize) -> Result<(), ReadError> {
        self.size = self.size.saturating_add(nodes);
        if self.size > self.max_nodes { Err(ReadError::TooLarge(self.max_nodes)) } else { Ok(()) }
    }

    fn tree(&mut self, event: Event<'a>, depth: usize) -> Result<Tree, ReadError> {
        if depth > MAX_DEPTH {
            return Err(ReadError::TooDeep);
        }
        let size_before = self.size;
        let ((root, height), anchor) = match event {
            Event::Alias(anchor) => {
                let tree = self.anchors.get(&anchor).cloned().ok_or(ReadError::UndefinedAnchor)?;
                self.count(tree.size)?;
                return Ok(tree);
            }
            Event::Scalar(text, style, anchor, tag) => {
                let is_plain =
                    style == ScalarStyle::Plain && tag.is_none_or(|tag| tag.suffix != "str");
                ((Node::Scalar(Scalar { text: text.as_ref().into(), is_plain }), 0), anchor)
            }
            Event::SequenceStart(anchor, _) => (self.sequence(depth)?, anchor),
            Event::MappingStart(anchor, _) => (self.mapping(depth)?, anchor),
            _ => return Err(ReadError::Syntax("unexpected end of input".to_owned())),
        };
        if height > MAX_HEIGHT {
            return Err(ReadError::TooDeep);
        }
        self.count(1)?;
        let tree = Tree { root, size: self.size - size_before, height };
        if anchor > 0 {
            self.anchors.insert(anchor, tree.clone());
        }
        Ok(tree)
    }

    /// Reads the rest of a sequence, and returns it with its height.
    fn sequence(&mut self, depth: usize) -> Result<(Node, usize), ReadError> {
        let (mut items, mut height) = (Vec::new(), 0);
        loop {
            let event = self.next()?;
            if event == Event::SequenceEnd {
                return Ok((Node::Sequence(items.into()), height + 1));
            }
            let item = self.tree(event, depth + 1)?;
            height = height.max(item.height);
            items.push(item.root);
        }
    }

    /// Reads the rest of a mapping, and returns it with its height.
    fn mapping(&mut self, depth: usize) -> Result<(Node, usize), ReadError> {
        let (mut explicit, mut sources, mut height) = (Vec::new(), Vec::new(), 0);
        loop {
            let event = self.next()?;
            if event == Event::MappingEnd {
                break;
            }
            let Node::Scalar(key) = self.tree(event, depth + 1)?.root else {
                return Err(ReadError::ComplexKey);
            };
            // Keys do not count as values.
            self.size -= 1;
            let event = self.next()?;
            let value = self.tree(event, depth + 1)?;
            // Merged entries move up into this mapping, so a merge adds no level.
            let is_merge = key.is_plain && &*key.text == "<<";
            let merged_levels = match value.root {
                Node::Sequence(items) if is_merge => {
                    sources.extend_from_slice(&items);
                    2
                }
                source if is_merge => {
                    sources.push(source);
                    1
                }
                root => {
                    explicit.push((key, root));
                    0
                }
            };
            height = height.max(value.height.saturating_sub(merged_levels));
        }
        // Explicit keys override merged ones, and earlier sources override later ones.
        let mut entries = Vec::new();
        for source in sources.iter().rev() {
            let Node::Mapping(source) = source else { return Err(ReadError::InvalidMerge) };
            entries.extend_from_slice(source);
        }
        entries.append(&mut explicit);
        Ok((Node::Mapping(entries.into()), height + 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Tree, ReadError> {
        read(text, Documents::One, 1_000)
    }

    /// Formats a node in flow style, with the last of any repeated keys.
    fn flow(node: &Node) -> String {
        match node {
            Node::Scalar(scalar) => scalar.text.to_string(),
            Node::Sequence(items) => {
                format!("[{}]", items.iter().map(flow).collect::<Vec<_>>().join(" "))
            }
            Node::Mapping(entries) => {
                let entries: BTreeMap<_, _> = entries.iter().map(|(k, v)| (&k.text, v)).collect();
                let entries = entries.iter().map(|(key, value)| format!("{key}={}", flow(value)));
                format!("{{{}}}", entries.collect::<Vec<_>>().join(" "))
            }
        }
    }

    #[test]
    fn explicit_keys_override_merges_and_earlier_merges_override_later_ones() {
        let text =
            "- &a {x: 1, y: 1}\n- &b {x: 2, y: 2, z: 2}\n- {y: 3, <<: [*a, *b]}\n- {'<<': 4}";
        let tree = parse(text).unwrap();
        assert_eq!(flow(&tree.root), "[{x=1 y=1} {x=2 y=2 z=2} {x=1 y=3 z=2} {<<=4}]");
    }

    #[test]
    fn size_counts_each_use_of_an_alias() {
        assert_eq!(parse("a: &a [1, 2]\nb: *a\nc: *a").unwrap().size, 10);
        let doubling = (1..40).map(|n| format!("a{n}: &a{n} [*a{0}, *a{0}]\n", n - 1));
        let text = format!("a0: &a0 [1]\n{}", doubling.collect::<String>());
        assert_eq!(parse(&text), Err(ReadError::TooLarge(1_000)));
    }

    #[test]
    fn nesting_is_limited_also_through_aliases() {
        let nested = |depth: usize| format!("{}1{}", "[".repeat(depth), "]".repeat(depth));
        assert!(parse(&nested(MAX_DEPTH)).is_ok());
        assert_eq!(parse(&nested(MAX_DEPTH + 1)), Err(ReadError::TooDeep));
        let chain = (1..200).map(|n| format!("- &a{n} [*a{}]\n", n - 1));
        let text = format!("- &a0 1\n{}", chain.collect::<String>());
        assert_eq!(read(&text, Documents::One, usize::MAX), Err(ReadError::TooDeep));
    }

    #[test]
    fn later_documents_are_rejected_or_ignored() {
        assert_eq!(parse("a\n---\nb"), Err(ReadError::ExtraDocument));
        assert_eq!(flow(&read("a\n---\nb", Documents::First, 10).unwrap().root), "a");
        assert_eq!(parse("# only a comment"), Err(ReadError::NoDocument));
    }

    #[test]
    fn invalid_structures_are_rejected() {
        assert_eq!(parse("[a]: 1"), Err(ReadError::ComplexKey));
        assert_eq!(parse("<<: 1"), Err(ReadError::InvalidMerge));
        assert_eq!(parse("&a [*a]"), Err(ReadError::UndefinedAnchor));
        let error = parse("a: 1\nb: c: d").unwrap_err().to_string();
        assert!(error.contains("line 2"), "{error}");
    }
}
