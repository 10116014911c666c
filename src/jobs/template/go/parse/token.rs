//! The template lexer. Pure: no I/O, clock or randomness.

use super::super::error::Span;

/// Token type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Text outside of actions, after applying trim markers.
    Text,
    Open,
    Close,
    Space,
    /// `=`
    Assign,
    /// `:=`
    Declare,
    Pipe,
    OpenParenthesis,
    CloseParenthesis,
    /// `.`
    Dot,
    /// `.name`
    Field,
    /// `$name`
    Variable,
    /// A function's name.
    Name,
    Keyword,
    Bool,
    Nil,
    Number,
    Character,
    Quoted,
    Raw,
    /// Any other printable character, left for the parser to handle.
    Other,
    /// A lexical error. Always the last token.
    Error(&'static str),
    End,
}

/// A token with its source span.
#[derive(Debug, Clone, Copy)]
pub(super) struct Token {
    pub kind: Kind,
    pub span: Span,
}

const KEYWORDS: [&str; 10] =
    ["block", "break", "continue", "define", "else", "end", "if", "range", "template", "with"];

/// Maximum number of tokens. Each takes up to a few hundred bytes in the syntax tree.
const MAX_TOKENS: usize = 500_000;

/// Tokenizes `text`. The last token is [`Kind::End`] or [`Kind::Error`].
pub(super) fn tokens(text: &str, left_delim: &str, right_delim: &str) -> Vec<Token> {
    let mut lexer = Lexer {
        text,
        left_delim,
        right_delim,
        at: 0,
        start: 0,
        parentheses: 0,
        tokens: Vec::new(),
    };
    let last = match lexer.run() {
        _ if lexer.tokens.len() > MAX_TOKENS => {
            lexer.tokens.clear();
            Kind::Error("the template is too long: it has more than 500,000 tokens")
        }
        Ok(()) => Kind::End,
        Err(cause) => Kind::Error(cause),
    };
    lexer.tokens.push(Token { kind: last, span: Span { start: lexer.at, end: lexer.at } });
    lexer.tokens
}

struct Lexer<'a> {
    text: &'a str,
    left_delim: &'a str,
    right_delim: &'a str,
    at: usize,
    start: usize,
    parentheses: usize,
    tokens: Vec<Token>,
}

fn is_space(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\r' | '\n')
}

fn is_word(c: char) -> bool {
    c == '_' || c.is_alphanumeric()
}

