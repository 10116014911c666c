//! Lowers quoted strings, heredocs and bare templates.
//!
//! Strip markers and `<<-` are applied here, line by line as in HashiCorp's parser. `hcl-rs` only
//! records the former, and its dedent skips the bodies of directives and drops carriage returns.
//!
//! Pure: no I/O, clock or randomness.

use std::rc::Rc;

use hcl::edit::parser;
use hcl::edit::template::{Directive, Element, Interpolation, Template};

use super::{Lowerer, build, range};
use crate::source::Span;
use crate::syntax::ast::{Expression, Node, Part};
use crate::syntax::{ParseResult, errors};
use crate::value::Value;

/// Syntax of a template's literal text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Literals {
    /// Backslash escapes apply.
    Quoted,
    /// Backslashes are literal, and each line is a part of its own.
    Lines,
}

impl Lowerer<'_> {
    /// Returns the value of a quoted string that has no template sequences.
    pub(super) fn plain_string(&self, span: Span) -> ParseResult<String> {
        self.unescape(Span { start: span.start + 1, end: span.end.saturating_sub(1), ..span })
    }

    pub(super) fn quoted_template(&self, template: &Template) -> ParseResult<Node> {
        self.parts(template, Literals::Quoted).map(join)
    }

    pub(super) fn heredoc(&self, template: &Template, span: Span) -> ParseResult<Node> {
        let mut parts = self.parts(template, Literals::Lines)?;
        if self.input.slice(span).starts_with("<<-") {
            dedent(&mut parts);
        }
        Ok(join(parts))
    }

    pub(in crate::syntax) fn bare_template(&self, template: &Template) -> ParseResult<Expression> {
        let parts = self.parts(template, Literals::Lines)?;
        build(self.input.span(0, self.input.text.len()), join(parts))
    }

    fn parts(&self, template: &Template, literals: Literals) -> ParseResult<Vec<Part>> {
        let mut parts = Vec::new();
        for element in template {
            match element {
                Element::Literal(_) => self.literal(element, literals, &mut parts)?,
                Element::Interpolation(inner) => parts.push(self.interpolation(inner)?),
                Element::Directive(inner) => parts.push(self.directive(inner, literals)?),
            }
        }
        Ok(parts)
    }

    /// Appends literal text. A strip marker affects only the line next to it.
    fn literal(
        &self,
        element: &Element,
        literals: Literals,
        parts: &mut Vec<Part>,
    ) -> ParseResult<()> {
        let (whole, code) = (self.span(element), self.rewritten.text());
        let strip_start = code.get(..range(element).start).is_some_and(|s| s.ends_with("~}"));
        let strip_end = code
            .get(range(element).end..)
            .is_some_and(|s| s.starts_with("${~") || s.starts_with("%{~"));
        let mut start = whole.start;
        for line in self.input.slice(whole).split_inclusive('\n') {
            let end = start.saturating_add(u32::try_from(line.len()).unwrap_or(u32::MAX));
            let span = Span { start, end, ..whole };
            let text = match literals {
                Literals::Quoted => self.unescape(span)?,
                Literals::Lines => unescape_markers(line),
            };
            let text = if strip_start && start == whole.start { text.trim_start() } else { &text };
            let text = if strip_end && end == whole.end { text.trim_end() } else { text };
            parts.push(Part::Text(text.into(), span));
            start = end;
        }
        Ok(())
    }

    fn interpolation(&self, interpolation: &Interpolation) -> ParseResult<Part> {
        let span = self.span(interpolation);
        let start = span.start + 2 + u32::from(interpolation.strip.strip_start());
        let end = span.end.saturating_sub(1 + u32::from(interpolation.strip.strip_end()));
        let text = self.input.slice(Span { start, end, ..span });
        Ok(Part::Value(self.expression(&interpolation.expr)?, text.into()))
    }

    fn directive(&self, directive: &Directive, literals: Literals) -> ParseResult<Part> {
        Ok(match directive {
            Directive::If(directive) => Part::If {
                condition: self.expression(&directive.if_expr.cond_expr)?,
                yes: self.parts(&directive.if_expr.template, literals)?,
                no: match &directive.else_expr {
                    Some(branch) => self.parts(&branch.template, literals)?,
                    None => Vec::new(),
                },
            },
            Directive::For(directive) => Part::For {
                key: directive.for_expr.key_var.as_ref().map(|name| self.name(name)),
                value: self.name(&directive.for_expr.value_var),
                collection: self.after_keyword(&directive.for_expr.collection_expr)?,
                body: self.parts(&directive.for_expr.template, literals)?,
            },
        })
    }

    /// Decodes literal text of a quoted string, by parsing it as a string of its own.
    fn unescape(&self, span: Span) -> ParseResult<String> {
        let raw = self.input.slice(span);
        if !raw.contains('\\') {
            return Ok(unescape_markers(raw));
        }
        match parser::parse_expr(&format!("\"{raw}\"")) {
            Ok(string) => Ok(string.as_str().unwrap_or_default().to_owned()),
            Err(error) => {
                // The error's offset is just past the selector, and counts the opening quote.
                let before = raw.bytes().take(error.location().offset().saturating_sub(1));
                let at =
                    before.enumerate().rfind(|(_, byte)| *byte == b'\\').map_or(0, |(at, _)| at);
                let selector = raw[at..].chars().nth(1).unwrap_or('\\');
                let offset = (span.start - self.input.base) as usize + at;
                let escape = self.input.span(offset, offset + 1 + selector.len_utf8());
                Err(errors::invalid_escape(selector, escape))
            }
        }
    }
}

