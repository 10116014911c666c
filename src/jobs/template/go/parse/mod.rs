//! Parses a template into a syntax tree, and reports syntax errors before execution.
//! Pure: no I/O, clock or randomness.

mod literal;
mod pipeline;
mod token;
pub(super) mod tree;

use std::collections::BTreeMap;

use token::{Kind, Token, tokens};
use tree::{Branch, Node, Pipeline};

use super::error::{Span, Stage, TemplateError};
use super::exec::Library;
use super::fuel::MAX_TEXT;
use super::value::Text;

/// Maximum nesting of blocks and parentheses.
const MAX_DEPTH: usize = 60;
/// Maximum number of variables in scope. Each lookup is a linear search.
const MAX_VARIABLES: usize = 1_000;

/// A parsed template.
#[derive(Debug)]
pub struct Template {
    pub(super) name: String,
    pub(super) source: String,
    /// The main template and those that it defines, by name.
    pub(super) trees: BTreeMap<Text, Vec<Node>>,
}

impl Template {
    /// Parses a template. Empty delimiters mean `{{` and `}}`.
    pub fn parse(
        name: &str,
        source: &str,
        delimiters: (&str, &str),
        library: &dyn Library,
    ) -> Result<Self, TemplateError> {
        let left = if delimiters.0.is_empty() { "{{" } else { delimiters.0 };
        let right = if delimiters.1.is_empty() { "}}" } else { delimiters.1 };
        let mut parser = Parser {
            name,
            source,
            library,
            tokens: tokens(source, left, right),
            at: 0,
            variables: vec!["$".to_owned()],
            ranges: 0,
            depth: 0,
            trees: BTreeMap::new(),
        };
        if source.len() > MAX_TEXT {
            return Err(parser.error(parser.peek().span, "the template is too long"));
        }
        parser.parse_root()?;
        Ok(Self { name: name.to_owned(), source: source.to_owned(), trees: parser.trees })
    }
}

/// The next element of a node list.
enum ListItem {
    Node(Node),
    Stop(Stop),
}

/// The keyword that terminates a node list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stop {
    End,
    Else,
    /// An `else` followed by an `if` or `with` that has not been consumed yet.
    ElseBranch,
}

struct Parser<'a> {
    name: &'a str,
    source: &'a str,
    library: &'a dyn Library,
    tokens: Vec<Token>,
    at: usize,
    /// Names of the variables in scope.
    variables: Vec<String>,
    /// Number of enclosing `range` blocks.
    ranges: usize,
    depth: usize,
    trees: BTreeMap<Text, Vec<Node>>,
}

impl<'a> Parser<'a> {
    fn error(&self, span: Span, message: impl Into<String>) -> TemplateError {
        span.error(Stage::Parse, self.name, self.source, message)
    }

    /// Returns the current token without consuming it.
    fn peek(&self) -> Token {
        let end = Span { start: self.source.len(), end: self.source.len() };
        let last = Token { kind: Kind::End, span: end };
        self.tokens.get(self.at).or_else(|| self.tokens.last()).copied().unwrap_or(last)
    }

    fn next(&mut self) -> Token {
        let token = self.peek();
        self.at += 1;
        token
    }

    fn skip_space(&mut self) -> Token {
        while self.peek().kind == Kind::Space {
            self.at += 1;
        }
        self.peek()
    }

