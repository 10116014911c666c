//! Reads HCL 1, the language of volume specifications, into the JSON tree.
//!
//! HCL 1 is JSON with another syntax, and `hcl-rs` reads only HCL 2. HCL 1 has no expressions, so
//! `${…}` is text. Names may be quoted or contain dots, commas may separate items, and `name { … }`
//! equals `name = { … }`. A number becomes a string with its own spelling, so `0755` stays octal.
//!
//! Pure: no I/O, clock or randomness.

use super::lexeme;
use crate::json::{Json, JsonError, JsonNode, Member};

/// Maximum nesting of blocks and lists.
const MAX_DEPTH: usize = 32;

type Parsed<T> = Result<T, JsonError>;

/// Parses a file into an object.
pub(crate) fn parse(text: &str) -> Parsed<Json> {
    let members = Reader { text, at: 0, depth: 0, is_agent_config: false }.members(None)?;
    Ok(Json { node: JsonNode::Object(members), start: 0, end: text.len() })
}

/// Parses an agent configuration, which also has block labels and hexadecimal numbers.
/// `a "b" { … }` equals `a { b { … } }`.
pub(crate) fn parse_agent_config(text: &str) -> Parsed<Vec<Member>> {
    Reader { text, at: 0, depth: 0, is_agent_config: true }.members(None)
}

struct Reader<'a> {
    text: &'a str,
    at: usize,
    depth: usize,
    is_agent_config: bool,
}