fn unescape_markers(raw: &str) -> String {
    raw.replace("$${", "${").replace("%%{", "%{")
}

/// Returns the simplest node for a template's parts.
fn join(parts: Vec<Part>) -> Node {
    let texts = parts.iter().map(|part| match part {
        Part::Text(text, _) => Some(text.as_ref()),
        Part::Value(..) | Part::If { .. } | Part::For { .. } => None,
    });
    if let Some(text) = texts.collect::<Option<String>>() {
        return Node::Literal(Value::string(text));
    }
    match <[Part; 1]>::try_from(parts) {
        Ok([Part::Value(mut inner, between_braces)]) => {
            // An undeclared name is passed on to the client with the spaces around it.
            if let Node::Traversal { text, .. } = &mut inner.node {
                *text = between_braces;
            }
            Node::Wrapped(Box::new(inner))
        }
        Ok([part]) => Node::Template(vec![part]),
        Err(parts) => Node::Template(parts),
    }
}

/// Removes the indentation that all lines of a `<<-` heredoc share. Blank lines are ignored and
/// left unchanged.
fn dedent(parts: &mut [Part]) {
    let indent = |text: &str| text.len() - text.trim_start().len();
    let mut pieces = Vec::new();
    flatten(parts, &mut pieces);
    let (mut lines, mut starts_line) = (Vec::new(), true);
    for piece in pieces {
        let ends_line = piece.as_ref().is_some_and(|text| text.ends_with('\n'));
        match piece {
            _ if !starts_line => {}
            // A sequence at the start of a line has no indentation.
            None => return,
            Some(text) if ends_line && text.trim().is_empty() => {}
            Some(text) => lines.push(text),
        }
        starts_line = ends_line;
    }
    let shared = lines.iter().map(|text| indent(text)).min().unwrap_or(0);
    for text in lines {
        if let Some(rest) = text.get(shared..) {
            *text = rest.into();
        }
    }
}

/// Lists a template's texts in source order, with `None` for each sequence between them.
fn flatten<'p>(parts: &'p mut [Part], pieces: &mut Vec<Option<&'p mut Rc<str>>>) {
    for part in parts {
        let bodies = match part {
            Part::Text(text, _) => {
                pieces.push(Some(text));
                continue;
            }
            Part::Value(..) => Vec::new(),
            Part::If { yes, no, .. } => vec![yes, no],
            Part::For { body, .. } => vec![body],
        };
        for body in bodies {
            pieces.push(None);
            flatten(body, pieces);
        }
        pieces.push(None);
    }
}
