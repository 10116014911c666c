//! Prepares a source text for `hcl-rs`: checks limits, and rewrites the forms that it gets wrong.
//!
//! The pass tracks which bracket or string each byte is in, and builds no tree. As of `hcl-rs` 0.20:
//!
//! | `hcl-rs` | pre-pass |
//! |---|---|
//! | Rejects a repeated object key (HCL keeps the last), and needs quadratic time to look for one | Gives each item its own object: `{a = 1, b = 2}` becomes `_({a = 1, },{b = 2})` |
//! | Ends a heredoc at any line that starts with the marker, overruns an empty one, and ignores escapes inside `%{ if }` | Blanks literal text; lowering re-reads it from the source |
//! | Rejects newlines in parts of a `for`, after a unary operator and in directives | Blanks comments, and newlines where they are insignificant |
//! | Rejects numbers beyond `f64`, and `.01` as an index | Masks the digits; lowering re-reads them |
//! | Lets a string, a directive or an expression that follows `]` or `)` run past its end | Rejects these |
//! | Parses the last operand of `a + b + (…)` twice on a syntax error, which is exponential when nested | Limits that work |
//!
//! Pure: no I/O, clock or randomness.

use super::lexeme::{self, Kind, Lexeme};
use super::rewritten::Rewritten;
use super::{Input, ParseResult, errors};
use crate::source::Span;

/// Maximum nesting of blocks, brackets, strings and template sequences.
const MAX_DEPTH: usize = 64;
/// Maximum number of lexemes, which bounds the memory of the trees.
const MAX_LEXEMES: usize = 2_000_000;
/// Maximum number of bytes that `hcl-rs` could have to parse again after a syntax error.
const MAX_REPARSED_BYTES: usize = crate::MAX_SOURCE;

/// Grammar rule that the whole input must match.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Root {
    Body,
    /// The rewritten text is in parentheses, because `hcl-rs` allows no whitespace around it.
    Expression,
    Template,
}

#[derive(Debug)]
pub(super) struct Prepared {
    pub rewritten: Rewritten,
    pub lexemes: Vec<Lexeme>,
    /// Opening brace of the innermost unclosed block. The rewritten text closes it.
    pub unclosed_block: Option<Span>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Context<'a> {
    /// A file or block. A newline ends an item.
    Body,
    /// An object literal. A newline or comma ends an item.
    Object,
    /// Parentheses, square brackets or a `{ for … }`. Newlines are insignificant.
    Brackets,
    /// `${ … }` or `%{ … }`. Newlines are insignificant.
    Sequence,
    Quoted,
    /// A heredoc with this marker.
    Heredoc(&'a str),
    /// A template that spans the whole input.
    Bare,
}

/// Progress through the items of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Position {
    BeforeFirstItem,
    BetweenItems,
    InItem,
    /// After the `=` of an attribute, where `{` opens an object and not a block.
    InValue,
}

/// An open bracket or string.
#[derive(Debug, Clone, Copy)]
struct Frame<'a> {
    context: Context<'a>,
    /// The opening lexeme; empty for the root.
    open: Span,
    position: Position,
    /// Number of operators in the current chain.
    operators: usize,
    /// Maximum number of times that `hcl-rs` parses the content.
    passes: usize,
    /// Number of unclosed `if` and `for` directives, in a string.
    directives: usize,
}

struct Prepass<'a> {
    input: Input<'a>,
    out: Rewritten,
    lexemes: Vec<Lexeme>,
    frame: Frame<'a>,
    /// The frames that enclose `frame`, outermost first.
    parents: Vec<Frame<'a>>,
    /// The last lexeme other than a comment or newline, if it is a sign that needs an operand.
    pending_operator: Option<&'static str>,
    reparsed_bytes: usize,
}

pub(super) fn run(input: Input<'_>, root: Root) -> ParseResult<Prepared> {
    let context = match root {
        Root::Body => Context::Body,
        Root::Expression => Context::Brackets,
        Root::Template => Context::Bare,
    };
    let mut pass = Prepass {
        input,
        out: Rewritten::default(),
        lexemes: Vec::new(),
        frame: Frame::new(context, input.span(0, 0), 1),
        parents: Vec::new(),
        pending_operator: None,
        reparsed_bytes: 0,
    };
    if root == Root::Expression {
        pass.out.insert("(");
    }
    while !pass.rest().is_empty() {
        match pass.frame.context {
            Context::Body | Context::Object | Context::Brackets | Context::Sequence => pass.code(),
            Context::Quoted | Context::Heredoc(_) | Context::Bare => pass.template(),
        }?;
    }
    let unclosed_block = pass.finish()?;
    Ok(Prepared { rewritten: pass.out, lexemes: pass.lexemes, unclosed_block })
}

