//! Parses YAML into nodes with locations, and resolves aliases and merge keys.
//!
//! `stead_yaml` keeps neither positions nor tags, and Compose reads `yes` and `no` as strings.

use std::collections::BTreeMap;

use saphyr_parser::{Event, Parser, ScalarStyle, StrInput};

use super::context::Context;
use super::node::{MAP_BYTES, Map, NODE_BYTES, Node, Tag, Value};
use super::number;
use super::source::Source;
use crate::{Diagnostic, Location, Text};

/// Maximum nesting, with aliases expanded.
const MAX_DEPTH: usize = 60;

/// Returns the documents that are not empty. `file` is the location of the whole file.
pub(super) fn parse(
    cx: &mut Context<'_>,
    text: &str,
    file: &Location,
) -> Result<Vec<Node>, Diagnostic> {
    let source = Source::new(cx, text, file)?;
    let parser = Parser::new_from_str(&source.text);
    let mut reader = Reader { cx, source: &source, parser, anchors: BTreeMap::new() };
    let mut documents = Vec::new();
    loop {
        match reader.next()? {
            (Event::StreamEnd, _) => return Ok(documents),
            (Event::DocumentStart(_), _) => {
                let (event, location) = reader.next()?;
                documents.extend(Some(reader.node(event, &location, 0)?).filter(|n| !n.is_null()));
            }
            _ => {}
        }
    }
}

struct Reader<'a, 'b> {
    cx: &'a mut Context<'b>,
    source: &'a Source,
    parser: Parser<'a, StrInput<'a>>,
    anchors: BTreeMap<usize, Node>,
}

impl<'a> Reader<'a, '_> {
    fn next(&mut self) -> Result<(Event<'a>, Location), Diagnostic> {
        match self.parser.next_event() {
            Some(Ok((mut event, span))) => {
                // The parser ends a block with a line break that the file lacks. Compose does not.
                if let Event::Scalar(text, ScalarStyle::Literal | ScalarStyle::Folded, ..) =
                    &mut event
                    && self.source.is_unterminated_end(&span.end)
                    && text.ends_with('\n')
                {
                    text.to_mut().pop();
                }
                Ok((event, self.source.locate(&span.start)))
            }
            Some(Err(error)) => Err(self.source.error(&error)),
            None => Ok((Event::StreamEnd, self.source.file.clone())),
        }
    }

    fn node(&mut self, event: Event<'a>, at: &Location, depth: usize) -> Result<Node, Diagnostic> {
        let too_deep =
            || Diagnostic::error(at, format!("nested more than {MAX_DEPTH} levels deep"));
        if depth > MAX_DEPTH {
            return Err(too_deep());
        }
        self.cx.spend(NODE_BYTES, at)?;
        let (value, anchor, tag) = match event {
            Event::Alias(anchor) => {
                let Some(node) = self.anchors.get(&anchor) else {
                    return Err(Diagnostic::error(
                        at,
                        "an alias refers to a value that contains it",
                    ));
                };
                self.cx.spend(node.bytes(), at)?;
                return if depth + height(node) > MAX_DEPTH {
                    Err(too_deep())
                } else {
                    Ok(node.clone())
                };
            }
            Event::Scalar(text, style, anchor, tag) => {
                let is_plain = style == ScalarStyle::Plain
                    && tag.as_ref().is_none_or(|tag| tag.suffix != "str");
                let value = match text.as_ref() {
                    "" | "~" | "null" | "Null" | "NULL" if is_plain => Value::Null,
                    text if is_plain && number::resolve(text).is_some() => {
                        Value::Plain(text.into())
                    }
                    text => Value::Text(Text::literal(text, at)),
                };
                (value, anchor, tag)
            }
            Event::SequenceStart(anchor, tag) => (self.list(depth)?, anchor, tag),
            Event::MappingStart(anchor, tag) => (self.map(at, depth)?, anchor, tag),
            _ => return Err(Diagnostic::error(at, "invalid YAML: unexpected end of the file")),
        };
        let mut node = Node::new(at, value);
        node.tag = match tag.as_ref().map(|tag| tag.suffix.as_str()) {
            Some("reset") => Tag::Reset,
            Some("override") => Tag::Override,
            None | Some("str" | "int" | "float" | "bool" | "null" | "seq" | "map" | "merge") => {
                Tag::Merge
            }
            Some(_) => {
                return Err(Diagnostic::error(at, "unknown YAML tag").with_hint(
                    "Compose has `!reset` and `!override`; quote a value that starts with `!`",
                ));
            }
        };
        if anchor > 0 {
            self.cx.spend(node.bytes(), at)?;
            self.anchors.insert(anchor, node.clone());
        }
        Ok(node)
    }

    fn list(&mut self, depth: usize) -> Result<Value, Diagnostic> {
        let mut items = Vec::new();
        loop {
            match self.next()? {
                (Event::SequenceEnd, _) => return Ok(Value::List(items)),
                (event, at) => items.push(self.node(event, &at, depth + 1)?),
            }
        }
    }

    fn map(&mut self, start: &Location, depth: usize) -> Result<Value, Diagnostic> {
        self.cx.spend(MAP_BYTES, start)?;
        let (mut map, mut sources) = (Map::new(), Vec::new());
        loop {
            let (event, at) = self.next()?;
            let is_merge =
                matches!(&event, Event::Scalar(text, ScalarStyle::Plain, ..) if text == "<<");
            if event == Event::MappingEnd {
                break;
            }
            let Some(key) = self.node(event, &at, depth + 1)?.as_str().map(str::to_owned) else {
                return Err(Diagnostic::error(&at, "invalid key: expected a string")
                    .with_hint("quote a value that starts with `{` or `[`"));
            };
            let order = self.cx.next_order();
            let (event, value_at) = self.next()?;
            let mut node = self.node(event, &value_at, depth + 1)?;
            if is_merge {
                match node.value {
                    Value::List(items) => sources.extend(items),
                    _ => sources.push(node),
                }
                continue;
            }
            if let Some(first) = map.get(&key) {
                let message =
                    format!("duplicate key `{key}`: first set on line {}", first.key.line);
                self.cx.fail(Diagnostic::error(&at, message).with_hint("remove one of the two"));
            }
            if node.is_null() {
                node.location = at.clone();
            }
            map.insert(key, Node { key: at, order, ..node });
        }
        // Explicit keys override merged ones, and earlier sources override later ones.
        for source in sources {
            let Value::Map(entries) = source.value else {
                return Err(Diagnostic::error(
                    start,
                    "invalid `<<`: expected one or more mappings",
                ));
            };
            for (key, node) in entries {
                map.entry(key).or_insert(node);
            }
        }
        Ok(Value::Map(map))
    }
}

fn height(node: &Node) -> usize {
    let children = node.items().iter().chain(node.entries().map(|(_, child)| child));
    children.map(|child| height(child) + 1).max().unwrap_or(0)
}
