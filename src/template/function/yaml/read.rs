//! Parses YAML. As in Go, map keys may have any scalar type. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use saphyr_parser::{Event, Parser, ScalarStyle, StrInput};

use super::resolve::resolve;
use crate::go::Type::Any;
use crate::go::{Key, List, Map, Value};

/// Maximum nesting depth.
const MAX_DEPTH: usize = 60;

/// Parses the first document of `text`.
pub(in crate::function) fn decode(text: &str) -> Result<Value, String> {
    let mut reader = Reader { parser: Parser::new_from_str(text), anchors: BTreeMap::new() };
    loop {
        match reader.next()? {
            Event::StreamStart | Event::DocumentStart(_) | Event::Nothing => {}
            Event::StreamEnd | Event::DocumentEnd => return Ok(Value::Nil),
            event => return reader.value(event, 0),
        }
    }
}

struct Reader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    anchors: BTreeMap<usize, Value>,
}

impl<'a> Reader<'a> {
    fn next(&mut self) -> Result<Event<'a>, String> {
        match self.parser.next_event() {
            Some(Ok((event, _))) => Ok(event),
            Some(Err(error)) => Err(format!("invalid YAML: {error}")),
            None => Ok(Event::StreamEnd),
        }
    }

    fn value(&mut self, event: Event<'a>, depth: usize) -> Result<Value, String> {
        if depth > MAX_DEPTH {
            return Err("YAML is nested too deeply".to_owned());
        }
        let (value, anchor) = match event {
            Event::Alias(anchor) => {
                let value = self.anchors.get(&anchor).cloned();
                return value.ok_or_else(|| "alias refers to an undefined anchor".to_owned());
            }
            Event::Scalar(text, style, anchor, tag) => {
                let is_text = style != ScalarStyle::Plain || tag.is_some_and(|t| t.suffix == "str");
                (if is_text { Value::text(text.as_bytes()) } else { resolve(&text) }, anchor)
            }
            Event::SequenceStart(anchor, _) => (self.sequence(depth)?, anchor),
            Event::MappingStart(anchor, _) => (self.mapping(depth)?, anchor),
            _ => return Err("unexpected end of YAML input".to_owned()),
        };
        if anchor > 0 {
            self.anchors.insert(anchor, value.clone());
        }
        Ok(value)
    }

    fn sequence(&mut self, depth: usize) -> Result<Value, String> {
        let mut items = Vec::new();
        loop {
            match self.next()? {
                Event::SequenceEnd => return Ok(Value::List(List::new(&Any, items)?)),
                event => items.push(self.value(event, depth + 1)?),
            }
        }
    }

    fn mapping(&mut self, depth: usize) -> Result<Value, String> {
        let map = Map::new(&Any, &Any);
        let mut merged = Vec::new();
        loop {
            let event = self.next()?;
            if event == Event::MappingEnd {
                break;
            }
            let merges = matches!(&event, Event::Scalar(text, ScalarStyle::Plain, ..) if text.as_ref() == "<<");
            let key = self.value(event, depth + 1)?;
            let key = Key::of(&key)
                .ok_or_else(|| format!("type {} cannot be a map key", key.type_of()))?;
            let event = self.next()?;
            let value = self.value(event, depth + 1)?;
            match (merges, value) {
                (false, value) => map.set(key, value)?,
                (true, Value::List(list)) => merged.extend(list.iter().cloned()),
                (true, value) => merged.push(value),
            }
        }
        for source in merged {
            let Value::Map(source) = source else {
                return Err("map merge requires a map or a list of maps".to_owned());
            };
            for (key, value) in source.entries() {
                if map.get(&key).is_none() {
                    map.set(key, value)?;
                }
            }
        }
        Ok(Value::Map(map))
    }
}