    fn text(&self, token: Token) -> &'a str {
        self.source.get(token.span.start..token.span.end).unwrap_or("")
    }

    fn is_keyword(&self, token: Token, word: &str) -> bool {
        token.kind == Kind::Keyword && self.text(token) == word
    }

    fn unexpected(&self, token: Token, context: &str) -> TemplateError {
        let message = match token.kind {
            Kind::Error(cause) => cause.to_owned(),
            Kind::End => "unexpected end of the template".to_owned(),
            _ => format!("unexpected {:?} in {context}", self.text(token)),
        };
        self.error(token.span, message)
    }

    fn expect(&mut self, kind: Kind, context: &str) -> Result<Token, TemplateError> {
        self.skip_space();
        let token = self.next();
        if token.kind == kind { Ok(token) } else { Err(self.unexpected(token, context)) }
    }

    /// Runs `inner` one nesting level deeper.
    fn deeper<T>(
        &mut self,
        inner: impl FnOnce(&mut Self) -> Result<T, TemplateError>,
    ) -> Result<T, TemplateError> {
        if self.depth == MAX_DEPTH {
            return Err(self.error(self.peek().span, "the template is nested too deeply"));
        }
        self.depth += 1;
        let result = inner(self);
        self.depth -= 1;
        result
    }

    fn parse_root(&mut self) -> Result<(), TemplateError> {
        let start = self.peek().span;
        let mut nodes = Vec::new();
        while self.peek().kind != Kind::End {
            if self.peek().kind == Kind::Open {
                let before = self.at;
                self.at += 1;
                let token = self.skip_space();
                if self.is_keyword(token, "define") {
                    self.at += 1;
                    self.definition()?;
                    continue;
                }
                self.at = before;
            }
            let span = self.peek().span;
            match self.list_item()? {
                ListItem::Node(node) => nodes.push(node),
                ListItem::Stop(stop) => {
                    let word = if stop == Stop::End { "end" } else { "else" };
                    return Err(self.error(span, format!("unexpected {{{{{word}}}}}")));
                }
            }
        }
        self.define(Text::from(self.name.as_bytes()), nodes, start)
    }

    /// Parses nodes up to an `end` or an `else`.
    fn list(&mut self) -> Result<(Vec<Node>, Stop), TemplateError> {
        let mut nodes = Vec::new();
        loop {
            if self.peek().kind == Kind::End {
                return Err(self.unexpected(self.peek(), "input"));
            }
            match self.list_item()? {
                ListItem::Node(node) => nodes.push(node),
                ListItem::Stop(stop) => return Ok((nodes, stop)),
            }
        }
    }

    fn list_item(&mut self) -> Result<ListItem, TemplateError> {
        let token = self.next();
        match token.kind {
            Kind::Text => return Ok(ListItem::Node(Node::Text(token.span))),
            Kind::Open => {}
            _ => return Err(self.unexpected(token, "input")),
        }
        let token = self.skip_space();
        if token.kind != Kind::Keyword {
            let pipeline = self.pipeline("command", Kind::Close)?;
            return Ok(ListItem::Node(Node::Action(pipeline)));
        }
        self.at += 1;
        Ok(ListItem::Node(match self.text(token) {
            "if" => Node::If(self.branch("if")?),
            "with" => Node::With(self.branch("with")?),
            "range" => Node::Range(self.branch("range")?),
            "template" => self.template(token)?,
            "block" => self.block(token)?,
            "end" => {
                self.expect(Kind::Close, "end")?;
                return Ok(ListItem::Stop(Stop::End));
            }
            "else" => {
                let next = self.skip_space();
                if self.is_keyword(next, "if") || self.is_keyword(next, "with") {
                    return Ok(ListItem::Stop(Stop::ElseBranch));
                }
                self.expect(Kind::Close, "else")?;
                return Ok(ListItem::Stop(Stop::Else));
            }
            word @ ("break" | "continue") => {
                self.expect(Kind::Close, word)?;
                if self.ranges == 0 {
                    let message = format!("{{{{{word}}}}} outside {{{{range}}}}");
                    return Err(self.error(token.span, message));
                }
                if word == "break" { Node::Break } else { Node::Continue }
            }
            _ => return Err(self.unexpected(token, "command")),
        }))
    }

    fn branch(&mut self, word: &'static str) -> Result<Branch, TemplateError> {
        self.deeper(|parser| {
            let variables = parser.variables.len();
            let pipeline = parser.pipeline(word, Kind::Close)?;
            parser.ranges += usize::from(word == "range");
            let list = parser.list();
            parser.ranges -= usize::from(word == "range");
            let (body, stop) = list?;
            let otherwise = match stop {
                Stop::End => Vec::new(),
                Stop::ElseBranch => parser.else_branch(word)?,
                Stop::Else => {
                    let span = parser.peek().span;
                    let (nodes, stop) = parser.list()?;
                    if stop != Stop::End {
                        return Err(parser.error(span, "expected end; found {{else}}"));
                    }
                    nodes
                }
            };
            parser.variables.truncate(variables);
            Ok(Branch { pipeline, body, otherwise })
        })
    }

    /// Parses `{{else if …}}`, which shares its `{{end}}` with the preceding `if`.
    fn else_branch(&mut self, word: &'static str) -> Result<Vec<Node>, TemplateError> {
        let token = self.next();
        let node = match word {
            "if" if self.is_keyword(token, "if") => Node::If(self.branch("if")?),
            "with" if self.is_keyword(token, "with") => Node::With(self.branch("with")?),
            _ => return Err(self.unexpected(token, "else")),
        };
        Ok(vec![node])
    }

    fn template_name(&mut self, context: &str) -> Result<Text, TemplateError> {
        self.skip_space();
        let token = self.next();
        if !matches!(token.kind, Kind::Quoted | Kind::Raw) {
            return Err(self.unexpected(token, context));
        }
        let name =
            literal::unquote(self.text(token)).map_err(|cause| self.error(token.span, cause))?;
        Ok(name.into())
    }

    fn template(&mut self, token: Token) -> Result<Node, TemplateError> {
        let name = self.template_name("template clause")?;
        let pipeline = if self.skip_space().kind == Kind::Close {
            self.at += 1;
            None
        } else {
            Some(self.pipeline("template clause", Kind::Close)?)
        };
        Ok(Node::Template(token.span, name, pipeline))
    }

    fn block(&mut self, token: Token) -> Result<Node, TemplateError> {
        let name = self.template_name("block clause")?;
        let pipeline: Pipeline = self.pipeline("block clause", Kind::Close)?;
        self.body(Text::clone(&name), token)?;
        Ok(Node::Template(token.span, name, Some(pipeline)))
    }

    fn definition(&mut self) -> Result<(), TemplateError> {
        let token = self.peek();
        let name = self.template_name("define clause")?;
        self.expect(Kind::Close, "define clause")?;
        self.body(name, token)
    }

    /// Parses the body of a nested template definition, which cannot see the enclosing variables.
    fn body(&mut self, name: Text, token: Token) -> Result<(), TemplateError> {
        let variables = std::mem::replace(&mut self.variables, vec!["$".to_owned()]);
        let ranges = std::mem::take(&mut self.ranges);
        let list = self.deeper(Self::list);
        // Restore these even after an error, because the enclosing blocks still decrement them.
        (self.variables, self.ranges) = (variables, ranges);
        let (nodes, stop) = list?;
        if stop != Stop::End {
            return Err(self.error(token.span, "unexpected {{else}} in a template's definition"));
        }
        self.define(name, nodes, token.span)
    }

    /// Registers a template. If the name is already defined, one of the two bodies must be empty.
    fn define(&mut self, name: Text, nodes: Vec<Node>, span: Span) -> Result<(), TemplateError> {
        let is_empty = |nodes: &[Node]| {
            nodes.iter().all(|node| match node {
                Node::Text(span) => {
                    self.source.get(span.start..span.end).unwrap_or("").trim().is_empty()
                }
                _ => false,
            })
        };
        match self.trees.get(&name) {
            Some(existing) if is_empty(&nodes) && !is_empty(existing) => Ok(()),
            Some(existing) if !is_empty(existing) => {
                let name = String::from_utf8_lossy(&name);
                Err(self.error(span, format!("multiple definition of template {name:?}")))
            }
            _ => {
                self.trees.insert(name, nodes);
                Ok(())
            }
        }
    }
}