impl<'a> Reader<'a> {
    fn rest(&self) -> &'a str {
        &self.text[self.at..]
    }

    /// Returns an error about the character at `start`.
    fn fail<T>(&self, start: usize, title: &'static str, detail: &str) -> Parsed<T> {
        let end = start + self.text[start..].chars().next().map_or(0, char::len_utf8);
        Err(JsonError { start, end, title, detail: detail.to_owned() })
    }

    /// Skips whitespace and comments.
    fn skip(&mut self) {
        loop {
            self.at = self.text.len() - self.rest().trim_start().len();
            let Some(length) = lexeme::comment_length(self.rest()) else { return };
            self.at += length;
        }
    }

    /// Consumes `sign` if it is the next lexeme.
    fn eat(&mut self, sign: char) -> bool {
        self.skip();
        let is_next = self.rest().starts_with(sign);
        self.at += usize::from(is_next);
        is_next
    }

    fn word(&mut self) -> &'a str {
        let rest = self.rest();
        let is_part = |c: char| c.is_alphanumeric() || matches!(c, '_' | '-' | '.');
        let word = &rest[..rest.find(|c| !is_part(c)).unwrap_or(rest.len())];
        self.at += word.len();
        word
    }

    /// Reads the items of the block whose brace is at `open`, or of the file.
    fn members(&mut self, open: Option<usize>) -> Parsed<Vec<Member>> {
        let mut members = Vec::new();
        loop {
            self.skip();
            match open {
                None if self.rest().is_empty() => return Ok(members),
                Some(open) if self.rest().is_empty() => {
                    let detail = "There is no closing brace for this block.";
                    return self.fail(open, "Unclosed configuration block", detail);
                }
                Some(_) if self.eat('}') => return Ok(members),
                _ => members.push(self.member()?),
            }
            self.eat(',');
        }
    }

    fn member(&mut self) -> Parsed<Member> {
        const TITLE: &str = "Argument or block definition required";
        let start = self.at;
        let name =
            if self.rest().starts_with('"') { self.quoted()? } else { self.word().to_owned() };
        let end = self.at;
        if start == end {
            return self.fail(start, TITLE, "Expected a name here, as in name = \"value\".");
        }
        if !self.eat('=') && !self.rest().starts_with('{') {
            if self.is_agent_config && self.depth < MAX_DEPTH {
                return Ok(Member { name, start, end, value: self.labelled()? });
            }
            let detail = "Expected \"=\" or \"{\" after this name. Blocks have no labels, and a \
                          name with other characters than letters, digits and \"_-.\" needs quotes.";
            return Err(JsonError { start, end, title: TITLE, detail: detail.to_owned() });
        }
        Ok(Member { name, start, end, value: self.value()? })
    }

    /// Reads a block from its label on.
    fn labelled(&mut self) -> Parsed<Json> {
        let start = self.at;
        self.depth += 1;
        let label = self.member()?;
        self.depth -= 1;
        if self.text[label.end..label.value.start].trim_start().starts_with('=') {
            return self.fail(start, "Invalid block", "Expected \"=\" or \"{\" before this name.");
        }
        Ok(Json { node: JsonNode::Object(vec![label]), start, end: self.at })
    }

    fn value(&mut self) -> Parsed<Json> {
        self.skip();
        let start = self.at;
        if self.depth == MAX_DEPTH {
            let detail = format!("The maximum nesting depth is {MAX_DEPTH} levels.");
            return self.fail(start, "Nested too deeply", &detail);
        }
        self.depth += 1;
        let node = if self.eat('{') {
            JsonNode::Object(self.members(Some(start))?)
        } else if self.eat('[') {
            JsonNode::Array(self.items(start)?)
        } else if self.rest().starts_with('"') {
            JsonNode::String(self.quoted()?)
        } else if let Some((marker, length)) = lexeme::heredoc_opener(self.rest()) {
            JsonNode::String(self.heredoc(marker, length)?)
        } else {
            self.scalar()?
        };
        self.depth -= 1;
        Ok(Json { node, start, end: self.at })
    }

    fn scalar(&mut self) -> Parsed<JsonNode> {
        let start = self.at;
        let word = self.word();
        let digits = word.strip_prefix('-').unwrap_or(word);
        let is_number =
            lexeme::digits_length(digits) > 0 && lexeme::number_length(digits) == digits.len();
        let is_hex = self.is_agent_config && (word.starts_with("0x") || word.starts_with("0X"));
        match word {
            "true" | "false" => Ok(JsonNode::Bool(word == "true")),
            _ if is_number || is_hex => Ok(JsonNode::String(word.to_owned())),
            _ => {
                let detail = "Expected a string in straight double quotes, a number, true, false, \
                              a list or a block. Variables and functions are not available here.";
                self.fail(start, "Invalid value", detail)
            }
        }
    }

    /// Reads the items of the list whose bracket is at `open`.
    fn items(&mut self, open: usize) -> Parsed<Vec<Json>> {
        let mut items = Vec::new();
        while !self.eat(']') {
            items.push(self.value()?);
            if !self.eat(',') && !self.rest().starts_with(']') {
                let detail = "Expected a comma or a closing bracket after each item of this list.";
                return self.fail(open, "Unclosed bracket", detail);
            }
        }
        Ok(items)
    }

    /// Reads a quoted string. Quotes and backslashes within `${…}` are ordinary characters.
    fn quoted(&mut self) -> Parsed<String> {
        let open = self.at;
        self.at += 1;
        let (mut text, mut braces, mut previous) = (String::new(), 0_usize, '"');
        while let Some(c) = self.rest().chars().next().filter(|c| *c != '\n') {
            self.at += c.len_utf8();
            match c {
                '"' if braces == 0 => return Ok(text),
                '{' if braces > 0 || previous == '$' => braces += 1,
                '}' => braces = braces.saturating_sub(1),
                _ => {}
            }
            text.push(if c == '\\' && braces == 0 { self.escape()? } else { c });
            previous = c;
        }
        let detail = if braces == 0 {
            "There is no closing quote on this line."
        } else {
            "There is no closing brace for a \"${\" on this line. Write a lone one as \\u0024{."
        };
        self.fail(open, "Unterminated string", detail)
    }

    /// Reads the rest of an escape sequence, after its backslash.
    fn escape(&mut self) -> Parsed<char> {
        let rest = self.rest();
        let code = |digits: usize| {
            let hex = rest.get(1..=digits).filter(|hex| !hex.starts_with('+'))?;
            Some((char::from_u32(u32::from_str_radix(hex, 16).ok()?)?, 1 + digits))
        };
        let found = match rest.chars().next() {
            Some('n') => Some(('\n', 1)),
            Some('r') => Some(('\r', 1)),
            Some('t') => Some(('\t', 1)),
            Some(c @ ('"' | '\\')) => Some((c, 1)),
            Some('u') => code(4),
            Some('U') => code(8),
            _ => None,
        };
        let Some((c, length)) = found else {
            let detail = "Expected \\n, \\r, \\t, \\\", \\uXXXX or \\UXXXXXXXX. Write a backslash \
                          as \\\\.";
            return self.fail(self.at - 1, "Invalid escape sequence", detail);
        };
        self.at += length;
        Ok(c)
    }

    /// Reads a heredoc. With `<<-`, the closing marker's indentation is removed from every line.
    fn heredoc(&mut self, marker: &str, opener: usize) -> Parsed<String> {
        let (open, is_indented) = (self.at, self.rest().starts_with("<<-"));
        self.at += opener;
        let start = self.at;
        for line in self.rest().split_inclusive('\n') {
            let body = &self.text[start..self.at];
            self.at += line.len();
            if line.trim() == marker {
                let indent = &line[..line.len() - line.trim_start().len()];
                let indent = if is_indented { indent } else { "" };
                let lines = body.split_inclusive('\n');
                return Ok(lines.map(|line| line.strip_prefix(indent).unwrap_or(line)).collect());
            }
        }
        self.fail(open, "Unterminated string", "There is no line with the closing marker.")
    }
}