impl<'a> Lexer<'a> {
    fn rest(&self) -> &'a str {
        self.text.get(self.at..).unwrap_or("")
    }

    fn peek(&self) -> Option<char> {
        self.rest().chars().next()
    }

    fn emit(&mut self, kind: Kind) {
        if self.tokens.len() <= MAX_TOKENS {
            self.tokens.push(Token { kind, span: Span { start: self.start, end: self.at } });
        }
        self.start = self.at;
    }

    fn skip(&mut self, accepts: impl Fn(char) -> bool) {
        let rest = self.rest();
        self.at += rest.find(|c| !accepts(c)).unwrap_or(rest.len());
    }

    fn run(&mut self) -> Result<(), &'static str> {
        loop {
            let rest = self.rest();
            let Some(length) = rest.find(self.left_delim) else {
                self.at = self.text.len();
                if !rest.is_empty() {
                    self.emit(Kind::Text);
                }
                return Ok(());
            };
            let inside = &rest[length + self.left_delim.len()..];
            let trims = inside.starts_with('-') && inside[1..].starts_with(is_space);
            let text = &rest[..length];
            let kept = if trims { text.trim_end_matches(is_space).len() } else { length };
            self.at += kept;
            if kept > 0 {
                self.emit(Kind::Text);
            }
            self.at += length - kept + self.left_delim.len() + 2 * usize::from(trims);
            self.start = self.at;
            if self.rest().starts_with("/*") {
                self.comment()?;
            } else {
                self.emit(Kind::Open);
                self.action()?;
            }
        }
    }

    /// If a closing delimiter starts here, returns its length and whether it has a trim marker.
    fn closing(&self) -> Option<(usize, bool)> {
        let rest = self.rest();
        let length = self.right_delim.len();
        if let Some(inside) = rest.strip_prefix(is_space)
            && inside.strip_prefix('-').is_some_and(|end| end.starts_with(self.right_delim))
        {
            return Some((length + 2, true));
        }
        rest.starts_with(self.right_delim).then_some((length, false))
    }

    fn close(&mut self, length: usize, trims: bool) {
        self.at += length;
        self.emit(Kind::Close);
        if trims {
            self.skip(is_space);
            self.start = self.at;
        }
    }

    fn comment(&mut self) -> Result<(), &'static str> {
        let length = self.rest().find("*/").ok_or("unclosed comment")?;
        self.at += length + 2;
        let (length, trims) = self.closing().ok_or("comment ends before closing delimiter")?;
        self.close(length, trims);
        if self.tokens.len() <= MAX_TOKENS {
            self.tokens.pop();
        }
        Ok(())
    }

    fn action(&mut self) -> Result<(), &'static str> {
        loop {
            self.start = self.at;
            if let Some((length, trims)) = self.closing() {
                if self.parentheses > 0 {
                    return Err("unclosed left paren");
                }
                self.close(length, trims);
                return Ok(());
            }
            let first = self.peek().ok_or("unclosed action")?;
            let kind = self.token(first)?;
            self.emit(kind);
        }
    }

    fn token(&mut self, first: char) -> Result<Kind, &'static str> {
        if is_space(first) {
            while self.peek().is_some_and(is_space) && self.closing().is_none() {
                self.at += 1;
            }
            return Ok(Kind::Space);
        }
        let second = self.rest()[first.len_utf8()..].chars().next();
        let number = first.is_ascii_digit()
            || matches!(first, '+' | '-')
            || first == '.' && second.is_some_and(|c| c.is_ascii_digit());
        if number {
            return self.number();
        }
        if is_word(first) {
            return self.word();
        }
        self.at += first.len_utf8();
        match first {
            '=' => Ok(Kind::Assign),
            ':' if second == Some('=') => {
                self.at += 1;
                Ok(Kind::Declare)
            }
            ':' => Err("expected :="),
            '|' => Ok(Kind::Pipe),
            '"' => self.quoted('"', "unterminated quoted string").map(|()| Kind::Quoted),
            '\'' => self.quoted('\'', "unterminated character constant").map(|()| Kind::Character),
            '`' => {
                self.at += self.rest().find('`').ok_or("unterminated raw quoted string")? + 1;
                Ok(Kind::Raw)
            }
            '$' => self.name(Kind::Variable),
            '.' if self.at_terminator() => Ok(Kind::Dot),
            '.' => self.name(Kind::Field),
            '(' => {
                self.parentheses += 1;
                Ok(Kind::OpenParenthesis)
            }
            ')' => {
                self.parentheses =
                    self.parentheses.checked_sub(1).ok_or("unexpected right paren")?;
                Ok(Kind::CloseParenthesis)
            }
            ' '..='~' => Ok(Kind::Other),
            _ => Err("unrecognized character in action"),
        }
    }

    /// Whether a name may end at the current position.
    fn at_terminator(&self) -> bool {
        self.peek().is_none_or(|c| is_space(c) || matches!(c, '.' | ',' | '|' | ':' | '(' | ')'))
            || self.rest().starts_with(self.right_delim)
    }

    fn name(&mut self, kind: Kind) -> Result<Kind, &'static str> {
        self.skip(is_word);
        if self.at_terminator() { Ok(kind) } else { Err("bad character in a name") }
    }

    fn word(&mut self) -> Result<Kind, &'static str> {
        let kind = self.name(Kind::Name)?;
        Ok(match &self.text[self.start..self.at] {
            "true" | "false" => Kind::Bool,
            "nil" => Kind::Nil,
            word if KEYWORDS.contains(&word) => Kind::Keyword,
            _ => kind,
        })
    }

    fn quoted(&mut self, quote: char, unterminated: &'static str) -> Result<(), &'static str> {
        let mut escaped = false;
        for (at, c) in self.rest().char_indices() {
            if c == '\n' {
                break;
            }
            if c == quote && !escaped {
                self.at += at + 1;
                return Ok(());
            }
            escaped = c == '\\' && !escaped;
        }
        Err(unterminated)
    }

    /// Scans a number, including a complex one such as `1+2i`.
    fn number(&mut self) -> Result<Kind, &'static str> {
        const BAD: &str = "bad number syntax";
        self.digits();
        if self.peek().is_some_and(|c| matches!(c, '+' | '-')) {
            self.digits();
            if !self.text[self.start..self.at].ends_with('i') {
                return Err(BAD);
            }
        }
        if self.peek().is_some_and(is_word) { Err(BAD) } else { Ok(Kind::Number) }
    }

    fn accept(&mut self, accepts: impl Fn(char) -> bool) -> bool {
        let found = self.peek().filter(|c| accepts(*c));
        self.at += found.map_or(0, char::len_utf8);
        found.is_some()
    }

    fn digits(&mut self) {
        self.accept(|c| matches!(c, '+' | '-'));
        let mut base = 10;
        if self.accept(|c| c == '0') {
            for (letter, other) in [('x', 16), ('o', 8), ('b', 2)] {
                if self.accept(|c| c.eq_ignore_ascii_case(&letter)) {
                    base = other;
                    break;
                }
            }
        }
        let digit = move |c: char| c == '_' || c.is_digit(base);
        self.skip(digit);
        if self.accept(|c| c == '.') {
            self.skip(digit);
        }
        let exponent = if base == 16 { 'p' } else { 'e' };
        if matches!(base, 10 | 16) && self.accept(|c| c.eq_ignore_ascii_case(&exponent)) {
            self.accept(|c| matches!(c, '+' | '-'));
            self.skip(|c| c == '_' || c.is_ascii_digit());
        }
        self.accept(|c| c == 'i');
    }
}
