//! HCL's JSON syntax: converts JSON objects to bodies, using the schema to distinguish blocks from
//! attributes. Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::rc::Rc;

use super::{Json, JsonNode, Member};
use crate::error::Diagnostics;
use crate::schema::{BlockSchema, JOB};
use crate::source::{FileId, Span};
use crate::syntax::{self, Attribute, Block, Body, Expression, Input, Name, Node, ObjectKey};
use crate::value::Value;

/// Interpretation of JSON strings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StringMode {
    /// Strings are templates, as in a job.
    Templates,
    /// Strings are literal, as in variable values.
    Plain,
}

/// Role of an object member in a body.
#[derive(Debug, Clone, Copy)]
pub(crate) enum MemberKind {
    Attribute(StringMode),
    /// An attribute whose string holds an expression, such as a type or an iterator name.
    Code,
    /// Blocks with the given number of labels and content.
    Blocks(usize, Content),
}

/// Expected content of a body.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Content {
    /// The fields of a schema, and `dynamic` blocks.
    Table(&'static BlockSchema),
    /// The fields of a schema, with literal strings.
    Literal(&'static BlockSchema),
    /// Attributes only.
    Attributes(StringMode),
    /// A whole job file: `job`, `variable`, `variables` and `locals`.
    File,
    /// A variable declaration.
    Variable,
    /// A `dynamic` block whose label has not been read yet. The label names a block of this schema.
    Dynamic(&'static BlockSchema),
    /// The body of a `dynamic` block. `None` means that the generated blocks hold only attributes.
    Generator(Option<&'static BlockSchema>),
}

/// State while reading the nested objects that hold a block's labels.
struct Labelled {
    kind: Name,
    labels: usize,
    found: Vec<Name>,
    content: Content,
}

/// Converts JSON to bodies and expressions.
#[derive(Debug)]
pub(crate) struct Reader<'c> {
    /// File to which the spans refer.
    pub file: FileId,
    pub diagnostics: &'c mut Diagnostics,
}

impl Reader<'_> {
    pub(crate) fn span(&self, json: &Json) -> Span {
        self.range_span(json.start, json.end)
    }

    fn range_span(&self, start: usize, end: usize) -> Span {
        let at = |offset| u32::try_from(offset).unwrap_or(u32::MAX);
        Span { file: self.file, start: at(start), end: at(end) }
    }

    /// Converts an object, or a list of objects, to a body.
    pub(crate) fn body(&mut self, json: &Json, content: Content) -> Body {
        let mut body = Body { from_json: true, ..Body::empty(self.span(json).at_start()) };
        self.fill(json, content, &mut body);
        self.reject_duplicates(&mut body);
        body
    }

    /// Reports duplicate attributes and keeps the first of each.
    fn reject_duplicates(&mut self, body: &mut Body) {
        let mut names = BTreeSet::new();
        let diagnostics = &mut *self.diagnostics;
        body.attributes.retain(|attribute| {
            let new = names.insert(Rc::clone(&attribute.name.text));
            if !new {
                let detail = format!("The argument \"{}\" was already set.", attribute.name.text);
                diagnostics.add(attribute.name.span, "Attribute redefined", detail);
            }
            new
        });
    }

    fn fill(&mut self, json: &Json, content: Content, body: &mut Body) {
        match &json.node {
            JsonNode::Object(members) => {
                for member in members {
                    self.member(member, content, body);
                }
            }
            JsonNode::Array(items) => {
                for item in items {
                    self.fill(item, content, body);
                }
            }
            JsonNode::Null => {}
            JsonNode::Bool(_) | JsonNode::Number(_) | JsonNode::String(_) => {
                let detail = "A JSON object is required here, to hold arguments and blocks.";
                self.diagnostics.add(self.span(json), "Incorrect JSON value type", detail);
            }
        }
    }

    fn member(&mut self, member: &Member, content: Content, body: &mut Body) {
        let name = self.name(member);
        // By convention, a `//` member is a comment.
        if member.name == "//" {
            return;
        }
        match member_kind(content, &member.name) {
            Some(MemberKind::Blocks(labels, inner)) => {
                let mut labelled =
                    Labelled { kind: name, labels, found: Vec::new(), content: inner };
                self.blocks(&mut labelled, &member.value, body);
            }
            Some(MemberKind::Code) => self.code(name, &member.value, body),
            Some(MemberKind::Attribute(mode)) => self.attribute(name, &member.value, mode, body),
            None => self.attribute(name, &member.value, StringMode::Plain, body),
        }
    }

    fn name(&self, member: &Member) -> Name {
        Name { text: member.name.as_str().into(), span: self.range_span(member.start, member.end) }
    }

    fn attribute(&mut self, name: Name, json: &Json, mode: StringMode, body: &mut Body) {
        let value = self.expression(json, mode);
        body.attributes.push(Attribute { name, value });
    }

    fn code(&mut self, name: Name, json: &Json, body: &mut Body) {
        let JsonNode::String(text) = &json.node else {
            return self.attribute(name, json, StringMode::Plain, body);
        };
        let base = u32::try_from(json.start + 1).unwrap_or(0);
        let input = Input { text, file: self.file, base };
        if let Some(value) = syntax::expression(input, self.diagnostics) {
            body.attributes.push(Attribute { name, value });
        }
    }

    /// Reads blocks. Labels are the keys of nested objects, and a list at any level holds several
    /// blocks.
    fn blocks(&mut self, labelled: &mut Labelled, json: &Json, body: &mut Body) {
        match &json.node {
            JsonNode::Array(items) => {
                for item in items {
                    self.blocks(labelled, item, body);
                }
            }
            JsonNode::Null => {}
            JsonNode::Object(members) if labelled.found.len() < labelled.labels => {
                for member in members {
                    labelled.found.push(self.name(member));
                    self.blocks(labelled, &member.value, body);
                    labelled.found.pop();
                }
            }
            JsonNode::Object(_) => {
                let inner = self.body(json, resolve_dynamic(labelled.content, &labelled.found));
                let open = self.span(json).at_start();
                let (kind, labels) = (labelled.kind.clone(), labelled.found.clone());
                body.blocks.push(Block { kind, labels, open, body: inner });
            }
            JsonNode::Bool(_) | JsonNode::Number(_) | JsonNode::String(_) => {
                let detail = format!(
                    "Either a JSON object or a JSON array is required, to define \"{}\" blocks.",
                    labelled.kind.text
                );
                self.diagnostics.add(self.span(json), "Incorrect JSON value type", detail);
            }
        }
    }

    /// Converts a JSON value to an expression.
    pub(crate) fn expression(&mut self, json: &Json, mode: StringMode) -> Expression {
        let span = self.span(json);
        let node = match &json.node {
            JsonNode::Null => Node::Literal(Value::NULL),
            JsonNode::Bool(flag) => Node::Literal(Value::Bool(*flag)),
            JsonNode::Number(number) => Node::Literal(Value::Number(number.clone())),
            JsonNode::String(text)
                if mode == StringMode::Templates && text.contains(['$', '%']) =>
            {
                let base = u32::try_from(json.start + 1).unwrap_or(0);
                let input = Input { text, file: self.file, base };
                match syntax::template(input, self.diagnostics) {
                    Some(expression) => return Expression { span, ..expression },
                    None => Node::Literal(Value::NULL),
                }
            }
            JsonNode::String(text) => Node::Literal(Value::string(text.as_str())),
            JsonNode::Array(items) => {
                Node::Tuple(items.iter().map(|item| self.expression(item, mode)).collect())
            }
            JsonNode::Object(members) => {
                let items = members.iter().map(|member| {
                    let key = self.key(member, mode);
                    (key, self.expression(&member.value, mode))
                });
                Node::Object(items.collect())
            }
        };
        Expression { node, span, height: 1 }
    }

    fn key(&mut self, member: &Member, mode: StringMode) -> ObjectKey {
        if mode == StringMode::Plain || !member.name.contains(['$', '%']) {
            return ObjectKey::Name(self.name(member));
        }
        let node = JsonNode::String(member.name.clone());
        let json = Json { node, start: member.start, end: member.end };
        ObjectKey::Expression(self.expression(&json, mode))
    }
}

fn member_kind(content: Content, name: &str) -> Option<MemberKind> {
    const TEMPLATES: MemberKind = MemberKind::Attribute(StringMode::Templates);
    match content {
        Content::Attributes(mode) => Some(MemberKind::Attribute(mode)),
        Content::Table(table) if name == "dynamic" && table.find("dynamic").is_none() => {
            Some(MemberKind::Blocks(1, Content::Dynamic(table)))
        }
        Content::Table(table) => {
            let kind = table.find(name)?.kind;
            if !kind.is_block() || kind.is_attribute() {
                return Some(TEMPLATES);
            }
            Some(match kind.table() {
                Some(inner) => MemberKind::Blocks(kind.labels(), Content::Table(inner)),
                None => MemberKind::Blocks(0, Content::Attributes(StringMode::Templates)),
            })
        }
        Content::Literal(table) => {
            let kind = table.find(name).map(|field| field.kind).filter(|kind| kind.is_block())?;
            let plain = Content::Attributes(StringMode::Plain);
            Some(MemberKind::Blocks(0, kind.table().map_or(plain, Content::Literal)))
        }
        Content::File => Some(match name {
            "job" => MemberKind::Blocks(1, Content::Table(&JOB)),
            "variable" => MemberKind::Blocks(1, Content::Variable),
            "variables" => MemberKind::Blocks(0, Content::Attributes(StringMode::Plain)),
            "locals" => MemberKind::Blocks(0, Content::Attributes(StringMode::Templates)),
            _ => return None,
        }),
        Content::Variable => Some(match name {
            "type" => MemberKind::Code,
            "validation" => MemberKind::Blocks(0, Content::Attributes(StringMode::Templates)),
            _ => MemberKind::Attribute(StringMode::Plain),
        }),
        Content::Dynamic(_) => None,
        Content::Generator(table) => Some(match (name, table) {
            ("content", Some(table)) => MemberKind::Blocks(0, Content::Table(table)),
            ("content", None) => MemberKind::Blocks(0, Content::Attributes(StringMode::Templates)),
            ("iterator", _) => MemberKind::Code,
            _ => TEMPLATES,
        }),
    }
}

/// Resolves the content of a `dynamic` block from its label.
fn resolve_dynamic(content: Content, labels: &[Name]) -> Content {
    match (content, labels.last()) {
        (Content::Dynamic(table), Some(label)) => {
            Content::Generator(table.find(&label.text).and_then(|field| field.kind.table()))
        }
        _ => content,
    }
}