impl<'a> Frame<'a> {
    fn new(context: Context<'a>, open: Span, passes: usize) -> Self {
        let position = Position::BeforeFirstItem;
        Self { context, open, position, operators: 0, passes, directives: 0 }
    }
}

impl<'a> Prepass<'a> {
    fn rest(&self) -> &'a str {
        &self.input.text[self.out.consumed()..]
    }

    /// Returns the span of the next `length` bytes.
    fn ahead(&self, length: usize) -> Span {
        self.input.span(self.out.consumed(), self.out.consumed() + length)
    }

    /// Consumes a lexeme, copying it or masking it with `filler`.
    fn emit(&mut self, kind: Kind, length: usize, filler: Option<u8>) -> ParseResult<Span> {
        let span = self.record(kind, length)?;
        match filler {
            Some(filler) => self.out.mask(length, filler),
            None => self.out.copy(&self.rest()[..length]),
        }
        Ok(span)
    }

    /// Records the next `length` bytes as a lexeme, without consuming them.
    fn record(&mut self, kind: Kind, length: usize) -> ParseResult<Span> {
        let span = self.ahead(length);
        if self.lexemes.len() >= MAX_LEXEMES {
            return Err(errors::TOO_LONG.at(span));
        }
        self.lexemes.push(Lexeme { kind, span });
        self.charge(length)?;
        Ok(span)
    }

    fn charge(&mut self, length: usize) -> ParseResult<()> {
        let reparsed = length.saturating_mul(self.frame.passes - 1);
        self.reparsed_bytes = self.reparsed_bytes.saturating_add(reparsed);
        if self.reparsed_bytes > MAX_REPARSED_BYTES {
            return Err(errors::NESTED_CHAINS.at(self.ahead(length)));
        }
        Ok(())
    }

    fn push(&mut self, context: Context<'a>, open: Span) -> ParseResult<()> {
        if self.parents.len() >= MAX_DEPTH {
            return Err(errors::TOO_DEEP.at(open));
        }
        let factor = if self.frame.operators >= 2 { 2 } else { 1 };
        let frame = Frame::new(context, open, self.frame.passes.saturating_mul(factor));
        self.parents.push(std::mem::replace(&mut self.frame, frame));
        Ok(())
    }

    fn pop(&mut self) {
        self.frame = self.parents.pop().unwrap_or(self.frame);
    }

    /// Consumes one lexeme or space outside of literal text.
    fn code(&mut self) -> ParseResult<()> {
        let rest = self.rest();
        if let Some(length) = lexeme::comment_length(rest) {
            return self.emit(Kind::Comment, length, Some(b' ')).map(drop);
        }
        let in_sequence = self.frame.context == Context::Sequence;
        let after_dot = self.pending_operator == Some(".");
        let heredoc = lexeme::heredoc_opener(rest);
        let (kind, length) = match (rest.as_bytes(), heredoc) {
            ([b' ' | b'\t', ..], _) => {
                self.charge(1)?;
                self.out.mask(1, b' ');
                return Ok(());
            }
            ([b'\n', ..], _) => return self.newline(1),
            ([b'\r', b'\n', ..], _) => return self.newline(2),
            ([b'/', b'*', ..], _) => return Err(errors::UNCLOSED_COMMENT.at(self.ahead(2))),
            (_, Some((_, length))) => (Kind::OpenString, length),
            ([b'"', ..], _) => (Kind::OpenString, 1),
            ([b'}', ..], _) if in_sequence => (Kind::CloseSequence, 1),
            ([b'~', b'}', ..], _) if in_sequence => (Kind::CloseSequence, 2),
            ([b'0'..=b'9', ..], _) if after_dot => (Kind::Number, lexeme::digits_length(rest)),
            ([b'0'..=b'9', ..], _) => (Kind::Number, lexeme::number_length(rest)),
            _ => match (lexeme::sign(rest), lexeme::word_length(rest)) {
                (Some(sign), _) => (Kind::Sign(sign), sign.len()),
                (None, 0) => {
                    let c = rest.chars().next().unwrap_or_default();
                    return Err(errors::invalid_character(c).at(self.ahead(c.len_utf8())));
                }
                (None, length) => (Kind::Word, length),
            },
        };
        let suffix = self.begin_item(kind, length)?;
        self.pending_operator = None;
        match (kind, heredoc) {
            (Kind::Sign(sign), _) => self.sign(sign, after_dot)?,
            (_, Some((marker, _))) => self.open_heredoc(marker, length)?,
            (Kind::Number, _) => {
                self.emit(kind, length, Some(if after_dot { b'1' } else { b'0' }))?;
            }
            _ => match (kind, self.emit(kind, length, None)?) {
                (Kind::OpenString, open) => self.push(Context::Quoted, open)?,
                (Kind::CloseSequence, _) => self.pop(),
                _ => {}
            },
        }
        if let Some(suffix) = suffix {
            self.out.insert(suffix);
        }
        Ok(())
    }

    fn newline(&mut self, length: usize) -> ParseResult<()> {
        if !matches!(self.frame.context, Context::Body | Context::Object) {
            return self.emit(Kind::Newline, length, Some(b' ')).map(drop);
        }
        self.end_item(length)?;
        self.emit(Kind::Newline, length, None).map(drop)
    }

    /// Ends the current item at a separator of `length` bytes.
    fn end_item(&mut self, length: usize) -> ParseResult<()> {
        match self.pending_operator {
            Some(".") => return Err(errors::ATTRIBUTE_NAME.at(self.ahead(length))),
            Some(_) => return Err(errors::EXPRESSION.at(self.ahead(length))),
            None => {}
        }
        if self.frame.position != Position::BeforeFirstItem {
            self.frame.position = Position::BetweenItems;
        }
        self.frame.operators = 0;
        Ok(())
    }

    /// Handles the next lexeme if it is the first of an item. Returns text to insert after it.
    fn begin_item(&mut self, kind: Kind, length: usize) -> ParseResult<Option<&'static str>> {
        let is_first = match self.frame.position {
            Position::BeforeFirstItem => true,
            Position::BetweenItems => false,
            Position::InItem | Position::InValue => return Ok(None),
        };
        self.frame.position = Position::InItem;
        let is_for = &self.rest()[..length] == "for";
        match (self.frame.context, kind) {
            (Context::Body, Kind::Word | Kind::Sign("}")) | (Context::Object, Kind::Sign("}")) => {}
            (Context::Body, Kind::OpenString) => {
                return Err(errors::QUOTED_NAME.at(self.ahead(length)));
            }
            (Context::Body, _) => return Err(errors::ITEM_REQUIRED.at(self.ahead(length))),
            (Context::Object, _) if !is_first => {
                self.out.insert("},{");
                // Now that this key is first in its object, `for` would be taken for the keyword.
                return Ok(is_for.then_some("_"));
            }
            (Context::Object | Context::Brackets, _) if is_for => {
                self.frame.context = Context::Brackets;
                // `hcl-rs` recognizes the keyword only before whitespace.
                return Ok(Some(" "));
            }
            (Context::Sequence, _) if self.input.slice(self.frame.open).starts_with('%') => {
                self.directive(length)?;
            }
            _ => {}
        }
        Ok(None)
    }

    /// Counts the directive whose keyword is next, so that none reaches beyond its string.
    fn directive(&mut self, length: usize) -> ParseResult<()> {
        let (rest, span) = (self.rest(), self.ahead(length));
        let open = self.parents.last().map_or(0, |string| string.directives);
        let open = match &rest[..length] {
            "if" | "for" => open + 1,
            keyword @ ("else" | "endif" | "endfor") if open == 0 => {
                let end = self.ahead(rest.find('}').map_or(length, |brace| brace + 1));
                return Err(errors::unexpected_directive(keyword, self.frame.open.to(end)));
            }
            "else" => open,
            "endif" | "endfor" => open - 1,
            keyword => return Err(errors::invalid_directive(keyword, span)),
        };
        if let Some(string) = self.parents.last_mut() {
            string.directives = open;
        }
        Ok(())
    }

    fn sign(&mut self, sign: &'static str, after_dot: bool) -> ParseResult<()> {
        let Frame { context, position, .. } = self.frame;
        let opens_block = context == Context::Body && position != Position::InValue;
        if sign == "{" && !opens_block {
            self.out.insert(" _(");
        }
        let span = self.emit(Kind::Sign(sign), sign.len(), None)?;
        match sign {
            "{" if opens_block => self.push(Context::Body, span)?,
            "{" => self.push(Context::Object, span)?,
            "(" | "[" => self.push(Context::Brackets, span)?,
            ")" | "]" | "}" => self.close_bracket(sign, span)?,
            "," if context == Context::Object => self.end_item(0)?,
            "," | "..." => self.frame.operators = 0,
            "*" if after_dot => {}
            "." | "::" => self.pending_operator = Some(sign),
            "=" | "=>" | "?" | ":" => {
                self.pending_operator = Some(sign);
                self.frame.operators = 0;
                self.frame.position = if sign == "=" { Position::InValue } else { position };
            }
            _ => {
                self.pending_operator = Some(sign);
                self.frame.operators += 1;
            }
        }
        Ok(())
    }

    fn close_bracket(&mut self, sign: &str, span: Span) -> ParseResult<()> {
        match (self.input.slice(self.frame.open), sign) {
            ("{", "}") if self.frame.context != Context::Body => self.out.insert(")"),
            ("{", "}") | ("(", ")") | ("[", "]") => {}
            ("", "}") if self.frame.context == Context::Body => {
                return Err(errors::ITEM_REQUIRED.at(span));
            }
            _ => return Err(errors::mismatched_bracket(self.input, self.frame.open, span)),
        }
        self.pop();
        Ok(())
    }

    fn open_heredoc(&mut self, marker: &'a str, length: usize) -> ParseResult<()> {
        let open = self.record(Kind::OpenString, length)?;
        // `hcl-rs` rejects whitespace after the marker.
        let opener = self.rest()[..length].trim_end();
        self.out.copy(opener);
        self.out.delete(length - opener.len() - 1);
        self.out.copy("\n");
        self.push(Context::Heredoc(marker), open)
    }

    /// Consumes one lexeme of a string.
    fn template(&mut self) -> ParseResult<()> {
        let rest = self.rest();
        if let Context::Heredoc(marker) = self.frame.context
            && self.input.text[..self.out.consumed()].ends_with('\n')
            && rest.lines().next().is_some_and(|line| line.trim() == marker)
        {
            // The heredoc's own newlines are blanked, so this is the only line that can end it.
            self.out.insert("\n");
            self.emit(Kind::Text, rest.len() - rest.trim_start().len(), Some(b' '))?;
            return self.close_string(marker.len());
        }
        let is_quoted = self.frame.context == Context::Quoted;
        match (lexeme::text_length(rest, is_quoted), rest.as_bytes()) {
            (length @ 1.., _) => self.literal_text(length),
            (0, [b'"', ..]) => self.close_string(1),
            (0, [b'\n', ..]) => Err(errors::MULTI_LINE_STRING.at(self.ahead(1))),
            (0, [b'\r', ..]) => Err(errors::MULTI_LINE_STRING.at(self.ahead(2))),
            (0, [_, _, b'~', ..]) => self.open_sequence(3),
            (0, _) => self.open_sequence(2),
        }
    }

    /// Reduces literal text to one space, because `hcl-rs` is slow to scan it.
    fn literal_text(&mut self, length: usize) -> ParseResult<()> {
        self.record(Kind::Text, length)?;
        self.out.mask(1, b' ');
        self.out.delete(length - 1);
        Ok(())
    }

    fn open_sequence(&mut self, length: usize) -> ParseResult<()> {
        let open = self.emit(Kind::OpenSequence, length, None)?;
        let is_header = |parent: &Frame<'_>| {
            parent.context == Context::Body && parent.position != Position::InValue
        };
        if self.parents.last().is_some_and(is_header) {
            return Err(errors::template_in_label(self.input.slice(open), open));
        }
        self.push(Context::Sequence, open)
    }

    fn close_string(&mut self, length: usize) -> ParseResult<()> {
        let close = self.emit(Kind::CloseString, length, None)?;
        if self.frame.directives > 0 {
            return Err(errors::UNCLOSED_DIRECTIVE.at(close));
        }
        self.pop();
        Ok(())
    }

    /// Checks the end of the input, and returns the innermost unclosed block.
    fn finish(&mut self) -> ParseResult<Option<Span>> {
        let (end, is_root) = (self.ahead(0), self.parents.is_empty());
        match self.frame.context {
            Context::Body => {
                self.end_item(0)?;
                self.out.insert(&"\n}".repeat(self.parents.len()));
                return Ok((!is_root).then_some(self.frame.open));
            }
            Context::Brackets if is_root => self.out.insert(")"),
            Context::Bare if self.frame.directives == 0 => {}
            Context::Bare => return Err(errors::UNCLOSED_DIRECTIVE.at(end)),
            Context::Quoted | Context::Heredoc(_) => return Err(errors::UNCLOSED_STRING.at(end)),
            Context::Object | Context::Brackets | Context::Sequence => {
                return Err(errors::UNCLOSED_BRACKET.at(self.frame.open));
            }
        }
        Ok(None)
    }
}
